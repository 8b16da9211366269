/**
 * LongNumbers keeps the digits of numbers that JavaScript rounds. A program in another language
 * stores an order with an id of 64 bits, and a transaction changes the state of that order.
 */
import { textOf } from '../../base/utf8.ts';
import { invalid } from '../../errors.ts';
import { withStoredParts } from '../updates/json-change.ts';
import { LONG_NUMBER, LONG_NUMBER_DIGITS } from '../updates/json-values.ts';

/** Strings are matched too, so that their digits are not taken for numbers. */
const TOKENS = /"(?:[^"\\]|\\.)*"|-?\d[\d.e+-]*/giu;

export class LongNumbers {
  /** JSON that the function has read, by key. Only a put with a long number looks at it. */
  readonly #values = new Map<string, Uint8Array | string>();
  readonly #unexamined: (Uint8Array | string)[] = [];
  /** Text of a rounded integer → a stored text that it stands for. */
  #origins: Map<string, string> | null = null;

  read(key: string, value: Uint8Array | string): void {
    if (value.length < LONG_NUMBER_DIGITS) return;
    this.#values.set(key, value);
    this.#unexamined.push(value);
  }

  /**
   * Returns the JSON text to put at `key`, with the digits of the numbers that it leaves unchanged.
   * Throws ERR_INVALID_ARGUMENT if a number may still be wrong, such as the copy of an id.
   */
  withDigits(key: string, text: string): string {
    if (!LONG_NUMBER.test(text)) return text;
    const before = jsonOf(this.#values.get(key) ?? '');
    const stored = longNumbersIn(before);
    const kept = stored.some(isRounded) ? withStoredParts(before, text) : text;
    const doubt = this.#findDoubt(stored, longNumbersIn(kept));
    if (doubt === undefined) return kept;
    const problem = `JavaScript has rounded the number ${doubt}, and the value may have the wrong digits`;
    throw invalid(`cannot put ${JSON.stringify(key)}: ${problem}. Store such ids as text`, { details: { key } });
  }

  #findDoubt(stored: readonly string[], written: readonly string[]): string | undefined {
    const unsafe = written.filter((each) => Math.abs(Number(each)) > Number.MAX_SAFE_INTEGER);
    if (unsafe.length === 0) return undefined;
    const origins = (this.#origins ??= new Map<string, string>());
    for (const each of this.#unexamined.splice(0).flatMap((value) => longNumbersIn(jsonOf(value)))) {
      if (isRounded(each)) origins.set(rounded(each), each);
    }
    // Of two ids that round alike, the function may have removed either.
    const [texts, values] = [new Set(unsafe), new Set(unsafe.map(rounded))];
    const twin = stored.find((each) => !texts.has(each) && values.has(rounded(each)));
    const own = new Set(stored);
    return twin ?? origins.get(unsafe.find((each) => !own.has(each) && origins.has(each)) ?? '');
  }
}

function jsonOf(value: Uint8Array | string): string {
  return typeof value === 'string' ? value : (textOf(value) ?? '').replace(/^\uFEFF/u, '');
}

function longNumbersIn(text: string): string[] {
  const tokens = LONG_NUMBER.test(text) ? (text.match(TOKENS) ?? []) : [];
  return tokens.filter((token) => !token.startsWith('"') && LONG_NUMBER.test(token));
}

function rounded(number: string): string {
  return String(Number(number));
}

function isRounded(number: string): boolean {
  return number !== rounded(number);
}
