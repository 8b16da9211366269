/** Parses transactions from JSON, and writes their answers. Schemas: requests.ts and schemas.ts. */
import { Buffer } from 'node:buffer';

import { MAX_TXN_OPERATIONS } from '../../api/limits.ts';
import { KvorumError } from '../../errors.ts';
import { weightOf, weightOfEntries } from '../../base/outflow.ts';
import type { CompareOperator } from '../../kv/types.ts';
import type {
  KeySpan,
  TxnAnswer,
  TxnAnswerStep,
  TxnCompare,
  TxnRequest,
  TxnRequestStep,
} from '../../api/coordination.ts';
import type { Key, Value } from '../../api/kvorum-node.ts';
import { invalidField, isId, join, objectOf, parseFields, textField } from './body.ts';
import { entriesJson, entryJson } from './entry-json.ts';
import { keyOfOption, type KeyEncoding } from './key-path.ts';
import { checkName } from './name-path.ts';
import {
  MOVE_SHARD,
  TXN_ADD,
  TXN_DELETE,
  TXN_GET,
  TXN_NUMBER,
  TXN_PUT,
  TXN_RANGE,
  TXN_SPAN,
} from '../openapi/requests.ts';

const OPERATORS: readonly CompareOperator[] = ['=', '!=', '<', '>'];
const NUMERIC = ['version', 'createRevision', 'modRevision'] as const;
const TARGETS = ['value', ...NUMERIC, 'lease', 'number'];
const STEPS = ['put', 'delete', 'get', 'range', 'add'];

const text = textField('');

/**
 * Parses the body of a transaction. Throws ERR_INVALID_ARGUMENT or ERR_BAD_KEY, with
 * `details.field` such as `then[0].put.key`.
 */
export function parseTxn(body: unknown): TxnRequest {
  const given = objectOf(body, '');
  refuseOthers(given, ['if', 'then', 'else'], '');
  const conditions = listOf(given['if'], 'if').map((item, i) => compareOf(item, `if[${i}]`));
  const steps = (name: string): TxnRequestStep[] =>
    listOf(given[name], name).map((item, i) => stepOf(item, `${name}[${i}]`));
  return { if: conditions, then: steps('then'), else: steps('else') };
}

function listOf(value: unknown, path: string): readonly unknown[] {
  if (value === undefined) return [];
  if (!Array.isArray(value)) throw invalidField(path, 'must be a list');
  if (value.length > MAX_TXN_OPERATIONS) throw invalidField(path, `has more than ${MAX_TXN_OPERATIONS} items`);
  return value as unknown[];
}

function refuseOthers(given: Readonly<Record<string, unknown>>, known: readonly string[], path: string): void {
  for (const name of Object.keys(given)) {
    if (known.includes(name)) continue;
    throw invalidField(join(path, name.slice(0, 64)), `is unknown; known fields are ${known.join(', ')}`);
  }
}

// --- conditions ----------------------------------------------------------------------------------

function compareOf(item: unknown, path: string): TxnCompare {
  const given = objectOf(item, path);
  const at = (name: string): string => join(path, name);
  if (Object.hasOwn(given, 'lock')) {
    refuseOthers(given, ['lock', 'target', 'op', 'value'], path);
    const lock = text.parse(given['lock'], at('lock'));
    checkName(lock, at('lock'));
    if (given['target'] !== 'token') throw invalidField(at('target'), 'of a lock must be token');
    return { lock, target: 'token', operator: operatorOf(given, path), value: numberOf(given, path) };
  }
  if (Object.hasOwn(given, 'space')) return shardCompareOf(given, path);
  if (given['target'] === 'range') return rangeCompareOf(given, path);
  if (given['target'] === 'number') {
    const { target, ...fields } = given;
    const { key, keyEncoding, ...bounds } = parseFields(fields, TXN_NUMBER, path);
    return { key: keyOf(key, keyEncoding, at('key')), target, ...bounds };
  }
  refuseOthers(given, ['key', 'keyEncoding', 'target', 'op', 'value', 'encoding'], path);
  if (!Object.hasOwn(given, 'key')) throw invalidField(at('key'), 'is missing (or "lock" or "space")');
  const key = keyOf(text.parse(given['key'], at('key')), encodingOf(given, path), at('key'));
  const target = given['target'];
  const operator = operatorOf(given, path);
  if (Object.hasOwn(given, 'encoding') && target !== 'value') {
    throw invalidField(at('encoding'), 'is for the target value only');
  }
  const number = NUMERIC.find((known) => known === target);
  if (number !== undefined) return { key, target: number, operator, value: numberOf(given, path) };
  if (target === 'value') {
    if (!Object.hasOwn(given, 'value')) throw invalidField(at('value'), 'is missing');
    const value = text.parse(given['value'], at('value'));
    return { key, target, operator, value: valueOf(value, valueEncodingOf(given, path), at('value')) };
  }
  if (target === 'lease') {
    const value = given['value'];
    if (value === null || (typeof value === 'string' && isId(value))) return { key, target, operator, value };
    throw invalidField(at('value'), 'must be a lease id (decimal digits, as text), or null for none');
  }
  throw invalidField(at('target'), `must be ${TARGETS.join(' or ')}`);
}

/** Parses the condition that the owner of a shard still has this token. */
function shardCompareOf(given: Readonly<Record<string, unknown>>, path: string): TxnCompare {
  const at = (name: string): string => join(path, name);
  refuseOthers(given, ['space', 'shard', 'target', 'op', 'value'], path);
  const space = text.parse(given['space'], at('space'));
  checkName(space, at('space'));
  const shard = MOVE_SHARD.shard.parse(given['shard'], at('shard'));
  if (given['target'] !== 'shard') throw invalidField(at('target'), 'of a space must be shard');
  if (given['op'] !== '=') throw invalidField(at('op'), 'of a shard must be =');
  return { space, shard, target: 'shard', operator: '=', value: numberOf(given, path) };
}

/** Parses the condition that a range is unchanged since a revision. */
function rangeCompareOf(given: Readonly<Record<string, unknown>>, path: string): TxnCompare {
  refuseOthers(given, [...Object.keys(TXN_SPAN), 'target', 'op', 'value'], path);
  const { target: _, op, value: __, ...bounds } = given;
  if (op !== '=') throw invalidField(join(path, 'op'), 'of a range must be =');
  const span = spanOf(parseFields(bounds, TXN_SPAN, path), path);
  return { ...span, target: 'range', operator: '=', value: numberOf(given, path) };
}

function operatorOf(given: Readonly<Record<string, unknown>>, path: string): CompareOperator {
  const operator = OPERATORS.find((known) => known === given['op']);
  if (operator === undefined) throw invalidField(join(path, 'op'), `must be ${OPERATORS.join(' or ')}`);
  return operator;
}

function numberOf(given: Readonly<Record<string, unknown>>, path: string): number {
  const value = given['value'];
  if (typeof value === 'number' && Number.isSafeInteger(value) && value >= 0) return value;
  throw invalidField(join(path, 'value'), 'must be a whole number, at least 0');
}

function encodingOf(given: Readonly<Record<string, unknown>>, path: string): KeyEncoding | undefined {
  if (!Object.hasOwn(given, 'keyEncoding')) return undefined;
  return TXN_GET.keyEncoding.parse(given['keyEncoding'], join(path, 'keyEncoding'));
}

function valueEncodingOf(given: Readonly<Record<string, unknown>>, path: string): 'utf8' | 'base64' | undefined {
  if (!Object.hasOwn(given, 'encoding')) return undefined;
  return TXN_PUT.encoding.parse(given['encoding'], join(path, 'encoding'));
}

// --- operations ----------------------------------------------------------------------------------

function stepOf(item: unknown, path: string): TxnRequestStep {
  const given = objectOf(item, path);
  refuseOthers(given, STEPS, path);
  const [name, more] = Object.keys(given);
  if (name === undefined || more !== undefined) throw invalidField(path, `must have one of ${STEPS.join(', ')}`);
  const inner = join(path, name);
  switch (name) {
    case 'put':
      return putOf(given[name], inner);
    case 'delete':
      return deleteOf(given[name], inner);
    case 'add': {
      const { key, keyEncoding, amount } = parseFields(given[name], TXN_ADD, inner);
      return { add: { key: keyOf(key, keyEncoding, join(inner, 'key')), amount } };
    }
    case 'get': {
      const { key, keyEncoding } = parseFields(given[name], TXN_GET, inner);
      return { get: { key: keyOf(key, keyEncoding, join(inner, 'key')) } };
    }
    default: {
      const fields = parseFields(given[name], TXN_RANGE, inner);
      const { limit, keysOnly } = fields;
      return {
        range: {
          ...spanOf(fields, inner),
          ...(limit !== undefined && { limit }),
          ...(keysOnly !== undefined && { keysOnly }),
        },
      };
    }
  }
}

function putOf(item: unknown, path: string): TxnRequestStep {
  const { key, keyEncoding, value, encoding, contentType, lease, prev } = parseFields(item, TXN_PUT, path);
  if (contentType !== undefined && !/^[\x20-\x7e]+$/u.test(contentType)) {
    throw invalidField(join(path, 'contentType'), 'must be printable ASCII');
  }
  return {
    put: {
      key: keyOf(key, keyEncoding, join(path, 'key')),
      value: valueOf(value, encoding, join(path, 'value')),
      ...(contentType !== undefined && { contentType }),
      ...(lease !== undefined && { lease }),
      ...(prev !== undefined && { prev }),
    },
  };
}

function deleteOf(item: unknown, path: string): TxnRequestStep {
  const fields = parseFields(item, TXN_DELETE, path);
  const { key, keyEncoding, prefix, start, end, prev } = fields;
  if (key === undefined) {
    if (prev !== undefined) throw invalidField(join(path, 'prev'), 'is for a single key only');
    if (prefix === undefined && start === undefined) throw invalidField(join(path, 'key'), 'is missing (or "prefix")');
    return { delete: spanOf(fields, path) };
  }
  if (prefix !== undefined || start !== undefined || end !== undefined) {
    throw invalidField(join(path, 'key'), 'cannot be combined with "prefix", "start" or "end"');
  }
  return { delete: { key: keyOf(key, keyEncoding, join(path, 'key')), ...(prev !== undefined && { prev }) } };
}

interface SpanFields {
  readonly prefix?: string;
  readonly start?: string;
  readonly end?: string;
  readonly keyEncoding?: KeyEncoding;
}

function spanOf({ prefix, start, end, keyEncoding }: SpanFields, path: string): KeySpan {
  const boundOf = (name: string, given: string): Key => decoded(given, keyEncoding, join(path, name));
  if (prefix !== undefined) {
    if (start !== undefined || end !== undefined) {
      throw invalidField(join(path, 'prefix'), 'cannot be combined with "start" or "end"');
    }
    return { prefix: boundOf('prefix', prefix) };
  }
  if (start === undefined && end === undefined) throw invalidField(join(path, 'prefix'), 'is missing (or "start")');
  // Empty means absent, as in the query of a list.
  return {
    start: boundOf('start', start ?? ''),
    end: end === undefined || end === '' ? null : boundOf('end', end),
  };
}

function keyOf(given: string, encoding: KeyEncoding | undefined, path: string): Key {
  if (given === '') throw badKey(path, 'is empty');
  return decoded(given, encoding, path);
}

function decoded(given: string, encoding: KeyEncoding | undefined, path: string): Key {
  try {
    return keyOfOption(given, encoding);
  } catch (error) {
    throw badKey(path, (error as Error).message);
  }
}

function badKey(field: string, reason: string): KvorumError {
  return new KvorumError('ERR_BAD_KEY', `field "${field}" ${reason}`, { details: { field } });
}

function valueOf(given: string, encoding: 'utf8' | 'base64' | undefined, path: string): Value {
  if (encoding !== 'base64') return given;
  const bytes = Buffer.from(given, 'base64');
  // Node.js skips invalid characters, so the result is encoded again and compared. Padding is
  // optional.
  if (bytes.toString('base64').replace(/=+$/u, '') !== given.replace(/={1,2}$/u, '')) {
    throw invalidField(path, 'is not base64 (A-Z a-z 0-9 + /)');
  }
  return bytes;
}

// --- answers -------------------------------------------------------------------------------------

export function weightOfTxnAnswer({ responses }: TxnAnswer): number {
  let weight = 0;
  for (const response of responses) {
    if ('range' in response) weight += weightOfEntries(response.range.entries);
    else {
      const entry = 'get' in response ? response.get : ('put' in response ? response.put : response.delete).prev;
      if (entry) weight += weightOf(entry);
    }
  }
  return weight;
}

export function* txnAnswerJson({ succeeded, revision, responses, isLocal }: TxnAnswer): Iterable<string> {
  yield `{"succeeded":${succeeded},"revision":${revision},${isLocal ? '"isLocal":true,' : ''}"responses":[`;
  for (const [at, response] of responses.entries()) {
    if (at > 0) yield ',';
    if ('range' in response) {
      yield '{"range":{"entries":[';
      yield* entriesJson(response.range.entries);
      yield `],"count":${response.range.count}}}`;
    } else yield responseJson(response);
  }
  yield ']}';
}

function responseJson(response: Exclude<TxnAnswerStep, { range: unknown }>): string {
  if ('put' in response) return `{"put":{${prevJson(response.put.prev)}}}`;
  if ('delete' in response) {
    const { deleted, prev } = response.delete;
    return `{"delete":{"deleted":${deleted}${prev === undefined ? '' : `,${prevJson(prev)}`}}}`;
  }
  return `{"get":${response.get === null ? 'null' : entryJson(response.get)}}`;
}

function prevJson(prev: Parameters<typeof entryJson>[0] | null | undefined): string {
  if (prev === undefined) return '';
  return `"prev":${prev === null ? 'null' : entryJson(prev)}`;
}
