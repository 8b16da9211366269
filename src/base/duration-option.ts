/** Reads a duration in an option of the client or the kit. */
import { parseDuration } from './duration.ts';
import { invalidOption } from '../errors.ts';

/**
 * Duration: milliseconds, or a number with a unit, such as `250`, `'250ms'`, `'1.5s'`, `'5m'`,
 * `'1h30m'` or `'2d'`.
 */
export type Duration = number | string;

/**
 * Returns a duration in whole milliseconds, or `Infinity` if `endless` permits it. Throws
 * ERR_INVALID_ARGUMENT, which names the option `name`.
 *
 * @example
 * durationMs('ttl', '15s'); // 15000
 */
export function durationMs(name: string, value: Duration, { endless = false } = {}): number {
  const ms = parseDuration(value, endless);
  if (ms !== null) return ms;
  throw invalidOption(
    name,
    `must be a duration such as 1500, '250ms', '15s', '5m', '1h' or '2d', not ${JSON.stringify(value)}`,
  );
}
