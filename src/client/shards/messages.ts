/** Requests of work sharding for a transport: the arguments of a node's calls, with the space. */
import type { OwnOptions } from '../../api/regular-calls.ts';
import type { Written } from '../../api/calls.ts';
import type {
  ShardCreateOptions,
  ShardJoinAnswer,
  ShardJoinOptions,
  ShardOwnership,
  ShardSpaceOptions,
  ShardSyncAnswer,
  ShardSyncRequest,
} from '../../api/shards.ts';

// The client has a `ShardInstance` and a `ShardOwner` of its own.
export type { ShardInstance as ShardInstanceInfo, ShardOwner as ShardState } from '../../api/shards.ts';
export type {
  ShardMap,
  ShardOwnership,
  ShardSpaceInfo,
  ShardSpaceSettings,
  ShardSyncAnswer,
  ShardUpdate,
} from '../../api/shards.ts';

export interface ShardsCreateRequest extends OwnOptions<ShardCreateOptions> {
  readonly space: string;
}

export interface ShardsConfigureRequest extends ShardSpaceOptions {
  readonly space: string;
}

export interface ShardsJoinRequest extends OwnOptions<ShardJoinOptions> {
  readonly space: string;
}

export type ShardsJoinAnswer = Omit<ShardJoinAnswer, keyof Written>;

/** Times of the cluster in the answer to a join or a sync. */
export type ClockReading = Pick<ShardSyncAnswer, 'time' | 'clockMs'>;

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

export interface ShardsSyncRequest extends ShardInstanceRequest, ShardSyncRequest {
  readonly released: readonly ShardOwnership[];
}

export interface ShardsMoveRequest {
  readonly space: string;
  readonly shard: number;
  /** Name or lease of an instance. */
  readonly to: string;
}
