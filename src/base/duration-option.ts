/** Reads a duration in an option of the client or the kit. */
import { parseDuration } from './duration.ts';
import { invalidOption } from '../errors.ts';

/**
 * Duration: milliseconds, or a number with a unit, such as `250`, `'250ms'`, `'1.5s'`, `'5m'`,
 * `'1h30m'` or `'2d'`. It may also be a `Temporal.Duration` without weeks, months and years, in
 * which a day has 24 hours. A number of 10^12 or more is refused, because it is a timestamp.
 */
export type Duration = number | string | TemporalDuration;

/** A `Temporal.Duration`, for programs whose TypeScript lacks that type. */
export interface TemporalDuration {
  readonly [Symbol.toStringTag]: 'Temporal.Duration';
  readonly years: number;
  readonly months: number;
  readonly weeks: number;
  total(unit: 'millisecond'): number;
}

/** 32 years as a duration, and the year 2001 as a time. */
export const TIMESTAMP_MS = 1e12;

/** Turns a `Temporal.Duration` into milliseconds, or into NaN if these depend on a calendar. */
export function plainDuration(value: Duration): number | string {
  const given = value as TemporalDuration | null | undefined;
  if (given?.[Symbol.toStringTag] !== 'Temporal.Duration') return value as number | string;
  return given.years || given.months || given.weeks ? Number.NaN : given.total('millisecond');
}

/**
 * Returns a duration in whole milliseconds, or `Infinity` if `endless` permits it. Throws
 * ERR_INVALID_ARGUMENT, which names the option `name`.
 *
 * @example
 * durationMs('ttl', '15s'); // 15000
 */
export function durationMs(name: string, value: Duration, { endless = false } = {}): number {
  const ms = parseDuration(plainDuration(value), endless);
  if (ms !== null && (typeof value !== 'number' || ms < TIMESTAMP_MS || ms === Infinity)) return ms;
  throw invalidOption(
    name,
    `must be a duration such as 1500, '250ms', '15s', '5m', '1h' or '2d', not ${JSON.stringify(value)}`,
  );
}
