/**
 * Attempt runs the function of a transaction once, and notes what it reads and writes. Its reads
 * see a snapshot, then the writes of earlier attempts in the same commit, and then its own writes.
 *
 * An addition tells the function only whether its bounds hold. So the attempt relies only on an
 * interval of numbers for that key: after `add('stock', -2, { min: 0 })`, on a stock of at least 2.
 */
import { MAX_TXN_OPERATIONS } from '../../api/client-limits.ts';
import { durationMs, type Duration } from '../../base/duration-option.ts';
import { jsonText } from '../../base/stored-json.ts';
import { textOf, utf8 } from '../../base/utf8.ts';
import { invalid, invalidOption, KvorumError } from '../../errors.ts';
import { checkedKey, textOfByteKey } from '../bytes.ts';
import { checkNames, GUARD } from '../calls/unknown-options.ts';
import { decoded, text as textCodec } from '../codec.ts';
import { checkKeyTtl } from '../locks/key-leases.ts';
import type { RawEntry } from '../transport/api.ts';
import { Stopwatch, type FunctionClock } from './function-clock.ts';
import { includes, longer, precedes, rangeOf, type ListedRange } from './listed-range.ts';
import { LongNumbers } from './long-numbers.ts';
import { recordText, resultOf, type OnceRecord, type StoredRecord } from './once-record.ts';
import { OverlappingReads } from './overlapping-reads.ts';
import { isObsolete, type Snapshot } from './snapshot.ts';
import type {
  AddBounds,
  KeyTransaction,
  KitAttempt,
  KitEffect,
  KitWork,
  TransactionListOptions,
} from './transaction-types.ts';
import {
  additionOf,
  amountOf,
  contains,
  integerOf,
  isPut,
  JSON_CODEC,
  MAX_INTEGER,
  narrowed,
  overwritten,
  putOf,
  SAFE_INTEGERS,
  type Interval,
  type Write,
} from './writes.ts';

/** Limit on the keys and values that a transaction writes. With escapes, they fit a request. */
const MAX_WRITTEN_BYTES = 4 * 2 ** 20;

/** State of a key on which an attempt has relied. */
export interface Check {
  readonly entry: RawEntry | null;
  /** The value of the key may change. */
  readonly isOfExistence: boolean;
}

export type Outcome = { readonly value: unknown } | { readonly error: unknown };

export interface TransactionRequest {
  readonly work: KitWork<unknown>;
  /** Prefix of the client. The keys of an attempt include it, and those of `tx` do not. */
  readonly scope: string;
  readonly record: OnceRecord | null;
  /** Calls the function of the user in the asynchronous context of its caller. */
  inContext<T>(this: void, attempt: Attempt, call: () => T): T;
}

export class Attempt implements KitAttempt {
  /** All keys that were read or written. */
  readonly keys = new Set<string>();
  /** Keys that were read from the snapshot or from an earlier attempt. */
  readonly reads = new Set<string>();
  /** By their names. */
  readonly ranges = new Map<string, ListedRange>();
  readonly checks = new Map<string, Check>();
  /** For the numbers that the keys had before this attempt. */
  readonly intervals = new Map<string, Interval>();
  readonly writes = new Map<string, Write>();
  readonly commitTasks: (() => void)[] = [];
  readonly stopwatch: Stopwatch;
  outcome: Outcome = { value: undefined };
  /** The function has been called, and has not ended. */
  isRunning = false;
  /** The revision of the snapshot cannot be read any more, so the outcome means nothing. */
  isObsolete = false;
  writtenAt: number | null = null;
  hasOwnWrite = false;
  effect: KitEffect | undefined;
  /** Key of the run whose step is the caller: see `writeFor`. */
  runKey: string | undefined;
  readonly #request: TransactionRequest;
  readonly #earlier: ReadonlyMap<string, Write> | undefined;
  readonly #openSnapshot: () => Snapshot;
  readonly #overlaps = new OverlappingReads();
  readonly #rangeNames = new Set<string>();
  readonly #longNumbers = new LongNumbers();
  readonly #endTasks: (() => Promise<void>)[] = [];
  #snapshot: Snapshot | null = null;
  #failure: { readonly error: unknown } | null = null;
  /** Record of `once` that an earlier call has left. */
  #found: StoredRecord | null = null;
  #hasFailedRead = false;
  #writtenBytes = 0;
  /** Reads of `tx` that have not ended. */
  #openReads = 0;

  /** `openSnapshot` is called at the first read. */
  constructor(
    clock: FunctionClock,
    request: TransactionRequest,
    openSnapshot: () => Snapshot,
    earlier?: ReadonlyMap<string, Write>,
  ) {
    this.#request = request;
    this.#openSnapshot = openSnapshot;
    this.#earlier = earlier;
    this.stopwatch = new Stopwatch(clock);
  }

  get snapshot(): Snapshot {
    return (this.#snapshot ??= this.#openSnapshot());
  }

  /** The attempt has read a local snapshot, so its outcome is not confirmed yet. */
  get isLocal(): boolean {
    return this.#snapshot?.isLocal === true;
  }

  /** Whether the attempt would have read the same from `later`. A failed read proves nothing. */
  async isCurrentIn(later: Snapshot): Promise<boolean> {
    if (this.#hasFailedRead) return false;
    // If a read of `later` fails, the next attempt repeats it, and gets its error.
    return await this.snapshot.isCurrentIn(later, this.keys, this.ranges.values()).catch(() => false);
  }

  /** Whether the attempt has read nothing but this snapshot. */
  restsOn(snapshot: Snapshot): boolean {
    return this.#earlier === undefined && (this.#snapshot ?? snapshot) === snapshot;
  }

  /** Sets `outcome`. Never rejects. An attempt that has failed or is a repetition has no writes. */
  async run(): Promise<void> {
    const { record } = this.#request;
    // The function does not wait for the record, so that its first reads share that request.
    const [stored, outcome] = await Promise.all([
      record === null ? null : this.#readRecord(record),
      this.#callFunction(),
    ]);
    this.outcome = stored ?? outcome;
    if (this.#found !== null) this.effect = this.#found.effect;
    if (stored === null && record !== null && 'value' in outcome) this.outcome = this.#writeRecord(record, outcome);
    if (stored !== null || 'error' in this.outcome) {
      this.writes.clear();
      this.commitTasks.length = 0;
    }
    this.stopwatch.pause();
  }

  /** `revision`: that of the commit; null if the attempt has needed none. */
  committed(revision: number | null): void {
    const { record } = this.#request;
    this.writtenAt = (record && this.checks.get(record.key)?.entry?.modRevision) ?? revision;
  }

  async #callFunction(): Promise<Outcome> {
    const tx: KeyTransaction = {
      get: (key) => this.#tracked(() => this.#getValue(this.#fullKey(key))) as never,
      list: (range) => this.#tracked(() => this.#list(range)) as never,
      put: (key, value, options) => this.guarded(() => this.#put(key, value, options)),
      add: (key, amount, bounds) => this.guarded(() => this.#add(this.#fullKey(key), amount, bounds)),
      delete: (key) => this.guarded(() => this.#write(this.#fullKey(key), putOf(this.#fullKey(key), null, 'none'))),
    };
    try {
      this.isRunning = true;
      const value: unknown = await this.#request.inContext(this, () => this.#request.work(tx, this));
      this.isRunning = false;
      if (this.#openReads > 0) {
        throw invalid(
          'the function of transact() has returned before its reads: await each tx.get() and tx.list(), and ' +
            'each tx.add() with a bound',
        );
      }
      if (this.#failure === null) for (const task of this.#endTasks) await this.#request.inContext(this, task);
      return this.#failure ?? { value };
    } catch (error) {
      this.isRunning = false;
      // The function may have turned a failed read into an error of its own, such as "sold out".
      return this.#failure ?? { error };
    }
  }

  async #readRecord(record: OnceRecord): Promise<Outcome | null> {
    try {
      this.#found = (await this.#get(record.key)) as StoredRecord | null;
      return this.#found === null ? null : { value: resultOf(record, this.#found) };
    } catch (error) {
      return { error };
    }
  }

  /** The first caller gets the same value as all later ones. */
  #writeRecord(record: OnceRecord, { value }: { value: unknown }): Outcome {
    try {
      const result = value === undefined ? null : jsonText('the result of the transaction', value);
      const text = recordText(record, result, this.effect);
      this.#store(record.key, putOf(record.key, text, { ttlMs: record.ttlMs, isRecord: true }));
      return { value: result === null ? undefined : JSON.parse(result) };
    } catch (error) {
      return { error };
    }
  }

  guarded<T>(call: () => T): T {
    if (!this.isRunning) throw invalid('tx was used after its function had ended: await all work inside transact()');
    try {
      return call();
    } catch (error) {
      this.#failure ??= { error };
      throw error;
    }
  }

  async #tracked<T>(read: () => Promise<T>): Promise<T> {
    const reading = this.guarded(read);
    this.#openReads++;
    try {
      return await reading;
    } catch (error) {
      this.#failure ??= { error };
      throw error;
    } finally {
      this.#openReads--;
    }
  }

  has(key: string): Promise<boolean> {
    return this.#find(key, false, true).then((text) => text !== null);
  }

  find(key: string, isUnlikely = false): Promise<string | null> {
    return this.#find(key, isUnlikely, false);
  }

  async #find(given: string, isUnlikely: boolean, isOfExistence: boolean): Promise<string | null> {
    const key = this.#fullKey(given);
    const written = this.#pending(key);
    if (isPut(written)) return written.text;
    const known = this.snapshot.peek(key);
    const entry = known === undefined && !isUnlikely ? await this.#waitFor(this.snapshot.get(key)) : (known ?? null);
    if (!isOfExistence || !this.checks.has(key)) this.checks.set(key, { entry, isOfExistence });
    return entry === null ? null : (textOf(entry.value) ?? '');
  }

  putText(given: string, text: string): void {
    const key = this.#fullKey(given);
    this.#store(key, putOf(key, text, 'none', textCodec.contentType));
  }

  writeFor(run: string): void {
    this.runKey = this.#fullKey(run);
  }

  hasRoom(keys: number, bytes: number): boolean {
    const count = this.keys.size + this.#rangeNames.size;
    return count + keys <= MAX_TXN_OPERATIONS && this.#writtenBytes + bytes <= MAX_WRITTEN_BYTES;
  }

  onCommit(task: () => void): void {
    this.commitTasks.push(task);
  }

  beforeEnd(work: () => Promise<void>): void {
    this.#endTasks.push(work);
  }

  #getValue(key: string): Promise<unknown> {
    return this.#overlaps.read(key, this.#get(key));
  }

  async #get(key: string): Promise<unknown> {
    const written = this.#pending(key);
    if (isPut(written)) return this.#valueOf(key, null, written);
    this.reads.add(key);
    const entry = await this.#waitFor(this.snapshot.get(key));
    this.checks.set(key, { entry, isOfExistence: false });
    return await this.#valueOf(key, entry, written);
  }

  /** Returns the change of a key that a read sees. */
  #pending(key: string): Write | undefined {
    this.#count(this.keys, key);
    const [earlier, own] = [this.#earlier?.get(key), this.writes.get(key)];
    if (own !== undefined) return overwritten(earlier, own);
    if (isPut(earlier)) this.reads.add(key);
    return earlier;
  }

  /** Returns the value of a stored entry after a pending write, or a promise of it. */
  #valueOf(key: string, entry: RawEntry | null, written: Write | undefined): unknown {
    if (written !== undefined && !isPut(written)) return Number(this.#sum(key, integerOf(entry), written.amount));
    const value = written === undefined ? entry?.value : written.text;
    if (value === undefined || value === null) return null;
    this.#longNumbers.read(key, value);
    return typeof value === 'string' ? JSON.parse(value) : decoded(JSON_CODEC, value, this.#innerKey(key));
  }

  async #list(options: TransactionListOptions): Promise<{ key: string; value: unknown }[]> {
    let range = rangeOf(this.#request.scope, options);
    const { limit } = range;
    this.#count(this.#rangeNames, range.name);
    // Like `get`, the list sees the writes that precede its call.
    const writes = new Map<string, Write>();
    for (const [key, write] of [...(this.#earlier ?? []), ...this.writes]) {
      if (includes(range, key)) writes.set(key, overwritten(writes.get(key), write));
    }
    const deleted = [...writes].filter(([, write]) => isPut(write) && write.text === null);
    try {
      const stored = new Map<string, RawEntry | null>();
      for (const entry of await this.#waitFor(this.snapshot.list(range, limit, deleted.length))) {
        const key = textOfByteKey(entry.key);
        if (key === null) throw invalid(`the prefix ${JSON.stringify(options.prefix)} has a key that is not UTF-8`);
        stored.set(key, entry);
      }
      for (const key of writes.keys()) stored.getOrInsert(key, null);
      for (const [key] of deleted) stored.delete(key);
      const all = [...stored.keys()];
      const page = (writes.size === 0 ? all : all.toSorted((a, b) => (precedes(a, b) ? -1 : 1))).slice(0, limit);
      if (page.length === limit) range = { ...range, last: page.at(-1)! };
      return await Promise.all(
        page.map(async (key) => ({
          key: this.#innerKey(key),
          value: await this.#valueOf(key, stored.get(key)!, writes.get(key)),
        })),
      );
    } finally {
      this.ranges.set(range.name, longer(this.ranges.get(range.name), range));
    }
  }

  #put(given: string, value: unknown, options: Parameters<KeyTransaction['put']>[2]): void {
    const json = jsonText(`the value of ${JSON.stringify(given)}`, value);
    const key = this.#fullKey(given);
    checkNames('tx.put', options, { ttl: 1 });
    const ttl = options?.ttl;
    const lease = ttl === undefined ? 'kept' : { ttlMs: ttlMsOf(ttl), isRecord: false };
    this.#overlaps.put(key, given);
    this.#write(key, putOf(key, this.#longNumbers.withDigits(key, json), lease));
  }

  /** Without bounds, the addition is complete when this returns, so it needs no `await`. */
  #add(key: string, amount: number, bounds: AddBounds = {}): Promise<boolean> {
    if (!Number.isSafeInteger(amount)) throw invalidOption('amount', `must be a safe integer, not ${String(amount)}`);
    if (typeof bounds !== 'object' || bounds === null) throw invalidOption('bounds', 'must be like { min: 0 }');
    // A misspelled bound would sell more than there is.
    checkNames('tx.add', bounds, { min: GUARD, max: GUARD });
    const [min, max] = [boundOf('min', bounds.min, -Infinity), boundOf('max', bounds.max, Infinity)];
    if (min !== null && max !== null && min > max) throw invalidOption('min', 'must not be larger than max');
    const add = (): boolean => this.#addWithin(key, BigInt(amount), min, max);
    if (min === null && max === null) return Promise.resolve(add());
    return this.#tracked(async () => {
      if (!isPut(this.#pending(key))) await this.#waitFor(this.snapshot.get(key));
      // Another branch may have thrown meanwhile, and a function that has thrown writes nothing.
      return this.isRunning && add();
    });
  }

  #addWithin(key: string, amount: bigint, min: bigint | null, max: bigint | null): boolean {
    const written = this.#pending(key);
    const entry = isPut(written) ? entryOf(written.text) : this.#knownEntry(key);
    let allowed: Interval = { low: min ?? -MAX_INTEGER, high: max ?? MAX_INTEGER };
    let isAdded = true;
    if (entry !== undefined) {
      const stored = integerOf(entry);
      const sum = (stored ?? 0n) + amountOf(written) + amount;
      // A refusal stays the same for all numbers beyond the bound.
      const outside = 4n * MAX_INTEGER;
      if (min !== null && sum < min) [isAdded, allowed] = [false, { low: -outside, high: min - 1n }];
      if (max !== null && sum > max) [isAdded, allowed] = [false, { low: max + 1n, high: outside }];
      if (stored === null || !contains(allowed, sum)) {
        // The error rests on the stored value.
        if (!isPut(written)) this.#noteRead(key);
        this.#sum(key, stored, amountOf(written) + amount);
      }
      if (isPut(written) && isAdded) this.#write(key, putOf(key, String(sum), 'kept'));
    }
    if (isPut(written)) return isAdded;
    this.intervals.set(key, narrowed(this.intervals.get(key), allowed, amountOf(this.writes.get(key)) + amount));
    if (isAdded) this.#write(key, additionOf(key, amount));
    return isAdded;
  }

  /** Returns undefined if the key was not read. An attempt in a group has the group's snapshot. */
  #knownEntry(key: string): RawEntry | null | undefined {
    return (this.#earlier === undefined ? this.#snapshot : this.snapshot)?.peek(key);
  }

  #noteRead(key: string): void {
    this.reads.add(key);
    this.checks.set(key, { entry: this.snapshot.peek(key)!, isOfExistence: false });
  }

  /** Throws ERR_INVALID_ARGUMENT unless both the stored value and the sum are safe integers. */
  #sum(key: string, stored: bigint | null, amount: bigint): bigint {
    if (stored !== null && contains(SAFE_INTEGERS, stored + amount)) return stored + amount;
    const problem = stored === null ? 'its value is' : `the sum ${stored + amount} is`;
    const inner = this.#innerKey(key);
    throw invalid(`cannot add to ${JSON.stringify(inner)}: ${problem} not a safe integer`, { details: { key: inner } });
  }

  #write(key: string, write: Write): void {
    this.hasOwnWrite = true;
    this.#store(key, write);
  }

  #store(key: string, write: Write): void {
    this.#count(this.keys, key);
    const earlier = this.writes.get(key);
    this.#writtenBytes += write.bytes - (earlier?.bytes ?? 0);
    if (this.#writtenBytes > MAX_WRITTEN_BYTES)
      throw tooLarge(`writes more than ${MAX_WRITTEN_BYTES} bytes`, MAX_WRITTEN_BYTES);
    this.writes.set(key, overwritten(earlier, write));
  }

  /** Each key and each list takes at most one condition and one operation of the commit. */
  #count(names: Set<string>, name: string): void {
    if (names.has(name)) return;
    if (this.keys.size + this.#rangeNames.size === MAX_TXN_OPERATIONS) {
      throw tooLarge(`uses more than ${MAX_TXN_OPERATIONS} keys and lists`, MAX_TXN_OPERATIONS);
    }
    names.add(name);
  }

  #fullKey(key: string): string {
    if (typeof key !== 'string') throw new KvorumError('ERR_BAD_KEY', `a key of tx is a string, not ${typeof key}`);
    return this.#request.scope + (checkedKey(key) as string);
  }

  #innerKey(key: string): string {
    return key.slice(this.#request.scope.length);
  }

  async #waitFor<T>(reading: Promise<T>): Promise<T> {
    this.stopwatch.pause();
    try {
      return await reading;
    } catch (error) {
      this.#hasFailedRead = true;
      this.isObsolete ||= isObsolete(error);
      throw error;
    } finally {
      this.stopwatch.resume();
    }
  }
}

/** A program may pass `Infinity` or 0 to keep the lease of a key, or to make the key permanent. */
function ttlMsOf(ttl: Duration): number {
  if (ttl && ttl !== Infinity) return checkKeyTtl('ttl', durationMs('ttl', ttl));
  throw invalidOption(
    'ttl',
    `cannot be ${JSON.stringify(String(ttl))}. To make a key permanent, call tx.delete() before tx.put(). ` +
      'To keep its TTL, pass no ttl',
  );
}

/** Returns null for no bound. */
function boundOf(name: string, given: number | undefined, none: number): bigint | null {
  if (given === undefined || given === none) return null;
  if (!Number.isSafeInteger(given)) throw invalidOption(name, `must be a safe integer, not ${String(given)}`);
  return BigInt(given);
}

function entryOf(text: string | null): Pick<RawEntry, 'value'> | null {
  return text === null ? null : { value: utf8(text) };
}

function tooLarge(problem: string, limit: number): KvorumError {
  return new KvorumError('ERR_TOO_LARGE', `the transaction ${problem}: split it`, { details: { limit } });
}
