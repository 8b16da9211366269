/** History of the shard map, as a client follows it. */
import type { Client, ShardMap } from '../../../../src/client/index.ts';
import { nowUs } from './records.ts';

export interface Grant {
  readonly shard: number;
  readonly token: number;
  /** Address of the new owner. */
  readonly address: string | null;
  readonly atUs: number;
}

/** End of a time in which the shard gets no owner, because its owners were lost repeatedly. */
export interface Backoff {
  readonly shard: number;
  readonly endUs: number;
}

export class MapHistory {
  readonly grants: Grant[] = [];
  readonly backoffs: Backoff[] = [];
  /** Newest map, null before the first. */
  map: ShardMap | null = null;
  readonly #stopped = new AbortController();
  readonly #following: Promise<void>;

  constructor(client: Client, space: string) {
    this.#following = this.#follow(client, space);
    this.#following.catch(() => undefined);
  }

  /** Number of shards that the instance at this address owns. */
  owned(address: string | null): number {
    if (this.map === null) return 0;
    const leases = new Set(this.map.instances.filter((one) => one.address === address).map(({ lease }) => lease));
    return this.map.owners.filter(({ lease }) => lease !== null && leases.has(lease)).length;
  }

  /** Rejects if the watch has failed. */
  async stop(): Promise<void> {
    this.#stopped.abort();
    await this.#following;
  }

  async #follow(client: Client, space: string): Promise<void> {
    for await (const map of client.shards(space).watch({ signal: this.#stopped.signal })) {
      const atUs = nowUs();
      const addresses = new Map(map.instances.map(({ lease, address }) => [lease, address]));
      for (const state of map.owners) {
        const { shard, lease, token, waitUntil } = state;
        const before = this.map?.owners[shard];
        if (before === state) continue;
        if (lease !== null && token !== null && token !== before?.token) {
          this.grants.push({ shard, token, address: addresses.get(lease) ?? null, atUs });
        }
        // State-machine time is the wall clock of the leader, which runs on this machine.
        const waitMs = waitUntil === null ? 0 : waitUntil - Date.now();
        if (waitMs > 0) this.backoffs.push({ shard, endUs: atUs + waitMs * 1000 });
      }
      this.map = map;
    }
  }
}
