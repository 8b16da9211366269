/**
 * Functions of a `run.tx` step. The transaction and its undo each commit a row of kit_done under
 * their idempotency key, so each takes effect once.
 */
import type { Transaction } from '../../tx/types.ts';
import type { DeclaredStep, StepTransaction } from './run-types.ts';
import { keyOfUndone } from './step-key.ts';

type Work = (tx: Transaction) => unknown;

export function transactionStep(
  transaction: StepTransaction,
  work: Work,
  undo: Work | undefined,
): Pick<DeclaredStep, 'work' | 'undo' | 'isRolledBack' | 'undoIfCommitted'> {
  if (undo === undefined) return { work: ({ key }) => transaction(work, { key }), undo };
  // The function is called only if no earlier attempt was committed.
  let hasThrown = false;
  const observed = async (tx: Transaction): Promise<unknown> => {
    hasThrown = true;
    const result = await work(tx);
    hasThrown = false;
    return result;
  };
  // Nothing reads the result of an undo, so it need not be JSON.
  const reverse = async (tx: Transaction): Promise<void> => void (await undo(tx));
  return {
    work: ({ key }) => transaction(observed, { key }),
    undo: ({ key }) => transaction(reverse, { key }),
    isRolledBack: () => hasThrown,
    undoIfCommitted: ({ key }) => transaction(reverse, { key, after: keyOfUndone(key) }),
  };
}
