/** A repository is the place of backups: a folder, or a prefix in a bucket of S3. */
import { KvorumError } from '../../../errors.ts';

export type { Leftover, Repository, SnapshotTarget } from '../../types/backup-place.ts';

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
