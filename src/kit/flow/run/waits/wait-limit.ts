/**
 * The time at which a sleep or the timeout of a wait ends.
 *
 * A date is exact, and a text such as `'30m'` counts from the present. A number is ambiguous after
 * `run.now()`, which stands still during a hold: `30 * 60_000` is meant from the present, and
 * `date - run.now()` from that reading. People write whole seconds, and a difference of times is
 * seldom one. So whole seconds count from the present, and a wrong guess there ends late.
 */
import { durationMs, plainDuration, TIMESTAMP_MS } from '../../../../base/duration-option.ts';
import type { Duration } from '../../../../client/index.ts';
import { invalidOption } from '../../../../errors.ts';
import type { Deadline } from '../../api/types.ts';
import type { WaitRequest } from '../run-types.ts';

/** The zone is required, since the owners of a run may be in different zones. */
const ISO_DATE = /^(\d{4}-\d\d-\d\d)(?:T\d\d:\d\d(?::\d\d(?:\.\d+)?)?(?:Z|[+-]\d\d:\d\d))?$/u;

export interface WaitLimit {
  /** In a form that all releases can read in a journal. A date is a number of milliseconds. */
  readonly duration: number | string;
  readonly ms: number;
  /** Amount by which a number or date is in the past, as `due - Date.now()` is in a late replay. */
  readonly overdueMs: number;
  /** Null unless the code has given a date. */
  readonly from: number | null;
}

export function limitOf(option: string, given: Duration | Deadline, now: number): WaitLimit {
  const date = timeOf(given);
  if (Number.isNaN(date)) {
    throw invalidOption(
      option,
      `must be a valid date with a zone, such as 2030-01-31T09:00:00Z, not ${given as string}`,
    );
  }
  if (date !== null) return { ...counted(date - now), from: now };
  if (typeof given === 'number' && Number.isFinite(given)) {
    if (given < TIMESTAMP_MS) return { ...counted(given), from: null };
    throw invalidOption(option, `${given} is a timestamp, but a number is a duration here: pass new Date(${given})`);
  }
  if (typeof given === 'string') return { duration: given, ms: durationMs(option, given), overdueMs: 0, from: null };
  const length = plainDuration(given as Duration);
  if (Number.isNaN(length) && typeof given === 'object') {
    throw invalidOption(
      option,
      'must have no weeks, months or years: use days, or add them to a Temporal.ZonedDateTime',
    );
  }
  // A text, because a number may count from `run.now()`.
  const ms =
    typeof given === 'object' && typeof length === 'number' && length < 0 ? 0 : durationMs(option, given as Duration);
  return { duration: `${ms}ms`, ms, overdueMs: 0, from: null };
}

function counted(ms: number): Omit<WaitLimit, 'from'> {
  const duration = Math.max(0, ms);
  return { duration, ms: Math.round(duration), overdueMs: duration - ms };
}

/** Returns null for a value that is no date, and NaN for an invalid date or one without a zone. */
function timeOf(given: Duration | Deadline): number | null {
  if (typeof given === 'string') return /^\d{4}-/u.test(given) ? parseDate(given) : null;
  // Unlike `instanceof`, this knows the dates of other realms, such as that of Jest.
  const type = Object.prototype.toString.call(given);
  if (type === '[object Date]') return Number(given);
  if (!type.startsWith('[object Temporal.') || type === '[object Temporal.Duration]') return null;
  return (given as { readonly epochMilliseconds?: number }).epochMilliseconds ?? Number.NaN;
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
