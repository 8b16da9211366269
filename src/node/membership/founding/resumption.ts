/** Steps of `kvorum found --if-needed`, which founds a cluster only if that loses no write. */
import { KvorumError } from '../../../errors.ts';
import { findFinalBackup } from '../../backup/final-mark.ts';
import type { Repository } from '../../backup/repository/repository.ts';
import { conflict } from './canvass.ts';
import type { Serving, Unable } from './resume-order.ts';

export interface ResumptionSteps<Founded> {
  /** Runs a founder without data, whose `Resumption` names no backup. Always rejects. */
  readonly ask: () => Promise<unknown>;
  readonly open: (place: string) => Promise<Repository>;
  /** Restores a backup, and runs a founder whose `Resumption` names it. */
  readonly found: (repository: Repository, backup: string, featureLevel: number) => Promise<Founded>;
}

/** Ends the start of a founder without data, which never enters a cluster. */
export class OrderResult extends Error {
  readonly result: Serving | Unable;

  constructor(result: Serving | Unable) {
    super('the founder has its result');
    this.result = result;
  }
}

/**
 * Resolves with the cluster that serves. With `Resumption.restoresItself`, the command restores the
 * backup, and resolves with the result of `found`. Rejects as `ResumeOrder.run`, or as the steps.
 */
export async function foundIfNeeded<Founded>(steps: ResumptionSteps<Founded>, retries = 1): Promise<Founded | Serving> {
  const outcome = await steps.ask().catch((error: unknown) => error);
  if (!(outcome instanceof OrderResult)) throw outcome;
  const { result } = outcome;
  if ('clusterId' in result) return result;
  const repository = await steps.open(result.place);
  const backup = await findFinalBackup(repository).catch((error: unknown) => {
    throw KvorumError.is(error, 'ERR_BOOTSTRAP_CONFLICT') ? conflict(error.message) : error;
  });
  return await steps.found(repository, backup, result.featureLevel).catch((error: unknown) => {
    const hasMetCluster = KvorumError.is(error, 'ERR_BOOTSTRAP_CONFLICT') && 'clusterId' in error.details;
    if (!hasMetCluster || retries === 0) throw error;
    return foundIfNeeded(steps, retries - 1);
  });
}
