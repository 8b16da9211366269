/**
 * Applies commands of leases, locks and counters.
 *
 * Leases are here together with everything that belongs to them: keys, locks, sessions and shard
 * instances. When a lease ends, all of these end in the same entry.
 */
import type { KvorumError } from '../errors.ts';
import { holdsRecords, LeaseTable, OF_RECORDS, useOf, type LeaseUse } from '../kv/leases.ts';
import { DedupTable } from '../kv/dedup-table.ts';
import { SMALL_DELETION_KEYS } from '../kv/heap-room.ts';
import { finish, type Sliced } from '../kv/slices.ts';
import type { KvStore } from '../kv/store.ts';
import type { CommandRefusal, RecordView } from '../kv/types.ts';
import { CounterTable } from '../lock/counter-table.ts';
import { LockTable } from '../lock/lock-table.ts';
import type { At, Holder, LockKind } from '../lock/types.ts';
import { ShardTable } from '../shard/shard-table.ts';
import { isGivenNumber, reusableIdOf } from './first-number.ts';
import { MAX_COUNTERS, MAX_LEASES, MAX_LOCK_RECORDS, MAX_QUEUE } from './limits.ts';
import { REFUSAL_TEXTS } from './refusal-texts.ts';
import type { RecordTable } from './record-table.ts';
import { ShardCommands } from './shard-commands.ts';
import { shardRecords } from './shard-tables.ts';
import {
  counterRecords,
  leaseRecords,
  lockRecords,
  restoreOnce,
  StoredDedupRecords,
  TABLES,
  contenderRecords,
} from './tables.ts';
import type { CommandResult, Effect, LockAcquire, Operation } from './types.ts';

type OperationOf<T extends Operation['type']> = Extract<Operation, { type: T }>;

/**
 * Heap of a record besides its name and its stored form, with the indexes and timers that refer to
 * it. Like those of src/kv/versions/heap-cost.ts, these numbers must not change.
 */
const RECORD_HEAP_BYTES = { lease: 352, lock: 448, counter: 112, leaseWithRecord: 416 } as const;
const NO_MEMORY = 'the members have no memory for more leases, locks or counters: delete keys with `kvorum del`';

type Counted = Pick<RecordTable<never>, 'size' | 'bytes'>;

const NONE: readonly Effect[] = [];

export class Coordinator {
  readonly leases: LeaseTable;
  readonly locks: LockTable;
  readonly counters: CounterTable;
  readonly once: DedupTable;
  readonly shards: ShardCommands;
  /** Caller of the current command, to whom new leases belong; null for full access. */
  principal: string | null = null;
  /** The same caller if a policy limits its share of the leases and results; else null. */
  limited: string | null = null;
  /** False below feature level 4, where a lease must not have a principal. */
  hasPrincipals = false;
  readonly #kv: KvStore;
  readonly #tables: ReadonlyMap<number, RecordTable<never>>;
  readonly #shardTables: readonly unknown[];
  readonly #leaseRecords: Counted;
  readonly #lockRecords: Counted;
  readonly #contenderRecords: Counted;
  readonly #counterRecords: Counted;
  readonly #instanceRecords: Counted;
  #effects: Effect[] = [];
  /** Last reported change of service instances. */
  #registryRevision = 0;

  constructor(view: RecordView, kv: KvStore) {
    this.#kv = kv;
    const leases = leaseRecords(view);
    const locks = lockRecords(view);
    const contenders = contenderRecords(view);
    const counters = counterRecords(view);
    this.#leaseRecords = leases;
    this.#lockRecords = locks;
    this.#contenderRecords = contenders;
    this.#counterRecords = counters;
    this.leases = new LeaseTable(leases);
    this.locks = new LockTable(locks, contenders);
    this.counters = new CounterTable(counters);
    this.once = new DedupTable(
      new StoredDedupRecords(view),
      undefined,
      (session) => this.leases.get(session)?.principal ?? null,
      kv.heap,
    );
    kv.heap.otherBytes = () => this.once.heapBytes + this.#leaseHeapBytes + this.#nameHeapBytes;
    kv.heap.otherTables = () => [...this.once.heapParts, this.#leaseHeapBytes, this.#nameHeapBytes];
    const shards = shardRecords(view);
    this.#instanceRecords = shards.instances;
    this.shards = new ShardCommands(
      new ShardTable(shards),
      {
        grant: (ttlMs, at) => (this.#leaseShortage('process') === null ? this.#grant(ttlMs, null, false, at) : null),
        ttlMs: (lease) => this.leases.get(lease)?.ttlMs ?? null,
        renew: (lease) => this.#renew(lease),
        end: (lease, at) => void this.#end([lease], false, at),
      },
      () => kv.revision,
    );
    this.#tables = new Map<number, RecordTable<never>>(
      Object.entries({
        [TABLES.leases]: leases,
        [TABLES.locks]: locks,
        [TABLES.contenders]: contenders,
        [TABLES.counters]: counters,
        [TABLES.shardSpaces]: shards.spaces,
        [TABLES.shardInstances]: shards.instances,
        [TABLES.shardChunks]: shards.chunks,
      }).map(([prefix, table]) => [Number(prefix), table as unknown as RecordTable<never>]),
    );
    this.#shardTables = Object.values(shards);
  }

  get leaseCount(): number {
    return this.#leaseRecords.size;
  }

  /** Number of lock names in use, waiters and shared holders. */
  get lockRecordCount(): number {
    return this.#lockRecords.size + this.#contenderRecords.size;
  }

  get counterCount(): number {
    return this.#counterRecords.size;
  }

  /** Each session needs a lease, so counters, which never expire, do not share its allowance. */
  get #leaseHeapBytes(): number {
    return this.#leaseRecords.bytes + RECORD_HEAP_BYTES.lease * this.leaseCount;
  }

  /** Heap of the leases of processes, including those of the instances in shard spaces. */
  get #processHeapBytes(): number {
    const { count, ownerBytes } = this.leases.ofProcesses;
    return RECORD_HEAP_BYTES.leaseWithRecord * (count + this.#instanceRecords.size) + ownerBytes;
  }

  get #lockHeapBytes(): number {
    return this.#lockRecords.bytes + this.#contenderRecords.bytes + RECORD_HEAP_BYTES.lock * this.lockRecordCount;
  }

  /** Heap of the locks and counters. */
  get #nameHeapBytes(): number {
    return this.#lockHeapBytes + this.#counterRecords.bytes + RECORD_HEAP_BYTES.counter * this.counterCount;
  }

  /**
   * Digest of all tables, equal on replicas at the same position. Below feature level 3 there are
   * no shards, and its digest must not count their tables.
   */
  digest(featureLevel: number): readonly number[] {
    const tables = [...this.#tables.values()];
    const counted = featureLevel >= 3 ? tables : tables.filter((table) => !this.#shardTables.includes(table));
    return [...counted.flatMap((table) => table.digest), this.once.digest];
  }

  /** Part of all tables in the sum of the state. */
  get sum(): number {
    let sum = this.once.digest;
    for (const table of this.#tables.values()) sum += table.sum;
    return sum;
  }

  /** Reads one stored record. Returns false if it belongs to none of these tables. */
  restore(key: Uint8Array, value: Uint8Array): boolean {
    if (key[0] === TABLES.once) {
      restoreOnce(key, value, this.once);
      return true;
    }
    const table = this.#tables.get(key[0] as number);
    table?.restore(key, value);
    return table !== undefined;
  }

  restored(): void {
    this.locks.restored();
    this.once.restored();
    this.shards.table.restored();
  }

  /** Returns the effects since the last call. */
  takeEffects(): readonly Effect[] {
    const effects = this.#effects;
    // Never the array that later effects are added to.
    if (effects.length === 0) return NONE;
    this.#effects = [];
    return effects;
  }

  // Leases

  grant({ ttlMs, owner, shared }: OperationOf<'leaseGrant'>, at: At): CommandResult {
    if (shared !== undefined && this.leases.has(shared)) {
      return { ok: true, type: 'lease', revision: this.#kv.revision, id: shared, ttlMs };
    }
    // A step needs this lease for its record of `once`, and each lease holds thousands of records.
    const isForSteps = this.#kv.hasStepShares() && holdsRecords({ owner });
    const shortage = this.#leaseShortage(isForSteps ? 'short' : useOf({ ttlMs, owner, ofLock: false }));
    if (shortage !== null) return shortage;
    const id = this.#grant(ttlMs, owner, false, at);
    return { ok: true, type: 'lease', revision: this.#kv.revision, id, ttlMs };
  }

  /** `entries`: length of the log, with this entry. */
  grantAs({ id: chosen, ttlMs }: OperationOf<'leaseGrantAs'>, at: At, entries: number): CommandResult {
    const id = chosen ?? reusableIdOf(at.index);
    if (this.leases.has(id) || isGivenNumber(id, at.index, entries)) {
      return this.#refuse('ERR_CAS_FAILED', `the id ${id} belongs to another lease`, { lease: id });
    }
    const shortage = this.#leaseShortage(useOf({ ttlMs, owner: null, ofLock: false }));
    if (shortage !== null) return shortage;
    const given = { ttlMs, owner: null, ofLock: false, principal: this.principal, isReusable: true } as const;
    // An expiry or a checkpoint of an earlier lease with this id may follow in the log. Its counter
    // is smaller than the number of this entry, since each renewal has taken an entry.
    this.#effects.push({ type: 'leaseAlive', lease: this.leases.grant(id, given, at.index) });
    return { ok: true, type: 'lease', revision: this.#kv.revision, id, ttlMs };
  }

  /** Whether an operation would grant a lease under an id in use, if its entry had this number. */
  isNumberTaken(operation: Operation, number: number): boolean {
    const { type } = operation;
    if (type === 'leaseGrantAs') return operation.id === null && this.leases.has(reusableIdOf(number));
    return (
      (type === 'leaseGrant' || type === 'lockAcquire' || type === 'shardsJoin') && this.leases.has(String(number))
    );
  }

  /** Whether a lease exists that can hold locks and be a session. */
  hasUniqueLease(id: string): boolean {
    const lease = this.leases.recordOf(id);
    return lease !== undefined && lease.isReusable !== true && !holdsRecords(lease);
  }

  #grant(ttlMs: number, owner: string | null, ofLock: boolean, { index }: At): string {
    const lease = this.leases.grant(String(index), {
      ttlMs,
      owner,
      ofLock,
      ...(this.hasPrincipals && { principal: this.principal }),
    });
    this.#effects.push({ type: 'leaseAlive', lease });
    return lease.id;
  }

  renew({ leases }: OperationOf<'leaseRenew'>): CommandResult {
    const ttlMs = leases.map((id) => this.#renew(id));
    return { ok: true, type: 'renewed', revision: this.#kv.revision, ttlMs };
  }

  #renew(id: string): number | null {
    const lease = this.leases.renew(id);
    if (lease === null) return null;
    this.#effects.push({ type: 'leaseAlive', lease });
    return lease.ttlMs;
  }

  revoke({ lease }: OperationOf<'leaseRevoke'>, at: At): CommandResult {
    const record = this.leases.recordOf(lease);
    if (record === undefined) return this.noLease(lease);
    if (holdsRecords(record) && this.#kv.keyCountOf(lease) > 0) {
      const advice = 'without which a repeated request takes effect again: delete the records first';
      return this.#refuse('ERR_INVALID_ARGUMENT', `lease ${lease} is ${OF_RECORDS}, ${advice}`, { lease });
    }
    const space = this.shards.table.spaceOf(Number(lease));
    if (space === undefined) return this.#end([lease], false, at);
    // The instance works on its shards until it learns that it has to stop. So it leaves, and the
    // lease ends once it has released them.
    this.shards.table.leave(space, Number(lease), at);
    return this.#end([], false, at);
  }

  /**
   * Ends expired leases, if the proposer is the leader of the entry's own term. The clock of an
   * earlier leader says nothing about renewals that it did not see.
   */
  expire({ term, leases }: OperationOf<'leaseExpire'>, entryTerm: number, at: At): CommandResult {
    if (term !== entryTerm) return this.#end([], true, at);
    const due = new Set<string>();
    for (const { lease, counter } of leases) if (this.leases.expires(lease, counter)) due.add(lease);
    return this.#end([...due], true, at);
  }

  checkpoint({ term, leases }: OperationOf<'leaseCheckpoint'>, entryTerm: number): CommandResult {
    let count = 0;
    if (term === entryTerm) {
      for (const { lease, counter, remainingMs } of leases) {
        const changed = this.leases.checkpoint(lease, counter, remainingMs);
        if (changed === null) continue;
        count++;
        this.#effects.push({ type: 'leaseAlive', lease: changed });
      }
    }
    return { ok: true, type: 'count', revision: this.#kv.revision, count };
  }

  /** Ends leases and everything that belongs to them. Their keys are deleted at one revision. */
  #end(ids: readonly string[], involuntary: boolean, at: At): CommandResult {
    const deleted = this.#kv.endLeases(ids);
    for (const id of ids) {
      this.leases.end(id);
      this.once.sessionEnded(id);
      this.#effects.push({ type: 'leaseEnded', id });
    }
    this.locks.leasesEnded(ids, involuntary, at);
    this.shards.table.leasesEnded(ids.map(Number), at);
    return { ok: true, type: 'ended', revision: this.#kv.revision, leases: ids.length, deleted };
  }

  /**
   * Ends all leases at once, except those of records, and returns their number. Deleting all their
   * keys at one revision could take more memory than there is, so this deletes many keys in parts,
   * and yields after each.
   */
  *endAll(at: At): Sliced<number> {
    const ids = [...this.leases.all()].flatMap((lease) => (holdsRecords(lease) ? [] : lease.id));
    let [first, keys] = [0, 0];
    for (const [place, id] of ids.entries()) {
      if (keys >= SMALL_DELETION_KEYS) {
        this.#kv.endLeases(ids.slice(first, place));
        finish(this.deleteEnded());
        yield;
        [first, keys] = [place, 0];
      }
      keys += this.#kv.keyCountOf(id);
    }
    this.#end(ids, true, at);
    this.settle(at);
    finish(this.deleteEnded());
    return ids.length;
  }

  /**
   * Ends a lease that was created for one lock, unless its owner holds or waits for other names
   * with it.
   */
  #endOfLock(id: string, at: At): void {
    if (this.leases.get(id)?.ofLock === true && this.locks.namesOf(id).length === 0) this.#end([id], false, at);
  }

  // Locks

  acquire(operation: LockAcquire, at: At): CommandResult {
    const { name, kind, lease: given } = operation;
    const own = typeof given !== 'string';
    const lease = own ? String(at.index) : given;
    const ttlMs = own ? given.ttlMs : this.leases.recordOf(given)?.ttlMs;
    if (ttlMs === undefined) return this.noLease(lease);
    if (!own && !this.hasUniqueLease(lease)) {
      const kind = holdsRecords(this.leases.recordOf(lease)!) ? OF_RECORDS : "of etcd's API";
      return this.#refuse('ERR_LEASE_NOT_FOUND', `lease ${lease} is ${kind}, and holds keys only`);
    }
    const shortage = own ? this.#leaseShortage('process') : null;
    if (shortage !== null) return shortage;
    const full = this.#fullFor(operation);
    // A lease that holds the name or waits for it already needs no new record.
    if (full !== null && !this.locks.namesOf(lease).includes(name)) return this.#refuse('ERR_OVERLOADED', full);
    const result = this.locks.acquire({ ...operation, lease }, at);
    switch (result.status) {
      case 'mismatch':
        return this.#refuse('ERR_INVALID_ARGUMENT', REFUSAL_TEXTS.nameInUse.text(name, result.kind, result.limit));
      case 'held':
        return this.#refuse('ERR_LOCK_HELD', `${name} is held`, {
          ...(kind === 'barrier' ? { entered: this.locks.waiting(name) } : {}),
          holder: holderDetails(result.holder),
        });
      case 'granted':
      case 'queued': {
        if (own) this.#grant(ttlMs, operation.owner, true, at);
        const token = result.status === 'granted' ? result.token : null;
        // A barrier has no holders, so a lease that passed it is not needed any more.
        if (kind === 'barrier' && token !== null) this.#endOfLock(lease, at);
        return {
          ok: true,
          type: 'lock',
          revision: this.#kv.revision,
          token,
          waitId: result.waitId,
          lease,
          ttlMs,
        };
      }
    }
  }

  #fullFor({ name, wait }: LockAcquire): string | null {
    if (wait && this.locks.waiting(name) >= MAX_QUEUE) return `${MAX_QUEUE} are waiting for ${name} already`;
    const { heap } = this.#kv;
    if (!heap.hasRoomFor(this.#nameHeapBytes, true) && !heap.hasProcessRoom(this.#lockHeapBytes)) return NO_MEMORY;
    return this.lockRecordCount >= MAX_LOCK_RECORDS
      ? `there are ${MAX_LOCK_RECORDS} locks and places in queues already`
      : null;
  }

  release({ name, kind, holder }: OperationOf<'lockRelease'>, at: At): CommandResult {
    const record = this.locks.get(name);
    const held = this.locks.holder(name, holder);
    const used = kind === 'lock' && record?.kind === 'semaphore' ? 'semaphore' : kind;
    const count = this.locks.release(name, used, holder, at);
    if (held !== undefined && count > 0) this.#endOfLock(held.lease, at);
    return this.#count(count);
  }

  cancel({ name, lease, waitId }: OperationOf<'lockCancel'>, at: At): CommandResult {
    const token = this.locks.cancel(name, lease, waitId, at);
    const ttlMs = this.leases.get(lease)?.ttlMs ?? 0;
    if (token === null) this.#endOfLock(lease, at);
    return { ok: true, type: 'lock', revision: this.#kv.revision, token, waitId, lease, ttlMs };
  }

  break({ name }: OperationOf<'lockBreak'>, at: At): CommandResult {
    const record = this.locks.get(name);
    const count = record === undefined ? 0 : this.locks.break(name, record.kind, at);
    // The former holder learns of it when it renews the lock. A lease that it has passed stays.
    if (count > 0) for (const holder of record!.holders) this.#broken(name, record!.kind, holder, at);
    return this.#count(count);
  }

  breakHolder({ name, token }: OperationOf<'lockBreakHolder'>, at: At): CommandResult {
    const held = this.locks.holder(name, { token });
    const kind = this.locks.get(name)?.kind;
    const count = this.locks.breakHolder(name, { token }, at);
    if (held !== undefined) this.#broken(name, kind!, held, at);
    return this.#count(count);
  }

  #broken(name: string, kind: LockKind, holder: Holder, at: At): void {
    this.#effects.push({ type: 'lockBroken', name, kind, holder });
    this.#endOfLock(holder.lease, at);
  }

  endLockDelay({ names }: OperationOf<'lockDelayEnd'>, at: At): CommandResult {
    for (const name of names) this.locks.endLockDelay(name, at);
    return this.#count(names.length);
  }

  proclaim({ name, token, value }: OperationOf<'electionProclaim'>): CommandResult {
    return this.#count(this.locks.proclaim(name, token, value) ? 1 : 0);
  }

  /**
   * Collects the effects of a command. Called after each one.
   *
   * A waiter that got a lock has the whole TTL from now on, if its lease was created for this lock:
   * it did not know the lease yet, so it could not renew it.
   */
  settle(at: At): void {
    this.#noticeRegistry();
    const left = this.shards.table.takeFinished();
    if (left.length > 0) this.#end(left.map(String), false, at);
    for (let some = this.locks.takeEffects(); some.length > 0; some = this.locks.takeEffects()) {
      for (const effect of some) {
        this.#effects.push({ type: 'lock', effect });
        if (effect.type !== 'granted' || this.leases.get(effect.lease)?.ofLock !== true) continue;
        // An opened barrier has no holders.
        if (this.locks.namesOf(effect.lease).length === 0) this.#endOfLock(effect.lease, at);
        else this.#renew(effect.lease);
      }
    }
    for (const effect of this.shards.table.takeEffects()) this.#effects.push({ type: 'shards', effect });
  }

  /** Deletes the keys of the leases that a command has ended. Called after `settle`. */
  deleteEnded(): Sliced<void> {
    // A lease may take service instances with it.
    return this.#kv.deleteEnded(() => this.#noticeRegistry());
  }

  #noticeRegistry(): void {
    const revision = this.#kv.registryRevision;
    if (revision === this.#registryRevision) return;
    this.#registryRevision = revision;
    this.#effects.push({ type: 'registry', revision });
  }

  // Counters

  add({ name, delta }: OperationOf<'counterAdd'>): CommandResult {
    if (this.#counterRecords.size >= MAX_COUNTERS && !this.counters.has(name)) {
      return this.#refuse('ERR_OVERLOADED', REFUSAL_TEXTS.countersFull.text());
    }
    if (!this.counters.has(name) && !this.#kv.heap.hasRoomForBacklog(this.#nameHeapBytes))
      return this.#refuse('ERR_OVERLOADED', NO_MEMORY);
    const value = this.counters.add(name, delta);
    if (value !== null) return { ok: true, type: 'counter', revision: this.#kv.revision, value };
    return this.#refuse(
      'ERR_INVALID_ARGUMENT',
      `${name} is ${this.counters.get(name)}: with ${delta} it would leave the range of safe integers`,
    );
  }

  deleteCounter({ name }: OperationOf<'counterDelete'>): CommandResult {
    return this.#count(this.counters.delete(name) ? 1 : 0);
  }

  noLease(id: string): CommandRefusal {
    return this.#refuse('ERR_LEASE_NOT_FOUND', `there is no lease ${id} (any more)`);
  }

  /** Returns the refusal of another lease, null if there is room. */
  #leaseShortage(use: LeaseUse): CommandRefusal | null {
    const shortage = this.#tableShortage(use);
    if (shortage === null || use !== 'process') return shortage;
    return this.#kv.heap.hasProcessRoom(this.#processHeapBytes) ? null : shortage;
  }

  /**
   * Under a policy, a principal may have as many leases as are free. So there is always room for
   * another principal.
   */
  #tableShortage(use: LeaseUse): CommandRefusal | null {
    const { heap } = this.#kv;
    const free = MAX_LEASES - this.leaseCount;
    if (free <= 0) return this.#refuse('ERR_OVERLOADED', `there are ${MAX_LEASES} leases already`);
    const bytes = this.#leaseHeapBytes;
    const hasRoom = use === 'backlog' ? heap.hasRoomForBacklog(bytes) : heap.hasRoomFor(bytes, true);
    if (!hasRoom) return this.#refuse('ERR_OVERLOADED', NO_MEMORY);
    const count = this.limited === null ? 0 : this.leases.countOf(this.limited);
    if (count < free) return null;
    return this.#refuse('ERR_OVERLOADED', `${this.limited} has ${count} leases, and only ${free} are free`);
  }

  #count(count: number): CommandResult {
    return { ok: true, type: 'count', revision: this.#kv.revision, count };
  }

  #refuse(code: KvorumError['code'], message: string, details?: Readonly<Record<string, unknown>>): CommandRefusal {
    const refusal = { ok: false, code, revision: this.#kv.revision, message } as const;
    return details === undefined ? refusal : { ...refusal, details };
  }
}

/** Holder as reported in errors. `owner` stays the text that is stored. */
function holderDetails(holder: Holder | null): Readonly<Record<string, unknown>> | null {
  if (holder === null) return null;
  const { token, lease, mode, owner, since } = holder;
  return { token, lease, mode, owner, since };
}
