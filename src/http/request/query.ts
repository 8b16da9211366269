/**
 * Parses query options. The declaration of an option defines its parser, its description in the
 * OpenAPI document, and its type in the handler. Unknown options are refused. If they were ignored,
 * a request with a typing error (`?consistancy=stale`) would do something else than the client
 * expects.
 */
import { Type, type TSchema } from 'typebox';

import { MAX_TIMEOUT_MS } from '../../api/limits.ts';
import { parseDuration } from '../../base/duration.ts';
import { showDuration } from '../../base/duration-text.ts';
import { KvorumError } from '../../errors.ts';
import { decodePercent } from './percent.ts';

export interface Option<T> {
  readonly schema: TSchema;
  readonly description: string;
  /** The option may be given several times. Its value is a list. */
  readonly isRepeatable?: boolean;
  /** Parses the text. Throws a plain Error whose message completes the sentence "option NAME …". */
  parse(text: string): T;
}

export type QuerySpec = Readonly<Record<string, Option<unknown>>>;

export type QueryOf<S extends QuerySpec> = { readonly [K in keyof S]?: ReturnType<S[K]['parse']> };

const NOTHING = Object.freeze({});

/** Parses the part after `?`. Throws ERR_INVALID_ARGUMENT with `details.option`. */
export function parseQuery<S extends QuerySpec>(raw: string, spec: S): QueryOf<S> {
  if (raw === '') return NOTHING;
  const options: Record<string, unknown> = {};
  let start = 0;
  while (start <= raw.length) {
    let end = raw.indexOf('&', start);
    if (end === -1) end = raw.length;
    if (end > start) parseOne(raw.slice(start, end), spec, options);
    start = end + 1;
  }
  return options as QueryOf<S>;
}

/** Returns the option `timeout` of a query that is not checked yet; null if it has no valid one. */
export function timeoutIn(raw: string): number | null {
  const ms = parseDuration(new URLSearchParams(raw).get('timeout'));
  return ms === null || ms === 0 ? null : Math.min(ms, MAX_TIMEOUT_MS);
}

function parseOne(piece: string, spec: QuerySpec, options: Record<string, unknown>): void {
  const equals = piece.indexOf('=');
  const name = decodeForm(equals === -1 ? piece : piece.slice(0, equals));
  if (name === null) throw invalidOption(piece.slice(0, 64), 'is not percent-encoded UTF-8');
  const option = Object.hasOwn(spec, name) ? spec[name] : undefined;
  if (option === undefined) {
    const known = Object.keys(spec);
    const hint = known.length === 0 ? 'this call has no options' : `known options are ${known.join(', ')}`;
    throw invalidOption(name, `is unknown; ${hint}`);
  }
  const isRepeated = Object.hasOwn(options, name);
  if (isRepeated && option.isRepeatable !== true) throw invalidOption(name, 'was given twice');
  const text = equals === -1 ? '' : decodeForm(piece.slice(equals + 1));
  if (text === null) throw invalidOption(name, 'is not percent-encoded UTF-8');
  try {
    const value = option.parse(text);
    options[name] = isRepeated ? [options[name], value].flat() : value;
  } catch (error) {
    throw invalidOption(name, (error as Error).message);
  }
}

/** Decodes a part of the query, where `+` is a space as in HTML forms. In a path it is a plus. */
function decodeForm(piece: string): string | null {
  return decodePercent(piece.includes('+') ? piece.replaceAll('+', ' ') : piece);
}

/** Returns the error for an invalid option. */
export function invalidOption(name: string, reason: string): KvorumError {
  const shown = name.length > 64 ? `${name.slice(0, 64)}…` : name;
  return new KvorumError('ERR_INVALID_ARGUMENT', `option "${shown}" ${reason}`, { details: { option: shown } });
}

export function text(description: string): Option<string> {
  return { schema: Type.String(), description, parse: (value) => value };
}

export function texts(description: string): Option<readonly string[]> {
  return { schema: Type.Array(Type.String()), description, isRepeatable: true, parse: (value) => [value] };
}

/** Option that is `true` or `false`. With `bare`, the name alone means true. */
export function flag(description: string, bare = false): Option<boolean> {
  return {
    schema: Type.Boolean({ default: false }),
    description,
    parse(value) {
      if (value === 'true' || (bare && value === '')) return true;
      if (value === 'false') return false;
      throw new Error('must be true or false');
    },
  };
}

export function integer(description: string, minimum: number, maximum: number, more: object = {}): Option<number> {
  const range = maximum === Number.MAX_SAFE_INTEGER ? `at least ${minimum}` : `from ${minimum} to ${maximum}`;
  return {
    schema: Type.Integer({ minimum, maximum, ...more }),
    description,
    parse(value) {
      const number = /^\d{1,16}$/u.test(value) ? Number(value) : Number.NaN;
      if (number >= minimum && number <= maximum) return number;
      throw new Error(`must be a whole number, ${range}`);
    },
  };
}

/** One of some words. The first one is the default, unless `optional` says that there is none. */
export function oneOf<const T extends string>(
  description: string,
  values: readonly [T, ...T[]],
  { optional = false } = {},
): Option<T> {
  return {
    schema: Type.Enum([...values], optional ? {} : { default: values[0] }),
    description,
    parse(value) {
      const found = values.find((known) => known === value);
      if (found === undefined) throw new Error(`must be ${values.join(' or ')}`);
      return found;
    },
  };
}

/** Duration. Parsed to milliseconds. */
export function duration(description: string, minimumMs: number, maximumMs: number): Option<number> {
  return {
    schema: Type.String({ examples: ['15s', '30m'] }),
    description,
    parse(value) {
      const ms = parseDuration(value);
      if (ms !== null && ms >= minimumMs && ms <= maximumMs) return ms;
      throw new Error(
        `must be a duration such as 15s or 30m, from ${showDuration(minimumMs)} to ${showDuration(maximumMs)}`,
      );
    },
  };
}

/** Option of calls that read. */
export const CONSISTENCY = oneOf(
  'linearizable: includes every acknowledged write; stale: the present state of this node, at once',
  ['linearizable', 'stale'],
);

/** Option of every call below /v1. */
export const TIMEOUT: Option<number> = {
  schema: Type.String({ default: '4s', examples: ['250ms', '4s', '1m', '1500'] }),
  description: 'How long the answer may take: milliseconds, or 250ms, 4s, 1m. At most 60s.',
  parse(value) {
    const ms = parseDuration(value);
    if (ms === null || ms === 0) throw new Error('must be a duration such as 1500, 250ms, 4s or 1m');
    if (ms > MAX_TIMEOUT_MS) throw new Error('must be at most 60s');
    return ms;
  },
};
