/** Reports of sleeps that a replay has matched with the journal by a guess. */
import { KvorumError } from '../../../../errors.ts';
import type { JournalEntry } from '../../records.ts';

/** Number of changed durations that a flow reports. A setting may have many values. */
const MAX_REPORTS = 100;

type Duration = JournalEntry['duration'];

/** Returns the error to report, or null. `reported`: the changes that the flow has reported. */
export function guessedSleep(
  reported: Set<string>,
  name: string,
  stored: Duration,
  asked: Duration,
): KvorumError | null {
  // A number may come from the clock, or be random.
  const change = typeof asked === 'string' ? `${stored} ${asked}` : 'number';
  if (reported.has(change) || reported.size >= MAX_REPORTS) return null;
  reported.add(change);
  const message =
    `the run has begun ${name} with the duration ${stored}, and the code now sleeps for ${asked} there. That may be ` +
    'another sleep, so the later deadline holds. Give the sleep the option name. Further runs are not reported';
  return new KvorumError('ERR_INVALID_ARGUMENT', message, { details: { sleep: name } });
}
