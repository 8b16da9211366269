/**
 * Local copy of the map of one shard space. Its version only grows: an older update changes
 * nothing, regardless of the node that sends it.
 */
import { KvorumError } from '../../errors.ts';
import type { ShardInstanceInfo, ShardMap, ShardOwnership, ShardState, ShardUpdate } from './messages.ts';

/** Shards of one instance as of a space version. */
export interface Holding {
  readonly version: number;
  readonly owned: readonly ShardOwnership[];
  readonly draining: readonly ShardOwnership[];
}

export class LocalMap {
  /** Newest map of an existing space. */
  #newest: ShardMap | null = null;
  /** Set while the space does not exist. */
  #missing: ShardMap | null = null;
  #instances: ReadonlyMap<string, ShardInstanceInfo> = new Map();
  /** Lease → numbers of its shards in the newest map. */
  readonly #shards = new Map<string, Set<number>>();

  /** Null before the first update. A space that does not exist has 0 shards. */
  get map(): ShardMap | null {
    return this.#missing ?? this.#newest;
  }

  instance(lease: string): ShardInstanceInfo | undefined {
    return this.#instances.get(lease);
  }

  /** Null if there is no map. */
  holding(lease: string): Holding | null {
    if (this.map === null) return null;
    const { version, owners } = this.map;
    const owned: ShardOwnership[] = [];
    const draining: ShardOwnership[] = [];
    for (const number of this.#shards.get(lease) ?? []) {
      const owner = owners[number];
      if (owner === undefined || owner.token === null) continue;
      (owner.draining ? draining : owned).push({ shard: number, token: owner.token });
    }
    return { version, owned, draining };
  }

  /**
   * Returns whether the copy has changed. Throws ERR_UNAVAILABLE if the update continues from a
   * version that this copy has not seen. Then only a whole map helps.
   */
  apply(update: ShardUpdate): boolean {
    const newest = this.#newest;
    if (update.shards === 0) return this.#setMissing(update);
    const isBack = this.#missing !== null;
    this.#missing = null;
    if (newest !== null && update.version <= newest.version) return isBack;
    const { since, left, ...whole } = update;
    if (since === null) {
      this.#shards.clear();
      for (const owner of update.owners) this.#index(owner);
      this.#set(whole);
      return true;
    }
    // Changes that this copy has already are among them. To apply them again changes nothing.
    if (newest === null || newest.version < since || newest.shards !== update.shards) {
      throw new KvorumError('ERR_UNAVAILABLE', `the shard map of ${JSON.stringify(update.space)} has a gap`);
    }
    const owners: ShardState[] = newest.owners.slice();
    for (const owner of update.owners) {
      this.#unindex(owners[owner.shard]);
      owners[owner.shard] = owner;
      this.#index(owner);
    }
    const hasSameInstances = left.length === 0 && update.instances.length === 0;
    this.#set({ ...whole, owners, instances: hasSameInstances ? newest.instances : this.#instancesAfter(update) });
    return true;
  }

  #index({ shard, lease }: ShardState): void {
    if (lease !== null) this.#shards.getOrInsertComputed(lease, () => new Set()).add(shard);
  }

  #unindex(owner: ShardState | undefined): void {
    const lease = owner?.lease ?? null;
    if (owner === undefined || lease === null) return;
    const shards = this.#shards.get(lease);
    if (shards?.delete(owner.shard) === true && shards.size === 0) this.#shards.delete(lease);
  }

  #instancesAfter({ left, instances: changed }: ShardUpdate): readonly ShardInstanceInfo[] {
    const instances = new Map(this.#instances);
    for (const lease of left) instances.delete(lease);
    for (const instance of changed) instances.set(instance.lease, instance);
    return [...instances.values()];
  }

  #set(map: ShardMap): void {
    if (map.instances !== this.#newest?.instances) {
      this.#instances = new Map(map.instances.map((instance) => [instance.lease, instance]));
    }
    this.#newest = map;
  }

  /** A node that lags may not know the space yet. So the newest map is kept. */
  #setMissing({ since: _since, left: _left, ...whole }: ShardUpdate): boolean {
    const wasMissing = this.#missing !== null;
    this.#missing = whole;
    return !wasMissing;
  }
}
