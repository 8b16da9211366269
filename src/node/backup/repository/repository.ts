/** A repository is the place of backups: a folder, or a prefix in a bucket of S3. */
import { KvorumError } from '../../../errors.ts';

/** A file that is being written. It appears under its name only when it is complete. */
export interface SnapshotTarget {
  write(bytes: Uint8Array): Promise<void>;
  /** The snapshot is complete and undamaged. */
  finish(): Promise<void>;
  discard(): Promise<void>;
}

/** Incomplete file whose writer was interrupted, or is still writing. */
export interface Leftover {
  readonly name: string;
  discard(): Promise<void>;
}

/** Methods reject with errors of `failure`. */
export interface Repository {
  /** Returns the path or URL of a file, or of the repository itself for ''. */
  addressOf(name: string): string;
  /** Names of the files, without those in folders below. */
  list(): AsyncIterable<string>;
  read(name: string): AsyncIterable<Uint8Array>;
  create(name: string): Promise<SnapshotTarget>;
  delete(name: string): Promise<void>;
  leftovers(): AsyncIterable<Leftover>;
  /** Whether the files are on the file system of the member's data. Only a folder can be. */
  isOnDataDisk?(): Promise<boolean>;
}

/** Why a backup can fail. The key is the label of the metric and of the alert. */
export const BACKUP_FAILURES = {
  credentials: 'there are no valid credentials for the bucket',
  refused: 'the folder or bucket is missing, or refuses access',
  full: 'the folder or bucket is full',
  unreachable: 'the folder or bucket does not answer',
  damaged: 'the stored file differs from the snapshot',
  snapshot: 'the member cannot take a snapshot',
  empty: 'this cluster is empty, and the folder or bucket has backups of another one',
  cleanup: 'older backups cannot be deleted',
} as const;

export type BackupFailure = keyof typeof BACKUP_FAILURES;

const CODES = { unreachable: 'ERR_UNAVAILABLE', damaged: 'ERR_CORRUPT' } as const;

export function failure(reason: BackupFailure, message: string, details: object = {}): KvorumError {
  const code = reason === 'unreachable' || reason === 'damaged' ? CODES[reason] : 'ERR_CONFIG';
  return new KvorumError(code, message, { details: { ...details, reason } });
}

/** Returns null for an error that is not of `failure`. */
export function reasonOf(error: unknown): BackupFailure | null {
  const reason = KvorumError.is(error) ? error.details['reason'] : null;
  return typeof reason === 'string' && Object.hasOwn(BACKUP_FAILURES, reason) ? (reason as BackupFailure) : null;
}
