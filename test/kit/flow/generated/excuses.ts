/**
 * The only outcomes that the model forgives, and the only situations that the
 * generator spares it. The manual has the same list, under "Limits".
 */
export const EXCUSES = [
  'Both stores lose a commit',
  'A failover loses a transaction',
  'A restore loses a call',
  'An id is older than `keepRuns`',
  'An owner is lost during a step without a key',
  'Children are cancelled independently',
  'A promise takes more than 10 s',
  'Code changes without a version',
  'The winner of a race is not stored',
  'The cell of a child is down',
] as const;

/** Returns `value`, by which the model or the generator makes use of an excuse. */
export function excused<T>(_: (typeof EXCUSES)[number], value: T): T {
  return value;
}
