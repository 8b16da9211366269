/**
 * Work sharding as an embedded node offers it. `client.shards(name)` builds instances, routing and
 * draining on these calls.
 *
 * Everything rejects ERR_FEATURE_LEVEL until the cluster has finished its upgrade, and
 * ERR_INVALID_ARGUMENT for a name that is empty or longer than 128 bytes.
 */
import type { CallOptions, MutationOptions, Written } from './calls.ts';

/** Settings of a shard space, which control how shards move between its instances. */
export interface ShardSpaceSettings {
  /** Longest time for the release of a shard. Default 10,000. */
  readonly drainTimeoutMs: number;
  /**
   * Time that an instance must be in the space before it gets shards, and that balancing waits for.
   * Default 3,000.
   */
  readonly stabilizationMs: number;
  /**
   * Largest part of the shards that balancing drains at the same time, above 0 and up to 1. Default
   * 0.1.
   */
  readonly maxMovingRatio: number;
  /** True stops balancing. Unowned shards are assigned all the same. */
  readonly paused: boolean;
}

/** Some settings of a space. An absent setting has its default, or stays as it is. */
export type ShardSpaceOptions = { readonly [K in keyof ShardSpaceSettings]?: ShardSpaceSettings[K] | undefined };

export interface ShardCreateOptions extends MutationOptions, ShardSpaceOptions {
  /** Number of shards: a power of two from 16 to 16,384. Default 256. */
  readonly shards?: number | undefined;
}

/** Name, size and settings of a shard space. */
export interface ShardSpaceInfo extends ShardSpaceSettings {
  readonly space: string;
  /** Number of shards; 0: there is no such space. */
  readonly shards: number;
  /** Number of the last change to the space. Only grows. */
  readonly version: number;
}

/** An instance in the map of a shard space. */
export interface ShardInstance {
  /** Identifies the instance: a process that starts again under the same name is a new instance. */
  readonly lease: string;
  readonly name: string;
  readonly address: string | null;
  /** Application version. */
  readonly appVersion: string | null;
  readonly weight: number;
  /** State-machine time of the join, milliseconds since the epoch. */
  readonly since: number;
  /** The instance gives up all its shards. */
  readonly leaving: boolean;
}

/** The state of one shard in the map of its space. */
export interface ShardOwner {
  readonly shard: number;
  /** Lease of the owner, null for none. */
  readonly lease: string | null;
  /** Fencing token of the ownership; null without an owner. */
  readonly token: number | null;
  /** The owner finishes running calls and then releases the shard. */
  readonly draining: boolean;
  /** Lease of the planned next owner of a draining shard. */
  readonly next: string | null;
  /** An operator moved the shard to its owner. */
  readonly pinned: boolean;
  /**
   * State-machine time until which the shard stays unassigned because its owners were lost
   * repeatedly; null otherwise. The wait grows from 10 s to 1 min. If many shards lose their
   * owners, the instances are at fault, and the wait is 1 s.
   */
  readonly waitUntil: number | null;
}

/** A shard space with its instances, and the owner of each shard. */
export interface ShardMap extends ShardSpaceInfo {
  /** In the order in which they joined. */
  readonly instances: readonly ShardInstance[];
  /** Every shard, in order. */
  readonly owners: readonly ShardOwner[];
}

/** The whole map, or what changed after an earlier version. */
export interface ShardUpdate extends ShardMap {
  /**
   * Null: this is the whole map. Otherwise `instances` and `owners` hold only what changed after
   * this version.
   */
  readonly since: number | null;
  /** Leases of instances that left after `since`. */
  readonly left: readonly string[];
}

export interface ShardJoinOptions extends MutationOptions {
  /** Name of the instance; several may share one. */
  readonly name: string;
  /**
   * Number of shards if the space does not exist yet: a power of two from 16 to 16,384. Default
   * 256.
   */
  readonly shards?: number | undefined;
  readonly address?: string | undefined;
  readonly appVersion?: string | undefined;
  /** Share of the shards, relative to the other instances: 1 to 1,000. Default 1. */
  readonly weight?: number | undefined;
  /** TTL of the instance's lease: 1,000 to 86,400,000. Default 5,000. */
  readonly ttlMs?: number | undefined;
  /** Overrides the value of the space, for this instance. */
  readonly drainTimeoutMs?: number | undefined;
}

export interface ShardJoinAnswer extends Written {
  readonly lease: string;
  readonly ttlMs: number;
  readonly shards: number;
  readonly version: number;
  readonly drainTimeoutMs: number;
  /** State-machine time, milliseconds since the epoch. */
  readonly time: number;
  /** Clock of the cluster, milliseconds since the epoch. */
  readonly clockMs: number;
}

export interface ShardOwnership {
  readonly shard: number;
  readonly token: number;
}

export interface ShardSyncRequest {
  readonly lease: string;
  /**
   * Newest space version whose map the instance has processed. The instance must have started the
   * drain timers of all shards that this version drains: the cluster takes a shard away when its
   * own timer, started later, has expired.
   */
  readonly seenVersion: number;
  /** Shards that the instance has stopped to work on. */
  readonly released?: readonly ShardOwnership[];
  /**
   * True: the instance leaves, as by `leave`. Its released shards get new owners with the same
   * commit.
   */
  readonly leaving?: boolean;
  /**
   * Units of work per second by shard number, which `inspect.shardLoads` returns. Shards that are
   * left out have no load. Absent: as last reported.
   */
  readonly loads?: Readonly<Record<number, number>>;
}

export interface ShardSyncAnswer {
  readonly ttlMs: number;
  /** State-machine time, milliseconds since the epoch. */
  readonly time: number;
  /** Clock of the cluster, milliseconds since the epoch. */
  readonly clockMs: number;
  /**
   * Space version of `owned` and `draining`. An instance ignores lists that are older than what it
   * knows.
   */
  readonly version: number;
  /** Shards that the instance owns and works on. */
  readonly owned: readonly ShardOwnership[];
  /** Shards that the instance owns and has to release. */
  readonly draining: readonly ShardOwnership[];
}

export interface Shards {
  /**
   * Creates the space, unless it exists with the same number of shards (`created` false; settings
   * stay). Rejects ERR_INVALID_ARGUMENT for another number of shards.
   */
  create(space: string, options?: ShardCreateOptions): Promise<Written & { readonly created: boolean }>;
  /** Changes settings of the space. Rejects ERR_NOT_FOUND. */
  configure(space: string, settings: ShardSpaceOptions, options?: MutationOptions): Promise<Written>;
  /**
   * Rejects ERR_SHARDS_IN_USE if the space has instances. `deleted` false: there was no such space.
   */
  delete(space: string, options?: MutationOptions): Promise<Written & { readonly deleted: boolean }>;
  /** Spaces in the order of their names. */
  list(options?: CallOptions): Promise<readonly ShardSpaceInfo[]>;
  /** Rejects ERR_NOT_FOUND. */
  get(space: string, options?: CallOptions): Promise<ShardMap>;
  /**
   * The whole map, then the changes; several changes may come as one. A space that does not exist
   * is told with `shards` 0, and again when it is created.
   */
  watch(
    space: string,
    options?: { readonly signal?: AbortSignal | undefined; readonly timeoutMs?: number | undefined },
  ): AsyncIterableIterator<ShardUpdate> & { close(): void };
  /** Adds an instance, and creates the space if it does not exist. */
  join(space: string, options: ShardJoinOptions): Promise<ShardJoinAnswer>;
  /**
   * Renews the lease, acknowledges a space version and releases shards. Rejects ERR_LEASE_NOT_FOUND
   * once the instance is gone.
   */
  sync(space: string, request: ShardSyncRequest, options?: CallOptions): Promise<ShardSyncAnswer>;
  /**
   * All shards of the instance drain. It is gone, and its lease ends, when it has released them.
   * `abandon`: its lease ends at once; only for an instance that is known to be dead, because the
   * next owners start at once. `left` false: there is no such instance (any more).
   */
  leave(
    space: string,
    lease: string,
    options?: MutationOptions & { readonly abandon?: boolean | undefined },
  ): Promise<Written & { readonly left: boolean }>;
  /**
   * Moves a shard to the instance of this name or lease, where it stays until the instance leaves
   * or the shard is moved again. Rejects ERR_NOT_FOUND.
   */
  move(
    space: string,
    move: { readonly shard: number; readonly to: string },
    options?: MutationOptions,
  ): Promise<Written>;
}
