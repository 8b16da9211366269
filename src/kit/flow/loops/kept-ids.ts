/**
 * KeptIds keeps the last ids of the keys of a shard whose idle loops were deleted. A webhook may
 * repeat a payout days later, when neither the loop nor the result of that payout exists.
 */
import { del, modRevision, put, type Entry, type Operation, type Shard } from '../../../client/index.ts';
import type { KitContext } from '../../types.ts';
import { bytesOf, type RunName } from '../stored/records.ts';
import { REMEMBERED_IDS } from '../stored/loop-messages.ts';

/** Size of the records of a shard after a trim: 64 MiB for a service. */
const MAX_BYTES = 256 * 1024;
/** Counted for each record beside its text, so that a service has about 100,000 at most. */
const RECORD_BYTES = 512;
/** Bytes that are written between two trims. A trim reads all records of the shard. */
const TRIM_EVERY_BYTES = MAX_BYTES / 8;
const DELETED_AT_ONCE = 64;
const PAGE = 1000;

export class KeptIds {
  readonly #context: KitContext;
  readonly #shard: Shard;
  /** Bytes written since the last trim. A new owner does not know them, so it trims first. */
  #writtenBytes = Infinity;

  constructor(context: KitContext, shard: Shard) {
    this.#context = context;
    this.#shard = shard;
  }

  /** Returns the ids of the earlier loops of a key, the oldest first. */
  async read({ flow, id }: RunName): Promise<readonly string[]> {
    const { client, keys } = this.#context;
    const entry = await client.get(keys.keptIds(flow, id), { signal: this.#shard.signal });
    return JSON.parse(entry?.value ?? '[]') as string[];
  }

  /** Returns the operations for the commit that deletes a loop. `recent`: the input of the loop. */
  async keep(loop: RunName, recent: unknown): Promise<readonly Operation[]> {
    if (!Array.isArray(recent) || recent.length === 0) return [];
    const ids = new Set([...(await this.read(loop)), ...(recent as string[])]);
    const key = this.#context.keys.keptIds(loop.flow, loop.id);
    const value = JSON.stringify([...ids].slice(-REMEMBERED_IDS));
    this.#writtenBytes += sizeOf({ key, value });
    return [put(key, value)];
  }

  /** Deletes the records that were written longest ago, if the shard may have too many. */
  async trim(): Promise<void> {
    if (this.#writtenBytes < TRIM_EVERY_BYTES) return;
    this.#writtenBytes = 0;
    let bytes = 0;
    const newestFirst = (await this.#list()).toSorted((a, b) => b.modRevision - a.modRevision);
    const surplus = newestFirst.filter((entry) => (bytes += sizeOf(entry)) > MAX_BYTES);
    while (surplus.length > 0) {
      const oldest = surplus.splice(-DELETED_AT_ONCE);
      // A record that was written meanwhile is the newest.
      const guards = oldest.map((entry) => modRevision(entry.key).is(entry.modRevision));
      const then = oldest.map(({ key }) => del(key));
      const { succeeded } = await this.#context.client.txn({ if: guards, then }, { signal: this.#shard.signal });
      if (!succeeded) this.#writtenBytes = Infinity;
    }
  }

  async #list(): Promise<readonly Entry[]> {
    const { client, keys } = this.#context;
    const range = { prefix: `${keys.allKeptIds}${this.#shard.number}/`, limit: PAGE, signal: this.#shard.signal };
    const all: Entry[] = [];
    let cursor: string | null = null;
    do {
      const page = await client.list({ ...range, ...(cursor !== null && { cursor }) });
      all.push(...page.entries);
      cursor = page.nextCursor;
    } while (cursor !== null);
    return all;
  }
}

function sizeOf({ key, value }: Pick<Entry, 'key' | 'value'>): number {
  return RECORD_BYTES + key.length + bytesOf(value);
}
