/**
 * Replicated state machine: applies committed entries in log order. Pure and
 * synchronous. The same log gives the same records, byte for byte, on every replica, however often
 * it restarts.
 *
 * Start (also with an empty store), then one batch. A replica's `Applier` uses `applyInSteps`.
 *
 * ```ts
 * const machine = new Machine(store.state);
 * await store.state.scan((record) => machine.restore(record));
 * machine.restored();
 *
 * for (const entry of committed) results.push(machine.apply(entry));
 * store.state.seal(machine.writeMeta());
 * ```
 *
 * An error thrown by `apply` or `restore` means that this replica cannot continue:
 *
 * - ERR_DATA_VERSION: an entry or record of a later version
 * - ERR_INVARIANT: a malformed entry, which the proposer should have refused
 * - ERR_CORRUPT: damaged data
 */
import { NO_BYTES } from '../base/bytes.ts';
import { pack } from '../base/msgpack.ts';
import { KvorumError, invariant } from '../errors.ts';
import { xxh32 } from '../base/xxh32.ts';
import { storedChecksum } from '../kv/checksum.ts';
import { isHistoryKey } from '../kv/record.ts';
import { finish, type Sliced } from '../kv/slices.ts';
import { KvStore, isSettingsKey } from '../kv/store.ts';
import type { LocalOptions } from '../kv/store-reader.ts';
import type { CommandRefusal, RecordView, TxnContext, TxnStep } from '../kv/types.ts';
import type { At } from '../lock/types.ts';
import { decodeConfiguration } from '../raft/configuration.ts';
import type { Configuration } from '../raft/types.ts';
import { COMMAND_KINDS, decodeCommand, featureLevelOf, featureNameOf, type DecodedCommand } from './command.ts';
import { Coordinator } from './coordinator.ts';
import { digestOf } from './digest.ts';
import { leaseUsesOf, needsOf, needsOfLease } from './access/needs.ts';
import { ACCESS_KEY, AccessRules, decodePrincipal, readRecord, type Need, type Principal } from './access/policy.ts';
import {
  ACCESS_FEATURE_LEVEL,
  ETCD_FEATURE_LEVEL,
  FEATURE_LEVEL,
  FIRST_FEATURE_LEVEL,
  LONG_LIFE_FEATURE_LEVEL,
  INSTANCE_LIMIT_FEATURE_LEVEL,
  RESERVE_FEATURE_LEVEL,
  STEP_SHARE_FEATURE_LEVEL,
  featureLevelMessage,
} from './feature-level.ts';
import { numberOffset, shardNumberOf } from './first-number.ts';
import { faultOf, faultOfOnce } from './limits.ts';
import { parseMembers, type AppliedMemberMap } from './members.ts';
import { decodeMeta, encodeMeta, isMetaKey, metaKey, type MetaRecord } from './meta.ts';
import { encodeOperation, hasTrait } from './operations.ts';
import { decodeResult, encodeResult } from './result.ts';
import { RevisionTimes } from './revision-times.ts';
import type {
  AppliedEntry,
  CommandResult,
  Effect,
  MachineMeta,
  MemberRecord,
  Once,
  Operation,
  RemovedMember,
  StateRecord,
} from './types.ts';

/** Latest time of a `Date`, milliseconds since the epoch. */
const MAX_TIME = 8.64e15;

export interface MachineOptions extends LocalOptions {
  /**
   * Initial setting of an empty state, the same on all replicas. Stored with the state. Default
   * 100,000.
   */
  readonly keepRevisions?: number;
  /**
   * Initial time for which superseded versions are kept, milliseconds. Default 24 h; 0: no limit by
   * time.
   */
  readonly keepMs?: number;
  /** Initial quota for keys, values and history. Default 2 GiB; 0: no limit. */
  readonly quotaBytes?: number;
}

/** A cluster that continues with the state of another one. */
export interface NextCluster {
  /** Not smaller than any number that the old cluster can have given. */
  readonly above: number;
  /** Last revision that the old cluster has certainly given to the write in this state. */
  readonly committedRevision: number;
  /** Milliseconds since the epoch. */
  readonly timeMs: number;
  /** Time for which the old cluster may have run after this state. Default 0. */
  readonly elapsedMs?: number;
  readonly featureLevel: number;
  /** Encoded configuration with the members of the new cluster. */
  readonly configuration: Uint8Array;
  /** True for the state of an etcd, whose history and leases stay. */
  readonly isImport?: boolean;
}

const NO_NEEDS: readonly Need[] = [];

export class Machine {
  /** Key-value store. Read from it; write through `apply` only. */
  readonly kv: KvStore;
  /** Not replicated: each member corrects these times by its own view of the clock. */
  readonly revisionTimes = new RevisionTimes();
  readonly #coordinator: Coordinator;
  readonly #txnContext: TxnContext;
  readonly #view: RecordView;
  #restoredMeta: MetaRecord | null = null;
  #ready = false;
  /** Revision before the entry that is being applied; null between two entries. */
  #revisionBefore: number | null = null;
  #appliedIndex = 0;
  #appliedTerm = 0;
  #time = 0;
  #featureLevel: number = FIRST_FEATURE_LEVEL;
  #numberOffset = 0;
  #configurationData: Uint8Array = NO_BYTES;
  #configuration: Configuration | null = null;
  #configurationIndex = 0;
  /** Principal of the last command. The next one often has the same. */
  #lastPrincipal: { readonly text: string; readonly principal: Principal } = {
    text: '',
    principal: decodePrincipal(''),
  };
  /** Rules of the policy at `#accessRevision`. */
  #access: AccessRules | null = null;
  #accessRevision = 0;
  /** Cache for `accessRevision`, which each request reads, and the `reservedRevision` for it. */
  #currentAccessRevision = 0;
  #accessReadAt = -1;
  #memberMap: AppliedMemberMap = { ...parseMembers(null), leaving: [] };

  constructor(view: RecordView, options: MachineOptions = {}) {
    this.#view = view;
    const { keepRevisions, keepMs, quotaBytes } = options;
    const settings = {
      ...(keepRevisions === undefined ? {} : { keepRevisions }),
      ...(keepMs === undefined ? {} : { keepMs }),
      ...(quotaBytes === undefined ? {} : { quotaBytes }),
    };
    // Below feature level 4, the access policy is a key like any other.
    const hiddenKey = (): string | null => (this.#featureLevel >= ACCESS_FEATURE_LEVEL ? ACCESS_KEY : null);
    this.kv = new KvStore(view, settings, hiddenKey, options);
    this.kv.heap.hasShares = () => this.#featureLevel >= RESERVE_FEATURE_LEVEL;
    this.kv.hasStepShares = () => this.#featureLevel >= STEP_SHARE_FEATURE_LEVEL;
    this.kv.limitsInstances = () => this.#featureLevel >= INSTANCE_LIMIT_FEATURE_LEVEL;
    const coordinator = new Coordinator(view, this.kv);
    this.#coordinator = coordinator;
    this.#txnContext = {
      leaseExists: (id) => coordinator.leases.has(id),
      lockToken: (name) => coordinator.locks.token(name),
    };
  }

  /**
   * Leases, locks, counters and results of idempotent writes. Read from it; write through `apply`
   * only.
   */
  get coordinator(): Coordinator {
    return this.#coordinator;
  }

  get appliedIndex(): number {
    return this.#appliedIndex;
  }

  get appliedTerm(): number {
    return this.#appliedTerm;
  }

  /**
   * Number of the last entry. New lease ids, wait ids and fencing tokens begin at the number of
   * their entry. A token can be larger, as when one release grants a lock to several readers.
   */
  get appliedNumber(): number {
    return this.#appliedIndex + this.#numberOffset;
  }

  /**
   * Revision of the last write that is applied completely. Before the first it is 1, or 0 below
   * feature level 5.
   */
  get revision(): number {
    return this.#revisionBefore ?? this.kv.revision;
  }

  /** An entry is applied in part. Of the keys, only the history up to `revision` may be read. */
  get isApplying(): boolean {
    return this.#revisionBefore !== null;
  }

  /**
   * State-machine time: the greatest time stamp of any applied command, in milliseconds since the
   * epoch; 0 before the first.
   */
  get time(): number {
    return this.#time;
  }

  /** Commands up to this level may be in the log. Only an `upgrade` command raises it. */
  get featureLevel(): number {
    return this.#featureLevel;
  }

  /** Last applied configuration; null before the first. */
  get configuration(): Configuration | null {
    return this.#configuration;
  }

  /** Index of its entry; 0 or that of an older one if the configuration came with a snapshot. */
  get configurationIndex(): number {
    return this.#configurationIndex;
  }

  /** Member map of that configuration. */
  get members(): readonly MemberRecord[] {
    return this.#memberMap.members;
  }

  get memberMap(): AppliedMemberMap {
    return this.#memberMap;
  }

  /** Cluster id; null before the first configuration entry. */
  get clusterId(): string | null {
    return this.#memberMap.clusterId;
  }

  /** Heap that the state takes, also while it is restored. Values stay on disk. */
  get heapBytes(): number {
    return this.kv.heap.bytes + this.kv.restoredHeapBytes;
  }

  /** Revision of the access policy; 0 without one. */
  get accessRevision(): number {
    const { reservedRevision } = this.kv;
    if (reservedRevision !== this.#accessReadAt) {
      this.#accessReadAt = reservedRevision;
      this.#currentAccessRevision = this.kv.meta(ACCESS_KEY)?.modRevision ?? 0;
    }
    return this.#currentAccessRevision;
  }

  /** Time of a revision, ms; null if this process has not applied its command in the last day. */
  timeOfRevision(revision: number): number | null {
    return this.revisionTimes.timeOf(revision);
  }

  /** Revision at the start of the second of `timeMs`; null if this replica does not know it. */
  revisionAt(timeMs: number): number | null {
    return this.revisionTimes.revisionAt(timeMs, this.kv.revision);
  }

  /** Rules of the access policy; null without one. */
  get access(): AccessRules | null {
    const revision = this.accessRevision;
    if (revision !== this.#accessRevision) {
      const entry = this.kv.get(ACCESS_KEY);
      this.#access = entry === null ? null : new AccessRules(readRecord(entry.value));
      this.#accessRevision = revision;
    }
    return this.#access;
  }

  get meta(): MachineMeta {
    return {
      appliedIndex: this.#appliedIndex,
      appliedTerm: this.#appliedTerm,
      revision: this.kv.revision,
      time: this.#time,
      featureLevel: this.#featureLevel,
      configuration: this.#configuration,
      compactedRevision: this.kv.compactedRevision,
      keepRevisions: this.kv.state.keepRevisions,
    };
  }

  /** Applies the next committed entry. Returns null for entries without a result (noop, config). */
  apply(entry: AppliedEntry): CommandResult | null {
    return finish(this.applyInSteps(entry));
  }

  /** Like `apply`. Yields only within an entry that has more work than one step. */
  *applyInSteps(entry: AppliedEntry): Sliced<CommandResult | null> {
    invariant(this.#ready, 'the machine must be restored before it applies entries');
    invariant(
      entry.index === this.#appliedIndex + 1,
      `cannot apply entry ${entry.index} after entry ${this.#appliedIndex}`,
    );
    invariant(
      entry.term >= this.#appliedTerm,
      `entry ${entry.index} has term ${entry.term}, older than the previous term ${this.#appliedTerm}`,
    );
    this.#revisionBefore = this.kv.revision;
    this.kv.meter.beginStep();
    const result = entry.kind === 'command' ? yield* this.#command(entry) : null;
    if (entry.kind === 'config') {
      // Copied, since `slice` of a Buffer would be a view of the whole frame.
      this.#configure(new Uint8Array(entry.data));
      this.#configurationIndex = entry.index;
    }
    this.#revisionBefore = null;
    this.#appliedIndex = entry.index;
    this.#appliedTerm = entry.term;
    return result;
  }

  *#command({ index, term, data }: AppliedEntry): Sliced<CommandResult> {
    const command = decodeCommand(data);
    const { time, once } = command;
    // A time that no clock can show is ignored: sums with it would not be exact.
    if (time > this.#time && time <= MAX_TIME) {
      if (this.#time === 0) this.#numberOffset = numberOffset(time, this.#featureLevel);
      this.#time = time;
    }
    // A caller may have chosen the next number as the id of a lease.
    while (this.#coordinator.isNumberTaken(command.operation, index + this.#numberOffset)) this.#numberOffset++;
    const at = { index: index + this.#numberOffset, time: this.#time };
    const heapBytes = this.kv.heap.bytes;
    this.kv.tick(this.#time);
    this.revisionTimes.tick(this.#time, this.kv.revision);
    this.#coordinator.once.tick(this.#time);
    const hasPrincipals = this.#featureLevel >= ACCESS_FEATURE_LEVEL;
    const principal = hasPrincipals && command.principal !== null ? this.#principalOf(command.principal).name : null;
    this.#coordinator.hasPrincipals = hasPrincipals;
    this.#coordinator.principal = principal;
    this.#coordinator.limited = principal !== null && this.access?.enforce === true ? principal : null;
    this.#coordinator.shards.table.prefersSuccessors = this.#featureLevel >= LONG_LIFE_FEATURE_LEVEL;
    // Without a policy, versions take no space for an author.
    this.kv.author = this.accessRevision === 0 ? null : principal;
    const begun =
      this.#refusalOf(command) ??
      (once === null ? this.#execute(command.operation, at, term) : this.#executeOnce(once, command, at, term));
    const result = 'ok' in begun ? begun : yield* begun;
    this.#coordinator.settle(at);
    if (this.kv.hasEnded) yield* this.#coordinator.deleteEnded();
    if (this.kv.hasExcessPuts) yield* this.kv.dropForPuts();
    if (this.kv.heap.isExceeded) yield* this.kv.dropForHeap(heapBytes);
    return result;
  }

  /**
   * Executes a write with an idempotency key or session sequence, or returns the stored result of
   * its first attempt. That is looked up before any check of the command itself. Only the access
   * policy is checked earlier, and its refusals are not stored.
   */
  *#executeOnce(given: Once, command: DecodedCommand, at: At, term: number): Sliced<CommandResult> {
    const { operation } = command;
    const { once, leases } = this.#coordinator;
    const fault = faultOfOnce(given);
    if (fault !== null) return this.#refuse('ERR_INVALID_ARGUMENT', fault);
    if ('session' in given && !this.#coordinator.hasUniqueLease(given.session))
      return this.#sessionExpired(given.session);
    const foreign = 'session' in given ? this.#refusalOfLease(command, given.session) : null;
    if (foreign !== null) return foreign;
    const fingerprint = fingerprintOf(operation.type, requestOf(command));
    const owner = 'key' in given ? this.#ownerOfKey(given.key) : null;
    const verdict =
      'session' in given
        ? once.bySession(given.session, given.sequence, given.lowestUnanswered, fingerprint, this.#coordinator.limited)
        : once.byKey(given.key, fingerprint, owner, onlyFrees(operation));
    switch (verdict.type) {
      case 'replay':
        return { ...decodeResult(verdict.result), replayed: true };
      case 'forgotten':
        return this.#sessionExpired((given as { session: string }).session);
      case 'mismatch':
        return this.#refuse('ERR_IDEMPOTENCY_MISMATCH', 'this key or sequence belongs to another request');
      case 'full': {
        const cause = this.kv.heap.isFull ? ', because the store is full' : '';
        return this.#refuse('ERR_OVERLOADED', `no more results can be remembered${cause}: nothing was done`);
      }
      case 'new':
    }
    const begun = this.#execute(operation, at, term);
    const result = 'ok' in begun ? begun : yield* begun;
    // The table may have room soon, so a retry gets another answer.
    const forgetsFull = this.#featureLevel >= LONG_LIFE_FEATURE_LEVEL || this.#coordinator.limited !== null;
    if (forgetsFull && !result.ok && result.code === 'ERR_OVERLOADED') return result;
    const lowestUnanswered = 'key' in given ? 0 : given.lowestUnanswered;
    const record = { fingerprint, index: at.index, time: at.time, lowestUnanswered, result: encodeResult(result) };
    if ('key' in given) once.storeKey(given.key, record, owner);
    // A session that ended itself no longer exists; a retry gets ERR_SESSION_EXPIRED.
    else if (leases.has(given.session)) once.storeSequence(given.session, given.sequence, record);
    return result;
  }

  /**
   * Returns the principal to whom an idempotency key of the current caller belongs. Null: callers
   * share their keys, as long as no policy is enforced.
   */
  #ownerOfKey(key: string): string | null {
    const { once, principal } = this.#coordinator;
    if (principal === null || this.access === null) return null;
    // A key keeps its owner when the policy is not enforced any more.
    return this.access.enforce || once.hasKey(key, principal) ? principal : null;
  }

  #principalOf(text: string): Principal {
    if (text !== this.#lastPrincipal.text) this.#lastPrincipal = { text, principal: decodePrincipal(text) };
    return this.#lastPrincipal.principal;
  }

  /** Refuses a command if the access policy has changed since its check and denies it. */
  #refusalOf({ principal, authRevision, operation }: DecodedCommand): CommandRefusal | null {
    // Null below feature level 4, where commands are applied without their caller.
    const caller = this.#coordinator.principal;
    const { access } = this;
    if (caller === null || access === null) return null;
    const ofLeases = this.needsOfLeases(operation, caller);
    const hasChanged = authRevision !== this.accessRevision;
    if (!hasChanged && ofLeases.length === 0) return null;
    const needs = hasChanged ? [...needsOf(operation), ...ofLeases] : ofLeases;
    const reason = access.refusal(this.#principalOf(principal!), needs);
    return reason === null ? null : this.#refuse('ERR_FORBIDDEN', reason);
  }

  /** Permissions for the leases of others that an operation uses. */
  needsOfLeases(operation: Operation, caller: string): readonly Need[] {
    const uses = leaseUsesOf(operation, this.#coordinator.locks);
    if (uses.length === 0) return NO_NEEDS;
    return uses.flatMap(({ lease: id, key }) => {
      const lease = this.#coordinator.leases.get(id);
      // A write may keep the lease that the key has.
      const isKept = key !== null && this.kv.get(key)?.lease === id;
      return lease === null || isKept ? [] : needsOfLease(lease, caller);
    });
  }

  /** Refuses a lease of another principal; null if the caller may use it. */
  #refusalOfLease({ principal }: DecodedCommand, id: string): CommandRefusal | null {
    if (principal === null || this.#featureLevel < ACCESS_FEATURE_LEVEL || this.access === null) return null;
    const lease = this.#coordinator.leases.get(id);
    if (lease === null) return null;
    const caller = this.#principalOf(principal);
    const reason = this.access.refusal(caller, needsOfLease(lease, caller.name));
    return reason === null ? null : this.#refuse('ERR_FORBIDDEN', reason);
  }

  #execute(operation: Operation, at: At, term: number): CommandResult | Sliced<CommandResult> {
    const coordinator = this.#coordinator;
    const featureLevel = featureLevelOf(operation);
    if (featureLevel > this.#featureLevel) {
      return this.#refuse(
        'ERR_FEATURE_LEVEL',
        featureLevelMessage(featureNameOf(operation), featureLevel, this.#featureLevel),
      );
    }
    const fault = faultOf(operation);
    if (fault !== null) return this.#refuse('ERR_INVALID_ARGUMENT', fault);
    switch (operation.type) {
      case 'put':
        return operation.lease === null || coordinator.leases.has(operation.lease)
          ? this.kv.put(operation)
          : coordinator.noLease(operation.lease);
      case 'delete':
        return this.kv.delete(operation);
      case 'deleteRange':
        return this.kv.deleteRange(operation);
      case 'txn':
        return this.kv.txn(operation, this.#txnContext);
      case 'nestedTxn':
        return this.kv.nestedTxn(operation, this.#txnContext);
      case 'leaseGrantAs':
        return coordinator.grantAs(operation, at, this.#appliedIndex + 1);
      case 'compact':
        return this.kv.compactInSteps(operation.revision);
      case 'leaseGrant':
        return coordinator.grant(operation, at);
      case 'leaseRenew':
        return coordinator.renew(operation);
      case 'leaseRevoke':
        return coordinator.revoke(operation, at);
      case 'leaseExpire':
        return coordinator.expire(operation, term, at);
      case 'leaseCheckpoint':
        return coordinator.checkpoint(operation, term);
      case 'lockAcquire':
        return coordinator.acquire(operation, at);
      case 'lockRelease':
        return coordinator.release(operation, at);
      case 'lockCancel':
        return coordinator.cancel(operation, at);
      case 'lockBreak':
        return coordinator.break(operation, at);
      case 'lockBreakHolder':
        return coordinator.breakHolder(operation, at);
      case 'lockDelayEnd':
        return coordinator.endLockDelay(operation, at);
      case 'electionProclaim':
        return coordinator.proclaim(operation);
      case 'counterAdd':
        return coordinator.add(operation);
      case 'counterDelete':
        return coordinator.deleteCounter(operation);
      case 'shardsCreate':
        return coordinator.shards.create(operation, at);
      case 'shardsConfigure':
        return coordinator.shards.configure(operation, at);
      case 'shardsDelete':
        return coordinator.shards.delete(operation);
      case 'shardsJoin':
        return coordinator.shards.join(operation, at);
      case 'shardsLeave':
        return coordinator.shards.leave(operation, at);
      case 'shardsSync':
        return coordinator.shards.sync(operation, at);
      case 'shardsRevoke':
        return coordinator.shards.revoke(operation, term, at);
      case 'shardsBalance':
        return coordinator.shards.balance(operation, term, at);
      case 'shardsMove':
        return coordinator.shards.move(operation, at);
      case 'shardsTxn':
        return this.kv.txn(operation, this.#txnContext, coordinator.shards.owns(operation.owned));
      case 'settings': {
        const { keepRevisions, keepMs, quotaBytes } = operation;
        this.kv.configure({
          ...(keepRevisions === null ? {} : { keepRevisions }),
          ...(keepMs === null ? {} : { keepMs }),
          ...(quotaBytes === null ? {} : { quotaBytes }),
        });
        return { ok: true, type: 'settings', revision: this.kv.revision };
      }
      case 'heapLimit':
        this.kv.heap.limitBytes = operation.bytes;
        return { ok: true, type: 'settings', revision: this.kv.revision };
      case 'upgrade':
        this.#featureLevel = Math.max(this.#featureLevel, operation.level);
        if (this.#featureLevel >= ETCD_FEATURE_LEVEL) this.kv.beginAtEmptyRevision();
        return { ok: true, type: 'upgraded', revision: this.kv.revision, featureLevel: this.#featureLevel };
    }
  }

  #sessionExpired(session: string): CommandRefusal {
    return this.#refuse('ERR_SESSION_EXPIRED', `session ${session} is gone, or was told to forget this sequence`);
  }

  #refuse(code: CommandRefusal['code'], message: string): CommandRefusal {
    return { ok: false, code, revision: this.kv.revision, message };
  }

  /**
   * Continues this state in another cluster, outside any log. Every later revision, lease id, wait
   * id and fencing token is larger than `above`, and earlier revisions count as compacted. Keys
   * that were written after `committedRevision` get new ones. All leases end, so nobody holds a
   * lock without knowing it. Only those of records stay. Returns the number of ended leases.
   */
  enterCluster(next: NextCluster): number {
    return finish(this.enterClusterInSteps(next));
  }

  /** Like `enterCluster`. Yields whenever the caller should store the state, to free memory. */
  *enterClusterInSteps(next: NextCluster): Sliced<number> {
    const { above, committedRevision, timeMs, elapsedMs = 0, featureLevel, configuration, isImport } = next;
    invariant(this.#ready, 'the machine must be restored before it enters another cluster');
    invariant(above >= Math.max(this.appliedNumber, this.revision), 'no number is given twice');
    const { table } = this.#coordinator.shards;
    const shardNumber = table.numberAfter(this.#time, elapsedMs);
    this.#time = Math.max(this.#time, timeMs);
    this.#featureLevel = Math.max(this.#featureLevel, featureLevel);
    this.#numberOffset = above - this.#appliedIndex;
    this.#configure(configuration);
    this.kv.heap.limitBytes = 0;
    if (isImport === true) {
      this.kv.continueImport(above);
      return 0;
    }
    this.kv.skipTo(above);
    const steps = this.#coordinator.endAll({ index: above, time: this.#time });
    let step = steps.next();
    for (; step.done !== true; step = steps.next()) {
      while (this.kv.supersededVersions > 0) {
        this.kv.compact(this.kv.revision);
        yield;
      }
    }
    this.kv.renewAfter(committedRevision);
    table.raiseNumber(Math.max(shardNumberOf(above), shardNumber));
    return step.value;
  }

  /**
   * Continues this state in another cluster, outside any log, as after a failover: numbers, history
   * and leases stay as they are. Only for a state after which its cluster has applied no command.
   */
  resumeIn({ featureLevel, configuration }: Pick<NextCluster, 'featureLevel' | 'configuration'>): void {
    invariant(this.#ready, 'the machine must be restored before it enters another cluster');
    this.#featureLevel = Math.max(this.#featureLevel, featureLevel);
    this.#configure(configuration);
    this.kv.heap.limitBytes = 0;
  }

  /** Frees most of the memory of a state that a snapshot is replacing: see `KvStore.release`. */
  release(): void {
    this.kv.release();
    this.#coordinator.once.release();
  }

  /** Returns the effects of all entries applied since the last call. */
  takeEffects(): readonly Effect[] {
    return this.#coordinator.takeEffects();
  }

  #configure(data: Uint8Array): void {
    const configuration = decodeConfiguration(data);
    const memberMap = parseMembers(configuration.context);
    this.#configurationData = data;
    this.#configuration = configuration;
    // A leaving member votes until the joint configuration is left, and its vote may be needed for
    // that.
    const votes = ({ id }: RemovedMember): boolean => configuration.votersOutgoing.includes(id);
    const removed = memberMap.removed.filter((member) => !votes(member));
    this.#memberMap = { ...memberMap, removed, leaving: memberMap.removed.filter(votes) };
  }

  /**
   * Stores the meta record, and everything else that is written once for each batch. Call it after
   * the last `apply`. Returns the position for `seal`.
   */
  writeMeta(): { readonly index: number; readonly term: number; readonly sum: number } {
    invariant(this.#ready, 'the machine must be restored before it writes');
    invariant(!this.isApplying, 'the meta record is written between two entries');
    this.#coordinator.once.writeWindows();
    const meta = this.#encodeMeta();
    this.#view.put(metaKey(), meta);
    return { index: this.#appliedIndex, term: this.#appliedTerm, sum: this.#sumWith(meta) };
  }

  /**
   * Sum of the records that this state has when all its writes are stored: the value of `StateSum`
   * for them. Replicas at the same applied index have the same one. Cheap at any moment.
   */
  sum(): number {
    return this.#sumWith(this.#encodeMeta());
  }

  #sumWith(meta: Uint8Array): number {
    return (this.kv.sum + this.#coordinator.sum + storedChecksum(meta)) >>> 0;
  }

  #encodeMeta(): Uint8Array {
    return encodeMeta({
      appliedIndex: this.#appliedIndex,
      appliedTerm: this.#appliedTerm,
      time: this.#time,
      featureLevel: this.#featureLevel,
      numberOffset: this.#numberOffset,
      heapLimitBytes: this.kv.heap.limitBytes,
      kv: this.kv.state,
      configurationData: this.#configurationData,
    });
  }

  /**
   * Digest of everything that was ever written and dropped, and of time, configuration and
   * position: sixteen hexadecimal digits. Replicas at the same applied index have the same one.
   *
   * Cheap at any moment. It does not show that a stored record is missing: `sum` does.
   */
  digest(): string {
    return digestOf(this.#encodeMeta(), this.#coordinator.digest(this.#featureLevel));
  }

  /**
   * Reads one stored record. Records must come in key order; call `restored` after the last one.
   * Keeps no reference to the record's memory. `skipsValue`: accepts a version of a key whose value
   * is damaged. Then only `sum` shows whether the rest of the record was intact.
   */
  restore(record: StateRecord, skipsValue = false): void {
    invariant(!this.#ready, 'a machine is restored before it is used');
    if (isHistoryKey(record.key)) {
      this.kv.restore(record.key, record.value, skipsValue);
      return;
    }
    // Copies, because the memory of the record is not ours. The other records are few.
    const key = new Uint8Array(record.key);
    const value = new Uint8Array(record.value);
    if (isMetaKey(key)) this.#restoredMeta = decodeMeta(value);
    else if (isSettingsKey(key)) this.kv.restoreSettings(value);
    else if (!this.#coordinator.restore(key, value))
      throw new KvorumError('ERR_DATA_VERSION', `The state has a record of unknown kind ${key[0] ?? 'none'}`);
  }

  /** Stored limit of the heap, once `restore` has read it; 0 for none. */
  get restoredHeapLimitBytes(): number {
    return this.#restoredMeta?.heapLimitBytes ?? 0;
  }

  /** Sum of the records that `restore` has read. Known before `restored` relies on them. */
  get restoredSum(): number {
    const meta = this.#restoredMeta;
    return (this.kv.sum + this.#coordinator.sum + (meta === null ? 0 : storedChecksum(encodeMeta(meta)))) >>> 0;
  }

  /** Builds the index from the records. Throws ERR_CORRUPT if they contradict each other. */
  restored(): void {
    finish(this.restoredInSteps());
  }

  *restoredInSteps(): Sliced<void> {
    invariant(!this.#ready, 'a machine is restored before it is used');
    const meta = this.#restoredMeta;
    this.#restoredMeta = null;
    // Without a meta record there must be no history either: its revisions would be beyond the last
    // applied one.
    yield* this.kv.restored(meta === null ? this.kv.state : meta.kv);
    this.#coordinator.restored();
    this.#accessReadAt = -1;
    if (meta !== null) {
      if (meta.featureLevel > FEATURE_LEVEL) {
        throw new KvorumError(
          'ERR_DATA_VERSION',
          `The cluster has feature level ${meta.featureLevel}; this version knows up to ${FEATURE_LEVEL}`,
        );
      }
      this.#appliedIndex = meta.appliedIndex;
      this.#appliedTerm = meta.appliedTerm;
      this.#time = meta.time;
      this.revisionTimes.beginAfter(meta.time);
      this.#featureLevel = meta.featureLevel;
      this.#numberOffset = meta.numberOffset;
      this.kv.heap.limitBytes = meta.heapLimitBytes ?? 0;
      if (meta.configurationData.length > 0) this.#configure(meta.configurationData);
    }
    this.#ready = true;
  }
}

/** Whether an operation can add nothing to the state. */
function onlyFrees(operation: Operation): boolean {
  if (operation.type !== 'txn') return operation.type === 'deleteRange' || hasTrait(operation, 'frees');
  return operation.then.every(isNoPut) && operation.otherwise.every(isNoPut);
}

const isNoPut = ({ type }: TxnStep): boolean => type !== 'put' && type !== 'add';

/** Returns the body of a command without the part that the proposing member has chosen. */
function requestOf({ operation, body }: DecodedCommand): Uint8Array | null {
  if (operation.type !== 'leaseGrant' || operation.shared === undefined) return body;
  const { shared: _, ...request } = operation;
  return pack(encodeOperation(request));
}

/**
 * Hash of the kind and the body of a command, by which a retry is recognized as the same request.
 */
function fingerprintOf(type: Operation['type'], body: Uint8Array | null): readonly [number, number] {
  invariant(body !== null, 'an idempotent command carries its body as bytes');
  const view = new DataView(body.buffer, body.byteOffset, body.length);
  const seed = COMMAND_KINDS[type].kind;
  return [xxh32(view, 0, body.length, seed), xxh32(view, 0, body.length, ~seed)];
}
