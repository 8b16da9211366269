/**
 * The part of a node that takes snapshots for backups. Agents do not have it: they have no data.
 */
import type { CallOptions } from './calls.ts';

export interface Snapshot {
  /** Revision of the last write that the snapshot has. */
  readonly revision: number;
  /** The snapshot file, in parts. The node reads its disk at the pace of the consumer. */
  readonly file: AsyncIterable<Buffer>;
  /** To be called when the consumer has the whole file. It counts as the last backup then. */
  completed(): void;
  /** Must be called in the end, whether or not the file was read. */
  close(): void;
}

export interface SnapshotSource {
  /**
   * Resolves when the snapshot can be read. It has every write that was acknowledged before the
   * call.
   */
  snapshot(options?: CallOptions): Promise<Snapshot>;
}

export function takesSnapshots(node: object): node is SnapshotSource {
  return 'snapshot' in node && typeof node.snapshot === 'function';
}
