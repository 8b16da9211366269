/** Waits for statements that a connection answers late, or never. */
import { KvorumError } from '../../errors.ts';
import type { PostgresDatabase } from './sql-drivers.ts';

/** Longest wait for the rollback of an earlier call. Its connection may be dead. */
const ROLLBACK_WAIT_MS = 30_000;

/** Single connections whose call of `withFence` has failed before its rollback has run. */
export const ROLLING_BACK = new WeakSet<object>();

/** Waits for such a rollback with a statement, so that the timeouts of the driver apply. */
export async function rollbackEnded(db: PostgresDatabase): Promise<void> {
  if (!ROLLING_BACK.has(db) || !('query' in db)) return;
  await withDeadline<unknown>(db.query('select 1', []), ROLLBACK_WAIT_MS, () => {
    const message = 'the connection is still busy with a failed call of withFence(): try again, or use a new one';
    throw new KvorumError('ERR_TIMEOUT', message, { outcome: 'none' });
  });
}

/** Settles like `promise`, or after `ms` like `onLate`. */
export function withDeadline<T>(promise: PromiseLike<T>, ms: number, onLate: () => T | Promise<T>): Promise<T> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => resolve((async () => await onLate())()), ms);
    void Promise.resolve(promise)
      .then(resolve, reject)
      .finally(() => clearTimeout(timer));
  });
}
