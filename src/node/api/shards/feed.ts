/** Shard maps from the replicated state, and subscriptions to their changes. */
import type { Machine } from '../../../machine/machine.ts';
import { DEFAULT_SETTINGS, type ShardTable } from '../../../shard/shard-table.ts';
import type { Instance, Space } from '../../../shard/space.ts';
import type { Shard } from '../../../shard/types.ts';
import type { ShardInstance, ShardOwner, ShardOwnership, ShardSpaceInfo, ShardUpdate } from '../../../api/shards.ts';

/**
 * Limit on the cached updates of a space. Its followers mostly ask for the same updates. One of
 * them may be the whole map.
 */
const MAX_CACHED = 8;

interface Ownerships {
  readonly version: number;
  readonly byLease: ReadonlyMap<number, { readonly owned: ShardOwnership[]; readonly draining: ShardOwnership[] }>;
}

export class ShardFeed {
  readonly #machine: () => Machine;
  readonly #followers = new Map<string, Set<() => void>>();
  /** Updates to the newest version of each space, by the version that they continue from. */
  readonly #updates = new WeakMap<
    Space,
    { readonly version: number; readonly since: Map<number | null, ShardUpdate> }
  >();
  readonly #ownerships = new WeakMap<Space, Ownerships>();

  constructor(machine: () => Machine) {
    this.#machine = machine;
  }

  get table(): ShardTable {
    return this.#machine().coordinator.shards.table;
  }

  /** Calls `changed` whenever the space has changed, until the returned function is called. */
  subscribe(space: string, changed: () => void): () => void {
    const followers = this.#followers.getOrInsert(space, new Set());
    followers.add(changed);
    return () => {
      followers.delete(changed);
      if (followers.size === 0 && this.#followers.get(space) === followers) this.#followers.delete(space);
    };
  }

  changed(space: string): void {
    for (const changed of Array.from(this.#followers.get(space) ?? [])) changed();
  }

  /** Called when a snapshot has replaced the state. */
  stateReplaced(): void {
    for (const space of Array.from(this.#followers.keys())) this.changed(space);
  }

  /** Changes after the version `since`; null: the whole map. */
  update(name: string, since: number | null): ShardUpdate {
    const space = this.table.get(name);
    const info = infoOf(name, space);
    if (space === undefined) return { ...info, since: null, instances: [], left: [], owners: [] };
    let cached = this.#updates.get(space);
    if (cached?.version !== info.version) {
      cached = { version: info.version, since: new Map() };
      this.#updates.set(space, cached);
    }
    const known = cached.since.get(since);
    if (known !== undefined) return known;
    const update = updateOf(space, info, since);
    if (cached.since.size < MAX_CACHED) cached.since.set(since, update);
    return update;
  }

  /** Shards of one instance, as of the space's version. */
  shardsOf(
    space: Space,
    lease: number,
  ): { readonly owned: readonly ShardOwnership[]; readonly draining: readonly ShardOwnership[] } {
    const { version } = space.record;
    let known = this.#ownerships.get(space);
    if (known === undefined || known.version !== version) {
      known = ownershipsOf(space);
      this.#ownerships.set(space, known);
    }
    return known.byLease.get(lease) ?? { owned: [], draining: [] };
  }
}

export function infoOf(name: string, space: Space | undefined): ShardSpaceInfo {
  const { shards, version, drainTimeoutMs, stabilizationMs, maxMovingRatio, paused } = space?.record ?? {
    ...DEFAULT_SETTINGS,
    shards: 0,
    version: 0,
  };
  return { space: name, shards, version, drainTimeoutMs, stabilizationMs, maxMovingRatio, paused };
}

function updateOf(space: Space, info: ShardSpaceInfo, since: number | null): ShardUpdate {
  const changes = since === null ? null : space.changesSince(since);
  if (changes === null) {
    return {
      ...info,
      since: null,
      instances: [...space.instances.values()].map(instanceOf),
      left: [],
      owners: space.shards.map((shard, number) => ownerOf(number, shard)),
    };
  }
  return {
    ...info,
    since,
    instances: changes.instances.map(instanceOf),
    left: changes.left.map(String),
    owners: changes.shards.map((number) => ownerOf(number, space.shards[number] as Shard)),
  };
}

function instanceOf({ lease, name, address, appVersion, weight, joinedAt, leaving }: Instance): ShardInstance {
  return { lease: String(lease), name, address, appVersion, weight, since: joinedAt, leaving };
}

function ownerOf(number: number, { owner, token, drainVersion, next, pinned, waitUntil }: Shard): ShardOwner {
  const isOwned = owner !== 0;
  return {
    shard: number,
    lease: isOwned ? String(owner) : null,
    token: isOwned ? token : null,
    draining: drainVersion !== 0,
    next: next === 0 ? null : String(next),
    pinned: pinned !== 0,
    waitUntil: isOwned || waitUntil === 0 ? null : waitUntil,
  };
}

function ownershipsOf(space: Space): Ownerships {
  const byLease = new Map<number, { owned: ShardOwnership[]; draining: ShardOwnership[] }>();
  for (const [shard, { owner, token, drainVersion }] of space.shards.entries()) {
    if (owner === 0) continue;
    const of = byLease.getOrInsertComputed(owner, () => ({ owned: [], draining: [] }));
    (drainVersion === 0 ? of.owned : of.draining).push({ shard, token });
  }
  return { version: space.record.version, byLease };
}
