/**
 * Reads JSON that people write: config files, policies, transactions, values of options. Comments
 * and trailing commas are allowed. Text that would lose a key or digits is refused.
 */
import { getBOMEncoding } from '@exodus/bytes/encoding-lite.js';
import { printParseErrorCode, visit, type JSONVisitor } from 'jsonc-parser';

const CAUSES: Readonly<Record<ReturnType<typeof printParseErrorCode>, string>> = {
  InvalidSymbol:
    'this is not JSON: text needs straight double quotes ("), a comment begins with //, and invisible characters must go. ' +
    'If the file is in UTF-16, save it as UTF-8',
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

/**
 * Parses a file in UTF-8, or in UTF-16 if its byte order mark says so. Throws a SyntaxError for any
 * other encoding, because replacement characters would change names.
 */
export function parseJsonFile(bytes: Uint8Array, options?: JsonOptions): unknown {
  let text: string;
  try {
    text = new TextDecoder(getBOMEncoding(bytes) ?? 'utf-8', { fatal: true }).decode(bytes);
  } catch (cause) {
    throw new SyntaxError('the text has an unknown encoding; save the file as UTF-8', { cause });
  }
  return parseJsonText(text, options);
}

/**
 * Throws a SyntaxError with the line, the column and the cause of the first mistake. The message
 * does not quote the text, because a wrong file may have a secret. The value is built while the
 * text is read, because a syntax tree of a large file would need gigabytes.
 */
export function parseJsonText(text: string, { allowsRounding = false }: JsonOptions = {}): unknown {
  const fail = (offset: number, cause: string): never => {
    const lines = text.slice(0, offset).split(/\r\n?|\n/u);
    throw new SyntaxError(`JSON at line ${lines.length}, column ${lines.at(-1)!.length + 1}: ${cause}`);
  };
  if (text.trim() === '') fail(0, 'the text is empty');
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
    onError: (error, offset) => fail(offset, CAUSES[printParseErrorCode(error)]),
  };
  visit(text, visitor, { allowTrailingComma: true });
  return open[0]!.values[0];
}

/** Ids of nodes and leases have more digits than a number keeps. */
function isExact(digits: string): boolean {
  const number = Number(digits);
  return /^-?\d{16,}$/u.test(digits) ? String(number) === digits : Number.isFinite(number);
}
