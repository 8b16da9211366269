/**
 * Reads JSON that people write: config files, policies, transactions, values of options. Comments
 * and trailing commas are allowed. Text that would lose a key or digits is refused.
 */
import { printParseErrorCode, visit, type JSONVisitor, type ParseError } from 'jsonc-parser';

import { trimText } from '../../src/base/user-input.ts';

const CAUSES: Readonly<Record<ReturnType<typeof printParseErrorCode>, string>> = {
  InvalidSymbol: 'text needs double quotes',
  InvalidNumberFormat: 'the number is malformed',
  PropertyNameExpected: 'a key in double quotes is missing',
  ValueExpected: 'a value is missing',
  ColonExpected: 'a colon is missing after the key',
  CommaExpected: 'a comma or a closing bracket is missing before this place',
  CloseBraceExpected: 'a closing } is missing',
  CloseBracketExpected: 'a closing ] is missing',
  EndOfFileExpected: 'more text follows the end of the value',
  InvalidCommentToken: 'the comment is malformed',
  UnexpectedEndOfComment: 'the comment has no closing */',
  UnexpectedEndOfString: 'the text has no closing quote in its line',
  UnexpectedEndOfNumber: 'the number is incomplete',
  InvalidUnicode: String.raw`\u needs four hexadecimal digits; write \\ for a backslash`,
  InvalidEscapeCharacter: String.raw`the text has an unknown escape; write \\ for a backslash`,
  InvalidCharacter: String.raw`the text has a control character; write \t for a tab`,
  '<unknown ParseErrorCode>': 'the text is malformed',
};

export interface JsonOptions {
  /** Accepts numbers that lose digits. */
  readonly allowsRounding?: boolean;
}

/** Throws the error for a mistake at an offset of the text. */
type Fail = (offset: number, cause: string) => never;

/**
 * Parses a file in UTF-8, or in UTF-16 if its byte order mark says so. Throws a SyntaxError for any
 * other encoding, because replacement characters would change names.
 */
export function parseJsonFile(bytes: Uint8Array, options?: JsonOptions): unknown {
  const [first, second] = bytes;
  const encoding =
    first === 0xff && second === 0xfe ? 'utf-16le' : first === 0xfe && second === 0xff ? 'utf-16be' : 'utf-8';
  let text: string;
  try {
    text = new TextDecoder(encoding, { fatal: true }).decode(bytes);
  } catch (cause) {
    const replaced = new TextDecoder(encoding).decode(bytes);
    const place = placeOf(replaced, replaced.indexOf('\uFFFD'));
    throw new SyntaxError(`${place}: the character is not valid for encoding ${encoding}; save the file as UTF-8`, {
      cause,
    });
  }
  return parseJsonText(text, options);
}

/** Throws a SyntaxError with the line, the column and the cause of the first mistake. */
export function parseJsonText(raw: string, options?: JsonOptions): unknown {
  const { text } = trimText(raw);
  const removed = raw.slice(0, Math.max(0, raw.indexOf(text)));
  const fail: Fail = (offset, cause) => {
    throw new SyntaxError(`${placeOf(removed + text, removed.length + offset)}: ${cause}`);
  };
  if (text === '') fail(0, 'the text is empty');
  return valueOf(text, options?.allowsRounding === true, fail);
}

/** Builds the value while it reads. A syntax tree of a large file would need gigabytes. */
function valueOf(text: string, allowsRounding: boolean, fail: Fail): unknown {
  /** The arrays and objects that have begun. The first one receives the whole value. */
  const open = [{ keys: new Set<string>(), values: [] as unknown[] }];
  const begin = (): void => void open.push({ keys: new Set(), values: [] });
  const add = (value: unknown): void => void open.at(-1)!.values.push(value);
  const visitor: JSONVisitor = {
    onArrayBegin: begin,
    onObjectBegin: begin,
    onArrayEnd: () => add(open.pop()!.values),
    onObjectEnd: () => {
      const { keys, values } = open.pop()!;
      add(Object.fromEntries(Array.from(keys, (key, at) => [key, values[at]])));
    },
    onObjectProperty: (key, offset) => {
      const { keys } = open.at(-1)!;
      if (keys.has(key)) fail(offset, `the key ${JSON.stringify(key)} is twice in one object`);
      keys.add(key);
    },
    onLiteralValue: (value: unknown, offset, length) => {
      const digits = typeof value === 'number' && !allowsRounding ? text.slice(offset, offset + length) : '0';
      if (!isExact(digits)) fail(offset, `the number ${digits} is too large to be exact; put it in quotes`);
      add(value);
    },
    onError: (error, offset, length) => fail(offset, causeOf({ error, offset, length }, text)),
  };
  visit(text, visitor, { allowTrailingComma: true });
  return open[0]!.values[0];
}

/** Ids of nodes and leases have more digits than a number keeps. */
function isExact(digits: string): boolean {
  const number = Number(digits);
  return /^-?\d{16,}$/u.test(digits) ? String(number) === digits : Number.isFinite(number);
}

function causeOf({ error, offset, length }: ParseError, text: string): string {
  const code = printParseErrorCode(error);
  if (code !== 'InvalidSymbol') return CAUSES[code];
  // The message does not quote the text, because a wrong file may have a secret.
  const symbol = text.slice(offset, offset + length);
  if (/^[#;]/u.test(symbol)) return 'a comment begins with //';
  if (/^['‘’“”„]/u.test(symbol)) return 'text needs straight double quotes: "';
  if (/^(?:true|false|null|none)$/iu.test(symbol)) return 'write true, false or null, in lower case';
  if (/^-?(?:NaN|Infinity)$/u.test(symbol)) return 'JSON has only finite numbers';
  if (symbol.startsWith('```')) return 'remove the lines with ``` around the JSON';
  const [invisible] = /[\p{Z}\p{C}]/u.exec(symbol) ?? [];
  if (invisible === undefined) return CAUSES[code];
  return `remove the invisible character U+${invisible.codePointAt(0)!.toString(16).toUpperCase().padStart(4, '0')}`;
}

function placeOf(text: string, offset: number): string {
  const lines = text.slice(0, offset).split(/\r\n?|\n/u);
  return `JSON at line ${lines.length}, column ${lines.at(-1)!.length + 1}`;
}
