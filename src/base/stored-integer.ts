/**
 * Reads the number of a key to which transactions add. The state machine and the client must agree
 * on each value, and so must all members, so feature level 9 freezes this rule.
 */

/** Limit on the size of such a value. It leaves room for the white space of a saved file. */
const MAX_INTEGER_BYTES = 64;

/** JSON, after a byte order mark or not. Other languages write a whole number as `10.0`. */
const INTEGER = /^(?:\u00EF\u00BB\u00BF)?[\t\n\r ]*(-?(?:0|[1-9]\d*))(?:\.0+)?[\t\n\r ]*$/u;

/** Returns 0 for a missing key, and null unless the value is a safe integer as JSON. */
export function storedInteger(value: Uint8Array | undefined): number | null {
  if (value === undefined) return 0;
  if (value.length > MAX_INTEGER_BYTES) return null;
  const number = Number(INTEGER.exec(String.fromCharCode(...value))?.[1]);
  // The sum turns -0 into 0.
  return Number.isSafeInteger(number) ? number + 0 : null;
}
