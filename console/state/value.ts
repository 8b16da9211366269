/** Shows the bytes of a value as JSON, text or hex, and compares two values. */
import { exactText, visibleText } from './text.ts';
import { changedPart } from './text-edit.ts';

export type ValueForm = 'json' | 'text' | 'hex';

/** Bytes of a value that are shown. The rest can be downloaded. */
export const MAX_SHOWN_BYTES = 64 * 1024;

export interface ShownValue {
  readonly text: string;
  readonly isCut: boolean;
}

const strict = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
const lenient = new TextDecoder('utf-8', { ignoreBOM: true });

/** Forms in which the value can be shown, the best one first. */
export function formsOf(value: Uint8Array): readonly ValueForm[] {
  const text = textOf(value);
  if (text === null) return ['hex', 'text'];
  return isJson(text) ? ['json', 'text', 'hex'] : ['text', 'hex'];
}

export function showValue(value: Uint8Array, form: ValueForm): ShownValue {
  const part = value.length > MAX_SHOWN_BYTES ? value.subarray(0, MAX_SHOWN_BYTES) : value;
  if (form === 'hex') return { text: hexOf(part), isCut: part.length < value.length };
  const text = form === 'json' ? textOf(value) : null;
  if (text === null || !isJson(text)) {
    return { text: visibleText(lenient.decode(part)), isCut: part.length < value.length };
  }
  const json = indented(text, MAX_SHOWN_BYTES);
  return { text: visibleText(json.slice(0, MAX_SHOWN_BYTES)), isCut: json.length > MAX_SHOWN_BYTES };
}

/** Text of the value, null if it is not UTF-8. */
export function textOf(value: Uint8Array): string | null {
  try {
    return strict.decode(value);
  } catch {
    // A TypeError: the bytes are not UTF-8.
    return null;
  }
}

/** True for an object or array. */
function isJson(text: string): boolean {
  if (!/^\s*[[{]/u.test(text)) return false;
  try {
    JSON.parse(text);
    return true;
  } catch {
    // A SyntaxError: the text is not JSON.
    return false;
  }
}

/** A string, a bracket, a comma, a colon, or any other token. */
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[[\]{},:]|[^\s[\]{},:"]+/gu;
/** Deepest level with an indentation of its own. It limits the length of the text. */
const MAX_INDENTS = 20;

/**
 * Writes JSON with one member a line, up to a bit more than `maxLength`. All tokens stay as they
 * are, because `JSON.parse` changes large numbers.
 */
function indented(json: string, maxLength: number): string {
  let depth = 0;
  let last = '';
  let text = '';
  const lineBreak = (): string => `\n${'  '.repeat(Math.min(depth, MAX_INDENTS))}`;
  for (const [token] of json.matchAll(TOKEN)) {
    if (text.length > maxLength) return text;
    const isFirst = last === '[' || last === '{';
    const isEnd = token === ']' || token === '}';
    if (isEnd) depth--;
    if (isFirst !== isEnd) text += lineBreak();
    text += token;
    if (token === '[' || token === '{') depth++;
    else if (token === ',') text += lineBreak();
    else if (token === ':') text += ' ';
    last = token;
  }
  return text + json.slice(json.trimEnd().length);
}

/** Returns the blanks after each comma and colon of JSON in one line, null for another layout. */
function gapOf(json: string): '' | ' ' | null {
  const tokens = json.match(TOKEN) ?? [];
  const trimmed = json.trimEnd();
  for (const gap of ['', ' '] as const) {
    if (trimmed === tokens.map((token) => (token === ',' || token === ':' ? token + gap : token)).join('')) return gap;
  }
  return null;
}

export interface Comparison {
  readonly before: string;
  readonly after: string;
  /** The changed part is too long to be shown as a whole. */
  readonly isCut: boolean;
}

/** Returns texts whose lines differ wherever the values do; null for equal values. */
export function compareValues(before: Uint8Array, after: Uint8Array): Comparison | null {
  if (before.length === after.length && before.every((byte, at) => byte === after[at])) return null;
  const texts = [textOf(before), textOf(after)] as const;
  if (texts[0] !== null && texts[1] !== null) {
    const shown = compareTexts(...inLines(texts[0], texts[1]));
    if (shown.before !== shown.after) return shown;
  }
  return compareBytes(before, after);
}

/** Most bytes that are compared as hex: their text is more than four times as long. */
const MAX_HEX_BYTES = MAX_SHOWN_BYTES / 4;
/** Bytes in a line of hex. Such a line fits beside the list of keys, and on a phone. */
const ROW_BYTES = 8;

function compareBytes(before: Uint8Array, after: Uint8Array): Comparison {
  const { start, end } = changedPart(before, after);
  // Whole rows, with two of them around the change.
  const from = Math.max(0, start - (start % ROW_BYTES) - 2 * ROW_BYTES);
  const [left, right] = [before, after].map((value) => {
    const length = Math.min(value.length - end - from, MAX_HEX_BYTES);
    return hexOf(value.subarray(from, from + length - (length % ROW_BYTES) + 3 * ROW_BYTES), from);
  });
  const isCut = Math.max(before.length, after.length) - end - from > MAX_HEX_BYTES;
  return { before: left!, after: right!, isCut };
}

/** Breaks short JSON into lines if both texts have the same layout, without line breaks. */
function inLines(before: string, after: string): readonly [string, string] {
  const isShort = Math.max(before.length, after.length) <= MAX_SHOWN_BYTES;
  if (!isShort || !isJson(before) || !isJson(after)) return [before, after];
  const gap = gapOf(before);
  if (gap === null || gapOf(after) !== gap) return [before, after];
  return [indented(before, Infinity), indented(after, Infinity)];
}

/** Characters around a change in a long text. */
const CONTEXT = 200;

function compareTexts(before: string, after: string): Comparison {
  const both = [before, after] as const;
  const isLong = both.some(({ length }) => length > MAX_SHOWN_BYTES);
  // Line ends are shown if they may differ.
  const isCrLf = both.every((text) => !/(?:^|[^\r])\n/u.test(text));
  const { start, end } = changedPart(before, after);
  const from = isLong ? Math.max(0, start - CONTEXT) : 0;
  const [left, right] = both.map((text) => {
    const to = isLong ? Math.min(text.length - end + CONTEXT, from + MAX_SHOWN_BYTES) : text.length;
    const part = text.slice(from, to);
    return `${from > 0 ? '…' : ''}${isCrLf ? visibleText(part) : exactText(part)}${to < text.length ? '…' : ''}`;
  });
  const isCut = isLong && both.some(({ length }) => length - end - from > MAX_SHOWN_BYTES);
  return { before: left!, after: right!, isCut };
}

/** Returns lines with offset, hex, and printable characters. `from`: offset of the first byte. */
function hexOf(value: Uint8Array, from = 0): string {
  const lines: string[] = [];
  for (let at = 0; at < value.length; at += ROW_BYTES) {
    const row = [...value.subarray(at, at + ROW_BYTES)];
    const hex = row.map((byte) => byte.toString(16).padStart(2, '0')).join(' ');
    const text = row.map((byte) => (byte >= 0x20 && byte < 0x7f ? String.fromCodePoint(byte) : '.')).join('');
    lines.push(`${(from + at).toString(16).padStart(6, '0')}  ${hex.padEnd(3 * ROW_BYTES)} ${text}`);
  }
  return lines.join('\n');
}
