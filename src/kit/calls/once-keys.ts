/**
 * Follows the transactions to which a step, undo or handler gives its idempotency key as `once`.
 *
 * Suppose that a step debits one wallet and credits another, in two transactions with the same key.
 * The second one would return the result of the first, and the money would vanish.
 */
import { currentAttempt, mistake, noteWrite } from './attempt-calls.ts';
import { currentContext } from './call-context.ts';
import { NonRetryableError } from './non-retryable-error.ts';

/** Context of an attempt → keys of its transactions that have succeeded. */
const onceKeys = new WeakMap<object, Set<string>>();

/**
 * Notes that a transaction with this `once` has succeeded. Throws if the running attempt has used
 * that key before. `place`: the call and its service, since each has records of its own.
 */
export function noteCommitted(place: string, once: string): void {
  noteWrite();
  if (!hasKeyOfAttempt(once)) return;
  const used = onceKeys.getOrInsert(currentContext(), new Set());
  if (!used.has(`${place} ${once}`)) return void used.add(`${place} ${once}`);
  const message =
    'it has given its idempotency key to a second transaction, which has had no effect. Keep the key of the first ' +
    'transaction, and give each further one a key of its own, for example once: `${key}/${item}`';
  throw mistake(Object.assign(new NonRetryableError(message), { code: 'ERR_IDEMPOTENCY_MISMATCH' }));
}

/** The function of a transaction has thrown, so no transaction with this `once` is committed. */
export function noteRolledBack(once: string | undefined, error: unknown): void {
  const attempt = currentAttempt();
  if (attempt !== undefined && once !== undefined && hasKeyOfAttempt(once)) attempt.rollback = { error };
}

function hasKeyOfAttempt(once: string): boolean {
  const { idempotencyKey } = currentContext();
  return idempotencyKey !== undefined && once.includes(idempotencyKey);
}
