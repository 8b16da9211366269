/**
 * Commit turns attempts that have run one after another into one `txn`. Its conditions say that
 * all that the attempts have read from the snapshot is still the same.
 *
 * The additions to a key become one, and so do their intervals: if two attempts each take 1 from a
 * stock of at least 1, the commit takes 2 from a stock of at least 2.
 */
import { txnUploadMs } from '../../api/call-timing.ts';
import { MAX_TXN_OPERATIONS } from '../../api/client-limits.ts';
import { withErrorOutcome } from '../../base/retry.ts';
import { KvorumError } from '../../errors.ts';
import type { Calls } from '../calls/caller.ts';
import type { RunOptions } from '../calls/open-call.ts';
import { LARGE_BYTES } from '../calls/sharing-call.ts';
import { keyLeasesOf } from '../locks/key-leases.ts';
import type { TxnAnswer, TxnCompare, TxnRequest, TxnRequestStep } from '../transport/api.ts';
import { exists, lease, modRevision, onBehalfOf, unchanged } from '../txn.ts';
import type { Attempt, Check } from './attempt.ts';
import { includes, longer, spanOf, type ListedRange } from './listed-range.ts';
import type { NumberSupport } from './number-support.ts';
import { isObsolete, Snapshot } from './snapshot.ts';
import {
  amountOf,
  contains,
  integerOf,
  isPut,
  narrowed,
  overwritten,
  putOf,
  SAFE_INTEGERS,
  type Interval,
  type KeyTtl,
  type Write,
} from './writes.ts';

/** No further attempt joins a commit that has this many bytes. */
const MAX_SHARED_BYTES = 2 ** 20;
/** A failed commit returns its keys up to this size, since the cluster stores that response. */
const MAX_RETURNED_BYTES = 64 * 1024;

export interface Conflict {
  /** State right after the failed commit. Null if the response does not have it. */
  readonly snapshot: Snapshot | null;
  /** Keys and prefixes that another writer may have changed. Empty without a snapshot. */
  readonly changed: ReadonlySet<string>;
}

const UNKNOWN_CONFLICT: Conflict = { snapshot: null, changed: new Set() };

export class Commit {
  readonly snapshot: Snapshot;
  readonly writes = new Map<string, Write>();
  /** Null until the writes are committed. */
  revision: number | null = null;
  readonly #caller: Calls;
  readonly #numbers: NumberSupport;
  readonly #checks = new Map<string, Check>();
  /** For the stored numbers. */
  readonly #intervals = new Map<string, Interval>();
  readonly #keys = new Set<string>();
  readonly #ranges = new Map<string, ListedRange>();
  /** Of all attempts. */
  readonly #runKeys = new Set<string | undefined>();
  #bytes = 0;

  constructor(caller: Calls, numbers: NumberSupport, snapshot: Snapshot) {
    this.#caller = caller;
    this.#numbers = numbers;
    this.snapshot = snapshot;
  }

  /** Whether an attempt that has not seen `writes` would have had the same outcome with them. */
  leavesUnchanged(attempt: Attempt): boolean {
    if (!attempt.restsOn(this.snapshot)) return false;
    for (const key of attempt.keys) {
      const write = this.writes.get(key);
      if (write === undefined) continue;
      const interval = attempt.intervals.get(key);
      if (interval === undefined || isPut(write) || attempt.checks.has(key)) return false;
      const entry = this.snapshot.peek(key);
      if (entry !== undefined && !contains(narrowed(undefined, interval, write.amount), integerOf(entry))) return false;
    }
    for (const range of attempt.ranges.values()) {
      for (const key of this.writes.keys()) if (includes(range, key)) return false;
    }
    return true;
  }

  /** Adds an attempt that has seen `writes`. Returns false if it needs a later commit. */
  add(attempt: Attempt): boolean {
    const { keys, ranges, checks, intervals, writes } = attempt;
    let bytes = this.#bytes;
    for (const write of writes.values()) bytes += write.bytes;
    if (this.#keys.size + this.#ranges.size > 0 && (bytes > MAX_SHARED_BYTES || !this.#fits(attempt))) return false;
    this.#bytes = bytes;
    this.#runKeys.add(attempt.runKey);
    for (const key of keys) this.#keys.add(key);
    for (const [name, range] of ranges) this.#ranges.set(name, longer(this.#ranges.get(name), range));
    for (const [key, check] of checks) if (!check.isOfExistence || !this.#checks.has(key)) this.#checks.set(key, check);
    for (const [key, interval] of intervals) {
      this.#intervals.set(key, narrowed(this.#intervals.get(key), interval, amountOf(this.writes.get(key))));
    }
    for (const [key, write] of writes) this.writes.set(key, overwritten(this.writes.get(key), write));
    return true;
  }

  #fits({ keys, ranges, checks, writes }: Attempt): boolean {
    let count = this.#keys.size + this.#ranges.size;
    for (const key of keys) if (!this.#keys.has(key)) count++;
    for (const name of ranges.keys()) if (!this.#ranges.has(name)) count++;
    for (const [key, { entry }] of checks) {
      // One attempt has taken the key as missing, and another has read it.
      const earlier = this.#checks.get(key);
      if (earlier !== undefined && (entry === null) !== (earlier.entry === null)) return false;
    }
    for (const [key, { bytes }] of writes) {
      const before = this.writes.get(key)?.bytes ?? 0;
      if (before >= LARGE_BYTES && bytes < before) return false;
    }
    return count <= MAX_TXN_OPERATIONS;
  }

  /**
   * Resolves with null if the writes are committed. If `expectsConflict`, a failure returns the
   * current keys, so that the next attempts need no read.
   */
  async send(timeoutMs: number, expectsConflict: boolean): Promise<Conflict | null> {
    const [number] = this.#intervals.keys();
    if (number === undefined) return await this.#commit(timeoutMs, expectsConflict);
    const { environment } = this.#caller;
    const deadline = environment.now() + timeoutMs;
    const commit = async (canAdd: boolean): Promise<Conflict | null> => {
      if (!(await withErrorOutcome('none', this.#readNumbers(canAdd, deadline)))) return UNKNOWN_CONFLICT;
      return await this.#commit(Math.max(1, deadline - environment.now()), expectsConflict);
    };
    try {
      if (await withErrorOutcome('none', this.#numbers.isPresent(number, timeoutMs))) return await commit(true);
    } catch (error) {
      if (!KvorumError.is(error, 'ERR_FEATURE_LEVEL') || error.outcome !== 'none') throw error;
      this.#numbers.doubt();
    }
    return await commit(false);
  }

  /**
   * Replaces intervals by reads, and their additions by puts: all of them below feature level 9,
   * and otherwise those whose key needs another condition anyway. Resolves with false if a stored
   * number is outside its interval. The attempts then run again, and know that number.
   */
  async #readNumbers(canAdd: boolean, deadline: number): Promise<boolean> {
    const replaced = [...this.#intervals].filter(([key, { low, high }]) => {
      const write = this.writes.get(key);
      return (
        !canAdd || this.#checks.has(key) || isPut(write) || low > high || !contains(SAFE_INTEGERS, amountOf(write))
      );
    });
    if (replaced.length === 0) return true;
    this.snapshot.extendTo(deadline);
    try {
      await Promise.all(replaced.map(([key]) => this.snapshot.get(key)));
    } catch (error) {
      if (isObsolete(error)) return false;
      throw error;
    }
    for (const [key, interval] of replaced) {
      const [entry, write] = [this.snapshot.peek(key)!, this.writes.get(key)];
      const stored = integerOf(entry);
      if (!contains(interval, stored)) return false;
      this.#intervals.delete(key);
      this.#checks.set(key, { entry, isOfExistence: false });
      if (write !== undefined && !isPut(write)) this.writes.set(key, putOf(key, `${stored! + write.amount}`, 'kept'));
    }
    return true;
  }

  async #commit(timeoutMs: number, expectsConflict: boolean): Promise<Conflict | null> {
    const keys = [...this.#keys];
    const bytes = keys.reduce((sum, key) => sum + (this.snapshot.peek(key)?.value.length ?? 0), 0);
    let returned = expectsConflict && bytes <= MAX_RETURNED_BYTES ? keys : [];
    const ttls: KeyTtl[] = [];
    for (const write of this.writes.values())
      if (isPut(write) && typeof write.lease === 'object') ttls.push(write.lease);
    const sending = this.#withLeases(ttls, new Map(), { timeoutMs }, async (leases, run) => {
      try {
        return await this.#send(this.#request(leases, returned), run);
      } catch (error) {
        // Another writer may have made the returned keys large.
        if (returned.length === 0 || !KvorumError.is(error, 'ERR_TOO_LARGE') || error.outcome !== 'none') throw error;
        returned = [];
        return await this.#send(this.#request(leases, returned), run);
      }
    });
    const answer = await sending.catch((error: unknown) => {
      // A commit that was held up for longer than a short TTL needs a new lease.
      if (KvorumError.is(error, 'ERR_LEASE_NOT_FOUND') && error.outcome === 'none') return null;
      throw error;
    });
    if (answer === null) return UNKNOWN_CONFLICT;
    if (answer.succeeded) {
      this.revision = answer.revision;
      return null;
    }
    if (returned.length === 0) return UNKNOWN_CONFLICT;
    const snapshot = new Snapshot(this.#caller).take(returned, answer);
    const changed = new Set<string>();
    for (const [key, { entry }] of this.#checks) {
      if (snapshot.peek(key)?.modRevision !== entry?.modRevision) changed.add(key);
    }
    for (const [key, interval] of this.#intervals) {
      if (!contains(interval, integerOf(snapshot.peek(key)!))) changed.add(key);
    }
    if (changed.size === 0) for (const { prefix } of this.#ranges.values()) changed.add(prefix);
    return { snapshot, changed };
  }

  /** Calls `send` with a lease for each of `ttls`, besides those of `leases`. */
  #withLeases(
    ttls: readonly KeyTtl[],
    leases: ReadonlyMap<KeyTtl, string>,
    run: RunOptions,
    send: (leases: ReadonlyMap<KeyTtl, string>, run: RunOptions) => Promise<TxnAnswer>,
  ): Promise<TxnAnswer> {
    const next = ttls.find((each) => !leases.has(each));
    if (next === undefined) return send(leases, run);
    const alike = ttls.filter(({ ttlMs, isRecord }) => ttlMs === next.ttlMs && isRecord === next.isRecord);
    const write = (id: string, rest: RunOptions): Promise<TxnAnswer> =>
      this.#withLeases(ttls, new Map([...leases, ...alike.map((each) => [each, id] as const)]), rest, send);
    return keyLeasesOf(this.#caller, next.isRecord).use(next.ttlMs, run, write, alike.length);
  }

  #request(leases: ReadonlyMap<KeyTtl, string>, returned: readonly string[]): TxnRequest {
    const conditions: TxnCompare[] = [];
    for (const [key, { entry, isOfExistence }] of this.#checks) {
      conditions.push(isOfExistence && entry !== null ? exists(key) : modRevision(key).is(entry?.modRevision ?? 0));
    }
    for (const [key, { low, high }] of this.#intervals) {
      conditions.push({ key, target: 'number', min: Number(low), max: Number(high) });
    }
    // A list that has failed has no revision, and its attempt has no writes.
    for (const range of this.#ranges.values()) conditions.push(unchanged(spanOf(range), this.snapshot.revision ?? 0));
    const then = Array.from(this.writes, ([key, write]): TxnRequestStep => {
      if (!isPut(write)) return { add: { key, amount: Number(write.amount) } };
      const { text, contentType, lease: wanted } = write;
      if (text === null) return { delete: { key } };
      let id = typeof wanted === 'object' ? leases.get(wanted)! : null;
      if (wanted === 'kept') {
        // Most keys have no lease, so a key that was not read is not read for its lease either.
        id = this.snapshot.peek(key)?.lease ?? null;
        if (!this.#checks.has(key)) conditions.push(lease(key).is(id));
      }
      return { put: { key, value: text, contentType, lease: id ?? undefined } };
    });
    // New work must not get the share of a run by joining its commit. A refused commit is split.
    const runs = this.#runKeys;
    if (!runs.has(undefined) && conditions.length + runs.size <= MAX_TXN_OPERATIONS)
      for (const run of runs) conditions.push(onBehalfOf(run!));
    return { if: conditions, then, else: returned.map((key) => ({ get: { key } })) };
  }

  async #send(request: TxnRequest, run: RunOptions): Promise<TxnAnswer> {
    try {
      const options = { ...run, extraMs: txnUploadMs(request) };
      return await this.#caller.run('write', options, (transport, attempt) => transport.txn(request, attempt));
    } catch (error) {
      if (this.#ranges.size === 0 || !KvorumError.is(error, 'ERR_FEATURE_LEVEL')) throw error;
      const message =
        'a transaction that uses tx.list() and writes needs feature level 8: run `kvorum upgrade --finish`';
      throw new KvorumError('ERR_FEATURE_LEVEL', message, { cause: error, outcome: error.outcome });
    }
  }
}
