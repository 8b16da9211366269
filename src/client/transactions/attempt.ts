/**
 * Attempt runs the function of a transaction once, and notes what it reads and writes. Its reads
 * see a snapshot, then the writes of earlier attempts in the same commit, and then its own writes.
 */
import { MAX_TXN_OPERATIONS } from '../../api/limits.ts';
import type { ClientEnvironment } from '../../base/environment.ts';
import { jsonText } from '../../base/stored-json.ts';
import { textOf } from '../../base/utf8.ts';
import { invalid, KvorumError } from '../../errors.ts';
import { byteKeyOfText, checkedBound, checkedKey, textOfByteKey } from '../bytes.ts';
import { refuseOthers } from '../calls/unknown-options.ts';
import { decoded, json, text as textCodec } from '../codec.ts';
import type { RawEntry } from '../transport/api.ts';
import type { Snapshot } from './snapshot.ts';
import type { KeyTransaction, KitAttempt, KitWork } from './transaction-types.ts';

/** Limit on the keys and values that a transaction writes. With escapes, they fit a request. */
const MAX_WRITTEN_BYTES = 4 * 2 ** 20;
const JSON_CODEC = json();

export interface Write {
  /** Null deletes the key. */
  readonly text: string | null;
  readonly contentType: string;
  /** Size of the key and the value. */
  readonly bytes: number;
  /** `kept`: that of the stored key. A number: a lease with this TTL, in milliseconds. */
  readonly lease: 'kept' | 'none' | number;
}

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
  /** Key that stores the result of a transaction with `once`, and its TTL. */
  readonly record: { readonly key: string; readonly ttlMs: number } | null;
  /** Calls the function of the user in the asynchronous context of its caller. */
  inContext<T>(attempt: Attempt, call: () => T): T;
}

/** A later put keeps the lease that an earlier write has left. */
export function overwritten(earlier: Write | undefined, later: Write): Write {
  return later.lease === 'kept' && earlier !== undefined ? { ...later, lease: earlier.lease } : later;
}

export class Attempt implements KitAttempt {
  /** All keys that were read or written. */
  readonly keys = new Set<string>();
  /** Keys that were read from the snapshot or from an earlier attempt. */
  readonly reads = new Set<string>();
  readonly prefixes = new Set<string>();
  readonly checks = new Map<string, Check>();
  readonly writes = new Map<string, Write>();
  readonly commitTasks: (() => void)[] = [];
  outcome: Outcome = { value: undefined };
  /** The function has been called, and has not ended. */
  isRunning = false;
  /** The revision of the snapshot cannot be read any more, so the outcome means nothing. */
  isObsolete = false;
  writtenAt: number | null = null;
  #isRepetition = false;
  readonly #environment: ClientEnvironment;
  readonly #request: TransactionRequest;
  readonly #earlier: ReadonlyMap<string, Write> | undefined;
  readonly #openSnapshot: () => Snapshot;
  #snapshot: Snapshot | null = null;
  readonly #endTasks: (() => Promise<void>)[] = [];
  #failure: { readonly error: unknown } | null = null;
  #writtenBytes = 0;
  /** Reads of `tx` that have not ended. */
  #openReads = 0;
  #waits = 0;
  #ownMs = 0;
  #ownSince: number;

  /** `openSnapshot` is called at the first read. */
  constructor(
    environment: ClientEnvironment,
    request: TransactionRequest,
    openSnapshot: () => Snapshot,
    earlier?: ReadonlyMap<string, Write>,
  ) {
    this.#environment = environment;
    this.#request = request;
    this.#openSnapshot = openSnapshot;
    this.#earlier = earlier;
    this.#ownSince = environment.now();
  }

  get snapshot(): Snapshot {
    return (this.#snapshot ??= this.#openSnapshot());
  }

  /** Time that the function has taken so far, without its waits for the cluster. */
  get ownMs(): number {
    return this.#ownMs + (this.#waits > 0 ? 0 : this.#environment.now() - this.#ownSince);
  }

  /** Sets `outcome`. Never rejects. An attempt that has failed or is a repetition has no writes. */
  async run(): Promise<void> {
    const { record } = this.#request;
    // The function does not wait for the record, so that its first reads share that request.
    const [stored, outcome] = await Promise.all([
      record === null ? null : this.#readRecord(record.key),
      this.#callFunction(),
    ]);
    this.outcome = stored ?? outcome;
    this.#isRepetition = stored !== null && 'value' in stored;
    if (stored === null && record !== null && 'value' in outcome) this.outcome = this.#writeRecord(record, outcome);
    if (stored !== null || 'error' in this.outcome) {
      this.writes.clear();
      this.commitTasks.length = 0;
    }
    this.#beginWait();
  }

  /** `revision`: that of the commit; null if the attempt has needed none. */
  committed(revision: number | null): void {
    const { record } = this.#request;
    if (this.#isRepetition) this.writtenAt = this.checks.get(record!.key)?.entry?.modRevision ?? revision;
    else if (this.writes.size > (record === null ? 0 : 1)) this.writtenAt = revision;
  }

  async #callFunction(): Promise<Outcome> {
    const tx: KeyTransaction = {
      get: (key) => this.#tracked(() => this.#get(this.#fullKey(key))) as never,
      list: (range) => this.#tracked(() => this.#list(range)) as never,
      put: (key, value) =>
        this.guarded(() => {
          const text = jsonText(`the value of ${JSON.stringify(key)}`, value);
          this.#write(this.#fullKey(key), text, JSON_CODEC.contentType, 'kept');
        }),
      delete: (key) => this.guarded(() => this.#write(this.#fullKey(key), null, '', 'none')),
    };
    try {
      this.isRunning = true;
      const value: unknown = await this.#request.inContext(this, () => this.#request.work(tx, this));
      this.isRunning = false;
      if (this.#openReads > 0) {
        throw invalid('the function of transact() has returned before its reads: await each tx.get() and tx.list()');
      }
      if (this.#failure === null) for (const task of this.#endTasks) await this.#request.inContext(this, task);
      return this.#failure ?? { value };
    } catch (error) {
      this.isRunning = false;
      // The function may have turned a failed read into an error of its own, such as "sold out".
      return this.#failure ?? { error };
    }
  }

  async #readRecord(key: string): Promise<Outcome | null> {
    try {
      const record = (await this.#get(key)) as { readonly result?: unknown } | null;
      return record === null ? null : { value: record.result };
    } catch (error) {
      return { error };
    }
  }

  /** The first caller gets the same value as all later ones. */
  #writeRecord({ key, ttlMs }: NonNullable<TransactionRequest['record']>, { value }: { value: unknown }): Outcome {
    try {
      const result = value === undefined ? null : jsonText('the result of the transaction', value);
      this.#write(key, result === null ? '{}' : `{"result":${result}}`, JSON_CODEC.contentType, ttlMs);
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

  async find(given: string, isUnlikely = false): Promise<string | null> {
    const key = this.#fullKey(given);
    const written = this.#written(key);
    if (written !== undefined) return written.text;
    const known = this.snapshot.peek(key);
    const entry = known === undefined && !isUnlikely ? await this.#waitFor(this.snapshot.get(key)) : (known ?? null);
    if (!this.checks.has(key)) this.checks.set(key, { entry, isOfExistence: true });
    return entry === null ? null : (textOf(entry.value) ?? '');
  }

  putText(key: string, text: string): void {
    this.#write(this.#fullKey(key), text, textCodec.contentType, 'none');
  }

  onCommit(task: () => void): void {
    this.commitTasks.push(task);
  }

  beforeEnd(work: () => Promise<void>): void {
    this.#endTasks.push(work);
  }

  async #get(key: string): Promise<unknown> {
    const written = this.#written(key);
    if (written !== undefined) return written.text === null ? null : JSON.parse(written.text);
    this.reads.add(key);
    const entry = await this.#waitFor(this.snapshot.get(key));
    this.checks.set(key, { entry, isOfExistence: false });
    return entry === null ? null : await this.#valueOf(key, entry);
  }

  /** Returns the last write of a key that a read sees. */
  #written(key: string): Write | undefined {
    this.#count(this.keys, key);
    if (this.writes.has(key)) return this.writes.get(key);
    const write = this.#earlier?.get(key);
    if (write !== undefined) this.reads.add(key);
    return write;
  }

  async #list(range: { readonly prefix: string }): Promise<{ key: string; value: unknown }[]> {
    if (typeof range?.prefix !== 'string') throw invalid("tx.list() needs a prefix, for example { prefix: 'orders/' }");
    refuseOthers(range, ['prefix']);
    const { scope } = this.#request;
    const prefix = scope + checkedBound(range.prefix);
    this.#count(this.prefixes, prefix);
    // Like `get`, the list sees the writes that precede its call.
    const writes = [...(this.#earlier ?? []), ...this.writes].filter(([key]) => key.startsWith(prefix));
    const found = new Map<string, RawEntry | Write>();
    for (const entry of await this.#waitFor(this.snapshot.list(prefix))) {
      const key = textOfByteKey(entry.key);
      if (key === null) throw invalid(`the prefix ${JSON.stringify(range.prefix)} has a key that is not UTF-8`);
      found.set(key, entry);
    }
    for (const [key, write] of writes) {
      if (write.text === null) found.delete(key);
      else found.set(key, write);
    }
    const sorted =
      writes.length === 0
        ? [...found]
        : [...found].toSorted(([a], [b]) => (byteKeyOfText(a) < byteKeyOfText(b) ? -1 : 1));
    return await Promise.all(
      sorted.map(async ([key, stored]) => ({
        key: key.slice(scope.length),
        value: 'text' in stored ? (JSON.parse(stored.text!) as unknown) : await this.#valueOf(key, stored),
      })),
    );
  }

  #valueOf(key: string, { value }: RawEntry): Promise<unknown> {
    return decoded(JSON_CODEC, value, key.slice(this.#request.scope.length));
  }

  #write(key: string, text: string | null, contentType: string, lease: Write['lease']): void {
    this.#count(this.keys, key);
    const earlier = this.writes.get(key);
    const bytes = byteKeyOfText(key).length + byteKeyOfText(text ?? '').length;
    this.#writtenBytes += bytes - (earlier?.bytes ?? 0);
    if (this.#writtenBytes > MAX_WRITTEN_BYTES)
      throw tooLarge(`writes more than ${MAX_WRITTEN_BYTES} bytes`, MAX_WRITTEN_BYTES);
    this.writes.set(key, overwritten(earlier, { text, contentType, bytes, lease }));
  }

  /** Each key and each list takes at most one condition and one operation of the commit. */
  #count(names: Set<string>, name: string): void {
    if (names.has(name)) return;
    if (this.keys.size + this.prefixes.size === MAX_TXN_OPERATIONS) {
      throw tooLarge(`uses more than ${MAX_TXN_OPERATIONS} keys and lists`, MAX_TXN_OPERATIONS);
    }
    names.add(name);
  }

  #fullKey(key: string): string {
    if (typeof key !== 'string') throw new KvorumError('ERR_BAD_KEY', `a key of tx is a string, not ${typeof key}`);
    return this.#request.scope + (checkedKey(key) as string);
  }

  async #waitFor<T>(reading: Promise<T>): Promise<T> {
    this.#beginWait();
    try {
      return await reading;
    } catch (error) {
      this.isObsolete ||= KvorumError.is(error, 'ERR_COMPACTED') || KvorumError.is(error, 'ERR_FUTURE_REVISION');
      throw error;
    } finally {
      if (--this.#waits === 0) this.#ownSince = this.#environment.now();
    }
  }

  #beginWait(): void {
    this.#ownMs = this.ownMs;
    this.#waits++;
  }
}

function tooLarge(problem: string, limit: number): KvorumError {
  return new KvorumError('ERR_TOO_LARGE', `the transaction ${problem}: split it`, { details: { limit } });
}
