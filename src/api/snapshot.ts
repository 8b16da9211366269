/**
 * The part of a node that takes snapshots for backups. Agents do not have it: they have no data.
 */
import type { ByteKey } from '../kv/types.ts';
import type { AccessPolicy } from '../machine/access/policy.ts';
import type { StateOptions } from './calls.ts';

/** Version of a key. A deletion has version 0, createRevision = revision and an empty value. */
export interface StoredVersion {
  readonly revision: number;
  /** Position among the changes of its revision, from 0. */
  readonly subOperation: number;
  readonly key: ByteKey;
  readonly createRevision: number;
  readonly version: number;
  readonly lease: string | null;
  readonly value: Uint8Array;
}

export interface StoredLease {
  /** Unsigned decimal number. */
  readonly id: string;
  readonly ttlMs: number;
}

/** The part of a state that moves between Kvorum and etcd. */
export interface StoreContent {
  readonly revision: number;
  /** Oldest revision that can be read; 0 if nothing was compacted. */
  readonly compactedRevision: number;
  readonly leases: readonly StoredLease[];
  readonly policy: AccessPolicy | null;
  /** Reads all versions in batches, in the order of their writes. Each call reads them anew. */
  versions(): AsyncIterable<readonly StoredVersion[]>;
}

export interface Snapshot {
  /** Revision of the last write that the snapshot has. */
  readonly revision: number;
  /** The snapshot file, in parts. The node reads its disk at the pace of the consumer. */
  readonly file: AsyncIterable<Buffer>;
  /** Reads the same state as keys and leases, in place of `file`. */
  content(): Promise<StoreContent>;
  /** Must be called in the end, whether or not the file was read. */
  close(): void;
}

export interface SnapshotSource {
  /**
   * Resolves when the snapshot can be read. It has every write that was acknowledged before the
   * call. With `consistency: 'stale'`, it has what this member has applied, and needs no leader.
   */
  snapshot(options?: StateOptions): Promise<Snapshot>;
  /** Records that a backup is stored now. Only its writer knows: a sent snapshot may be lost. */
  confirmBackup(): Promise<void>;
}

export function takesSnapshots(node: object): node is SnapshotSource {
  return 'snapshot' in node && typeof node.snapshot === 'function';
}
