/**
 * Answers of the HTTP API. Most have the types of the embedded node or of the client. Answers with
 * keys or values differ in JSON.
 */
import type { ServiceSummary as CountedService } from '../../src/client/services/service-catalog.ts';
import type { InstanceStatus } from '../../src/client/services/instance.ts';
import type { LockInfo } from '../../src/api/coordination.ts';
import type { LeaseSummary, LockCounts, LocksAnswer } from '../../src/api/inspect.ts';
import type { KeyUsage as StoreUsage, PrefixUsage } from '../../src/kv/usage.ts';

export type { InstanceStatus, ServiceInstance } from '../../src/client/services/instance.ts';
export type {
  ShardInstanceInfo as ShardInstance,
  ShardMap,
  ShardSpaceInfo as ShardSpace,
  ShardState,
} from '../../src/client/shards/messages.ts';
export type { ClusterInfo as Cluster, MemberInfo as Member } from '../../src/client/transport/api.ts';
export type { LockHolder as Holder, LockInfo as Lock } from '../../src/api/coordination.ts';
export type {
  ClusterEvent,
  LeasesAnswer as LeaseList,
  LeaseSummary,
  LockSummary,
  PastShardOwner,
} from '../../src/api/inspect.ts';

/** The page needs the role `monitor`, so it gets the totals. */
export type LockList = LocksAnswer & { readonly totals: LockCounts };

export type Waiter = LockInfo['queue'][number];

export interface KeyEntry {
  readonly key: string;
  /** Present if the key is not UTF-8 text. */
  readonly keyEncoding?: 'base64url';
  readonly createRevision: number;
  readonly modRevision: number;
  readonly version: number;
  readonly lease: string | null;
  /** Bytes of the value. */
  readonly size?: number;
}

export interface Entry extends KeyEntry {
  readonly value: string;
  readonly encoding: 'utf8' | 'base64';
  readonly contentType: string;
}

export interface KeyFolder {
  readonly prefix: string;
  readonly keyEncoding?: 'base64url';
  readonly count: number;
}

export interface KeyUsage extends StoreUsage {
  readonly largest: readonly (PrefixUsage & Pick<KeyFolder, 'keyEncoding'>)[];
}

export interface KeyList {
  readonly revision: number;
  readonly entries: readonly KeyEntry[];
  readonly folders?: readonly KeyFolder[];
  readonly count: number;
  readonly nextCursor: string | null;
}

export interface EntryList extends KeyList {
  readonly entries: readonly Entry[];
}

/** Sends `GET /v1/kv` with these parameters. */
export type ListKeys = (query: Readonly<Record<string, string | number | undefined>>) => Promise<EntryList>;

/** A deletion has no fields but its revision. */
export interface Version extends Partial<Omit<KeyEntry, 'key' | 'keyEncoding'>> {
  readonly type: 'put' | 'delete';
  readonly modRevision: number;
  readonly modifiedMs: number | null;
  readonly modifiedBy: string | null;
}

export interface Lease extends Omit<LeaseSummary, 'keys' | 'locks'> {
  readonly keys: readonly (string | { readonly key: string; readonly keyEncoding: 'base64url' })[];
  readonly locks: readonly string[];
}

export interface ServiceSummary extends CountedService {
  readonly statuses?: Readonly<Record<InstanceStatus, number>>;
  readonly draining?: number;
  readonly versions?: Readonly<Record<string, number>>;
}

export interface ServiceList {
  readonly services: readonly ServiceSummary[];
  readonly next: string | null;
}
