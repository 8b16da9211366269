/**
 * Types of `node.inspect`: read-only calls for dashboards and for the web console. They answer from
 * the state of the called node, so they work without a leader and cost the leader nothing.
 */
import type { VersionEntry } from '../kv/types.ts';
import type { KeyUsage } from '../kv/usage.ts';
import type { LockCounts } from '../lock/lock-totals.ts';
import type { LockKind, LockMode } from '../lock/types.ts';
import type { OwnershipEnd } from '../shard/types.ts';
import type { CallOptions, Key, StateOptions } from './calls.ts';
import type { LockHolder } from './coordination.ts';
import type { RequestRate } from './request-rates.ts';

export type { LockCounts } from '../lock/lock-totals.ts';
export type { OwnershipEnd } from '../shard/types.ts';

/** Measured values of a member, in the order in which members send them. */
export const STATS_COLUMNS = [
  'writes',
  'writeP50Ms',
  'writeP99Ms',
  'reads',
  'readP50Ms',
  'readP99Ms',
  'syncMs',
  'loopDelayMs',
  'bytes',
  'keys',
  'locks',
  'leases',
] as const;

export type StatsColumn = (typeof STATS_COLUMNS)[number];

/**
 * Values of one step. `writes` and `reads` are calls per second that the member received, however
 * they arrived. A latency is null if there was no such call, `syncMs` if nothing was synced.
 */
export type StatsValues = Readonly<Record<StatsColumn, number | null>>;

/** Steps of equal length, the oldest first. */
export type StatsSeries = Readonly<Record<StatsColumn, readonly (number | null)[]>> & {
  readonly stepMs: number;
  /** End of the last step, milliseconds since the epoch. */
  readonly endMs: number;
};

/** State of a member, as it reports it. */
export interface MemberStatus {
  /** Name of the leader that the member knows. */
  readonly leader: string | null;
  readonly term: number;
  /** Disk of its data directory; null if unknown. */
  readonly disk: { readonly freeBytes: number; readonly sizeBytes: number } | null;
  /** Writes and reads that wait for an answer, and committed entries that are not applied yet. */
  readonly queues: { readonly writes: number; readonly reads: number; readonly entries: number };
  /** The other members that it does not see alive, by name. */
  readonly unhealthy: Readonly<Record<string, 'suspect' | 'unreachable'>>;
  /** Requests that it gets, by principal, the busiest first. Empty without an access policy. */
  readonly requests: readonly RequestRate[];
}

export interface MemberStats {
  readonly name: string;
  readonly id: string;
  /** Software version; null if unknown. */
  readonly version: string | null;
  /** Start of the process, milliseconds since the epoch; null if unknown. */
  readonly startedMs: number | null;
  readonly appliedIndex: number | null;
  /** Network round trip to the leader. Null on the leader, and until it was measured. */
  readonly roundTripMs: number | null;
  /** Last full second; null if the member has not reported for five seconds. */
  readonly now: StatsValues | null;
  /** Null if the member has not reported for five seconds. */
  readonly status?: MemberStatus | null;
  /** Up to 300 seconds. */
  readonly seconds?: StatsSeries;
  /** Up to 360 minutes. */
  readonly minutes?: StatsSeries;
}

/** Load and state of all members, for dashboards. */
export interface ClusterStats {
  /** Time of this answer, milliseconds since the epoch. */
  readonly timeMs: number;
  readonly leader: string | null;
  readonly term: number;
  readonly leaderSinceMs: number | null;
  readonly members: readonly MemberStats[];
}

export interface StatsOptions extends CallOptions {
  /** Whether to return `seconds` and `minutes`. Default true. */
  readonly series?: boolean | undefined;
  /** Whether to return `status`. Default true. */
  readonly status?: boolean | undefined;
}

export type EventKind = 'leader' | 'member' | 'service' | 'lock';

/** A change of the leader, a member, a service or a lock, as one node has seen it. */
export interface ClusterEvent {
  /** Grows with each event of a node: about the time in microseconds. */
  readonly id: number;
  /** Equal on all nodes for the same change, and for no other one. */
  readonly key: string;
  /** Milliseconds since the epoch. */
  readonly timeMs: number;
  /** Name of the node that has recorded the event. */
  readonly node: string;
  readonly kind: EventKind;
  /** Name of the leader, member or lock, or SERVICE/INSTANCE. */
  readonly subject: string;
  /** `change` says what happened; the other fields depend on it (docs/api/http.md). */
  readonly detail: Readonly<Record<string, unknown>> & { readonly change: string };
}

export interface EventsOptions extends CallOptions {
  /** `next` of an earlier answer: only later events, the oldest first. Default: the newest ones. */
  readonly after?: number | undefined;
  readonly kind?: EventKind | undefined;
  /** 1 to 1000, default 1000. */
  readonly limit?: number | undefined;
}

export interface EventsAnswer {
  /** In the order of their ids. */
  readonly events: readonly ClusterEvent[];
  /** Pass it as `after` to continue. */
  readonly next: number;
}

export interface VersionsOptions extends StateOptions {
  /** 1 to 1000, default 100. */
  readonly limit?: number | undefined;
}

export interface KeyVersions {
  /** Revision of the store at the time of the read. */
  readonly revision: number;
  /** Oldest revision that can be read. */
  readonly compactedRevision: number;
  /**
   * Newest first. A deletion has version 0. `get` reads a value at the larger of its `modRevision`
   * and `compactedRevision`.
   */
  readonly versions: readonly (Omit<VersionEntry, 'author'> & {
    /**
     * Time of the change, milliseconds since the epoch, early by up to a minute. Null if it was
     * more than a day ago, or before the start of the called node.
     */
    readonly modifiedMs: number | null;
    /**
     * Principal of the access policy that made the change. Null if there was no policy, or for a
     * change by the cluster itself or by a caller with full access.
     */
    readonly modifiedBy: string | null;
  })[];
  /** There are older versions that are still kept. */
  readonly more: boolean;
}

export interface UsageOptions extends StateOptions {
  /** Default: all keys. */
  readonly prefix?: Key | undefined;
  /** Ends the name of a folder. Default `/`. */
  readonly delimiter?: Key | undefined;
  /** Number of folders and keys, 1 to 1000, default 20. */
  readonly limit?: number | undefined;
}

export interface PageOptions extends StateOptions {
  /** `next` of the previous page. */
  readonly after?: string | undefined;
  /** 1 to 1000, default 100. */
  readonly limit?: number | undefined;
}

export interface LocksOptions extends PageOptions {
  readonly prefix?: string | undefined;
  readonly kind?: LockKind | undefined;
  /** Leaves out names of this kind. */
  readonly exclude?: LockKind | undefined;
  /**
   * `waiting`: only names with waiters, the longest queue first, on a single page. Default `name`.
   */
  readonly sort?: 'name' | 'waiting' | undefined;
}

export interface LockSummary {
  readonly name: string;
  readonly kind: LockKind;
  readonly limit: number;
  /** Number of holders. */
  readonly held: number;
  /** Length of the queue. */
  readonly waiting: number;
  /** Value of the leader of an election; null for a caller that may not read it. */
  readonly value: string | null;
  /** First of the holders. Its owner is null without the permission for it, as that of `next`. */
  readonly holder: LockHolder | null;
  /** First of the waiters. */
  readonly next: {
    readonly lease: string;
    readonly mode: LockMode;
    readonly owner: unknown;
    readonly principal?: string;
    /**
     * Begin of the wait, milliseconds since the epoch, late by up to a minute. Null if the called
     * node has started since.
     */
    readonly sinceMs: number | null;
  } | null;
}

export interface LocksAnswer {
  readonly locks: readonly LockSummary[];
  readonly next: string | null;
  /** Of all names in use, whatever the options; null for a caller without the role `monitor`. */
  readonly totals: LockCounts | null;
}

export interface LeaseSummary {
  readonly id: string;
  readonly ttlMs: number;
  /** Remaining time, as far as the answering node knows. */
  readonly remainingMs: number;
  /** Null for the lease of another principal, without the role `operate`. */
  readonly owner: unknown;
  /** Principal that created the lease. Absent without an access policy, and for full access. */
  readonly principal?: string;
  /** Number of keys that are attached to the lease. */
  readonly keys: number;
  /** Number of locks that the lease holds or waits for. */
  readonly locks: number;
}

export interface LeasesAnswer {
  /** In the order of their ids. */
  readonly leases: readonly LeaseSummary[];
  readonly next: string | null;
  /** Number of all leases. */
  readonly total: number;
}

export interface CountersAnswer {
  /** In the order of their names. */
  readonly counters: readonly {
    readonly name: string;
    /** Null for a caller that may not read the counter. */
    readonly value: number | null;
  }[];
  readonly next: string | null;
  /** Number of all counters, whatever the prefix; null for a caller without the role `monitor`. */
  readonly total: number | null;
}

/** An ended ownership of a shard. */
export interface PastShardOwner {
  /** Name of the instance. */
  readonly instance: string;
  readonly lease: string;
  /** Fencing token of the ownership: about the microseconds since 1970 of its grant. */
  readonly token: number;
  /** End of the ownership, milliseconds since the epoch. */
  readonly endMs: number;
  readonly end: OwnershipEnd;
}

export interface Inspection {
  /**
   * Load and progress of the members. The other members report while somebody asks, and for ten
   * seconds longer. A member that has not reported yet is missing.
   */
  stats(options?: StatsOptions): Promise<ClusterStats>;
  /** Recent changes of leaders, members, services and locks, as the called node has seen them. */
  events(options?: EventsOptions): Promise<EventsAnswer>;
  /** History of a key, without its values. Empty for a key that never existed. */
  versions(key: Key, options?: VersionsOptions): Promise<KeyVersions>;
  /**
   * Revision that was current at a time of the cluster's clock, in milliseconds since the epoch,
   * rounded down to a second. Null if the called node does not know it: a node remembers the times
   * since its start, for at least a day.
   */
  revisionAt(timeMs: number, options?: CallOptions): Promise<{ readonly revision: number | null }>;
  /**
   * Keys and bytes below a prefix, by folder. Writes continue while the node counts, so the numbers
   * are not those of one revision.
   */
  usage(options?: UsageOptions): Promise<KeyUsage>;
  /** Locks, semaphores, elections and barriers in use, with numbers instead of queues. */
  locks(options?: LocksOptions): Promise<LocksAnswer>;
  leases(options?: PageOptions): Promise<LeasesAnswer>;
  counters(options?: PageOptions & { readonly prefix?: string | undefined }): Promise<CountersAnswer>;
  /**
   * Load of each shard in units of work per second, as the owner has last reported it. Null for a
   * shard without an owner, or if the owner reports none. Rejects ERR_NOT_FOUND.
   */
  shardLoads(space: string, options?: CallOptions): Promise<{ readonly loads: readonly (number | null)[] }>;
  /**
   * The last owners of a shard before the present one, newest first, as the called node has seen
   * them since its start. Rejects ERR_NOT_FOUND.
   */
  shardHistory(
    space: string,
    shard: number,
    options?: CallOptions,
  ): Promise<{ readonly owners: readonly PastShardOwner[] }>;
}

/** State of the cells of a set, as `GET /v1/cells` reports it. */
export interface CellList {
  /** Index of the responding node's cell. Null if its cluster is no cell. */
  readonly index: number | null;
  /** All cells of the set, by index. */
  readonly cells: readonly CellState[];
}

export interface CellState {
  readonly index: number;
  /**
   * `degraded`: some nodes are not ready. `down`: no node is ready. `unknown`: the responding node
   * has no address of the cell.
   */
  readonly state: 'healthy' | 'degraded' | 'down' | 'unknown';
  /** Number of configured addresses. Null if no node of the cell has answered. */
  readonly nodes: number | null;
  /** Number of nodes that are ready. */
  readonly ready: number;
  /** Address of a node that has answered; a ready node if there is one. */
  readonly url: string | null;
}
