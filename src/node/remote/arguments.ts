/**
 * Decodes the arguments of remote callers. They know the cluster secret, but may be old, new or
 * broken. So every value is checked for its type before it can enter a command, and the log. Ranges
 * and sizes are checked by the call itself, as for every caller.
 */
import { NEEDS_LEADER } from '../../api/needs-leader.ts';
import { ARGUMENT_FIELDS, type Field, type Fields, OPTION_FIELDS, type ValueOf } from '../../api/fields.ts';
import { MAX_CONTENT_TYPE_LENGTH } from '../../api/limits.ts';
import { invalid } from '../../errors.ts';
import { hasTooManyOperations } from '../../kv/nested/check.ts';
import { errorOfFault } from '../../kv/nested/evaluation.ts';
import { decodeNestedTxn, encodeNestedTxn } from '../../machine/nested/nested-txn-codec.ts';
import type { Once } from '../../machine/types.ts';
import type { HolderOf, KeySpan, TxnCompare, TxnRequest, TxnRequestStep } from '../../api/coordination.ts';
import type { ArgumentKind, ArgumentTypes, OptionsKind, OptionTypes } from '../../api/call-table.ts';
import type { ShardOwnership, ShardSyncRequest } from '../../api/shards.ts';
import type { Key, NewMember, Value, WriteOptions } from '../../api/kvorum-node.ts';

const OPERATORS = ['=', '!=', '<', '>'] as const;

function wrong(what: string): Error {
  return invalid(`${what} is missing, or of another type`);
}

type Plain = Readonly<Record<string, unknown>>;

export function plain(value: unknown, what: string): Plain {
  if (typeof value !== 'object' || value === null || Object.getPrototypeOf(value) !== Object.prototype)
    throw wrong(what);
  return value as Plain;
}

export function text(value: unknown, what: string): string {
  if (typeof value !== 'string') throw wrong(what);
  return value;
}

export function number(value: unknown, what: string): number {
  if (typeof value !== 'number') throw wrong(what);
  return value;
}

function boolean(value: unknown, what: string): boolean {
  if (typeof value !== 'boolean') throw wrong(what);
  return value;
}

/** Text or bytes. The receiver owns the bytes of a frame. */
export function key(value: unknown, what = 'key'): Key {
  if (typeof value !== 'string' && !(value instanceof Uint8Array)) throw wrong(what);
  return value;
}

export function value(given: unknown): Value {
  return key(given, 'value');
}

export function contentType(given: unknown): string {
  const type = text(given, 'contentType');
  if (type.length > MAX_CONTENT_TYPE_LENGTH) {
    throw invalid(`contentType is longer than ${MAX_CONTENT_TYPE_LENGTH} characters`);
  }
  return type;
}

/** Null, a key, or [session, sequence, lowestUnanswered]. */
export function encodeOnce(once: Once | string | null | undefined): unknown {
  if (once === null || once === undefined || typeof once === 'string') return once ?? null;
  return 'key' in once ? once.key : [once.session, once.sequence, once.lowestUnanswered];
}

export function once(given: unknown): Once {
  if (typeof given === 'string') return { key: given };
  if (!Array.isArray(given)) throw wrong('once');
  return {
    session: text(given[0], 'session'),
    sequence: number(given[1], 'sequence'),
    lowestUnanswered: number(given[2], 'lowestUnanswered'),
  };
}

export type Condition = NonNullable<WriteOptions['condition']>;

/** A revision, or whether the key must exist. */
export function encodeCondition(condition: Condition | undefined): unknown {
  if (condition === undefined) return null;
  return condition.type === 'modRevision' ? condition.revision : condition.type === 'exists';
}

export function condition(given: unknown): Condition {
  if (typeof given === 'boolean') return { type: given ? 'exists' : 'absent' };
  const revision = number(given, 'condition');
  if (!Number.isSafeInteger(revision) || revision < 0) throw invalid('condition must be a revision');
  return { type: 'modRevision', revision };
}

/** JSON as text, because an owner's data may contain any JSON. */
export function encodeJson(given: unknown): string {
  let json: string | undefined;
  try {
    json = JSON.stringify(given) as string | undefined;
  } catch {
    // A cycle or a BigInt.
    throw invalid('owner must be JSON');
  }
  if (json === undefined) throw invalid('owner must be JSON');
  return json;
}

function json(given: unknown): unknown {
  try {
    return JSON.parse(text(given, 'owner')) as unknown;
  } catch {
    // SyntaxError
    throw invalid('owner must be JSON');
  }
}

function span(given: unknown): KeySpan {
  const fields = plain(given, 'range');
  if ('prefix' in fields) return { prefix: key(fields['prefix'], 'prefix') };
  const { end } = fields;
  return { start: key(fields['start'], 'start'), end: end === null ? null : key(end, 'end') };
}

function target(given: unknown): string | { readonly node: string } {
  return Array.isArray(given) ? { node: text(given[0], 'node') } : text(given, 'key');
}

function holder(given: unknown): HolderOf {
  if (typeof given === 'string') return { lease: given };
  return { token: number(given, 'holder') };
}

function oneOf<const T extends string>(...words: readonly T[]): (value: unknown, name: string) => T {
  return (given, name) => {
    const word = words.find((one) => one === given);
    if (word === undefined) throw invalid(`${name} must be one of ${words.join(', ')}`);
    return word;
  };
}

/** Decoders of options, by name. Options are sent by name, without the absent ones. */
type Spec = Readonly<Record<string, (value: unknown, name: string) => unknown>>;

const CALL = { timeoutMs: number };
const UNLESS_IN_USE = { unlessInUse: boolean };
const MUTATION = { ...CALL, once };
export const consistency = oneOf('linearizable', 'stale');
const STATE = { ...CALL, consistency };
const WRITE = { ...MUTATION, condition, prev: boolean };
const PAGE = { ...STATE, prefix: text, after: text, limit: number };
const QUERY = { ...CALL, paths: number, trace: boolean };
const READ = { ...CALL, consistency, revision: number, minRevision: number };

/** Returns the decoder of a field. It checks the type only: the call itself checks the limits. */
function decoderOf(field: Field<unknown>): Spec[string] {
  switch (field.type) {
    case 'id':
    case 'text':
      return text;
    case 'flag':
      return boolean;
    case 'json':
      return json;
    case 'choice':
      return oneOf(...field.choices);
    case 'integer':
    case 'integerChoice':
    case 'ratio':
    case 'duration':
      return number;
  }
}

type Decoders<F extends Fields> = { readonly [K in keyof F]: (value: unknown, name: string) => ValueOf<F[K]> };

function decodersOf<F extends Fields>(fields: F): Decoders<F> {
  return Object.fromEntries(Object.entries(fields).map(([name, field]) => [name, decoderOf(field)])) as Decoders<F>;
}

const SHARD_SETTINGS = decodersOf(ARGUMENT_FIELDS.shardSettings);

/**
 * Options of all calls, by kind, without `signal`. An embedded node warns of all other names. An
 * option without its decoder is a compile error.
 */
export const OPTIONS = {
  call: CALL,
  mutation: MUTATION,
  put: { ...WRITE, lease: text, contentType },
  read: READ,
  write: WRITE,
  txn: { ...MUTATION, minRevision: number },
  nestedTxn: { ...STATE, ...MUTATION },
  list: {
    ...READ,
    prefix: key,
    start: key,
    end: key,
    limit: number,
    cursor: text,
    keysOnly: boolean,
    countOnly: boolean,
    sizes: boolean,
    delimiter: key,
  },
  watch: {
    ...CALL,
    prefix: key,
    start: key,
    end: (given: unknown, name: string) => (given === null ? null : key(given, name)),
    key,
    from: number,
    prev: boolean,
    filter: oneOf('put', 'delete'),
    folders: text,
  },
  grant: { ...MUTATION, ...decodersOf(OPTION_FIELDS.grant) },
  state: STATE,
  renew: { ...CALL, canWait: boolean },
  leaseList: { ...STATE, after: text },
  lockList: { ...STATE, prefix: text, after: text },
  page: { ...STATE, after: text, limit: number },
  counters: PAGE,
  lock: { ...MUTATION, ...decodersOf(OPTION_FIELDS.lock), ...UNLESS_IN_USE },
  campaign: { ...MUTATION, ...decodersOf(OPTION_FIELDS.campaign) },
  shardsLeave: { ...MUTATION, abandon: boolean },
  enter: { ...MUTATION, ...decodersOf(OPTION_FIELDS.enter) },
  query: QUERY,
  dhtPut: { ...QUERY, ttlMs: number },
  token: { ...CALL, ...decodersOf(OPTION_FIELDS.token) },
  locks: {
    ...PAGE,
    kind: oneOf('lock', 'semaphore', 'election', 'barrier'),
    exclude: oneOf('lock', 'semaphore', 'election', 'barrier'),
    sort: oneOf('name', 'waiting'),
  },
  usage: { ...STATE, prefix: key, delimiter: key, limit: number },
  versions: { ...STATE, limit: number },
  stats: { ...CALL, series: boolean, status: boolean },
  events: { ...CALL, after: number, kind: oneOf('leader', 'member', 'service', 'lock'), limit: number },
  shardsCreate: { ...MUTATION, ...SHARD_SETTINGS, shards: number },
  shardsJoin: { ...MUTATION, ...decodersOf(OPTION_FIELDS.shardsJoin) },
} satisfies { readonly [K in OptionsKind]: Record<Exclude<keyof OptionTypes[K], 'signal'>, Spec[string]> };

/** A remote watch may also ask for long batches in parts. */
export const WATCH_OPTIONS = { ...OPTIONS.watch, lazily: boolean };

export type Options<S extends Spec> = { -readonly [K in keyof S]?: ReturnType<S[K]> };

/**
 * Returns the known options, each with its type checked. Unknown options of newer callers are
 * ignored.
 */
export function options<S extends Spec>(given: unknown, spec: S): Options<S> {
  const known: Record<string, unknown> = {};
  if (given === undefined || given === null) return known as Options<S>;
  const fields = plain(given, 'options');
  for (const name of Object.keys(fields)) {
    const check = Object.hasOwn(spec, name) ? spec[name] : undefined;
    const field = fields[name];
    if (check !== undefined && field !== undefined) known[name] = check(field, name);
  }
  return known as Options<S>;
}

/**
 * Encodes options without undefined ones and without `signal`: an abort is a request of its own.
 */
export function encodeOptions(given: object | undefined): Record<string, unknown> | null {
  if (given === undefined) return null;
  const fields: Record<string, unknown> = {};
  for (const name of Object.keys(given)) {
    const field = (given as Readonly<Record<string, unknown>>)[name];
    if (field === undefined || name === 'signal') continue;
    if (name === 'once') fields['once'] = encodeOnce(field as Once);
    else if (name === 'owner') fields[name] = encodeJson(field);
    // A function would arrive as an absent option. The node refuses null.
    else fields[name] = typeof field === 'function' ? null : field;
  }
  if (NEEDS_LEADER in given) fields['needsLeader'] = true;
  return fields;
}

/** Reads the mark of `needingLeader` from the request for a stream, which ends with its options. */
export function needsLeader(request: readonly unknown[]): boolean {
  return (request.at(-1) as { readonly needsLeader?: unknown } | null | undefined)?.needsLeader === true;
}

const MEMBER = { role: oneOf('voter', 'learner'), replaces: text };

function newMember(given: unknown): NewMember {
  const fields = plain(given, 'member');
  return {
    name: text(fields['name'], 'name'),
    peerId: text(fields['peerId'], 'peerId'),
    address: text(fields['address'], 'address'),
    ...options(fields, MEMBER),
  };
}

function shardSync(given: unknown): ShardSyncRequest {
  const fields = plain(given, 'sync');
  const { lease, seenVersion, released } = fields;
  const request = {
    lease: text(lease, 'lease'),
    seenVersion: number(seenVersion, 'seenVersion'),
    ...options(fields, { leaving: boolean, loads: shardLoads }),
  };
  if (released === undefined || released === null) return request;
  if (!Array.isArray(released)) throw wrong('released');
  return { ...request, released: released.map(shardOwnership) };
}

function shardLoads(given: unknown): Readonly<Record<string, number>> {
  const loads = plain(given, 'loads');
  for (const load of Object.values(loads)) number(load, 'loads');
  return loads as Readonly<Record<string, number>>;
}

function shardOwnership(given: unknown): ShardOwnership {
  const { shard, token } = plain(given, 'released');
  return { shard: number(shard, 'shard'), token: number(token, 'token') };
}

function txnRequest(given: unknown): TxnRequest {
  const fields = plain(given, 'transaction');
  const list = <T>(name: string, read: (one: unknown) => T): T[] => {
    const items = fields[name] ?? [];
    if (!Array.isArray(items)) throw wrong(name);
    return (items as unknown[]).map(read);
  };
  return { if: list('if', compare), then: list('then', step), else: list('else', step) };
}

function compare(given: unknown): TxnCompare {
  const fields = plain(given, 'condition');
  const { target, operator, value: wanted } = fields;
  if (target === 'number') return { target, key: key(fields['key']), ...options(fields, { min: number, max: number }) };
  const known = OPERATORS.find((one) => one === operator);
  if (known === undefined) throw wrong('operator');
  switch (target) {
    case 'token':
      return { target, lock: text(fields['lock'], 'lock'), operator: known, value: number(wanted, 'value') };
    case 'shard': {
      // Each ownership has another token, so larger and smaller ones mean nothing.
      if (known !== '=') throw invalid('operator of a shard must be =');
      const [space, shard] = [text(fields['space'], 'space'), number(fields['shard'], 'shard')];
      return { target, space, shard, operator: known, value: number(wanted, 'value') };
    }
    case 'range':
      if (known !== '=') throw invalid('operator of a range must be =');
      return { target, ...span(fields), operator: known, value: number(wanted, 'value') };
    case 'value':
      return { target, key: key(fields['key']), operator: known, value: value(wanted) };
    case 'lease':
      return {
        target,
        key: key(fields['key']),
        operator: known,
        value: wanted === null ? null : text(wanted, 'value'),
      };
    case 'version':
    case 'createRevision':
    case 'modRevision':
      return { target, key: key(fields['key']), operator: known, value: number(wanted, 'value') };
    default:
      throw wrong('target');
  }
}

function step(given: unknown): TxnRequestStep {
  const fields = plain(given, 'step');
  if ('put' in fields) {
    const put = plain(fields['put'], 'put');
    return {
      put: {
        key: key(put['key']),
        value: value(put['value']),
        ...options(put, { contentType, lease: text, prev: boolean }),
      },
    };
  }
  if ('delete' in fields) {
    const what = plain(fields['delete'], 'delete');
    if ('key' in what) return { delete: { key: key(what['key']), ...options(what, { prev: boolean }) } };
    return { delete: span(what) };
  }
  if ('add' in fields) {
    const add = plain(fields['add'], 'add');
    return { add: { key: key(add['key']), amount: number(add['amount'], 'amount') } };
  }
  if ('get' in fields) return { get: { key: key(plain(fields['get'], 'get')['key']) } };
  const range = plain(fields['range'], 'step');
  return { range: { ...span(range), ...options(range, { limit: number, keysOnly: boolean }) } };
}

interface Codec<T> {
  /** Fields that the argument takes in a request. */
  readonly encode: (argument: T) => readonly unknown[];
  /** Reads them from `fields`, beginning at `at`. Throws ERR_INVALID_ARGUMENT. */
  readonly decode: (fields: readonly unknown[], at: number) => T;
  /** Number of the fields. Default 1. */
  readonly width?: number;
}

/** Returns the codec of an argument that is sent as it is. */
function asItIs<T>(decode: (field: unknown, what: string) => T, what = ''): Codec<T> {
  return { encode: (given) => [given], decode: (fields, at) => decode(fields[at], what) };
}

/** Arguments of the calls in the call table, by kind. */
export const ARGUMENTS: { readonly [K in keyof ArgumentTypes]: Codec<ArgumentTypes[K]> } = {
  name: asItIs(text, 'name'),
  lease: asItIs(text, 'lease'),
  member: asItIs(text, 'member'),
  by: asItIs(text, 'by'),
  space: asItIs(text, 'space'),
  key: asItIs(text, 'key'),
  value: asItIs(value),
  kvKey: asItIs(key, 'key'),
  shard: asItIs(number, 'shard'),
  timeMs: asItIs(number, 'timeMs'),
  revision: asItIs(number, 'revision'),
  span: asItIs(span),
  txn: asItIs(txnRequest),
  nestedTxn: {
    encode: (txn) => {
      if (hasTooManyOperations(txn)) throw errorOfFault('tooManyOperations');
      return [encodeNestedTxn(txn)];
    },
    decode: (fields, at) => decodeNestedTxn(fields[at], 'ERR_INVALID_ARGUMENT'),
  },
  leaseRequest: {
    width: 2,
    encode: ({ id, ttlMs }) => [id, ttlMs],
    decode: (fields, at) => ({
      id: fields[at] === null ? null : text(fields[at], 'id'),
      ttlMs: number(fields[at + 1], 'ttlMs'),
    }),
  },
  successor: {
    encode: (given) => [given ?? null],
    decode: (fields, at) => (typeof fields[at] === 'string' ? fields[at] : undefined),
  },
  // Undefined: 1.
  delta: {
    encode: (given: unknown) => [given === undefined ? 1 : given],
    decode: (fields, at) => number(fields[at], 'delta'),
  },
  holder: {
    encode: (given) => ['lease' in given ? given.lease : given.token],
    decode: (fields, at) => holder(fields[at]),
  },
  holderToken: {
    encode: ({ token }) => [token],
    decode: (fields, at) => ({ token: number(fields[at], 'token') }),
  },
  proclamation: {
    width: 2,
    encode: ({ token, value: said }) => [token, said],
    decode: (fields, at) => ({ token: number(fields[at], 'token'), value: text(fields[at + 1], 'value') }),
  },
  newMember: asItIs(newMember),
  target: {
    // A key, or [id of a node].
    encode: (given) => [typeof given === 'string' ? given : [given.node]],
    decode: (fields, at) => target(fields[at]),
  },
  shardSettings: asItIs<ArgumentTypes['shardSettings']>((given) => options(given, SHARD_SETTINGS)),
  shardSync: asItIs(shardSync),
  shardMove: {
    width: 2,
    encode: ({ shard, to }) => [shard, to],
    decode: (fields, at) => ({ shard: number(fields[at], 'shard'), to: text(fields[at + 1], 'to') }),
  },
};

/** Fields of an argument whose type its caller has checked. */
export function encodeArgument(kind: ArgumentKind, argument: unknown): readonly unknown[] {
  return (ARGUMENTS[kind] as Codec<unknown>).encode(argument);
}
