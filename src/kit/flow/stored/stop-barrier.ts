/** Decides whether instances of 0.10.0 have to leave a run alone: see `STOP_BARRIER_PART`. */
import type { JournalEntry } from './journal-entry.ts';
import type { RunRecord } from './records.ts';
import { traitsOf } from '../stop/run-stop.ts';
import { haltOf } from '../stop/stored-stop.ts';

type Entries = ReadonlyMap<string, JournalEntry>;

/** The commit of a failure has the barrier too, since the stop follows only in a later commit. */
export function needsStopBarrier(record: RunRecord, entries: Entries): boolean {
  const stop = haltOf(record)?.stop;
  if (stop !== undefined && traitsOf(stop).needsBarrier) return true;
  if (record.failure === undefined) return false;
  return mayHoldUndos(record, entries) || [...entries.values()].some(({ isUnresolved }) => isUnresolved);
}

/**
 * Whether the undos of a failed run may have to wait for an operator: see point-of-no-return.ts.
 */
export function mayHoldUndos({ failure, areUndosReleased }: RunRecord, entries: Entries): boolean {
  if (failure === undefined || areUndosReleased === true) return false;
  // An open step that the code has not reached may be irreversible.
  return [...entries.values()].some(
    ({ isIrreversible, isUndoAssumed, undo }) => isIrreversible ?? (isUndoAssumed && undo !== 'done'),
  );
}
