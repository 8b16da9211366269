/** Durations as people read and write them in flags, config files and retentions. */
import { UNITS } from './duration.ts';

/** Returns a duration in its largest whole unit, up to hours: `15s`, `24h`. */
export function showDuration(ms: number): string {
  const unit = ['h', 'm', 's'].find((each) => ms > 0 && Number.isInteger(ms / UNITS[each]!)) ?? 'ms';
  return `${ms / UNITS[unit]!}${unit}`;
}

/**
 * Returns the advice for a number without a unit, and null for 0 and for any other value. People
 * mean seconds, hours or days by such a number, so no unit is assumed. The text follows the name
 * of the option.
 */
export function missingUnit(value: unknown): string | null {
  const count = /^[\d.]+$/u.test(String(value)) ? Number(value) : 0;
  if (!(count > 0)) return null;
  return `needs a unit: write ${count}ms, ${count}s, ${count}m, ${count}h or ${count}d`;
}
