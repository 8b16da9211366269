/** Parses durations, in one way for the command line, the HTTP API and the client. */

/** Milliseconds of each unit. */
export const UNITS: Readonly<Record<string, number>> = { ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 };
const TEXT = /^(\d{1,15}(?:\.\d{1,6})?)(ms|s|m|h|d)?$/u;

/**
 * Returns the whole milliseconds of a non-negative number, or of its text with or without a unit.
 * If `endless` permits it, `'forever'` and `Infinity` are Infinity. Returns null for anything else.
 *
 * @example
 * parseDuration('1.5s'); // 1500
 * parseDuration(250); // 250
 * parseDuration('soon'); // null
 */
export function parseDuration(value: unknown, endless = false): number | null {
  if (value === Infinity || value === 'forever') return endless ? Infinity : null;
  if (typeof value === 'number') return value >= 0 ? Math.round(value) : null;
  const match = typeof value === 'string' ? TEXT.exec(value) : null;
  const ms = match === null ? null : Math.round(Number(match[1]) * UNITS[match[2] ?? 'ms']!);
  return Number.isSafeInteger(ms) ? ms : null;
}
