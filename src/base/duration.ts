/** Parses durations, in one way for the command line, the HTTP API and the client. */

/** Milliseconds of each unit. Go prints microseconds as `µs`. */
export const UNITS: Readonly<Record<string, number>> = {
  ns: 1e-6,
  us: 1e-3,
  ms: 1,
  s: 1000,
  m: 60_000,
  h: 3_600_000,
  d: 86_400_000,
};
const PART = /(\d{1,15}(?:\.\d{1,9})?)([num]?s|[mhd])/guy;

/**
 * Returns the whole milliseconds of a non-negative number, or of its text with or without units.
 * If `endless` permits it, `'forever'` and `Infinity` are Infinity. Returns null for anything else.
 *
 * @example
 * parseDuration('1.5s'); // 1500
 * parseDuration('1m30s'); // 90000
 * parseDuration(250); // 250
 * parseDuration('soon'); // null
 */
export function parseDuration(value: unknown, endless = false): number | null {
  if (value === Infinity || value === 'forever') return endless ? Infinity : null;
  if (typeof value === 'number') return value >= 0 ? Math.round(value) : null;
  if (typeof value !== 'string') return null;
  const text = /^[\d.]+$/u.test(value) ? `${value}ms` : value.replace(/[µμ]/u, 'u');
  let [ms, end] = [0, 0];
  for (const [part, count, unit] of text.matchAll(PART)) {
    ms += Number(count) * UNITS[unit!]!;
    end += part.length;
  }
  return end > 0 && end === text.length && Number.isSafeInteger(Math.round(ms)) ? Math.round(ms) : null;
}
