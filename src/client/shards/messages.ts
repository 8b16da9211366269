/**
 * Requests and answers of work sharding, as plain data. The embedded node has the same shapes
 * (src/api/shards.ts); the client repeats them because it has to work without a node.
 */

export interface ShardSpaceSettings {
  /** Longest time for the release of a shard. */
  readonly drainTimeoutMs: number;
  /** Time that an instance must be in the space before it gets shards. Balancing waits too. */
  readonly stabilizationMs: number;
  /** Largest part of the shards that balancing drains at the same time, above 0 and up to 1. */
  readonly maxMovingRatio: number;
  /** True stops balancing. Unowned shards are assigned all the same. */
  readonly paused: boolean;
}

export interface ShardSpaceInfo extends ShardSpaceSettings {
  readonly space: string;
  /** Number of shards; 0 if the space does not exist. */
  readonly shards: number;
  /** Number of the last change to the space. It only grows. */
  readonly version: number;
}

/** An instance as all callers see it. */
export interface ShardInstanceInfo {
  /** Identifies the instance: a process that starts again under the same name is a new instance. */
  readonly lease: string;
  readonly name: string;
  readonly address: string | null;
  /** Application version. */
  readonly appVersion: string | null;
  readonly weight: number;
  /** State-machine time of the join, milliseconds since the epoch. */
  readonly since: number;
  /** True while the instance leaves and releases all its shards. */
  readonly leaving: boolean;
}

/** A shard as all callers see it. */
export interface ShardState {
  readonly shard: number;
  /** Lease of the owner, null for none. */
  readonly lease: string | null;
  /** Fencing token of the ownership, null without an owner. */
  readonly token: number | null;
  /** True while the owner finishes running calls. It then releases the shard. */
  readonly draining: boolean;
  /** Lease of the planned next owner of a draining shard. */
  readonly next: string | null;
  /** True if an operator moved the shard to its owner. */
  readonly pinned: boolean;
  /** State-machine time until which the shard waits because its owners were lost repeatedly. */
  readonly waitUntil: number | null;
}

export interface ShardMap extends ShardSpaceInfo {
  /** Instances in the order in which they joined. */
  readonly instances: readonly ShardInstanceInfo[];
  /** Every shard, in order. */
  readonly owners: readonly ShardState[];
}

/** The whole map, or the changes after an earlier version. */
export interface ShardUpdate extends ShardMap {
  /** Null: the whole map. Otherwise `instances` and `owners` are the changes after this version. */
  readonly since: number | null;
  /** Leases of instances that left after `since`. */
  readonly left: readonly string[];
}

/** A shard, named with the token of one ownership. */
export interface ShardOwnership {
  readonly shard: number;
  readonly token: number;
}

export interface ShardsCreateRequest extends Partial<ShardSpaceSettings> {
  readonly space: string;
  /** Default 256. */
  readonly shards?: number;
}

export interface ShardsConfigureRequest extends Partial<ShardSpaceSettings> {
  readonly space: string;
}

export interface ShardsJoinRequest {
  readonly space: string;
  /** Name of the instance. */
  readonly name: string;
  /** Number of shards if the space does not exist yet. */
  readonly shards?: number;
  readonly address?: string;
  readonly appVersion?: string;
  readonly weight?: number;
  readonly ttlMs?: number;
  readonly drainTimeoutMs?: number;
}

export interface ShardsJoinAnswer {
  readonly lease: string;
  readonly ttlMs: number;
  readonly shards: number;
  readonly version: number;
  readonly drainTimeoutMs: number;
}

/** Names an instance. HTTP paths contain the name; the lease decides. */
export interface ShardInstanceRequest {
  readonly space: string;
  readonly name: string;
  readonly lease: string;
}

export interface ShardsLeaveRequest extends ShardInstanceRequest {
  /** True ends the lease at once, because this instance does not work on its shards any more. */
  readonly abandon: boolean;
}

export interface ShardsSyncRequest extends ShardInstanceRequest {
  /** Newest space version that the instance has processed: the timers of all its drains run. */
  readonly seenVersion: number;
  /** Shards on which the instance has stopped its work. */
  readonly released: readonly ShardOwnership[];
  /** True: the instance leaves. Its other shards drain, and it gets no new ones. */
  readonly leaving?: boolean;
  /** Units of work per second by shard number, for dashboards. Absent: as last reported. */
  readonly loads?: Readonly<Record<number, number>>;
}

export interface ShardsSyncAnswer {
  readonly ttlMs: number;
  /** State-machine time, milliseconds since the epoch. */
  readonly time: number;
  /** Space version of `owned` and `draining`. */
  readonly version: number;
  /** Shards that the instance owns and works on. */
  readonly owned: readonly ShardOwnership[];
  /** Shards that the instance owns and must release. */
  readonly draining: readonly ShardOwnership[];
}

export interface ShardsMoveRequest {
  readonly space: string;
  readonly shard: number;
  /** Name or lease of an instance. */
  readonly to: string;
}
