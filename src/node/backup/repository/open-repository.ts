/** Opens a repository. The AWS SDK is loaded only for a bucket. */
import type { BucketAddress } from '../../options/backup-options.ts';
import type { Repository } from './repository.ts';

/**
 * `signal` ends the requests to a bucket. A folder leaves room for the member with `dataDir`.
 * With `timeLeftMs`, a request to a bucket is repeated early enough to succeed in that time.
 * Rejects with ERR_CONFIG for an invalid variable.
 */
export async function openRepository(
  at: string | BucketAddress,
  signal?: AbortSignal,
  dataDir?: string,
  timeLeftMs?: () => number,
): Promise<Repository> {
  if (typeof at === 'string') return new (await import('./folder-repository.ts')).FolderRepository(at, dataDir);
  return new (await import('./bucket-repository.ts')).BucketRepository(at, signal, timeLeftMs);
}
