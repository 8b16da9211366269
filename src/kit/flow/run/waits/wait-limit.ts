/**
 * The time at which a sleep or the timeout of a wait ends.
 *
 * A date is exact, and a text such as `'30m'` counts from the present. A number is ambiguous after
 * `run.now()`, which stands still during a hold: `30 * 60_000` is meant from the present, and
 * `date - run.now()` from that reading. People write whole seconds, and a difference of times is
 * seldom one. So whole seconds count from the present, and a wrong guess there ends late.
 */
import type { Duration } from '../../../../client/index.ts';
import { invalidOption } from '../../../../errors.ts';
import type { WaitRequest } from '../run-types.ts';

/** The zone is required, since the owners of a run may be in different zones. */
const ISO_DATE = /^(\d{4}-\d\d-\d\d)(?:T\d\d:\d\d(?::\d\d(?:\.\d+)?)?(?:Z|[+-]\d\d:\d\d))?$/u;

/** `duration` is negative for a time in the past. `from`: null unless the code has given a date. */
export interface WaitLimit {
  readonly duration: Duration;
  readonly from: number | null;
}

/** Turns a date into a number of milliseconds, which all releases can read in a journal. */
export function limitOf(option: string, given: Duration | Date, now: number): WaitLimit {
  // Unlike `instanceof`, this knows the dates of other realms, such as that of Jest.
  const isDate = Object.prototype.toString.call(given) === '[object Date]';
  if (!isDate && !(typeof given === 'string' && /^\d{4}-/u.test(given)))
    return { duration: given as Duration, from: null };
  const date = typeof given === 'string' ? parseDate(given) : Number(given);
  if (!Number.isNaN(date)) return { duration: date - now, from: now };
  throw invalidOption(option, `must be a valid date with a zone, such as 2030-01-31T09:00:00Z, not ${String(given)}`);
}

function parseDate(text: string): number {
  const day = ISO_DATE.exec(text)?.[1] ?? '';
  // Date.parse takes 30 February for a day in March.
  return new Date(day).getUTCDate() === Number(day.slice(-2)) ? Date.parse(text) : Number.NaN;
}

/** Returns the time from which a wait counts, or null for the present. `reading`: see RunClock. */
export function startOfWait(request: WaitRequest, reading: number | null): number | null {
  const { from, timeoutMs, overdueMs = 0 } = request;
  return isNumber(request) && (timeoutMs! - overdueMs) % 1000 !== 0 ? reading : from;
}

function isNumber({ from, duration, isTimeoutNumber }: WaitRequest): boolean {
  return from === null && (isTimeoutNumber || typeof duration === 'number');
}
