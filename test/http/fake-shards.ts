/**
 * Shard spaces of the fake node: a table with the rules of the HTTP contract. There is no clock and
 * no planner. The first instance gets all shards, and the first remaining one gets those of an
 * instance that leaves.
 */
import { KvorumError } from '../../src/errors.ts';
import { Observation } from '../../src/node/api/observation.ts';
import type {
  ShardInstance,
  ShardJoinAnswer,
  ShardJoinOptions,
  ShardMap,
  ShardOwner,
  ShardOwnership,
  Shards,
  ShardSpaceInfo,
  ShardSpaceOptions,
  ShardSyncAnswer,
  ShardSyncRequest,
  ShardUpdate,
} from '../../src/api/shards.ts';
import type { CallOptions, Written } from '../../src/api/kvorum-node.ts';
import type { Enter } from './fake-coordination.ts';

const NOW = 1_800_000_000_000;

interface Space {
  info: ShardSpaceInfo;
  instances: ShardInstance[];
  owners: ShardOwner[];
}

export class FakeShards implements Shards {
  /** Aborted when the node closes. */
  readonly closed = new AbortController();
  readonly #spaces = new Map<string, Space>();
  readonly #watchers = new Set<() => void>();
  readonly #enter: Enter;
  readonly #revision: () => number;
  #lease = 60;
  /** Counter of tokens and space versions. */
  #counter = NOW * 1000;

  constructor(enter: Enter, revision: () => number) {
    this.#enter = enter;
    this.#revision = revision;
  }

  /** Number of open watches. */
  get watchers(): number {
    return this.#watchers.size;
  }

  create(
    space: string,
    options: CallOptions & ShardSpaceOptions & { readonly shards?: number } = {},
  ): Promise<Written & { readonly created: boolean }> {
    return this.#call('shards.create', [space], options, () => {
      const found = this.#spaces.get(space);
      const { shards = 256 } = options;
      if (found !== undefined && found.info.shards !== shards) {
        throw new KvorumError('ERR_INVALID_ARGUMENT', `space "${space}" has ${found.info.shards} shards`);
      }
      if (found === undefined) this.#make(space, shards, options);
      return { revision: this.#revision(), created: found === undefined };
    });
  }

  configure(space: string, settings: ShardSpaceOptions, options: CallOptions = {}): Promise<Written> {
    return this.#call('shards.configure', [space, settings], options, () => {
      const found = this.#find(space);
      const given = Object.entries(settings).filter(([, value]) => value !== undefined);
      found.info = { ...found.info, ...Object.fromEntries(given) };
      this.#changed(found);
      return { revision: this.#revision() };
    });
  }

  delete(space: string, options: CallOptions = {}): Promise<Written & { readonly deleted: boolean }> {
    return this.#call('shards.delete', [space], options, () => {
      const found = this.#spaces.get(space);
      if (found !== undefined && found.instances.length > 0) {
        throw new KvorumError('ERR_SHARDS_IN_USE', `space "${space}" has ${found.instances.length} instances`);
      }
      const deleted = this.#spaces.delete(space);
      for (const changed of this.#watchers) changed();
      return { revision: this.#revision(), deleted };
    });
  }

  list(options: CallOptions = {}): Promise<readonly ShardSpaceInfo[]> {
    return this.#call('shards.list', [], options, () =>
      [...this.#spaces.values()].map(({ info }) => info).sort((a, b) => (a.space < b.space ? -1 : 1)),
    );
  }

  get(space: string, options: CallOptions = {}): Promise<ShardMap> {
    return this.#call('shards.get', [space], options, () => mapOf(this.#find(space)));
  }

  watch(space: string, options: CallOptions = {}): Observation<ShardUpdate> {
    let told: ShardMap | null = null;
    return new Observation<ShardUpdate>({
      begin: async () => void (await this.#call('shards.watch', [space], options, () => null)),
      read: () => {
        const found = this.#spaces.get(space);
        const update = updateSince(told, found === undefined ? nothing(space) : mapOf(found));
        told = found === undefined ? null : mapOf(found);
        return update;
      },
      text: ({ version }) => String(version),
      subscribe: (changed) => {
        this.#watchers.add(changed);
        return () => this.#watchers.delete(changed);
      },
      signals: options.signal === undefined ? [this.closed.signal] : [options.signal, this.closed.signal],
    });
  }

  join(space: string, options: ShardJoinOptions): Promise<ShardJoinAnswer> {
    return this.#call('shards.join', [space], options, () => {
      const { name, address = null, appVersion = null, weight = 1, ttlMs = 5000, shards = 256 } = options;
      const found = this.#spaces.get(space) ?? this.#make(space, shards, {});
      const lease = String(++this.#lease);
      const given = { address, appVersion, weight };
      found.instances = [...found.instances, { lease, name, ...given, since: NOW, leaving: false }];
      found.owners = found.owners.map((owner) => (owner.lease === null ? this.#granted(owner, lease) : owner));
      this.#changed(found);
      const { version, drainTimeoutMs } = found.info;
      const answer = { revision: this.#revision(), lease, ttlMs, shards: found.info.shards, version };
      return { ...answer, drainTimeoutMs: options.drainTimeoutMs ?? drainTimeoutMs };
    });
  }

  sync(space: string, request: ShardSyncRequest, options: CallOptions = {}): Promise<ShardSyncAnswer> {
    return this.#call('shards.sync', [space, request], options, () => {
      const found = this.#find(space);
      const { lease, released = [] } = request;
      if (!found.instances.some((instance) => instance.lease === lease)) {
        throw new KvorumError('ERR_LEASE_NOT_FOUND', `no instance of "${space}" has lease ${lease}`);
      }
      const isReleased = (owner: ShardOwner): boolean =>
        owner.lease === lease && released.some(({ shard, token }) => shard === owner.shard && token === owner.token);
      if (found.owners.some(isReleased)) {
        found.owners = found.owners.map((owner) => (isReleased(owner) ? this.#granted(owner, owner.next) : owner));
        this.#changed(found);
      }
      const own = (draining: boolean): ShardOwnership[] =>
        found.owners
          .filter((owner) => owner.lease === lease && owner.draining === draining)
          .map(({ shard, token }) => ({ shard, token: token! }));
      const { version } = found.info;
      return { ttlMs: 5000, time: NOW, version, owned: own(false), draining: own(true) };
    });
  }

  leave(
    space: string,
    lease: string,
    options: CallOptions & { readonly abandon?: boolean } = {},
  ): Promise<Written & { readonly left: boolean }> {
    return this.#call('shards.leave', [space, lease], options, () => {
      const found = this.#find(space);
      const left = found.instances.some((instance) => instance.lease === lease);
      const next = found.instances.find((instance) => instance.lease !== lease)?.lease ?? null;
      found.instances = found.instances.map((one) => (one.lease === lease ? { ...one, leaving: true } : one));
      found.owners = found.owners.map((owner) => (owner.lease === lease ? { ...owner, draining: true, next } : owner));
      if (options.abandon === true) {
        found.instances = found.instances.filter((one) => one.lease !== lease);
        found.owners = found.owners.map((owner) => (owner.lease === lease ? this.#granted(owner, next) : owner));
      }
      if (left) this.#changed(found);
      return { revision: this.#revision(), left };
    });
  }

  move(
    space: string,
    move: { readonly shard: number; readonly to: string },
    options: CallOptions = {},
  ): Promise<Written> {
    return this.#call('shards.move', [space, move], options, () => {
      const found = this.#find(space);
      const { shard, to } = move;
      const next = found.instances.find(({ name, lease }) => name === to || lease === to)?.lease;
      if (next === undefined) throw new KvorumError('ERR_NOT_FOUND', `"${space}" has no instance "${to}"`);
      if (shard >= found.info.shards) throw new KvorumError('ERR_NOT_FOUND', `"${space}" has no shard ${shard}`);
      found.owners = found.owners.map((owner) =>
        owner.shard === shard ? { ...owner, draining: true, next, pinned: true } : owner,
      );
      this.#changed(found);
      return { revision: this.#revision() };
    });
  }

  async #call<T>(method: string, args: unknown[], options: CallOptions, answer: () => T): Promise<T> {
    const scripted = await this.#enter(method, args, options);
    return scripted === undefined ? answer() : (scripted as T);
  }

  #make(space: string, shards: number, settings: ShardSpaceOptions): Space {
    const { drainTimeoutMs = 10_000, stabilizationMs = 3000, maxMovingRatio = 0.1, paused = false } = settings;
    const given = { drainTimeoutMs, stabilizationMs, maxMovingRatio, paused };
    const made = {
      info: { space, shards, version: ++this.#counter, ...given },
      instances: [],
      owners: freeShards(shards),
    };
    this.#spaces.set(space, made);
    for (const changed of this.#watchers) changed();
    return made;
  }

  #find(space: string): Space {
    const found = this.#spaces.get(space);
    if (found === undefined) throw new KvorumError('ERR_NOT_FOUND', `there is no shard space "${space}"`);
    return found;
  }

  #granted({ shard, pinned }: ShardOwner, lease: string | null): ShardOwner {
    const token = lease === null ? null : ++this.#counter;
    return { shard, lease, token, draining: false, next: null, pinned, waitUntil: null };
  }

  #changed(space: Space): void {
    space.info = { ...space.info, version: ++this.#counter };
    for (const changed of this.#watchers) changed();
  }
}

function freeShards(shards: number): ShardOwner[] {
  const none = { lease: null, token: null, draining: false, next: null, pinned: false, waitUntil: null };
  return Array.from({ length: shards }, (_, shard) => ({ shard, ...none }));
}

function mapOf({ info, instances, owners }: Space): ShardMap {
  return { ...info, instances, owners };
}

function nothing(space: string): ShardMap {
  const settings = { drainTimeoutMs: 0, stabilizationMs: 0, maxMovingRatio: 0, paused: false };
  return { space, shards: 0, version: 0, ...settings, instances: [], owners: [] };
}

function updateSince(told: ShardMap | null, map: ShardMap): ShardUpdate {
  if (told === null || map.shards === 0) return { ...map, since: null, left: [] };
  const left = told.instances
    .map(({ lease }) => lease)
    .filter((lease) => !map.instances.some((one) => one.lease === lease));
  return {
    ...map,
    instances: map.instances.filter((instance) => !told.instances.includes(instance)),
    owners: map.owners.filter((owner) => !told.owners.includes(owner)),
    since: told.version,
    left,
  };
}
