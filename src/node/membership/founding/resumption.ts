/** Steps of `kvorum found --if-needed`, which founds a cluster only if that loses no write. */
import { invariant, KvorumError } from '../../../errors.ts';
import { findFinalBackup } from '../../backup/final-mark.ts';
import type { Repository } from '../../backup/repository/repository.ts';
import { conflict } from './canvass.ts';

export interface ResumptionSteps<Founded> {
  /** Runs a founder without data, whose `Resumption` names no backup. Rejects as `Canvass.run`. */
  readonly ask: () => Promise<unknown>;
  readonly open: (place: string) => Promise<Repository>;
  /** Restores a backup, and runs a founder whose `Resumption` names it. */
  readonly found: (repository: Repository, backup: string) => Promise<Founded>;
}

/**
 * Resolves with the id of the cluster that the instances have, or with the result of `found`.
 * Rejects with ERR_BOOTSTRAP_CONFLICT if a person must decide, or as the steps.
 */
export async function foundIfNeeded<Founded>({
  ask,
  open,
  found,
}: ResumptionSteps<Founded>): Promise<Founded | string> {
  try {
    const place = await ask().catch((error: unknown) => detailOf(error, 'place'));
    invariant(typeof place === 'string', 'a founder without a backup has resumed a cluster');
    const repository = await open(place);
    const backup = await findFinalBackup(repository).catch((error: unknown) => {
      throw KvorumError.is(error, 'ERR_BOOTSTRAP_CONFLICT') ? conflict(error.message) : error;
    });
    return await found(repository, backup);
  } catch (error) {
    return detailOf(error, 'clusterId');
  }
}

/** Throws the error again, unless it is a conflict with this detail. */
function detailOf(error: unknown, key: 'clusterId' | 'place'): string {
  const detail = KvorumError.is(error, 'ERR_BOOTSTRAP_CONFLICT') ? error.details[key] : null;
  if (typeof detail !== 'string') throw error;
  return detail;
}
