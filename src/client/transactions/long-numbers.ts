/**
 * Keeps the digits of long numbers, which JavaScript rounds. A program in another language stores
 * an order with an id of 64 bits, and a transaction changes the state of that order.
 */
import { textOf } from '../../base/utf8.ts';
import { warn } from '../../base/warning.ts';
import { withStoredParts } from '../updates/json-change.ts';
import { LONG_NUMBER } from '../updates/json-values.ts';

/** Strings are matched too, so that their digits are not taken for numbers. */
const TOKENS = /"(?:[^"\\]|\\.)*"|-?\d[\d.e+-]*/giu;

let hasWarned = false;

/**
 * Returns the JSON text to put at `key`, with the digits of the numbers that it leaves unchanged.
 * Warns if it still has a rounded number, such as the copy of an id. `values`: all that the
 * function has read, by key.
 */
export function withDigits(key: string, text: string, values: ReadonlyMap<string, Uint8Array | string>): string {
  if (!LONG_NUMBER.test(text)) return text;
  const before = values.get(key);
  const kept = before === undefined || roundedIn(before).length === 0 ? text : withStoredParts(jsonOf(before), text);
  const unsafe = hasWarned ? [] : numbersIn(kept).filter((each) => Math.abs(Number(each)) > Number.MAX_SAFE_INTEGER);
  if (unsafe.length === 0) return kept;
  const lost = [...values.values()].flatMap(roundedIn).find((each) => unsafe.includes(String(Number(each))));
  if (lost !== undefined) {
    hasWarned = true;
    warn(
      `a transaction has put ${JSON.stringify(key)} with ${Number(lost)} in place of ${lost}: store long ids as text`,
    );
  }
  return kept;
}

function jsonOf(value: Uint8Array | string): string {
  return typeof value === 'string' ? value : (textOf(value) ?? '').replace(/^\uFEFF/u, '');
}

function numbersIn(text: string): string[] {
  return LONG_NUMBER.test(text) ? (text.match(TOKENS) ?? []).filter((token) => !token.startsWith('"')) : [];
}

function roundedIn(value: Uint8Array | string): string[] {
  return numbersIn(jsonOf(value)).filter((each) => LONG_NUMBER.test(each) && each !== String(Number(each)));
}
