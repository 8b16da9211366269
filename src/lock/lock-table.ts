/**
 * Locks, read/write locks, semaphores, elections and barriers. Grants follow log order, first come
 * first served, and carry fencing tokens.
 *
 * **Handoff.** The entry that frees a name also grants it to the next waiter. So a handoff costs
 * one commit, and only that waiter is notified.
 *
 * **Tokens.** The token of a grant is the larger of two numbers: the number of its entry
 * (`Machine.appliedNumber`, here `index`), and one more than the largest earlier token of the name.
 * So tokens grow with every grant, even after a restore (Kleppmann, "How to do distributed
 * locking"; Chubby's sequencers, Burrows, OSDI 2006 §2.4).
 *
 * **Unused names.** A name without holders and waiters is deleted. Its largest token can be
 * forgotten too, because new tokens are at least the log index. But the token may not be below the
 * current index: one entry granted several holders, or the state was restored into a younger log.
 * Then the token raises `#floor`, the minimum for the tokens of all names.
 *
 * **Records.** Each name has one record, which includes the exclusive holder; each waiter and each
 * shared holder has another. So every change writes a few small records, however long the queue is.
 *
 * Pure: state-machine time comes with each call.
 */
import sortedBTree from 'sorted-btree';
import { invariant } from '../errors.ts';
import { TransientMap } from '../base/transient-map.ts';
import { freshRecord, isShared, LockState } from './lock-state.ts';
import { LockTotals } from './lock-totals.ts';
import { nameOfContender, contenderKey } from './contender-key.ts';
import type {
  AcquireOperation,
  AcquireResult,
  At,
  Holder,
  HolderRef,
  LockEffect,
  LockKind,
  LockMode,
  LockRecord,
  LockRecords,
  Contender,
  ContenderRecords,
  Waiter,
} from './types.ts';

// The package is CommonJS. Node imports its class as `default`; vitest imports the class itself.
const BTree = sortedBTree.default ?? (sortedBTree as unknown as typeof sortedBTree.default);

const NO_HOLDERS: readonly Holder[] = [];

/** Name of the record that stores `#floor`. */
const FLOOR = '';

export class LockTable {
  readonly #records: LockRecords;
  readonly #contenders: ContenderRecords;
  /** Names in use, in order. */
  readonly #locks = new BTree<string, LockState>(undefined, (left, right) =>
    left < right ? -1 : left > right ? 1 : 0,
  );
  readonly totals = new LockTotals();
  /** Names that each lease holds or waits for. */
  readonly #byLease = new TransientMap<string, Set<string>>();
  /**
   * Every new token is larger. Covers deleted names whose tokens were not below the log index.
   */
  #floor = 0;
  #effects: LockEffect[] = [];
  #changed = new Set<string>();

  constructor(records: LockRecords, contenders: ContenderRecords) {
    this.#records = records;
    this.#contenders = contenders;
  }

  /**
   * Builds the state from the tables. Call it once, before any other method, if the tables are not
   * empty.
   */
  restored(): void {
    for (const [name, record] of this.#records.entries()) {
      if (name === FLOOR) {
        this.#floor = record.floor;
        continue;
      }
      this.#locks.set(name, new LockState(name, record, record));
      for (const { lease } of record.holders) this.#link(lease, name);
    }
    const contenders = [...this.#contenders.entries()].map(([key, contender]) => ({
      name: nameOfContender(key),
      contender,
    }));
    for (const { name, contender } of contenders.toSorted((left, right) =>
      compareContenders(left.contender, right.contender),
    )) {
      const lock = this.#locks.get(name);
      invariant(lock !== undefined, `the lock ${name} has contenders but no record`);
      const { lease, mode, owner, value, waitId, token, since } = contender;
      if (token > 0) lock.share({ token, lease, mode, owner, since, waitId });
      else lock.enqueue({ lease, mode, owner, value, waitId });
      this.#link(lease, name);
    }
    for (const lock of this.#locks.values()) this.totals.update(lock);
  }

  /** Number of names that a lease holds or waits for. */
  countOf(lease: string): number {
    return this.#byLease.get(lease)?.size ?? 0;
  }

  /** Names in use in order, from the first one after `after` that begins with `prefix`. */
  *from(prefix: string, after: string | null): IterableIterator<LockState> {
    const start = after !== null && after > prefix ? after : prefix;
    let pair = this.#locks.getPairOrNextHigher(start);
    if (pair !== undefined && pair[0] === after) pair = this.#locks.nextHigherPair(pair[0]);
    for (; pair !== undefined && pair[0].startsWith(prefix); pair = this.#locks.nextHigherPair(pair[0])) yield pair[1];
  }

  /** Returns the record of a name with all its holders; undefined if the name is not in use. */
  get(name: string): LockRecord | undefined {
    const lock = this.#locks.get(name);
    if (lock === undefined) return undefined;
    return lock.shared.size === 0 ? lock.record : { ...lock.record, holders: lock.holders };
  }

  kindOf(name: string): LockKind | undefined {
    return this.#locks.get(name)?.record.kind;
  }

  /** Waiters of a name, first come first. */
  queue(name: string): readonly Waiter[] {
    return this.#locks.get(name)?.queue ?? [];
  }

  /** Number of waiters of a name. */
  waiting(name: string): number {
    return this.#locks.get(name)?.waiting ?? 0;
  }

  /** Fencing token of the holder, the newest one of several; 0 if there is none. */
  token(name: string): number {
    return this.#locks.get(name)?.holders.at(-1)?.token ?? 0;
  }

  /** Returns a holder of a name; undefined if this lease or token does not hold the name. */
  holder(name: string, ref: HolderRef): Holder | undefined {
    const lock = this.#locks.get(name);
    return 'lease' in ref ? lock?.holderOf(ref.lease) : lock?.holderBy(ref.token);
  }

  /** Holder of a lock or an election; undefined if there is none, or readers share it. */
  exclusive(name: string): { readonly kind: LockKind; readonly holder: Holder } | undefined {
    const lock = this.#locks.get(name);
    const [holder] = lock?.record.holders ?? NO_HOLDERS;
    return lock === undefined || holder === undefined ? undefined : { kind: lock.record.kind, holder };
  }

  /** Names that a lease holds or waits for, in order. */
  namesOf(lease: string): readonly string[] {
    const names = this.#byLease.get(lease);
    return names === undefined ? [] : [...names].toSorted();
  }

  /** Names in use that begin with `prefix`, in order, up to `limit` after `after`. */
  names(prefix: string, after: string | null, limit: number): readonly string[] {
    const names: string[] = [];
    if (limit === 0) return names;
    for (const { name } of this.from(prefix, after)) {
      names.push(name);
      if (names.length === limit) break;
    }
    return names;
  }

  /**
   * Names with a lock delay, in order, and the end of each delay. A new leader has to schedule the
   * wake-ups.
   */
  delayed(): readonly { readonly name: string; readonly until: number }[] {
    const delays: { name: string; until: number }[] = [];
    for (const [name, { record }] of this.#locks.entries()) {
      if (record.lockDelayUntil > 0) delays.push({ name, until: record.lockDelayUntil });
    }
    return delays;
  }

  /**
   * Grants the name to a lease, which must exist, or puts the lease in the queue.
   *
   * If the lease holds the name or waits for it already, the result is the existing token or
   * position. A reader that asks for write access gets `held`, since it would wait for itself.
   */
  acquire(operation: AcquireOperation, at: At): AcquireResult {
    const { name, kind, lease, mode, limit, delayMs, owner, value } = operation;
    invariant(name !== FLOOR, 'a lock has a name');
    this.#endLockDelay(this.#locks.get(name), at);
    const existing = this.#locks.get(name);
    if (existing !== undefined && (existing.record.kind !== kind || existing.record.limit !== limit)) {
      return { status: 'mismatch', kind: existing.record.kind, limit: existing.record.limit };
    }
    const repeated = existing === undefined ? null : repeatedAcquire(existing, operation);
    if (repeated?.status === 'queued') this.#effects.push({ type: 'resumed', name, waitId: repeated.waitId });
    if (repeated !== null) return repeated;

    const lock = existing ?? new LockState(name, freshRecord(operation, this.#floor), null);
    const waitId = lock.waitIdAt(at.index);
    const position = lock.waiting;
    const free = position === 0 && lock.record.lockDelayUntil === 0 && lock.hasRoom(mode);
    const complete = kind === 'barrier' && position + 1 >= limit;
    if (!free && !complete && !operation.wait) return { status: 'held', holder: lock.firstHolder };

    if (existing === undefined) this.#locks.set(name, lock);
    if (delayMs > lock.record.delayMs) lock.record = { ...lock.record, delayMs };
    const waiter: Waiter = { lease, mode, owner, value, waitId };
    if (complete) {
      const token = this.#openBarrier(lock, waitId, at);
      this.#store(lock, at);
      return { status: 'granted', token, waitId };
    }
    this.#link(lease, name);
    if (free) {
      const token = this.#grant(lock, waiter, at);
      this.#store(lock, at);
      return { status: 'granted', token, waitId };
    }
    lock.enqueue(waiter);
    this.#contenders.set(contenderKey(name, waitId), { ...waiter, token: 0, since: 0 });
    this.#store(lock, at);
    return { status: 'queued', waitId, position };
  }

  /**
   * Ends a hold. Returns 1, or 0 if the lease or token does not hold the name, or if the name is of
   * another kind.
   */
  release(name: string, kind: LockKind, holder: HolderRef, at: At): number {
    const lock = this.#locks.get(name);
    if (lock === undefined || lock.record.kind !== kind) return 0;
    const found = this.holder(name, holder);
    if (found === undefined) return 0;
    this.#endHold(lock, found);
    this.#settle(lock, at);
    return 1;
  }

  /**
   * Removes a waiter from the queue.
   *
   * Returns its token if the wait was granted before and the lease still holds the name. Otherwise
   * returns null: the waiter has left the queue, now or earlier. The result for a barrier is always
   * null, since a barrier has no holders.
   */
  cancel(name: string, lease: string, waitId: number, at: At): number | null {
    const lock = this.#locks.get(name);
    if (lock === undefined) return null;
    const waiter = lock.waiterOf(lease);
    if (waiter?.waitId === waitId) {
      this.#endWait(lock, waiter);
      this.#settle(lock, at);
      return null;
    }
    const holder = lock.holderOf(lease);
    return holder?.waitId === waitId ? holder.token : null;
  }

  /**
   * Takes the name from all its holders at the request of an operator, and starts the lock delay.
   * Returns the number of holders; 0 also if the name is of another kind.
   */
  break(name: string, kind: LockKind, at: At): number {
    const lock = this.#locks.get(name);
    if (lock === undefined || lock.record.kind !== kind) return 0;
    const { holders } = lock;
    if (holders.length === 0) return 0;
    for (const holder of holders) this.#endHold(lock, holder);
    this.#startLockDelay(lock, at);
    this.#settle(lock, at);
    return holders.length;
  }

  /** Like `break`, for one holder. Returns 1, or 0 if it does not hold the name. */
  breakHolder(name: string, ref: HolderRef, at: At): number {
    const lock = this.#locks.get(name);
    const holder = this.holder(name, ref);
    if (lock === undefined || holder === undefined) return 0;
    this.#endHold(lock, holder);
    this.#startLockDelay(lock, at);
    this.#settle(lock, at);
    return 1;
  }

  /** Sets the value of an election. Returns false if the token is not that of its leader. */
  proclaim(name: string, token: number, value: string | null): boolean {
    const lock = this.#locks.get(name);
    if (lock === undefined || lock.record.kind !== 'election' || lock.holderBy(token) === undefined) return false;
    lock.record = { ...lock.record, value };
    this.#write(lock);
    return true;
  }

  /**
   * Ends all holds and waits of a lease. After an involuntary end, its names are free only after
   * their lock delay.
   */
  leaseEnded(lease: string, involuntary: boolean, at: At): void {
    this.leasesEnded([lease], involuntary, at);
  }

  /**
   * Ends the holds and waits of all leases that end by one entry. No ended lease gets a grant from
   * the end of another.
   */
  leasesEnded(leases: readonly string[], involuntary: boolean, at: At): void {
    const left = new Set<LockState>();
    for (const lease of leases) {
      for (const name of this.namesOf(lease)) {
        const lock = this.#locks.get(name);
        invariant(lock !== undefined, `lease ${lease} refers to the lock ${name}, which does not exist`);
        left.add(lock);
        const waiter = lock.waiterOf(lease);
        if (waiter !== undefined) this.#endWait(lock, waiter);
        const holder = lock.holderOf(lease);
        if (holder === undefined) continue;
        this.#endHold(lock, holder);
        if (involuntary) this.#startLockDelay(lock, at);
      }
    }
    for (const lock of left) this.#settle(lock, at);
  }

  /**
   * Ends the lock delay of a name. If the delay was extended by another loss, reports its new end
   * instead.
   */
  endLockDelay(name: string, at: At): void {
    const lock = this.#locks.get(name);
    this.#endLockDelay(lock, at);
    if (lock !== undefined && lock.record.lockDelayUntil > 0) {
      this.#effects.push({ type: 'delayed', name, until: lock.record.lockDelayUntil });
    }
  }

  /** Makes every new token larger than `floor`. */
  raiseFloor(floor: number): void {
    if (floor <= this.#floor) return;
    this.#floor = floor;
    this.#records.set(FLOOR, {
      kind: 'lock',
      limit: 1,
      floor,
      delayMs: 0,
      lockDelayUntil: 0,
      holders: [],
      value: null,
    });
  }

  /** Returns the effects since the last call, in order, then each changed name once. */
  takeEffects(): readonly LockEffect[] {
    const effects = this.#effects;
    for (const name of this.#changed) effects.push({ type: 'changed', name });
    if (effects.length > 0) {
      this.#effects = [];
      this.#changed = new Set();
    }
    return effects;
  }

  /** Grants the name to waiters as long as it has room, and stores the result. */
  #settle(lock: LockState, at: At): void {
    const { lockDelayUntil } = lock.record;
    if (lockDelayUntil > 0 && at.time >= lockDelayUntil) lock.record = { ...lock.record, lockDelayUntil: 0 };
    if (lock.record.lockDelayUntil === 0) {
      for (let next = lock.next; next !== undefined && lock.hasRoom(next.mode); next = lock.next) {
        lock.dequeue(next);
        if (!isShared(lock.record.kind, next.mode)) this.#contenders.delete(contenderKey(lock.name, next.waitId));
        const token = this.#grant(lock, next, at);
        this.#effects.push({ type: 'granted', name: lock.name, lease: next.lease, token, waitId: next.waitId });
      }
    }
    this.#store(lock, at);
  }

  #grant(lock: LockState, { lease, mode, owner, value, waitId }: Waiter, at: At): number {
    const { name, record } = lock;
    const token = this.#nextToken(lock, at);
    const holder: Holder = { token, lease, mode, owner, since: at.time, waitId };
    const shared = isShared(record.kind, mode);
    if (shared) {
      lock.share(holder);
      this.#contenders.set(contenderKey(name, waitId), { lease, mode, owner, value, waitId, token, since: at.time });
    }
    lock.record = {
      ...record,
      floor: floorAfter(record, token, waitId),
      holders: shared ? NO_HOLDERS : [holder],
      value: record.kind === 'election' ? value : null,
    };
    return token;
  }

  /**
   * Opens a barrier: all waiters pass, and so does the last one to arrive. All get the same token.
   */
  #openBarrier(lock: LockState, waitId: number, at: At): number {
    const token = this.#nextToken(lock, at);
    lock.record = { ...lock.record, floor: floorAfter(lock.record, token, waitId) };
    for (let next = lock.next; next !== undefined; next = lock.next) {
      this.#leaveQueue(lock, next);
      this.#effects.push({ type: 'granted', name: lock.name, lease: next.lease, token, waitId: next.waitId });
    }
    return token;
  }

  #nextToken({ record }: LockState, { index }: At): number {
    return Math.max(index, record.floor + 1, this.#floor + 1);
  }

  /** Ends a hold. */
  #endHold(lock: LockState, { lease, waitId }: Holder): void {
    const { name, record } = lock;
    if (lock.unshare(lease)) this.#contenders.delete(contenderKey(name, waitId));
    else lock.record = { ...record, holders: NO_HOLDERS, value: null };
    this.#unlink(lease, name);
  }

  /** Ends a wait without a grant. */
  #endWait(lock: LockState, waiter: Waiter): void {
    this.#leaveQueue(lock, waiter);
    this.#effects.push({ type: 'dropped', name: lock.name, lease: waiter.lease, waitId: waiter.waitId });
  }

  #leaveQueue(lock: LockState, waiter: Waiter): void {
    lock.dequeue(waiter);
    this.#contenders.delete(contenderKey(lock.name, waiter.waitId));
    this.#unlink(waiter.lease, lock.name);
  }

  /**
   * Starts the lock delay after an involuntary loss, since the former holder may not know about the
   * loss yet.
   */
  #startLockDelay(lock: LockState, { time }: At): void {
    const until = time + lock.record.delayMs;
    if (lock.record.delayMs === 0 || until <= lock.record.lockDelayUntil) return;
    lock.record = { ...lock.record, lockDelayUntil: until };
    this.#effects.push({ type: 'delayed', name: lock.name, until });
  }

  #endLockDelay(lock: LockState | undefined, at: At): void {
    if (lock === undefined || lock.record.lockDelayUntil === 0 || at.time < lock.record.lockDelayUntil) return;
    this.#settle(lock, at);
  }

  #store(lock: LockState, { index }: At): void {
    this.totals.update(lock);
    if (lock.inUse) {
      this.#write(lock);
      return;
    }
    const { name, record } = lock;
    this.#changed.add(name);
    this.#locks.delete(name);
    if (lock.stored !== null) this.#records.delete(name);
    if (record.floor >= index) this.raiseFloor(record.floor);
  }

  #write(lock: LockState): void {
    const { name, record } = lock;
    this.#changed.add(name);
    if (lock.stored === record) return;
    this.#records.set(name, record);
    lock.stored = record;
  }

  #link(lease: string, name: string): void {
    const names = this.#byLease.get(lease);
    if (names === undefined) this.#byLease.set(lease, new Set([name]));
    else names.add(name);
  }

  #unlink(lease: string, name: string): void {
    const names = this.#byLease.get(lease);
    names?.delete(name);
    if (names?.size === 0) this.#byLease.delete(lease);
  }
}

/** Result for a lease that already holds the name or waits for it; null for any other lease. */
function repeatedAcquire(lock: LockState, { lease, mode, wait }: AcquireOperation): AcquireResult | null {
  const holder = lock.holderOf(lease);
  if (holder !== undefined) {
    return covers(holder.mode, mode)
      ? { status: 'granted', token: holder.token, waitId: holder.waitId }
      : { status: 'held', holder };
  }
  const waiter = lock.waiterOf(lease);
  if (waiter === undefined) return null;
  return wait && covers(waiter.mode, mode)
    ? { status: 'queued', waitId: waiter.waitId, position: lock.position(waiter) }
    : { status: 'held', holder: lock.firstHolder };
}

function covers(has: LockMode, wanted: LockMode): boolean {
  return has === 'write' || wanted === 'read';
}

/** Orders waiters by wait id, and shared holders by token. */
function compareContenders(left: Contender, right: Contender): number {
  return left.token - right.token || left.waitId - right.waitId;
}

/** Returns the floor of a name after a grant. It only grows, so it covers all earlier grants. */
function floorAfter({ floor }: LockRecord, token: number, waitId: number): number {
  invariant(token > floor, 'a fencing token is larger than all earlier tokens of its name');
  return Math.max(token, waitId);
}
