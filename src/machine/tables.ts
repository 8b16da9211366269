/**
 * Tables of the state: the prefixes of their state keys, and the encodings of their records as
 * msgpack arrays.
 */
import type { LeaseRecord } from '../kv/leases.ts';
import type { KeptWrite, DedupRecord, DedupRecords, SessionWindow } from '../kv/dedup-table.ts';
import type { RecordView } from '../kv/types.ts';
import type { Holder, LockKind, LockMode, LockRecord, Contender } from '../lock/types.ts';
import { KvorumError, invariant } from '../errors.ts';
import { Fields } from './fields.ts';
import { decodeRecord, encodeRecord, recordKey, recordName, RecordTable, type RecordCodec } from './record-table.ts';

/** Prefixes of the tables. Others are `h` (history), `k` (settings of the store) and `m` (meta). */
export const TABLES = {
  leases: 0x6c,
  locks: 0x4c,
  contenders: 0x73,
  counters: 0x63,
  once: 0x6f,
  shardSpaces: 0x53,
  shardInstances: 0x49,
  shardChunks: 0x43,
} as const;

function fieldsOf(value: unknown, arity: number): Fields {
  return new Fields('A state record', value, arity, 'ERR_CORRUPT');
}

export const LEASE_CODEC: RecordCodec<LeaseRecord> = {
  // Replicas of older versions read five fields. Below feature level 4 no lease has a principal.
  encode: ({ ttlMs, owner, counter, remainingMs, ofLock, principal, isReusable }) => {
    const fields = [ttlMs, owner, counter, remainingMs, ofLock];
    if (isReusable === true) return [...fields, principal ?? null, true];
    return principal === undefined ? fields : [...fields, principal];
  },
  decode: (value) => {
    const arity = Array.isArray(value) && (value.length === 6 || value.length === 7) ? value.length : 5;
    const f = fieldsOf(value, arity);
    return {
      ttlMs: f.count('ttlMs'),
      owner: f.textOrNull('owner'),
      counter: f.count('counter'),
      remainingMs: f.count('remainingMs'),
      ofLock: f.bool('ofLock'),
      ...(arity >= 6 && { principal: f.textOrNull('principal') }),
      ...(arity === 7 && f.bool('isReusable') && { isReusable: true }),
    };
  },
};

export const COUNTER_CODEC: RecordCodec<{ readonly value: number }> = {
  encode: ({ value }) => [value],
  decode: (value) => ({ value: fieldsOf(value, 1).integer('value') }),
};

const LOCK_KINDS: readonly LockKind[] = ['lock', 'semaphore', 'election', 'barrier'];
const LOCK_MODES: readonly LockMode[] = ['read', 'write'];

export const LOCK_CODEC: RecordCodec<LockRecord> = {
  encode: ({ kind, limit, floor, delayMs, lockDelayUntil, holders, value }) => [
    kind,
    limit,
    floor,
    delayMs,
    lockDelayUntil,
    holders.map(({ token, lease, mode, owner, since, waitId }) => [token, lease, mode, owner, since, waitId]),
    value,
  ],
  decode: (value) => {
    const f = fieldsOf(value, 7);
    return {
      kind: f.oneOf('kind', LOCK_KINDS),
      limit: f.count('limit'),
      floor: f.count('floor'),
      delayMs: f.count('delayMs'),
      lockDelayUntil: f.time('lockDelayUntil'),
      holders: f.list('holders', decodeHolder),
      value: f.textOrNull('value'),
    };
  },
};

function decodeHolder(value: unknown): Holder {
  const f = fieldsOf(value, 6);
  return {
    token: f.count('token'),
    lease: f.text('lease'),
    mode: f.oneOf('mode', LOCK_MODES),
    owner: f.textOrNull('owner'),
    since: f.time('since'),
    waitId: f.count('waitId'),
  };
}

export const CONTENDER_CODEC: RecordCodec<Contender> = {
  encode: ({ lease, mode, owner, value, waitId, token, since }) => [lease, mode, owner, value, waitId, token, since],
  decode: (value) => {
    const f = fieldsOf(value, 7);
    return {
      lease: f.text('lease'),
      mode: f.oneOf('mode', LOCK_MODES),
      owner: f.textOrNull('owner'),
      value: f.textOrNull('value'),
      waitId: f.count('waitId'),
      token: f.count('token'),
      since: f.time('since'),
    };
  },
};

export function lockRecords(view: RecordView): RecordTable<LockRecord> {
  return new RecordTable(view, TABLES.locks, LOCK_CODEC);
}

export function contenderRecords(view: RecordView): RecordTable<Contender> {
  return new RecordTable(view, TABLES.contenders, CONTENDER_CODEC);
}

export function leaseRecords(view: RecordView): RecordTable<LeaseRecord> {
  return new RecordTable(view, TABLES.leases, LEASE_CODEC);
}

export function counterRecords(view: RecordView): RecordTable<{ readonly value: number }> {
  return new RecordTable(view, TABLES.counters, COUNTER_CODEC);
}

/** Approximate memory for a stored result besides its own bytes. */
const RECORD_BYTES = 48;
/** Memory for a write in a window that is not encoded yet: one reference. */
const REFERENCE_BYTES = 8;
/**
 * Prefix of window names, before the id of the session. Other names of `DedupTable` begin with
 * other letters.
 */
const WINDOW_PREFIX = 'w';

/**
 * Stores results of idempotent writes. Results with records of their own are on disk only, since
 * they may be long and are rarely requested.
 */
export class StoredDedupRecords implements DedupRecords {
  readonly #view: RecordView;

  constructor(view: RecordView) {
    this.#view = view;
  }

  get(name: string): DedupRecord {
    const key = recordKey(TABLES.once, name);
    try {
      const bytes = this.#view.get(key);
      if (bytes === undefined) throw new KvorumError('ERR_CORRUPT', `The stored result of ${name} is missing`);
      return decodeOnce(decodeRecord(key, bytes).value);
    } catch (error) {
      if (KvorumError.is(error, 'ERR_CORRUPT')) this.#view.damaged?.(key, error);
      throw error;
    }
  }

  set(name: string, record: DedupRecord): void {
    const { fingerprint, index, time, lowestUnanswered, result } = record;
    const key = recordKey(TABLES.once, name);
    const make = (): Uint8Array => encodeRecord(key, [...fingerprint, index, time, lowestUnanswered, result]).bytes;
    // Most results are acknowledged, and deleted, before they would have been written.
    if (this.#view.putLater === undefined) this.#view.put(key, make());
    else this.#view.putLater(key, RECORD_BYTES + result.length, make, true);
  }

  setWindow(session: string, window: SessionWindow): void {
    const key = recordKey(TABLES.once, WINDOW_PREFIX + session);
    const make = (): Uint8Array => encodeRecord(key, encodeWindow(window)).bytes;
    // The next batch usually replaces the window before it would have been written.
    if (this.#view.putLater === undefined) this.#view.put(key, make());
    else this.#view.putLater(key, RECORD_BYTES + REFERENCE_BYTES * window.writes.length, make, false);
  }

  deleteWindow(session: string): void {
    this.#view.delete(recordKey(TABLES.once, WINDOW_PREFIX + session));
  }

  delete(name: string): void {
    this.#view.delete(recordKey(TABLES.once, name));
  }
}

/** Passes a stored record of this table to the right method of `to`. */
export function restoreOnce(
  key: Uint8Array,
  bytes: Uint8Array,
  to: {
    restore(name: string, record: DedupRecord): void;
    restoreWindow(session: string, window: SessionWindow): void;
  },
): void {
  invariant(key[0] === TABLES.once, 'the record belongs to another table');
  const name = recordName(key);
  const { value } = decodeRecord(key, bytes);
  if (name.startsWith(WINDOW_PREFIX)) to.restoreWindow(name.slice(WINDOW_PREFIX.length), decodeWindow(value));
  else to.restore(name, decodeOnce(value));
}

/**
 * Encodes the mark, then each write in order of its sequence: sequence, fingerprint, index, time,
 * result. So the bytes do not depend on the order of insertion.
 */
function encodeWindow({ mark, writes }: SessionWindow): unknown[] {
  const fields: unknown[] = [mark];
  for (const { sequence, low, high, index, time, result } of writes.toSorted((a, b) => a.sequence - b.sequence)) {
    fields.push(sequence, low, high, index, time, result);
  }
  return fields;
}

const WRITE_FIELDS = 6;

function decodeWindow(value: unknown): SessionWindow {
  const count = Array.isArray(value) ? Math.floor((value.length - 1) / WRITE_FIELDS) : 0;
  const f = fieldsOf(value, 1 + count * WRITE_FIELDS);
  const mark = f.count('mark');
  const writes: KeptWrite[] = [];
  for (let i = 0; i < count; i++) {
    writes.push({
      sequence: f.count('sequence'),
      low: f.count('fingerprint'),
      high: f.count('fingerprint'),
      index: f.count('index'),
      time: f.time('time'),
      result: f.bytes('result'),
    });
  }
  return { mark, writes };
}

function decodeOnce(value: unknown): DedupRecord {
  const f = fieldsOf(value, 6);
  return {
    fingerprint: [f.count('fingerprint'), f.count('fingerprint')],
    index: f.count('index'),
    time: f.time('time'),
    lowestUnanswered: f.count('lowestUnanswered'),
    result: f.bytes('result'),
  };
}
