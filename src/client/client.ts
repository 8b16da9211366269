/** The client: the calls that users make, independent of the transport. */
import { durationMs } from '../base/duration-option.ts';
import { withErrorOutcome } from '../base/retry.ts';
import { invalidOption, KvorumError } from '../errors.ts';
import type {
  ClientTransport,
  ClusterInfo,
  Condition,
  Key,
  LeaseInfo,
  ListAnswer,
  ListRequest,
  PutAnswer,
  RawEntry,
} from './transport/api.ts';
import { Barrier } from './locks/barrier.ts';
import { checkBounds, checkCursorHasRange, checkedKey, copied, deletedSpan } from './bytes.ts';
import type { Send } from './calls/caller.ts';
import type { RunOptions } from './calls/open-call.ts';
import { encoded, kindOfCodec, schemaCodec } from './codec.ts';
import type { Codec, SchemaInput, SchemaOutput, StandardSchema } from './codec.ts';
import type { ClientContext } from './client-context.ts';
import { createContext, type Surroundings, type TransportOptions } from './create-context.ts';
import { Counter } from './counter.ts';
import { deleteInParts } from './deletion-in-parts.ts';
import { Election } from './locks/election.ts';
import type { CampaignOptions, RepeatOptions } from './locks/campaign-options.ts';
import type { Term } from './locks/term.ts';
import { entriesOf, entryOf, entryOrNull, keyEntryOf, type Entry, type KeyEntry } from './entry.ts';
import { asText } from './calls/loose-values.ts';
import { runOptions } from './calls/run-options.ts';
import { Locks, type Lock, type LockOptions, type LockSet, type SemaphoreOptions } from './locks/lock.ts';
import { Members } from './members.ts';
import type {
  CallOptions,
  DeleteRangeOptions,
  ListOptions,
  PutOptions,
  ReadOptions,
  SpanOptions,
  WriteCondition,
  WriteOptions,
} from './options.ts';
import { ScopedContext } from './scope.ts';
import { keyLeasesOf } from './locks/key-leases.ts';
import { listLeases, readLease } from './locks/lease-info.ts';
import { openLiveLease, type Lease, type LeaseOptions } from './locks/lease.ts';
import { acquireLock, acquireLocks, withElection, withLock, type WithHold } from './locks/lock-runtime.ts';
import { transact } from './transactions/transact.ts';
import { updateKey } from './updates/key-place.ts';
import { Services } from './services/services.ts';
import type { ShardSpaceInfo } from './shards/messages.ts';
import { listSpaces, ShardSpace } from './shards/space.ts';
import { txnUploadMs, uploadMs } from '../api/call-timing.ts';
import { txnRequest, txnResult, type Operation, type Transaction, type TransactionResult } from './txn.ts';
import { ACQUIRE, CALL, checkCalls, checkNames, GUARD, OBSERVE } from './calls/unknown-options.ts';
import { enclosingTransaction } from './transactions/enclosing-transaction.ts';
import type { KeyTransaction, KitWork, TransactOptions } from './transactions/transaction-types.ts';
import type { Change, Updated, UpdateOptions } from './updates/change.ts';
import { openWatch, type ResyncBatch, type Watch, type WatchBatch, type WatchOptions } from './watch.ts';

/** Result of `client.put`. */
export interface PutResult<V = string> {
  /** Revision of this put. */
  readonly revision: number;
  /** True if the key did not exist before. */
  readonly created: boolean;
  /** Entry that this put replaced, null if there was none. Only with the option `prev`. */
  readonly prev?: Entry<V> | null;
}

/** Result of `client.delete`. */
export interface DeleteResult<V = string> {
  /** Revision of the deletion; the current revision if no key was deleted. */
  readonly revision: number;
  /** Number of deleted keys. */
  readonly deleted: number;
  readonly prev?: Entry<V> | null;
}

/** One page of `client.list` or `client.keys`. */
export interface Page<E> {
  /** Revision of the list; the same on all its pages. */
  readonly revision: number;
  readonly entries: readonly E[];
  /** Number of keys in the range, on all pages. */
  readonly count: number;
  /** Cursor of the next page, null on the last page. */
  readonly nextCursor: string | null;
}

/**
 * Client of a cluster. Create it with `connect`; it sends nothing before its first call.
 *
 * Calls take the options `timeout` and `signal`, and reject with a KvorumError. The client retries
 * reads, and writes that carry a sequence number of its session or an idempotency key of yours
 * (`once`). The cluster applies such a write once, however often it is sent. All other failures
 * reach the caller, who can tell them apart by `code` and `outcome`:
 *
 * - ERR_TIMEOUT, ERR_UNAVAILABLE, ERR_NO_LEADER, ERR_OVERLOADED: the time is over. `outcome` says
 *   whether a write may have been applied.
 * - ERR_SESSION_EXPIRED, with outcome `unknown`: the cluster can no longer tell whether the write
 *   was applied.
 * - ERR_INVALID_ARGUMENT, ERR_BAD_KEY, ERR_TOO_LARGE: the request is invalid.
 * - ERR_UNAUTHENTICATED, ERR_FORBIDDEN: the token is missing or does not permit the call.
 * - ERR_QUOTA: the store has reached its quota, or fills the memory of the members.
 * - ERR_CLOSED: `close` was called.
 *
 * `V` is the type of values that are read, `I` of values that are written. Both are text unless the
 * client was made by `with` or `typed`.
 */
export class Client<V = string, I = V> implements AsyncDisposable {
  /** Inspects and breaks locks of all clients: `get`, `list`, `break`. */
  readonly locks: Locks;
  /** Members of the cluster: `list`, `watch`, `upgrade`. */
  readonly members: Members;
  /** Service registry: `register`, `list`, `names`, `watch`, `deregister`, `pick`. */
  readonly services: Services;
  readonly #context: ClientContext;
  readonly #codec: Codec<V, I>;

  /** @internal Use `connect`. */
  constructor(context: ClientContext, codec: Codec<V, I>) {
    this.#context = context;
    this.#codec = codec;
    this.locks = new Locks(context);
    this.members = new Members(context);
    this.services = new Services(context);
  }

  /**
   * Returns the same client with another codec: `bytes`, `text`, `json<T>()`, or one of your own.
   * Both clients share sessions, connections and `close`.
   *
   * @example
   * const orders = client.with(json<Order>());
   * await orders.put('orders/42', { state: 'paid' });
   */
  with<W, J>(codec: Codec<W, J>): Client<W, J> {
    return new Client(this.#context, codec);
  }

  /**
   * Returns the same client for a part of the cluster. The scope adds `prefix` to all keys, and to
   * the names of locks, elections, barriers, counters, services and shard spaces. Results come
   * without the prefix. Watches, lists and ranges end at the bounds of the scope.
   *
   * Scopes nest. All scopes share sessions, connections and `close`. Calls that concern the whole
   * cluster (members, leases, `compact`) are the same in every scope. Throws ERR_INVALID_ARGUMENT
   * if `prefix` is empty or reserved.
   *
   * @example
   * const shop = client.scoped('shop/');
   * await shop.put('orders/42', 'paid'); // the key shop/orders/42
   */
  scoped(prefix: string): Client<V, I> {
    return new Client(new ScopedContext(this.#context, prefix), this.#codec);
  }

  /**
   * Returns the same client with JSON values that a Standard Schema (Zod, Valibot, ArkType, …)
   * validates, both before a write and after a read.
   */
  typed<S extends StandardSchema>(schema: S): Client<SchemaOutput<S>, SchemaInput<S>> {
    return this.with(schemaCodec(schema));
  }

  /** Reads a key. Resolves with its entry, or null if the key does not exist. */
  async get(key: Key, options: ReadOptions = {}): Promise<Entry<V> | null> {
    const { revision, consistency } = options;
    const request = { key: checkedKey(key), revision, consistency };
    const { entry } = await this.#read(options, (transport, attempt) => transport.get(request, attempt));
    return entryOrNull(entry, this.#codec);
  }

  /** @internal Grants a lease for many keys. It outlives the client, and no put shares it. */
  async grantKeyLease(ttlMs: number, owner?: string): Promise<string> {
    return keyLeasesOf(this.#context.root.caller).grant(ttlMs, { owner });
  }

  /** @internal Principal that has written the newest version of a key. Null without a policy. */
  async authorOf(key: string): Promise<string | null> {
    const { author } = await this.#read({}, (transport, attempt) => transport.get({ key, isAuthor: true }, attempt));
    return author ?? null;
  }

  /**
   * Writes a key. Resolves with the revision of the put. Rejects with ERR_CAS_FAILED if `condition`
   * does not hold, and with ERR_LEASE_NOT_FOUND if `lease` has ended.
   *
   * @example
   * const { revision } = await client.put('greeting', 'hello', { condition: 'absent' });
   */
  async put(key: Key, value: I, options: PutOptions = {}): Promise<PutResult<V>> {
    enclosingTransaction.refuseWrite?.();
    const { prev, lease: given, ttl } = options;
    if (ttl !== undefined && given !== undefined) throw invalidOption('ttl', 'cannot be given with a lease');
    const request = {
      key: checkedKey(key),
      value: await encoded(this.#codec, value),
      contentType: options.contentType ?? this.#codec.contentType,
      prev,
      condition: conditionOf(options.condition),
    };
    const { caller, root } = this.#context;
    const extraMs = uploadMs(request.value);
    const put = (lease: string | undefined, run: RunOptions): Promise<PutAnswer> =>
      caller.run('write', { ...run, extraMs }, (transport, attempt) => transport.put({ ...request, lease }, attempt));
    const answer = await this.#conditional(() =>
      ttl === undefined
        ? put(typeof given === 'object' ? given.id : given, runOptions(options))
        : keyLeasesOf(root.caller).use(durationMs('ttl', ttl), runOptions(options), put),
    );
    const { revision, created } = answer;
    return { revision, created, ...(await this.#prev(answer)) };
  }

  /**
   * Changes a key without a lock, and loses no concurrent write. Resolves with the new value once
   * it is stored. The key keeps its lease.
   *
   * Changes of one key in this client take turns, and those that have waited share a commit, so a
   * watch sees only their last value. After a conflict with another client, `change` runs again,
   * until `timeout`. If it throws, or its result is invalid, only this call fails.
   *
   * An update takes effect at most once. An error with the outcome `unknown` leaves that open. The
   * reason of `signal` means no effect: an update that has been sent waits for its outcome. Rejects
   * with ERR_OVERLOADED if 10,000 updates of the key are waiting, or 100,000 of all keys.
   *
   * @example
   * await client.update('stock/7', (left) => String(Number(left) - 1));
   */
  async update<Next extends I | null>(
    key: Key,
    change: Change<V, Next>,
    options: UpdateOptions = {},
  ): Promise<Updated<V, Next>> {
    const checked = checkedKey(key);
    return updateKey(this.#context, checked, { codec: this.#codec, change }, options) as never;
  }

  /**
   * Runs `work` as one strictly serializable transaction over JSON values, and resolves with its
   * result once its writes are committed. If `work` throws, nothing is written. After a conflict,
   * `work` runs again, until `timeout`, so it must have no effect other than through `tx`.
   *
   * With `once`, the transaction takes effect once, and each repetition gets the first result.
   * An error with the outcome `unknown` leaves open whether it was committed. The reason of
   * `signal` means no effect. Rejects with ERR_TOO_LARGE above 128 keys and lists, 4 MiB of writes
   * or 1000 entries in a list, and with ERR_OVERLOADED if 10,000 transactions wait for one commit,
   * or 100,000 in all.
   *
   * @example
   * await client.transact(async (tx) => {
   *   const left = (await tx.get<number>('stock/7')) ?? 0;
   *   if (left === 0) throw new Error('sold out');
   *   tx.put('stock/7', left - 1);
   *   tx.put('orders/42', { item: 7 });
   * }, { once: 'ann/request-1' });
   */
  async transact<T>(work: (tx: KeyTransaction) => T | Promise<T>, options: TransactOptions = {}): Promise<T> {
    return transact(this.#context, work, options);
  }

  /** @internal The kit writes text, and needs to know whether this client does. */
  codecForKit(): { readonly codec: Codec<V, I>; readonly kind: 'text' | 'built-in' | 'custom' } {
    return { codec: this.#codec, kind: kindOfCodec(this.#codec) };
  }

  /** @internal `transact` for the kit, which has its own prefix for the records of `once`. */
  async transactForKit<T>(work: KitWork<T>, options: TransactOptions, records: string): Promise<T> {
    return transact(this.#context, work, options, records);
  }

  /**
   * Deletes a key. Resolves with `deleted` 1, or 0 if the key did not exist. Rejects with
   * ERR_CAS_FAILED if `condition` does not hold.
   */
  async delete(key: Key, options: WriteOptions = {}): Promise<DeleteResult<V>> {
    const request = { key: checkedKey(key), prev: options.prev, condition: conditionOf(options.condition) };
    const answer = await this.#conditional(() =>
      this.#write(options, (transport, attempt) => transport.delete(request, attempt)),
    );
    const { revision, deleted } = answer;
    return { revision, deleted, ...(await this.#prev(answer)) };
  }

  /**
   * Deletes all keys with a prefix, or in [start, end), in one revision. Reserved keys, which begin
   * with `_kvorum/`, are deleted only if the range lies within them. Resolves with the number of
   * deleted keys. Rejects with ERR_BAD_KEY if `prefix` and `start` are missing.
   *
   * Only `{ all: true }` selects every key of the cluster or scope. An empty `prefix` or `end` is
   * refused with ERR_INVALID_ARGUMENT, so that an empty variable deletes nothing.
   *
   * With `inParts`, the deletion takes many revisions. `revision` is then the last of them, and
   * `startRevision` the revision before the deletion, which `kvorum undo` takes.
   */
  async deleteRange(
    range: { readonly prefix: Key } | { readonly start: Key; readonly end?: Key } | { readonly all: true },
    options: DeleteRangeOptions = {},
  ): Promise<{ readonly revision: number; readonly deleted: number; readonly startRevision?: number }> {
    const span = deletedSpan(range);
    // A misspelled `end` would delete all keys from `start` on.
    checkNames('deleteRange', range, { prefix: 1, start: 1, end: 1, all: 1 });
    if (options.inParts) {
      enclosingTransaction.refuseWrite?.();
      return deleteInParts(this.#context, span, options);
    }
    const { revision, deleted } = await this.#write(options, (transport, attempt) =>
      transport.deleteRange(span, attempt),
    );
    return { revision, deleted };
  }

  /** Reads one page of entries, ordered by the bytes of their keys. */
  async list(options: ListOptions = {}): Promise<Page<Entry<V>>> {
    const { revision, entries, count, nextCursor } = await this.#list(options, {});
    return { revision, entries: await entriesOf(entries, this.#codec), count, nextCursor };
  }

  /** Reads one page of keys: `list` without the values. */
  async keys(options: ListOptions = {}): Promise<Page<KeyEntry>> {
    const { revision, entries, count, nextCursor } = await this.#list(options, { keysOnly: true });
    return { revision, entries: entries.map(keyEntryOf), count, nextCursor };
  }

  /** Counts the keys in a range. */
  async count(options: ReadOptions & SpanOptions = {}): Promise<number> {
    const { count } = await this.#list(options, { countOnly: true });
    return count;
  }

  /**
   * Iterates over all entries in a range, read page by page at one revision. `limit` is the size of
   * a page (default 1000). Throws ERR_COMPACTED if that revision is compacted before the last page
   * is read.
   */
  entries(options: Omit<ListOptions, 'cursor'> = {}): AsyncGenerator<Entry<V>, undefined> {
    // A generator begins only when its first item is requested.
    const { prefix = '', start, end } = options;
    return this.#entries({ ...options, prefix: copied(prefix), end: copied(end), start: copied(start) });
  }

  async *#entries(options: Omit<ListOptions, 'cursor'>): AsyncGenerator<Entry<V>, undefined> {
    let where: ListOptions = {};
    for (;;) {
      const page = await this.#list({ limit: 1000, ...options, ...where }, {});
      for (const entry of page.entries) yield entryOf(entry as RawEntry, this.#codec);
      if (page.nextCursor === null) return undefined;
      // The cursor has the revision of the first page.
      where = { cursor: page.nextCursor, revision: undefined };
    }
  }

  /**
   * Runs a transaction atomically, in one revision: `then` if all conditions in `if` hold,
   * otherwise `else`. Resolves with one response for each operation, typed by the operations.
   * Rejects with ERR_INVALID_ARGUMENT for more than 128 operations, a key that is written twice, or
   * an unknown field, such as a misspelled `if`.
   *
   * @example
   * const { succeeded, responses } = await client.txn({
   *   if: [value('stock/7').is('3')],
   *   then: [put('stock/7', '2')],
   *   else: [get('stock/7')],
   * });
   */
  async txn<const T extends readonly Operation<I>[] = [], const E extends readonly Operation<I>[] = []>(
    transaction: Transaction<I, T, E>,
    options: CallOptions = {},
  ): Promise<TransactionResult<V, T, E>> {
    enclosingTransaction.refuseWrite?.();
    checkNames('txn', transaction as Transaction, { if: GUARD, then: 1, else: 1 });
    const request = await txnRequest<I>(transaction, this.#codec);
    const run = { ...runOptions(options), extraMs: txnUploadMs(request) };
    const answer = await this.#context.caller.run('write', run, (transport, attempt) =>
      transport.txn(request, attempt),
    );
    const result = await withErrorOutcome(
      'unknown',
      txnResult(answer, transaction as Transaction<unknown>, this.#codec),
    );
    return result as TransactionResult<V, T, E>;
  }

  /**
   * Watches keys. The iteration gives each change once, in the order of revisions. If a node fails,
   * the watch continues at another node without a gap.
   *
   * The first connection must be made within the timeout of a call. After that, the client
   * reconnects for as long as the iteration lasts. The client does not read ahead. The iteration
   * throws ERR_COMPACTED if it falls behind the oldest revision that the cluster keeps; see
   * `resync`.
   *
   * @example
   * for await (const { revision, events } of client.watch({ prefix: 'orders/', signal })) …
   *
   * @example
   * for await (const batch of client.watch({ prefix: 'jobs/', initial: true })) {
   *   const jobs = batch.resync ? batch.entries : batch.events.filter((e) => e.type === 'put');
   *   for (const { key } of jobs) console.log(key);
   * }
   */
  watch(
    options?: WatchOptions & { readonly resync?: false | undefined; readonly initial?: false | undefined },
  ): Watch<WatchBatch<V>>;
  watch(options: WatchOptions): Watch<WatchBatch<V> | ResyncBatch<V>>;
  watch(options: WatchOptions = {}): Watch<WatchBatch<V> | ResyncBatch<V>> {
    return openWatch(this.#context, this.#codec, options);
  }

  /**
   * Grants a lease and renews it until it is closed or lost. Keys and locks that are attached to a
   * lease end with it. Rejects with ERR_LEASE_NOT_FOUND if the lease has ended before its grant
   * arrived, and as every write.
   */
  async lease(options: LeaseOptions = {}): Promise<Lease> {
    return openLiveLease(this.#context, options);
  }

  /** Reads a lease of any client. Rejects with ERR_LEASE_NOT_FOUND. */
  async leaseInfo(id: string, options: Omit<CallOptions, 'once'> = {}): Promise<LeaseInfo> {
    return readLease(this.#context, id, options);
  }

  /** Lists the leases of all clients, ordered by id: up to 1000 after the id `after`. */
  async leases(options: Omit<CallOptions, 'once'> & { readonly after?: string } = {}): Promise<readonly LeaseInfo[]> {
    return listLeases(this.#context, options);
  }

  /**
   * Revokes a lease of any client, which ends its keys and locks at once. Rejects with
   * ERR_LEASE_NOT_FOUND, and with ERR_INVALID_ARGUMENT for a lease that keys with a `ttl` share.
   */
  async revoke(id: string, options: CallOptions = {}): Promise<void> {
    await this.#write(options, (transport, attempt) => transport.call('leases', 'revoke', [asText(id)], attempt));
  }

  /**
   * Acquires the locks of up to 128 names, or none of them. Callers never deadlock, in whatever
   * order they list the names. `wait` and `timeout` count for the whole call. Rejects as for one
   * name.
   *
   * The client takes the names in sorted order, and holds the earlier locks while it waits for a
   * later one. It releases them before it rejects, and rejects with ERR_LOCK_LOST if one of them is
   * lost meanwhile. After an outage it begins anew, if more than a minute of `wait` is left.
   */
  lock(names: readonly string[], options?: LockOptions): Promise<LockSet>;
  /**
   * Acquires a lock. Resolves with the lock, which is renewed until it is released or lost. Rejects
   * with ERR_LOCK_HELD (`details.holder`) if the lock is still held when `wait` is over. Rejects
   * with ERR_LOCK_LOST if the lock was granted and lost before the client could return it.
   *
   * After any other error, or an abort by `signal`, the cluster may have granted the lock. The
   * client then releases it as soon as it reaches the cluster; otherwise the lock ends after `ttl`.
   *
   * @example
   * await using lock = await client.lock('orders/42', { ttl: '15s', wait: '5s', signal });
   */
  lock(name: string, options?: LockOptions): Promise<Lock>;
  async lock(name: string | readonly string[], options: LockOptions = {}): Promise<Lock | LockSet> {
    return acquireLocks(this.#context, name, options);
  }

  /** Runs `work` while holding the locks of all names: see `lock`. */
  withLock<T>(names: readonly string[], work: (locks: LockSet) => T | Promise<T>): Promise<T>;
  withLock<T>(names: readonly string[], options: LockOptions, work: (locks: LockSet) => T | Promise<T>): Promise<T>;
  /**
   * Runs `work` while holding a lock, and releases the lock afterwards, also if `work` throws.
   * Resolves with the result of `work`. Rejects as `lock` does, or with the error of `work`.
   * `lock.signal` aborts when the lock is lost or the client is closed: pass it on, because `work`
   * is not stopped otherwise.
   *
   * @example
   * const paid = await client.withLock('orders/42', { wait: '5s' }, (lock) =>
   *   pay(42, lock.signal),
   * );
   */
  withLock<T>(name: string, work: (lock: Lock) => T | Promise<T>): Promise<T>;
  withLock<T>(name: string, options: LockOptions, work: (lock: Lock) => T | Promise<T>): Promise<T>;
  async withLock<T>(name: string | readonly string[], ...more: WithHold<LockOptions, never, T>): Promise<T> {
    return withLock(this, name, more);
  }

  /**
   * Runs `work` in each term that this client wins, until `signal` aborts or the client is closed.
   * That also aborts `term.signal`, and the call resolves when `work` has ended. Rejects only if no
   * further campaign can succeed, as with ERR_FORBIDDEN.
   *
   * @example
   * await client.withElection('report', { repeat: true, signal }, (term) => report(term.signal));
   */
  withElection(name: string, options: RepeatOptions, work: (term: Term) => unknown): Promise<void>;
  /**
   * Waits until this client is elected, runs `work` as the leader, and resigns afterwards, also if
   * `work` throws. Resolves with the result of `work`. `term.signal` aborts when the leadership is
   * lost or the client is closed.
   *
   * @example
   * await client.withElection('outbox-relay', async (term) => {
   *   while (!term.signal.aborted) await relayOne(term.token);
   * });
   */
  withElection<T>(name: string, work: (term: Term) => T | Promise<T>): Promise<T>;
  withElection<T>(name: string, options: CampaignOptions, work: (term: Term) => T | Promise<T>): Promise<T>;
  async withElection<T>(name: string, ...more: WithHold<CampaignOptions, Term, T>): Promise<unknown> {
    return withElection(this.#context, this.election(name), more);
  }

  /**
   * Acquires one of the `permits` permits of a semaphore. Resolves and rejects as `lock` does.
   * While the name is in use with another number of permits, it counts as held: the caller has no
   * position in the queue, and asks again at least every 2 s until `wait` is over.
   */
  async semaphore(name: string, permits: number, options: SemaphoreOptions = {}): Promise<Lock> {
    return acquireLock(this.#context, asText(name), options, permits);
  }

  /** Returns an election, to campaign in it or to observe its leader. Sends nothing. */
  election(name: string): Election {
    return new Election(this.#context, asText(name));
  }

  /** Returns a barrier that opens when `parties` callers have entered. Sends nothing. */
  barrier(name: string, parties: number): Barrier {
    return new Barrier(this.#context, asText(name), parties);
  }

  /** Returns a counter, whose additions take effect exactly once. Sends nothing. */
  counter(name: string): Counter {
    return new Counter(this.#context, asText(name));
  }

  /**
   * Returns a shard space, which divides the work of a service among its instances. Sends nothing.
   *
   * @example
   * const orders = client.shards('orders');
   * const instance = await orders.join({
   *   address: '10.0.0.7:8080',
   *   onAcquire: (shard) => load(shard),
   * });
   */
  shards(name: string): ShardSpace {
    return new ShardSpace(this.#context, name);
  }

  /** Lists the shard spaces, ordered by name. */
  shardSpaces(options: Omit<CallOptions, 'once'> = {}): Promise<readonly ShardSpaceInfo[]> {
    return listSpaces(this.#context, options);
  }

  /**
   * Reads the members and the leader, as the responding node knows them. Works without a quorum.
   */
  cluster(options: Omit<CallOptions, 'once'> = {}): Promise<ClusterInfo> {
    return this.#read(options, (transport, attempt) => transport.cluster(attempt));
  }

  /**
   * Discards all versions that were superseded before `revision`; `revision` itself stays readable.
   * Resolves with the oldest revision that can still be read. Rejects with ERR_FUTURE_REVISION, or
   * with ERR_COMPACTED.
   */
  async compact(revision: number, options: CallOptions = {}): Promise<number> {
    const { compactedRevision } = await this.#write(options, (transport, attempt) =>
      transport.compact(revision, attempt),
    );
    return compactedRevision;
  }

  /**
   * Closes the client: pending calls reject with ERR_CLOSED, watches end, locks are released,
   * leases are revoked. Waits for the cluster for at most `closeTimeout`; locks and leases that
   * could not be released by then end with their TTL. May be repeated.
   *
   * Before that, it aborts the signals of the functions of `withLock` and `withElection`, and waits
   * for them for up to `closeTimeout`. They can still make calls, but acquire nothing. If a
   * function has not ended by then, its lock is not released, and expires. So a function must not
   * await `close` itself: close after `withLock`.
   */
  close(): Promise<void> {
    return this.#context.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #read<T>(options: ReadOptions, send: Send<T>): Promise<T> {
    const { minRevision } = options;
    const run = runOptions(options);
    return this.#context.caller.run('read', minRevision === undefined ? run : { ...run, minRevision }, send);
  }

  #write<T>(options: CallOptions, send: Send<T>): Promise<T> {
    enclosingTransaction.refuseWrite?.();
    return this.#context.caller.run('write', runOptions(options), send);
  }

  #list(
    options: ListOptions,
    more: { readonly keysOnly?: boolean; readonly countOnly?: boolean },
  ): Promise<ListAnswer> {
    checkBounds(options);
    const { prefix, start, end, limit, cursor, revision, consistency } = options;
    checkCursorHasRange({ cursor, prefix, start, end });
    const request: ListRequest = {
      // An empty prefix or end is the same as none.
      prefix: prefix?.length === 0 ? undefined : copied(prefix),
      end: end?.length === 0 ? undefined : copied(end),
      start: copied(start),
      limit,
      cursor,
      revision,
      consistency,
      ...more,
    };
    return this.#read(options, (transport, attempt) => transport.list(request, attempt));
  }

  async #prev(answer: { readonly prev?: RawEntry | null }): Promise<{ prev?: Entry<V> | null }> {
    return answer.prev === undefined
      ? {}
      : { prev: await withErrorOutcome('unknown', entryOrNull(answer.prev, this.#codec)) };
  }

  /**
   * Decodes `details.current` of a failed condition with the codec. Omits it if the codec cannot
   * read it.
   */
  async #conditional<T>(write: () => Promise<T>): Promise<T> {
    try {
      return await write();
    } catch (error) {
      if (!KvorumError.is(error, 'ERR_CAS_FAILED')) throw error;
      const { current, ...details } = error.details;
      const read =
        typeof current === 'object' && current !== null
          ? await entryOf(current as RawEntry, this.#codec).catch(() => undefined)
          : current;
      throw new KvorumError('ERR_CAS_FAILED', error.message, {
        outcome: error.outcome,
        cause: error.cause,
        details: read === undefined ? details : { ...details, current: read },
      });
    }
  }
}

const SPAN = { prefix: GUARD, start: 1, end: 1 } as const;
const READ = { ...CALL, consistency: 1, revision: 1, minRevision: 1 } as const;
const LIST = { ...READ, ...SPAN, limit: 1, cursor: 1 } as const;
const WRITE = { ...CALL, condition: GUARD, prev: 1 } as const;

// `withLock` and `withElection` pass their options to calls that check them.
checkCalls(Client.prototype, {
  get: [1, READ],
  put: [2, { ...WRITE, lease: 1, ttl: 1, contentType: 1 }],
  update: [2, { ...CALL, replace: 1 }],
  transact: [1, { ...CALL, once: { key: 1, ttl: 1, request: 1 } }],
  delete: [1, WRITE],
  deleteRange: [1, { ...CALL, inParts: 1 }],
  list: [0, LIST],
  keys: [0, LIST],
  count: [0, { ...READ, ...SPAN }],
  entries: [0, { ...READ, ...SPAN, limit: 1 }, 'sync'],
  txn: [1, CALL],
  watch: [
    0,
    { ...OBSERVE, ...SPAN, key: GUARD, from: 1, initial: 1, prev: 1, filter: 1, resync: 1, progress: 1 },
    'sync',
  ],
  lease: [0, { ...CALL, ttl: 1, owner: 1 }],
  leaseInfo: [1, CALL],
  leases: [0, { ...CALL, after: 1 }],
  revoke: [1, CALL],
  lock: [1, { ...ACQUIRE, delay: 1, awaitRelease: 1, mode: 1 }],
  semaphore: [2, { ...ACQUIRE, delay: 1, awaitRelease: 1 }],
  shardSpaces: [0, CALL],
  cluster: [0, CALL],
  compact: [1, CALL],
});

/**
 * @internal Creates a client from existing transports, one for each endpoint.
 */
export function createClient<V, I>(
  transports: readonly ClientTransport[],
  codec: Codec<V, I>,
  options: TransportOptions,
  surroundings?: Surroundings,
): Client<V, I> {
  return new Client(createContext(transports, options, surroundings), codec);
}

function conditionOf(condition: WriteCondition | undefined): Condition | undefined {
  if (condition === undefined) return undefined;
  if (condition === 'absent' || condition === 'exists') return { type: condition };
  if (Number.isSafeInteger(condition) && condition >= 0) return { type: 'modRevision', revision: condition };
  throw invalidOption('condition', "must be 'absent', 'exists' or a modRevision");
}
