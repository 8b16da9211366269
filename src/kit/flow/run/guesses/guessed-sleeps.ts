/** Prolongs and reports the sleeps that a replay has matched with the journal by a guess. */
import { KvorumError } from '../../../../errors.ts';
import type { JournalEntry } from '../../records.ts';
import type { FailedRun, OwnedRun, WaitCall, WaitRequest } from '../run-types.ts';

/** Number of changed durations that a flow reports. A setting may have many values. */
const MAX_REPORTS = 100;

/** Returns an open sleep with the time of a call that may be another sleep, if that ends later. */
export function prolonged(
  stored: JournalEntry | undefined,
  { duration, timeoutMs }: WaitRequest,
  guessedFrom: number | null,
): JournalEntry | undefined {
  if (guessedFrom === null) return stored;
  const due = Math.ceil(guessedFrom + timeoutMs!);
  return due > stored!.due! ? { ...stored!, duration: duration!, at: Math.floor(guessedFrom), due } : stored;
}

export function reportGuessedSleep(
  run: Pick<OwnedRun, 'flow' | 'journal'> & Pick<FailedRun, 'report'>,
  { name, request: { duration: asked } }: WaitCall,
): void {
  const reported = run.flow.reportedSleeps;
  const stored = run.journal.entries.get(name)!.duration;
  // A number may come from the clock, or be random.
  const change = typeof asked === 'string' ? `${stored} ${asked}` : 'number';
  if (reported.has(change) || reported.size >= MAX_REPORTS) return;
  reported.add(change);
  const message =
    `the run has begun ${name} with the duration ${stored}, and the code now sleeps for ${asked} there. That may be ` +
    'another sleep, so the later deadline holds. Give the sleep the option name. Further runs are not reported';
  run.report(new KvorumError('ERR_INVALID_ARGUMENT', message, { details: { sleep: name } }));
}
