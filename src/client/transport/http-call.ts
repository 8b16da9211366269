/** Builds the HTTP requests of regular calls and reads their answers, as the call table says. */
import type { AnswerShape } from '../../api/call-table.ts';
import { argumentsByName, nameInHttp, type RegularSpec } from '../../api/regular-calls.ts';
import { invalid, invalidOption } from '../../errors.ts';
import { checkType } from '../calls/run-options.ts';
import type { HttpRequest } from './http-link.ts';
import { array, boolean, number, object, string, stringOrNull, type Json } from './wire-json.ts';

/**
 * Returns the request of a call. The first argument stands in the path. Further arguments and the
 * options are the JSON body of a POST, and the query of any other method.
 */
export function requestOf(spec: RegularSpec, args: readonly unknown[]): HttpRequest {
  const [method, template] = spec.http.split(' ') as [HttpRequest['method'], string];
  const path = template.replace(/\{\w+\}/u, () => segment(args[0] as string));
  const fields: Record<string, unknown> = {};
  for (const [name, value] of Object.entries(argumentsByName(spec, args))) {
    // JSON would drop a function, and turn a Date into text.
    if (typeof value === 'function' || typeof value === 'symbol' || (typeof value === 'object' && name !== 'owner')) {
      throw invalidOption(name, 'has another type');
    }
    // Nodes refuse an unknown field, and HTTP has none for `canWait`.
    if (name !== spec.takes[0] && name !== 'canWait') fields[nameInHttp(name)] = value;
  }
  return method === 'POST' ? { method, path, json: fields } : { method, path: path + queryOf(fields as Query) };
}

const READERS = {
  text: string,
  number,
  flag: boolean,
  list: array,
  json: (json: Json, name: string) => json[name] ?? null,
  textOrNull: stringOrNull,
  numberOrNull: (json: Json, name: string) => ((json[name] ?? null) === null ? null : number(json, name)),
};

/** Returns the fields of `shape`. Throws ERR_INTERNAL if a field is missing or has another type. */
export function answerOf(shape: AnswerShape, json: Json): unknown {
  const answer: Record<string, unknown> = {};
  for (const [name, type] of Object.entries(shape)) {
    if (typeof type === 'string') answer[name] = READERS[type](json, name);
    else answer[name] = (json[name] ?? null) === null ? null : answerOf(type, object(json[name], name));
  }
  return answer;
}

export type Query = Readonly<Record<string, string | number | boolean | null | undefined>>;

/** Leaves out null and undefined. Returns '' without parameters. */
export function queryOf(query: Query): string {
  const parts: string[] = [];
  for (const [name, value] of Object.entries(query)) {
    if (value !== undefined && value !== null) parts.push(`${name}=${encodeURIComponent(String(value))}`);
  }
  return parts.length === 0 ? '' : `?${parts.join('&')}`;
}

/** One path segment. The API has no way to write a name of one or two dots. */
export function segment(name: string): string {
  checkType('a name', name, 'string');
  if (/^\.{0,2}$/u.test(name)) throw invalid(`a name must not be "${name}"`);
  return encodeURIComponent(name);
}
