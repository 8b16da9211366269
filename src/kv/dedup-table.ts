/**
 * Deduplicates writes: a retried write is applied once, and gets the result of the first attempt
 * (client sessions, Raft thesis §6.3).
 *
 * **Sessions.** A session numbers its writes. Each write also carries the lowest sequence number
 * without a response; results from there on are kept, so many writes can be in flight at once.
 *
 * **Idempotency keys.** A result under a key is kept for at least an hour of state-machine time.
 * A key may have an owner. Owners do not see the keys of each other, and have shares of the table.
 *
 * Results that a retry may still ask for are never dropped to make room. When the table is full,
 * new writes of both kinds are refused. Once the cluster has a limit of the heap, the room for keys
 * grows with that limit, and sessions have their own.
 *
 * **Storage.** A result under an idempotency key, or a session result above 256 bytes, has a record
 * of its own; memory holds only the fingerprint of the request. Short session results, which are
 * nearly all, stay in memory and share one record per session, the window. It is written once for
 * all entries that are applied together: creating and deleting a record for each write took a
 * quarter of the time of a put. A window holds 64 results. Further ones get records of their own,
 * since each write would rewrite all of them.
 */
import { bisect } from '../base/bisect.ts';
import { invariant } from '../errors.ts';
import { TransientMap } from '../base/transient-map.ts';
import { mix32 } from '../base/xxh32.ts';

/** Stored result of one write. */
export interface DedupRecord {
  /** Hash of the request: two unsigned 32-bit words. */
  readonly fingerprint: readonly [number, number];
  /** Log index of the write, and its state-machine time in ms. */
  readonly index: number;
  readonly time: number;
  /** For sessions: lowest sequence number without a response, as reported by the client. */
  readonly lowestUnanswered: number;
  readonly result: Uint8Array;
}

/** Write of a session, as stored in its window. */
export interface KeptWrite {
  readonly sequence: number;
  /** Hash of the request, low and high word. */
  readonly low: number;
  readonly high: number;
  readonly index: number;
  readonly time: number;
  readonly result: Uint8Array;
}

/** Record with the short results of a session. */
export interface SessionWindow {
  /** Lowest sequence number that is not acknowledged; all lower ones are. */
  readonly mark: number;
  /** Results in any order, without those that have records of their own. */
  readonly writes: readonly KeptWrite[];
}

/** Storage of the records. Only `result` is read back, when a write is repeated. */
export interface DedupRecords {
  get(name: string): DedupRecord;
  set(name: string, record: DedupRecord): void;
  delete(name: string): void;
  /** Replaces the previous window. The object must not change afterwards. */
  setWindow(session: string, window: SessionWindow): void;
  deleteWindow(session: string): void;
}

export type DedupResult =
  /** A new write: execute it, then `store` the result. */
  | { readonly type: 'new' }
  | { readonly type: 'replay'; readonly result: Uint8Array }
  /** The result was dropped, since the client has acknowledged it. */
  | { readonly type: 'forgotten' }
  | { readonly type: 'mismatch' }
  | { readonly type: 'full' };

/** Minimum time for which results under idempotency keys are kept, state-machine time. */
export const KEEP_KEYS_MS = 3_600_000;

export interface DedupLimits {
  /** Writes of one session that are not acknowledged. Default 1,024. */
  readonly maxWindow: number;
  /** Idempotency keys. Default 200,000. */
  readonly maxKeys: number;
  /** Bytes of results and names, including the overhead in memory. Default 64 MiB. */
  readonly maxBytes: number;
}

export const DEDUP_LIMITS: DedupLimits = { maxWindow: 1024, maxKeys: 200_000, maxBytes: 64 * 1024 * 1024 };

/** Part of the limit of the heap that idempotency keys may take, if that is above the default. */
const HEAP_PART = 1 / 4;
/** A larger map would stop the event loop for too long when it grows. */
const MAX_KEYS = 4_000_000;

/** The limit of the heap, as the table sees it: see heap-room.ts. */
export interface DedupHeap {
  readonly limitBytes: number;
  hasRoomFor(ownBytes: number, mayUseReserve: boolean): boolean;
}

const NO_HEAP_LIMIT: DedupHeap = { limitBytes: 0, hasRoomFor: () => true };

/**
 * Maximum number of old keys dropped with one command. It is more than one, so that the table
 * catches up.
 */
const MAX_EVICTIONS = 8;
/**
 * Memory overhead in bytes, besides names and results: growth of the V8 heap (Node 24, x64) for
 * 100,000 items, maps included.
 *
 * Measured: a write with its result on disk 173 to 208, with its result in memory 380 to 420, a
 * session 380. The difference between the writes is mostly the overhead of a byte array.
 * `test/kv/dedup-table.test.ts` measures it again.
 */
export const COSTS = { write: 200, answer: 220, session: 400 } as const;
/**
 * Maximum size of a result in a window. Longer ones get records of their own, since a window is
 * written often.
 */
const MAX_WINDOW_RESULT_BYTES = 256;
/** Maximum number of results in a window; further ones get records of their own. */
export const MAX_WINDOW_WRITES = 64;
/** Dropped keys are cut off the queue when there are this many and they are the larger part. */
const TRIM_FROM = 1024;

/**
 * Finished write in memory. Under an idempotency key, the sequence is 0 and the result has its own
 * record.
 */
interface FinishedWrite extends Omit<KeptWrite, 'result'> {
  readonly bytes: number;
  /** Null if the result has a record of its own. */
  readonly result: Uint8Array | null;
}

interface WindowWrite extends FinishedWrite {
  readonly result: Uint8Array;
}

/** Memory of an owner. */
interface Share {
  readonly keys: number;
  readonly keyBytes: number;
  readonly sessionBytes: number;
}

interface Session {
  /** Principal whose share of the memory it uses; null for none. */
  readonly owner: string | null;
  /** Lowest sequence number that is not acknowledged; all lower ones are. */
  mark: number;
  readonly done: TransientMap<number, FinishedWrite>;
  /** Number of the writes of `done` that are stored in the window. */
  inWindow: number;
  /** Whether something changed since the window was last written. */
  dirty: boolean;
}

export class DedupTable {
  readonly #records: DedupRecords;
  readonly #limits: DedupLimits;
  readonly #sessions = new Map<string, Session>();
  /** Sessions whose window has to be written. */
  #dirty: (readonly [session: string, state: Session])[] = [];
  readonly #keys = new Map<string, FinishedWrite>();
  /**
   * The same keys, oldest first: a queue from #head on. The order of the Map does not help, since
   * finding its first key takes time for every key deleted before it.
   */
  #order: string[] = [];
  #head = 0;
  readonly #ownerOf: (session: string) => string | null;
  readonly #shares = new Map<string, Share>();
  readonly #heap: DedupHeap;
  #bytes = 0;
  /** The part of `#bytes` that idempotency keys take. */
  #keyBytes = 0;
  /** Unlike `#bytes`, these leave out the results that are only on disk. */
  #keyHeapBytes = 0;
  #sessionHeapBytes = 0;
  #digest = 0;

  /** `ownerOf`: returns the principal of a session, null for none. */
  constructor(
    records: DedupRecords,
    limits: DedupLimits = DEDUP_LIMITS,
    ownerOf: (session: string) => string | null = () => null,
    heap: DedupHeap = NO_HEAP_LIMIT,
  ) {
    this.#heap = heap;
    this.#records = records;
    this.#limits = limits;
    this.#ownerOf = ownerOf;
  }

  get keyCount(): number {
    return this.#keys.size;
  }

  get sessionCount(): number {
    return this.#sessions.size;
  }

  /** Size of names and results, including the overhead in memory. */
  get bytes(): number {
    return this.#bytes;
  }

  get heapBytes(): number {
    return this.#keyHeapBytes + this.#sessionHeapBytes;
  }

  /** The parts of `heapBytes`: that of the idempotency keys, and that of the sessions. */
  get heapParts(): readonly number[] {
    return [this.#keyHeapBytes, this.#sessionHeapBytes];
  }

  /** Limits of the idempotency keys, and the bytes that count against them. */
  get #forKeys(): Pick<DedupLimits, 'maxKeys' | 'maxBytes'> & { readonly bytes: number } {
    const { maxKeys, maxBytes } = this.#limits;
    if (this.#heap.limitBytes === 0) return { maxKeys, maxBytes, bytes: this.#bytes };
    const factor = Math.max(1, (HEAP_PART * this.#heap.limitBytes) / maxBytes);
    const grown = Math.min(MAX_KEYS, Math.floor(factor * maxKeys));
    return { maxKeys: grown, maxBytes: Math.floor(factor * maxBytes), bytes: this.#keyBytes };
  }

  /**
   * Returns the used part of the table: 1 if it refuses the next key of the largest owner. Keys
   * that have expired at `time` do not count, since an idle cluster drops none.
   */
  usedAt(time: number): number {
    const hasExpired = (at: number): boolean => this.#keys.get(this.#order[at]!)!.time <= time - KEEP_KEYS_MS;
    const first = bisect(this.#head, this.#order.length, hasExpired);
    const { maxKeys, maxBytes, bytes } = this.#forKeys;
    let used = 0;
    for (const { keys, keyBytes } of [NO_SHARE, ...this.#shares.values()]) {
      used = Math.max(used, (this.#keys.size + keys) / maxKeys, (bytes + keyBytes) / maxBytes);
    }
    return (used * (this.#order.length - first)) / Math.max(1, this.#keys.size);
  }

  /** Hash of the whole content, independent of the order of insertion: an unsigned 32-bit word. */
  get digest(): number {
    return this.#digest;
  }

  /** Drops keys that have expired. Called with state-machine time before each command. */
  tick(time: number): void {
    for (let evicted = 0; evicted < MAX_EVICTIONS; evicted++) {
      const key = this.#order[this.#head];
      if (key === undefined) break;
      const done = this.#keys.get(key);
      invariant(done !== undefined, 'a queued key has a result');
      if (done.time > time - KEEP_KEYS_MS) break;
      this.#head++;
      this.#keys.delete(key);
      this.#uncount(done);
      this.#countKey(key, -1, -done.bytes);
      this.#records.delete(keyName(key));
    }
    if (this.#head >= TRIM_FROM && this.#head * 2 >= this.#order.length) {
      this.#order = this.#order.slice(this.#head);
      this.#head = 0;
    }
  }

  hasKey(key: string, owner: string | null): boolean {
    return this.#keys.has(ownedKey(key, owner));
  }

  /**
   * Looks up a key of an owner, null for none. A result without an owner may be from before owners
   * had keys of their own. So it answers the same request, but leaves the key to other requests.
   * `frees`: the request only deletes, so it may use the reserve of the heap.
   */
  byKey(key: string, fingerprint: readonly [number, number], owner: string | null = null, frees = false): DedupResult {
    const name = ownedKey(key, owner);
    const done = this.#keys.get(name);
    if (done !== undefined) return this.#repeated(keyName(name), done, fingerprint);
    const earlier = owner === null ? undefined : this.#keys.get(key);
    if (earlier !== undefined) {
      const result = this.#repeated(keyName(key), earlier, fingerprint);
      if (result.type === 'replay') return result;
    }
    const { keys, keyBytes } = this.#shareOf(owner);
    const { maxKeys, maxBytes, bytes } = this.#forKeys;
    // An owner may have as much as is free, so there is always room for another owner.
    const isFull = keys >= maxKeys - this.#keys.size || keyBytes >= maxBytes - bytes;
    return isFull || !this.#heap.hasRoomFor(this.#keyHeapBytes, frees) ? { type: 'full' } : { type: 'new' };
  }

  #shareOf(owner: string | null): Share {
    return (owner === null ? undefined : this.#shares.get(owner)) ?? NO_SHARE;
  }

  /**
   * Whether the sessions of an owner get no more memory. Its share does not count its keys: their
   * results stay for an hour, and must not stop the writes of sessions.
   */
  #isFullFor(owner: string | null): boolean {
    const bytes = this.#heap.limitBytes === 0 ? this.#bytes : this.#bytes - this.#keyBytes;
    if (this.#shareOf(owner).sessionBytes >= this.#limits.maxBytes - bytes) return true;
    return !this.#heap.hasRoomFor(this.#sessionHeapBytes, true);
  }

  /** Looks up a write of a session, which must exist. `owner`: as for `byKey`. */
  bySession(
    session: string,
    sequence: number,
    lowestUnanswered: number,
    fingerprint: readonly [number, number],
    owner: string | null = null,
  ): DedupResult {
    const state = this.#sessions.get(session);
    if (state !== undefined) {
      const done = state.done.get(sequence);
      if (done !== undefined) {
        return done.result === null
          ? this.#repeated(sequenceName(session, sequence), done, fingerprint)
          : repeated(done, fingerprint, done.result);
      }
      if (sequence < state.mark) return { type: 'forgotten' };
      if (this.#outstanding(state, lowestUnanswered) >= this.#limits.maxWindow) return { type: 'full' };
      // A refused write stores nothing, so it would not raise the mark. Still its acknowledgements
      // have to free memory; otherwise all sessions could be refused for ever.
      if (this.#isFullFor(owner)) this.#acknowledge(session, state, lowestUnanswered);
    }
    return this.#isFullFor(owner) ? { type: 'full' } : { type: 'new' };
  }

  /**
   * Number of unacknowledged writes after `lowestUnanswered` is applied. Exact only near the limit.
   */
  #outstanding({ done, mark }: Session, lowestUnanswered: number): number {
    return done.size < this.#limits.maxWindow || lowestUnanswered <= mark
      ? done.size
      : countFrom(done, lowestUnanswered);
  }

  #repeated(name: string, done: FinishedWrite, fingerprint: readonly [number, number]): DedupResult {
    const same = repeated(done, fingerprint, NO_RESULT);
    return same.type === 'replay' ? { type: 'replay', result: this.#records.get(name).result } : same;
  }

  storeKey(given: string, record: DedupRecord, owner: string | null = null): void {
    const key = ownedKey(given, owner);
    invariant(!this.#keys.has(key), 'the result of a key is stored once');
    const name = keyName(key);
    this.#records.set(name, record);
    this.#keepKey(key, doneOf(name, 0, record, true));
    this.#order.push(key);
  }

  #keepKey(key: string, done: FinishedWrite): void {
    this.#keys.set(key, this.#count(done));
    this.#countKey(key, 1, done.bytes);
  }

  #countKey(key: string, keys: number, keyBytes: number): void {
    this.#keyBytes += keyBytes;
    this.#keyHeapBytes += keys * (key.length + COSTS.write);
    const end = key.indexOf(OWNER_END);
    if (end !== -1) this.#addToShare(key.slice(0, end), { keys, keyBytes, sessionBytes: 0 });
  }

  #countSession(owner: string | null, sessionBytes: number, heapBytes = sessionBytes): void {
    this.#sessionHeapBytes += heapBytes;
    if (owner !== null) this.#addToShare(owner, { keys: 0, keyBytes: 0, sessionBytes });
  }

  #addToShare(owner: string, more: Share): void {
    const share = this.#shareOf(owner);
    const keys = share.keys + more.keys;
    const sessionBytes = share.sessionBytes + more.sessionBytes;
    if (keys === 0 && sessionBytes === 0) this.#shares.delete(owner);
    else this.#shares.set(owner, { keys, keyBytes: share.keyBytes + more.keyBytes, sessionBytes });
  }

  /**
   * Stores the result of a session's write. `writeWindows` must be called before the end of the
   * batch.
   */
  storeSequence(session: string, sequence: number, record: DedupRecord): void {
    const state = this.#sessionOf(session);
    invariant(!state.done.has(sequence), 'the result of a sequence is stored once');
    const apart = record.result.length > MAX_WINDOW_RESULT_BYTES || state.inWindow >= MAX_WINDOW_WRITES;
    if (apart) this.#records.set(sequenceName(session, sequence), record);
    this.#keep(session, state, sequence, record, apart);
    if (record.lowestUnanswered > state.mark) this.#raiseMark(session, state, record.lowestUnanswered);
    this.#touch(session, state);
  }

  #keep(session: string, state: Session, sequence: number, record: DedupRecord, apart: boolean): void {
    const done = this.#count(doneOf(session, sequence, record, apart));
    this.#countSession(state.owner, done.bytes, heapOfWrite(done));
    state.done.set(sequence, done);
    if (isInWindow(done)) state.inWindow++;
  }

  /** Writes the changed windows. Called once for each batch of entries, after its last command. */
  writeWindows(): void {
    if (this.#dirty.length === 0) return;
    for (const [session, state] of this.#dirty) {
      state.dirty = false;
      if (this.#sessions.get(session) !== state) continue;
      this.#records.setWindow(session, { mark: state.mark, writes: state.done.values().filter(isInWindow) });
    }
    this.#dirty = [];
  }

  #touch(session: string, state: Session): void {
    if (state.dirty) return;
    state.dirty = true;
    this.#dirty.push([session, state]);
  }

  #sessionOf(session: string): Session {
    let state = this.#sessions.get(session);
    if (state === undefined) {
      const owner = this.#ownerOf(session);
      state = { owner, mark: 0, done: new TransientMap(), inWindow: 0, dirty: false };
      this.#sessions.set(session, state);
      this.#bytes += session.length + COSTS.session;
      this.#countSession(owner, session.length + COSTS.session);
    }
    return state;
  }

  #raiseMark(session: string, state: Session, mark: number): void {
    // A client that numbers without gaps has few results to drop. A client that jumps ahead must
    // not cause a loop up to 2^53.
    if (mark - state.mark <= state.done.size) {
      for (let sequence = state.mark; sequence < mark; sequence++) this.#forget(session, state, sequence);
    } else {
      for (const sequence of state.done.keys()) if (sequence < mark) this.#forget(session, state, sequence);
    }
    this.#digest = (this.#digest - digestOfMark(state.mark) + digestOfMark(mark)) >>> 0;
    state.mark = mark;
  }

  /** Drops acknowledged results. If there are none, the mark does not change either. */
  #acknowledge(session: string, state: Session, mark: number): void {
    if (mark <= state.mark || countFrom(state.done, mark) === state.done.size) return;
    this.#raiseMark(session, state, mark);
    this.#touch(session, state);
  }

  #forget(session: string, state: Session, sequence: number): void {
    const done = state.done.get(sequence);
    if (done === undefined) return;
    state.done.delete(sequence);
    if (isInWindow(done)) state.inWindow--;
    this.#dropOfSession(session, state, done);
  }

  #dropOfSession(session: string, { owner }: Session, done: FinishedWrite): void {
    this.#uncount(done);
    this.#countSession(owner, -done.bytes, -heapOfWrite(done));
    if (done.result === null) this.#records.delete(sequenceName(session, done.sequence));
  }

  /** Drops all results of a session whose lease has ended: its writes are never executed again. */
  sessionEnded(session: string): void {
    const state = this.#sessions.get(session);
    if (state === undefined) return;
    this.#sessions.delete(session);
    this.#bytes -= session.length + COSTS.session;
    this.#countSession(state.owner, -session.length - COSTS.session);
    this.#digest = (this.#digest - digestOfMark(state.mark)) >>> 0;
    for (const done of state.done.values()) this.#dropOfSession(session, state, done);
    this.#records.deleteWindow(session);
  }

  #count(done: FinishedWrite): FinishedWrite {
    this.#bytes += done.bytes;
    this.#digest = (this.#digest + digestOf(done)) >>> 0;
    return done;
  }

  #uncount(done: FinishedWrite): void {
    this.#bytes -= done.bytes;
    this.#digest = (this.#digest - digestOf(done)) >>> 0;
  }

  /**
   * Reads a stored record. Records and windows may come in any order; call `restored` after the
   * last one. Keeps no reference to the record's memory.
   */
  restore(name: string, record: DedupRecord): void {
    const place = parseName(name);
    if ('key' in place) {
      this.#keepKey(place.key, doneOf(name, 0, record, true));
      return;
    }
    const { session, sequence } = place;
    this.#keep(session, this.#sessionOf(session), sequence, record, true);
  }

  restoreWindow(session: string, { mark, writes }: SessionWindow): void {
    const state = this.#sessionOf(session);
    state.mark = mark;
    this.#digest = (this.#digest + digestOfMark(mark)) >>> 0;
    for (const { low, high, result, ...write } of writes) {
      const record = {
        ...write,
        fingerprint: [low, high],
        lowestUnanswered: mark,
        result,
      } as const;
      this.#keep(session, state, write.sequence, record, false);
    }
  }

  restored(): void {
    // An object for each key would take a third as much heap again.
    const keys = [...this.#keys.keys()];
    const indexes = Float64Array.from(this.#keys.values(), ({ index }) => index);
    const places = Uint32Array.from(keys.keys()).sort((a, b) => indexes[a]! - indexes[b]!);
    this.#order = Array.from(places, (at) => keys[at]!);
  }

  /** Frees the memory of the keys, in a table that a snapshot is replacing. */
  release(): void {
    this.#keys.clear();
    this.#order = [];
    this.#head = 0;
  }
}

/** Returns the part of a stored record in `DedupTable.digest`. */
export function digestOfRecord(name: string, record: DedupRecord): number {
  const place = parseName(name);
  return digestOf(doneOf('key' in place ? name : place.session, 0, record, true));
}

/** Returns the part of a stored window in `DedupTable.digest`. */
export function digestOfWindow(session: string, { mark, writes }: SessionWindow): number {
  let digest = digestOfMark(mark);
  for (const { low, high, index, time, result } of writes) {
    const record = { fingerprint: [low, high], index, time, lowestUnanswered: mark, result } as const;
    digest += digestOf(doneOf(session, 0, record, false));
  }
  return digest >>> 0;
}

function countFrom(done: Session['done'], lowest: number): number {
  let count = 0;
  for (const sequence of done.keys()) if (sequence >= lowest) count++;
  return count;
}

const NO_RESULT = new Uint8Array(0);

/**
 * `stored`: the result has a record of its own. Otherwise it is copied, since it may be a view of a
 * much larger buffer.
 */
function doneOf(name: string, sequence: number, record: DedupRecord, stored: boolean): FinishedWrite {
  const { fingerprint, index, time, result } = record;
  const bytes = name.length + result.length + COSTS.write + (stored ? 0 : COSTS.answer);
  return {
    sequence,
    low: fingerprint[0],
    high: fingerprint[1],
    index,
    time,
    bytes,
    result: stored ? null : new Uint8Array(result),
  };
}

function heapOfWrite(done: FinishedWrite): number {
  return isInWindow(done) ? done.bytes : COSTS.write;
}

function isInWindow(done: FinishedWrite): done is WindowWrite {
  return done.result !== null;
}

function repeated(done: FinishedWrite, [low, high]: readonly [number, number], result: Uint8Array): DedupResult {
  return done.low === low && done.high === high ? { type: 'replay', result } : { type: 'mismatch' };
}

function digestOf({ low, high, index, bytes }: FinishedWrite): number {
  return mix32(mix32(low, high), mix32(index, bytes));
}

function digestOfMark(mark: number): number {
  return mark === 0 ? 0 : mix32(mark, Math.floor(mark / 2 ** 32));
}

const NO_SHARE: Share = { keys: 0, keyBytes: 0, sessionBytes: 0 };
/** Separates the owner of a key from its text. */
const OWNER_END = '\0';

function ownedKey(key: string, owner: string | null): string {
  return owner === null ? key : `${owner}${OWNER_END}${key}`;
}

const KEY_PREFIX = 'k';
const SEQUENCE_PREFIX = 's';

function keyName(key: string): string {
  return KEY_PREFIX + key;
}

function sequenceName(session: string, sequence: number): string {
  return `${SEQUENCE_PREFIX}${session}:${sequence}`;
}

function parseName(name: string): { key: string } | { session: string; sequence: number } {
  if (name.startsWith(KEY_PREFIX)) return { key: name.slice(KEY_PREFIX.length) };
  const colon = name.lastIndexOf(':');
  const sequence = Number(name.slice(colon + 1));
  invariant(name.startsWith(SEQUENCE_PREFIX) && colon > 0 && sequence >= 0, `${name} is not the name of a write`);
  return { session: name.slice(SEQUENCE_PREFIX.length, colon), sequence };
}
