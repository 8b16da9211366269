/**
 * Commit turns attempts that have run one after another into one `txn`. Its conditions say that
 * all that the attempts have read from the snapshot is still the same.
 */
import { txnUploadMs } from '../../api/call-timing.ts';
import { MAX_TXN_OPERATIONS } from '../../api/limits.ts';
import { KvorumError } from '../../errors.ts';
import type { Calls, RunOptions } from '../calls/caller.ts';
import { keyLeasesOf } from '../locks/key-leases.ts';
import type { TxnAnswer, TxnCompare, TxnRequest, TxnRequestStep } from '../transport/api.ts';
import { exists, lease, modRevision, unchanged } from '../txn.ts';
import { overwritten, type Attempt, type Check, type Write } from './attempt.ts';
import { Snapshot } from './snapshot.ts';

/** No further attempt joins a commit that has this many bytes. */
const MAX_SHARED_BYTES = 2 ** 20;
/** A value from this size on may be too large. Only the cluster knows, so it must see it. */
const LARGE_BYTES = 16 * 1024;
/** A failed commit returns its keys up to this size, since the cluster stores that response. */
const MAX_RETURNED_BYTES = 64 * 1024;
/**
 * Refusals of a range condition by a node of 0.7.0 or earlier: over HTTP, and over a stream. Their
 * `details` do not tell them from an invalid prefix. Later nodes use the code ERR_FEATURE_LEVEL.
 */
const UNKNOWN_CONDITION = /"if\[\d+\]\.prefix" is unknown|^target /u;

export interface Conflict {
  /** State right after the failed commit. Null if the response does not have it. */
  readonly snapshot: Snapshot | null;
  /** Keys and prefixes that another writer may have changed. Empty without a snapshot. */
  readonly changed: ReadonlySet<string>;
}

export class Commit {
  readonly snapshot: Snapshot;
  readonly writes = new Map<string, Write>();
  /** Null until the writes are committed. */
  revision: number | null = null;
  readonly #caller: Calls;
  readonly #checks = new Map<string, Check>();
  readonly #keys = new Set<string>();
  readonly #prefixes = new Set<string>();
  #bytes = 0;

  constructor(caller: Calls, snapshot: Snapshot) {
    this.#caller = caller;
    this.snapshot = snapshot;
  }

  /** Adds an attempt that has seen `writes`. Returns false if it needs a later commit. */
  add(attempt: Attempt): boolean {
    const { keys, prefixes, checks, writes } = attempt;
    let bytes = this.#bytes;
    for (const write of writes.values()) bytes += write.bytes;
    if (this.#keys.size + this.#prefixes.size > 0 && (bytes > MAX_SHARED_BYTES || !this.#fits(attempt))) return false;
    this.#bytes = bytes;
    for (const key of keys) this.#keys.add(key);
    for (const prefix of prefixes) this.#prefixes.add(prefix);
    for (const [key, check] of checks) if (!check.isOfExistence || !this.#checks.has(key)) this.#checks.set(key, check);
    for (const [key, write] of writes) this.writes.set(key, overwritten(this.writes.get(key), write));
    return true;
  }

  #fits({ keys, prefixes, checks, writes }: Attempt): boolean {
    let count = this.#keys.size + this.#prefixes.size;
    for (const key of keys) if (!this.#keys.has(key)) count++;
    for (const prefix of prefixes) if (!this.#prefixes.has(prefix)) count++;
    for (const [key, { entry }] of checks) {
      // An earlier attempt has taken the key as missing, and this one has read it.
      if (entry !== null && this.#checks.get(key)?.entry === null) return false;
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
    const keys = [...this.#keys];
    const bytes = keys.reduce((sum, key) => sum + (this.snapshot.peek(key)?.value.length ?? 0), 0);
    let returned = expectsConflict && bytes <= MAX_RETURNED_BYTES ? keys : [];
    const answer = await this.#withLeases(new Map(), { timeoutMs }, async (leases, run) => {
      try {
        return await this.#send(this.#request(leases, returned), run);
      } catch (error) {
        // Another writer may have made the returned keys large.
        if (returned.length === 0 || !KvorumError.is(error, 'ERR_TOO_LARGE') || error.outcome !== 'none') throw error;
        returned = [];
        return await this.#send(this.#request(leases, returned), run);
      }
    });
    if (answer.succeeded) {
      this.revision = answer.revision;
      return null;
    }
    if (returned.length === 0) return { snapshot: null, changed: new Set() };
    const snapshot = new Snapshot(this.#caller).take(returned, answer);
    const changed = [...this.#checks].flatMap(([key, { entry }]) =>
      snapshot.peek(key)?.modRevision === entry?.modRevision ? [] : key,
    );
    return { snapshot, changed: new Set(changed.length > 0 ? changed : this.#prefixes) };
  }

  /** Calls `send` with a lease for each TTL of the records. */
  #withLeases(
    leases: ReadonlyMap<number, string>,
    run: RunOptions,
    send: (leases: ReadonlyMap<number, string>, run: RunOptions) => Promise<TxnAnswer>,
  ): Promise<TxnAnswer> {
    const ttls = [...this.writes.values()].map((write) => write.lease).filter((each) => typeof each === 'number');
    const ttlMs = ttls.find((each) => !leases.has(each));
    if (ttlMs === undefined) return send(leases, run);
    return keyLeasesOf(this.#caller, true).use(
      ttlMs,
      run,
      (id, rest) => this.#withLeases(new Map([...leases, [ttlMs, id]]), rest, send),
      ttls.filter((each) => each === ttlMs).length,
    );
  }

  #request(leases: ReadonlyMap<number, string>, returned: readonly string[]): TxnRequest {
    const conditions: TxnCompare[] = [];
    for (const [key, { entry, isOfExistence }] of this.#checks) {
      conditions.push(isOfExistence && entry !== null ? exists(key) : modRevision(key).is(entry?.modRevision ?? 0));
    }
    // A list that has failed has no revision, and its attempt has no writes.
    for (const prefix of this.#prefixes) conditions.push(unchanged({ prefix }, this.snapshot.revision ?? 0));
    const then = Array.from(this.writes, ([key, { text, contentType, lease: wanted }]): TxnRequestStep => {
      if (text === null) return { delete: { key } };
      let id = typeof wanted === 'number' ? leases.get(wanted)! : null;
      if (wanted === 'kept') {
        // Most keys have no lease, so a key that was not read is not read for its lease either.
        id = this.snapshot.peek(key)?.lease ?? null;
        if (!this.#checks.has(key)) conditions.push(lease(key).is(id));
      }
      return { put: { key, value: text, contentType, lease: id ?? undefined } };
    });
    return { if: conditions, then, else: returned.map((key) => ({ get: { key } })) };
  }

  async #send(request: TxnRequest, run: RunOptions): Promise<TxnAnswer> {
    try {
      const options = { ...run, extraMs: txnUploadMs(request), prefersBatch: true };
      return await this.#caller.run('write', options, (transport, attempt) => transport.txn(request, attempt));
    } catch (error) {
      if (this.#prefixes.size === 0 || !KvorumError.is(error)) throw error;
      const isOldNode = error.code === 'ERR_INVALID_ARGUMENT' && UNKNOWN_CONDITION.test(error.message);
      if (!isOldNode && error.code !== 'ERR_FEATURE_LEVEL') throw error;
      const message =
        'a transaction that uses tx.list() and writes needs feature level 8: upgrade all nodes to 0.8.0 or ' +
        'later, then run `kvorum upgrade --finish`';
      throw new KvorumError('ERR_FEATURE_LEVEL', message, { cause: error, outcome: error.outcome });
    }
  }
}
