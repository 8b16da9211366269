/** The settings of a replica, and the calls through which it reaches the rest of its node. */
import type { Budget } from '../../base/budget.ts';
import type { Machine } from '../../machine/machine.ts';
import type { Effect } from '../../machine/types.ts';
import type { createRaft } from '../../raft/raft.ts';
import type { NodeId, RaftOptions, SoftState } from '../../raft/types.ts';
import type { ReplicaStore } from '../../storage/types.ts';
import type { Tracer } from '../../base/tracing.ts';
import type { Channel } from '../../transport/types.ts';
import type { Environment } from '../platform/env.ts';
import type { Slicing } from '../platform/platform.ts';
import type { StateTrust } from './repair/state-trust.ts';

export interface ReplicaLimits {
  readonly maxPending: number;
  readonly maxUncommittedBytes: number;
  readonly maxOverlayBytes: number;
  readonly logKeepBytes: number;
}

export interface ReplicaOptions {
  readonly env: Environment;
  /** Clock of the cluster, in milliseconds since the epoch. */
  readonly wallTime: () => number;
  readonly id: NodeId;
  readonly clusterId: string;
  readonly bootEpoch: number;
  readonly store: ReplicaStore;
  readonly trust: StateTrust;
  readonly raft: Omit<RaftOptions, 'id' | 'bootEpoch' | 'random'>;
  readonly limits: ReplicaLimits;
  readonly budget: Budget;
  /** Name of this member, for messages. */
  readonly name?: string;
  /** Size of the heap of this member. Default: any size. */
  readonly heapBytes?: number;
  readonly warn?: (message: string) => void;
  readonly slicing?: Slicing | undefined;
  send(to: NodeId, channel: Channel, parts: readonly Uint8Array[]): boolean;
  /** Asks the loop for a turn. */
  wake(): void;
  /** Asks the loop for the ticks that it has slept through. */
  beforeInput(): void;
  softStateChanged(state: SoftState): void;
  /** Returns the duration of a recent synced write. */
  syncMs?(): number;
  heartbeatSent?(to: NodeId, round: number): void;
  heartbeatAnswered?(from: NodeId, round: number): void;
  /**
   * Entries were applied and their proposers answered. `effects`: changes that concern waiting
   * callers.
   */
  applied(effects: readonly Effect[], now: number): void;
  /** Called after each entry, before the next one changes the state. */
  entryApplied?(machine: Machine): void;
  /** True while this state differs from another one, and no majority says which is right. */
  isDisputed?(): boolean;
  /** A repair has failed. The member will ask for another one. */
  repairFailed?(error: unknown): void;
  /**
   * The state of a snapshot has replaced the state machine's. Effects of the entries between are
   * never reported.
   */
  stateReplaced(): void;
  /** Another configuration is in force, or was applied. */
  configurationChanged(): void;
  /** An error after which this node must stop. */
  failed(error: unknown): void;
  readonly createCore: typeof createRaft;
  /** Default: nothing is traced. */
  readonly tracer?: Tracer | null | undefined;
}
