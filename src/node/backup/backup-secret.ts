/**
 * Compares the secret of a new cluster with the secret under which its backup was made. No backup
 * has the secret, so a restore succeeds with any secret, but the cluster then refuses each token.
 */
import type { SnapshotHeader } from '../../storage/snapshot-file/snapshot-format.ts';
import { secretFingerprint } from '../options/secrets.ts';

export type BackupSecret = Pick<SnapshotHeader, 'secretFingerprint'>;

/** Returns the field of a header. `secrets`: those of a member, of which the first signs tokens. */
export function backupSecretOf([secret]: readonly string[]): BackupSecret {
  return secret === undefined ? {} : { secretFingerprint: secretFingerprint(secret) };
}

/** Returns a warning, or null if the backup has one of the secrets, or does not name its own. */
export function otherSecretWarning(backup: BackupSecret, secrets: readonly string[]): string | null {
  if (backup.secretFingerprint === undefined || secrets.map(secretFingerprint).includes(backup.secretFingerprint))
    return null;
  return (
    'the backup was made under another secret, so a cluster with the present secret refuses the access tokens of ' +
    'that time. Unless you have changed the secret on purpose, start all members with the former secret; ' +
    'the restore need not be repeated'
  );
}
