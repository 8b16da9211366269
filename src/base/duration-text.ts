/** Shows durations, for the command line and the HTTP API. The client only parses them. */
import { UNITS } from './duration.ts';

/** Returns a duration in its largest whole unit, up to hours: `15s`, `24h`. */
export function showDuration(ms: number): string {
  const unit = ['h', 'm', 's'].find((each) => ms > 0 && Number.isInteger(ms / UNITS[each]!)) ?? 'ms';
  return `${ms / UNITS[unit]!}${unit}`;
}

const UNIT_NAMES = { s: 'seconds', h: 'hours', d: 'days' } as const;

/** The unit in which people think of an option, and the shortest value that they may mean. */
export interface UsualDuration {
  readonly unit: keyof typeof UNIT_NAMES;
  readonly leastMs: number;
}

/**
 * Returns both readings of a number without a unit that is implausibly short as milliseconds, and
 * null for any other value. The text follows the name of the option.
 */
export function bothReadings(value: unknown, { unit, leastMs }: UsualDuration): string | null {
  const count = /^[\d.]+$/u.test(String(value)) ? Number(value) : 0;
  if (!(count > 0 && count < leastMs)) return null;
  return `means ${count} ms, because it has no unit. For ${count} ${UNIT_NAMES[unit]}, write ${count}${unit}. For milliseconds, write ${count}ms`;
}
