/** The operator of a world of payments asks the bank, and follows the advice of each stop. */
import type { Repair } from '../../../../../src/kit/flow/stored/repair-request.ts';
import type { RunDescription, RunStop } from '../../../../../src/kit/index.ts';
import { receiptOf } from './bank.ts';
import type { RunBooks, Till } from './bank.ts';

const NOTE = 'asked the bank';

/** Whether only a person can end this stop. */
export function needsOperator(stop: RunStop): boolean {
  if (stop.kind === 'unknownOutcome') return stop.obstacle !== undefined;
  return stop.kind !== 'failingUndo' && stop.kind !== 'openBreaker';
}

/** Returns the repairs for a stopped run, and notes in its books what the operator has decided. */
export function decide(run: RunDescription, books: RunBooks, now: number, random: number): readonly Repair[] {
  const { stop, steps } = run;
  if (stop?.kind === 'pointOfNoReturn') {
    const failed = steps.find(({ name }) => name === stop.step);
    if (stop.isFinal !== true && failed?.error?.message.includes('no such column') === true)
      return [{ action: 'retry' }];
    const waived = books.order.waives ? steps.filter(({ hasUndo }) => hasUndo).map(({ name }) => name) : [];
    for (const step of waived) books.waived.add(step);
    if (waived.length > 0) return waived.map((step) => ({ action: 'settle', step, note: 'the customer keeps it' }));
    books.releasedAt = Math.min(books.releasedAt, now);
    return [{ action: 'undo' }];
  }
  if (stop?.kind !== 'unknownOutcome' || stop.obstacle === undefined) return [];
  const { step, of, obstacle } = stop;
  const tills = tillsOf(books, step, of === 'undo');
  if (tills.some(({ pending }) => pending > 0)) return [];
  const settle = { action: 'settle', step, note: NOTE } as const;
  // The refunds of a list of children share their stop, so the operator makes the rest by hand.
  if (of === 'undo' && books.children.filter(({ parent }) => parent!.step === step).length > 1) {
    books.madeByHand.add(step);
    return [settle];
  }
  const missing = tills.filter(({ bookings }) => bookings.length === 0);
  if (tills.length > 0 && missing.length === 0)
    return [of === 'undo' ? settle : { ...settle, result: receiptOf(step) }];
  if (of === 'before undo' || (of === 'step' && (obstacle === 'ended' || random < 0.3)))
    return [{ ...settle, withoutEffect: true }];
  for (const till of missing) till.retries++;
  return [{ action: 'retry' }];
}

/** Returns the tills that a step, or its undo, has called. */
function tillsOf({ accounts, children }: RunBooks, step: string, isUndo: boolean): readonly Till[] {
  const names = [step, ...children.filter(({ parent }) => parent!.step === step).map(({ id }) => id)];
  return names.flatMap((name) => accounts.get(name)?.[isUndo ? 'refunds' : 'charges'] ?? []);
}
