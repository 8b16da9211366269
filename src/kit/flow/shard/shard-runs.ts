/**
 * ShardRuns executes the runs of one shard while this instance owns it. It is the `RunOwner` of
 * these runs: it wakes them, writes their commits, and decides when they leave the memory.
 *
 * A shard may have a huge number of runs that wait for days, so a new owner must not have to read
 * them. Instead, each run that needs attention has a timer: a key whose name begins with the due
 * time. A start, a message and the end of a sleep all write such a key. The owner reads only the
 * timers of the next `HORIZON_MS`, and learns of new ones from a watch.
 *
 * So an order that sleeps for 14 days costs its owner nothing until shortly before that time. When
 * its timer is due, the run gets a ticket in the RunQueue. When the ticket gets a concurrency slot,
 * `redeem` creates a ResidentRun, which reads the journal and replays the run.
 *
 * A run that only waits stays in memory as long as there is room, which saves its next replay.
 * Otherwise it is "evicted": dropped from the memory, until a timer loads it again.
 */
import { createRevision, del, put } from '../../../client/index.ts';
import type { Guard, KeyEntry, Operation, Page, Shard } from '../../../client/index.ts';
import { KvorumError } from '../../../errors.ts';
import type { Bulkhead } from '../../../base/bulkhead.ts';
import { ownedShard } from '../../cells/cell-shard.ts';
import type { JointReader } from '../../joint-reader.ts';
import { joined, SHARDS, sortable } from '../../keys.ts';
import { floorOf } from '../../read-floor.ts';
import { ofShard } from '../../shard-report.ts';
import type { RunTransaction } from '../../tx/types.ts';
import type { KitContext, ShardWork } from '../../types.ts';
import type { Restores } from '../copies/restores.ts';
import { ShardEnds } from '../copies/shard-ends.ts';
import { FutureTimers } from './future-timers.ts';
import type { JournalMemory } from './journal-memory.ts';
import { restingKeys } from '../loops/idle-loops.ts';
import { KeptIds } from '../loops/kept-ids.ts';
import { ResidentRun } from '../run/resident-run.ts';
import type { Deliveries } from '../run/waits/deliveries.ts';
import { EXPIRY_CAUSE, MESSAGE_CAUSE, removeTimers } from '../requests/early-messages.ts';
import type { Overruns } from '../run/attempts/attempt-timeout.ts';
import type { FailingSteps } from '../run/attempts/failing-steps.ts';
import type { KeptAttempts } from '../run/attempts/kept-attempts.ts';
import type { Backlog, DeclaredFlow, OwnedRun, ReadJournal, Resident, RunOwner } from '../run/run-types.ts';
import type { RunHistory } from '../record/run-history.ts';
import type { FinishedRun, WholeInput } from '../stored/records.ts';
import { RepairInbox } from '../repair/repair-inbox.ts';
import { NEVER } from '../stored/repair-request.ts';
import { DECISION_CAUSE, NOW } from '../requests/requests.ts';
import { UnknownFlows } from '../run/replay/unknown-flows.ts';
import type { ActiveRun } from '../run/run-gauges.ts';
import { GUARD_CAUSE, guardCause } from '../run/waits/guard-timer.ts';
import { MAX_TIMERS } from '../run/waits/run-waits.ts';
import type { StallWatch } from '../run/attempts/stall-watch.ts';
import type { ResultLease } from '../record/result-lease.ts';
import type { LaneKind, RunQueue, Ticket, TicketOwner } from '../run/run-queue.ts';
import { PROBLEM_FLOW } from '../run/labels/problem-hook.ts';
import { hasTraits } from '../run/labels/run-traits.ts';
import type { QueueReader, TicketShard, UnreadTicket } from './queue-reader.ts';
import type { WriteBatcher } from './write-batcher.ts';

export interface ShardRunsOptions {
  readonly context: KitContext;
  readonly shard: Shard;
  readonly flows: ReadonlyMap<string, DeclaredFlow>;
  readonly transaction: RunTransaction | null;
  readonly history: RunHistory | null;
  readonly restores: Restores;
  readonly version: string | undefined;
  readonly resultLease: ResultLease;
  readonly capacity: RunOwner['capacity'];
  readonly writes: WriteBatcher;
  readonly deliveries: Deliveries;
  readonly queue: RunQueue;
  readonly queueReader: QueueReader;
  /** Reads the timers of the shards of this instance. */
  readonly timerReader: JointReader;
  /** Limits the runs that this instance reads at the same time. */
  readonly loads: Bulkhead;
  /** Limits the journals of this instance. */
  readonly memory: JournalMemory;
  readonly failingSteps: FailingSteps;
  readonly stalls: StallWatch;
  readonly kept: KeptAttempts;
  readonly overruns: Overruns;
  /** Whether a caller in this process waits for the result with this key. */
  readonly isAwaited: (key: string) => boolean;
}

/** `refusals`: number of attempts that a full store has refused. */
type MakeWrite = (refusals: number) => readonly Operation[] | Promise<readonly Operation[]>;

/** A due run in the queue. It has few fields, since an instance may have 500,000 tickets. */
interface RunTicket extends UnreadTicket {
  readonly kind: LaneKind;
  /** Time at which the run became due, in milliseconds since 1970. */
  readonly since: number;
  /** Timers of a run that is not in memory. A run in memory gets its timers at once. */
  timers: string | Set<string>;
}

interface AbsentRun extends ActiveRun {
  readonly holds: number;
  readonly timers: readonly string[];
  /** See `WakeUps`. If each load wrote its timer anew, that timer would cause the next load. */
  readonly written: readonly string[];
}

interface Moment {
  readonly wall: number;
  readonly monotonic: number;
}

interface TimerPage {
  readonly entries: readonly { readonly key: string; readonly modRevision: number }[];
  readonly revision: number;
}

/** Cause in the key of a local timer that ends the back-off of a run that has left the memory. */
const BACK_OFF_CAUSE = 'back-off';
/** Memory of a run that waits, without its journal, and of each entry of the journal. Measured. */
const RUN_BYTES = 12 * 1024;
const ENTRY_BYTES = 1024;
/** The owner keeps only the timers in memory that are due within this time. */
const HORIZON_MS = 600_000;
/** Interval at which the owner reads the next timers. */
const SCAN_MS = 300_000;
/** Longest time for which a resumed run is not evicted again. */
const KEPT_MS = 60_000;
/** Number of results that are deleted at once to make room in a full store. */
const MAX_DELETED_RESULTS = 50;
/**
 * Number of results that an owner keeps of a shard: together 100,000 for a service. Results of
 * earlier owners end after a day.
 */
const MAX_RESULTS = Math.floor(100_000 / SHARDS);
/** Number of runs whose messages stay in memory while their next round is queued. */
const MAX_BACKLOGS = 16;
const PAGE = 1000;

export class ShardRuns implements RunOwner, ShardWork, TicketOwner, TicketShard {
  readonly context: KitContext;
  readonly shard: Shard;
  readonly transaction: RunTransaction | null;
  readonly history: RunHistory | null;
  readonly version: string | undefined;
  readonly failingSteps: FailingSteps;
  readonly stalls: StallWatch;
  readonly kept: KeptAttempts;
  readonly overruns: Overruns;
  readonly repairs: RepairInbox;
  readonly ends: ShardEnds;
  readonly keptIds: KeptIds;
  scans = 0;
  readonly #options: ShardRunsOptions;
  readonly #stop = new AbortController();
  /** By key. */
  readonly #runs = new Map<string, ResidentRun>();
  /** Due runs that wait for a slot, by flow and id. */
  readonly #tickets = new Map<DeclaredFlow, Map<string, RunTicket>>();
  /** Runs that have left the memory because too many others waited. */
  readonly #evicted = new WeakSet<Resident>();
  /** Evicted runs whose function has continued anyway, after a promise of its own. */
  readonly #resumed = new WeakSet<Resident>();
  /**
   * Key of a resumed run → `Journal.progress` at its eviction. The reloaded run stays in memory
   * until its progress has grown. Otherwise each replay would be evicted at the same promise.
   */
  readonly #kept = new Map<string, { readonly progress: number }>();
  readonly #timers: FutureTimers;
  /** Tasks of the runs that wait for deliveries, by key. Null for a run that was evicted. */
  readonly #afterDeliveries = new Map<string, { task: (() => void) | null }>();
  /** Moments at which the last complete deliveries were asked for. */
  readonly #delivered: { ownShard: Moment | null; allShards: Moment | null } = { ownShard: null, allShards: null };
  readonly #alarms = new Map<Resident, { readonly due: number; readonly cancel: () => void }>();
  /** Results that this owner has written, the oldest first: key → keys that go with it. */
  readonly #results = new Map<string, readonly string[]>();
  /** Keys of runs that have left the memory during a step or undo, or were put back. */
  readonly #interrupted = new Set<string>();
  /** Keys of runs that have continued as new at this owner. */
  readonly #restarted = new Set<string>();
  /**
   * Runs that are held, stuck or backing off, and have left the memory, by key. See
   * `Resident.holds`.
   */
  readonly #absent = new Map<string, AbsentRun>();
  /** Of evicted runs that do not rest, as at an added wait, by key. See `AbsentRun.written`. */
  readonly #dueTimers = new Map<string, string>();
  /** By the key of a run that is between two rounds. */
  readonly #backlogs = new Map<string, Backlog>();
  readonly #unknownFlows: UnknownFlows;
  /** Revision of this owner's first read. A run that was started later has had no other owner. */
  #firstRevision = Infinity;
  #recovery: Promise<number> | null = null;
  #cancelScan: () => void = () => undefined;

  constructor(options: ShardRunsOptions) {
    this.#options = options;
    this.context = options.context;
    this.shard = options.shard;
    this.transaction = options.transaction;
    this.history = options.history;
    this.keptIds = new KeptIds(options.context, options.shard);
    this.ends = new ShardEnds(this.context, this.shard.number);
    this.version = options.version;
    this.failingSteps = options.failingSteps;
    this.stalls = options.stalls;
    this.kept = options.kept;
    this.overruns = options.overruns;
    this.repairs = new RepairInbox(this.context, options.resultLease, (make) => this.#write(make, () => true));
    this.#unknownFlows = new UnknownFlows(this, options.flows);
    const { environment, keys } = this.context;
    this.#timers = new FutureTimers(environment, keys.timers(this.shard.number), (key) => this.timer(key, 0));
  }

  get stopping(): AbortSignal {
    return this.#stop.signal;
  }

  get capacity(): RunOwner['capacity'] {
    return this.#options.capacity;
  }

  get deliveredUntil(): RunOwner['deliveredUntil'] {
    const { environment } = this.context;
    // If the clock was set back since a moment, the time of that moment goes back with it.
    const offset = environment.wallNow() - environment.now();
    const timeOf = (moment: Moment | null): number =>
      moment === null ? -Infinity : Math.min(moment.wall, Math.ceil(moment.monotonic + offset));
    return { ownShard: timeOf(this.#delivered.ownShard), allShards: timeOf(this.#delivered.allShards) };
  }

  /** `hasFlows`: the shard may have runs. */
  async start(hasFlows = true): Promise<void> {
    const { draining } = this.shard;
    if (draining.aborted) this.#stop.abort();
    else draining.addEventListener('abort', () => this.#stop.abort(), { once: true });
    if (hasFlows) await this.#scan();
  }

  async stop(): Promise<void> {
    this.#stop.abort();
    this.#cancelScan();
    this.#timers.clear();
    for (const ticket of this.#allTickets()) ticket.owner = null;
    this.#tickets.clear();
    for (const { cancel } of this.#alarms.values()) cancel();
    const runs = [...this.#runs.values()];
    for (const run of runs) run.live?.stop();
    await Promise.all(runs.map(({ left }) => left));
  }

  /** A timer was written at `revision`. */
  timer(key: string, revision: number): void {
    if (this.stopping.aborted) return;
    floorOf(this.shard).raise(revision);
    const [due = '', flow = '', id = '', cause = ''] = key
      .slice(this.context.keys.timers(this.shard.number).length)
      .split('/')
      .map(decodeURIComponent);
    if (due === NEVER) return this.#request(flow, id, key);
    const messageRevision = cause.startsWith(MESSAGE_CAUSE) ? revision : 0;
    // A message to a loop does not wait for a start.
    const delayMs =
      cause.startsWith(EXPIRY_CAUSE) && this.isLoop(flow) ? 0 : Number(due) - this.context.environment.wallNow();
    if (delayMs > HORIZON_MS) return;
    if (delayMs > 0) return this.#timers.add(key);
    this.#timers.delete(key);
    if (cause === guardCause(this.shard) && this.#isResting(flow, id)) return void this.write([del(key)]);
    if (messageRevision > 0) {
      const run = this.context.keys.run(flow, id);
      const reader = this.#backlogs.get(run) ?? this.#runs.get(run)?.wakeUps;
      reader?.announced.set(cause.slice(MESSAGE_CAUSE.length), revision);
    }
    if (cause === DECISION_CAUSE) this.#runs.get(this.context.keys.run(flow, id))?.decided(revision);
    if (this.#options.flows.has(flow)) this.#wake(flow, id, cause === BACK_OFF_CAUSE ? null : key, messageRevision);
    else this.#unknownFlows.add(flow, id, Number(due) || this.context.environment.wallNow());
  }

  guardsOf({ flow, id }: OwnedRun): readonly string[] {
    return this.#timers.containing(`/${joined(flow.name, id, GUARD_CAUSE)}`);
  }

  #isResting(flow: string, id: string): boolean {
    const { flows, queue } = this.#options;
    const run = this.#runs.get(this.context.keys.run(flow, id));
    return run === undefined ? this.#tickets.get(flows.get(flow)!)?.has(id) !== true : queue.isIdle(run);
  }

  /** An operator has requested a repair. It waits for an owner that knows the flow. */
  #request(flow: string, id: string, key: string): void {
    if (!this.#options.flows.has(flow)) this.#unknownFlows.add(flow, id, this.context.environment.wallNow());
    else if (this.repairs.add(this.context.keys.run(flow, id), key)) this.#wake(flow, id, null, 0);
  }

  /** Runs of the shard that do more than wait, and the due runs of unknown flows. */
  *activeRuns(): Iterable<ActiveRun> {
    for (const run of this.#runs.values()) {
      const { state, live } = run;
      if (!run.hasLeft && (!this.#options.queue.isIdle(run) || state.isStuck || live?.isAttempting === true))
        yield state;
    }
    for (const { flow, since } of this.#allTickets()) {
      yield { flow: flow.name, progressAt: since, isStuck: false, isQueued: true };
    }
    yield* this.#absent.values();
    yield* this.#unknownFlows.runs();
  }

  isAwaited({ flow, id }: OwnedRun): boolean {
    return this.#options.isAwaited(this.context.keys.finished(flow.name, id));
  }

  isFirst({ flow, id, journal }: Pick<OwnedRun, 'flow' | 'id' | 'journal'>): boolean {
    const key = this.context.keys.run(flow.name, id);
    const isNew = journal.createRevision > this.#firstRevision || this.#restarted.has(key);
    return isNew && !this.#interrupted.has(key);
  }

  get hasProblemHook(): boolean {
    return this.#options.flows.has(PROBLEM_FLOW);
  }

  isLoop(flow: string): boolean {
    return this.#options.flows.get(flow)?.isLoop === true;
  }

  distrust(key: string): void {
    this.#interrupted.add(key);
  }

  recover(): Promise<number> {
    return (this.#recovery ??= this.#options.restores.recover(this));
  }

  load({ left }: Resident, read: () => Promise<ReadJournal>): Promise<ReadJournal> {
    const { loads, memory } = this.#options;
    return loads.run(this.stopping, () =>
      memory.load(read, {
        left,
        stop: this.stopping,
        bytesOf: ({ journal }) => (journal === null ? 0 : journal.bytes + journal.childBytes),
      }),
    );
  }

  async write(operations: readonly Operation[], isEnding = (): boolean => false): Promise<boolean> {
    const isWritten = await this.#write(() => operations, isEnding);
    this.#cancelTimers(operations);
    return isWritten;
  }

  withRoom(write: () => Promise<void>): Promise<boolean> {
    return this.#write(
      () => write().then(() => []),
      () => true,
    );
  }

  async finish(
    run: OwnedRun,
    result: FinishedRun,
    operations: readonly Operation[],
    wholeInput: WholeInput | null,
    indexed: readonly string[],
  ): Promise<boolean> {
    const { resultLease } = this.#options;
    const { keys } = this.context;
    const key = keys.finished(run.flow.name, run.id);
    const value = JSON.stringify(result);
    const inputKey = wholeInput === null ? null : keys.wholeInput(run.flow.name, run.id);
    const deleted = this.#addResult(key, inputKey === null ? indexed : [...indexed, inputKey]);
    const make = async (refusals: number): Promise<readonly Operation[]> => {
      const lease = await resultLease.id();
      // The first refusal frees the reserve. After the second, the results of other runs would have
      // to make room for the input, which only a restart needs.
      const input = inputKey === null || refusals >= 2 ? [] : [put(inputKey, JSON.stringify(wholeInput), { lease })];
      const index = indexed.map((each) => put(each, '', { lease }));
      return [put(key, value, { lease }), ...operations, ...deleted, ...input, ...index];
    };
    return await this.#writeLast(run, make, operations);
  }

  delete(run: OwnedRun, operations: readonly Operation[]): Promise<boolean> {
    return this.#writeLast(run, () => operations, operations);
  }

  /** `operations`: those of `make` that delete the run and its timers. */
  async #writeLast({ journal }: OwnedRun, make: MakeWrite, operations: readonly Operation[]): Promise<boolean> {
    // A repeated or late commit must not delete the run that a restart has stored meanwhile.
    const once = createRevision(journal.key).is(journal.createRevision);
    const isWritten = await this.#write(make, () => true, once);
    this.#restarted.delete(journal.key);
    this.#interrupted.delete(journal.key);
    this.#cancelTimers(operations);
    return isWritten;
  }

  /** Returns the operations that delete the oldest result, if the shard has too many now. */
  #addResult(key: string, further: readonly string[]): readonly Operation[] {
    this.#results.delete(key);
    this.#results.set(key, further);
    if (this.#results.size <= MAX_RESULTS) return [];
    const [oldest, ofOldest] = this.#results.entries().next().value!;
    this.#results.delete(oldest);
    return [oldest, ...ofOldest].map((each) => del(each));
  }

  /**
   * Writes until the outcome is certain. If the run is ending and the store is full, each
   * repetition makes room: first with the reserve, then with the oldest results, one more each
   * time.
   */
  async #write(make: MakeWrite, isEnding: () => boolean, once?: Guard): Promise<boolean> {
    const { resultLease, writes } = this.#options;
    let isRefused = false;
    let refusals = 0;
    let count = 0;
    const makeWithRoom = async (): Promise<readonly Operation[]> => {
      const hasRoom = !isEnding() || (await resultLease.makeRoom());
      // Another write may have used the reserve, and left enough room for this one.
      if (!hasRoom && isRefused) await this.#deleteOldestResults(++count);
      return await make(refusals);
    };
    const onError = (error: unknown): void => {
      isRefused = KvorumError.is(error, 'ERR_QUOTA');
      if (isRefused) refusals++;
      resultLease.failed(error);
    };
    const isWritten = await writes.write(this.shard, makeWithRoom, { onError, once });
    if (isWritten && isEnding()) resultLease.written();
    return isWritten;
  }

  /** Also deletes results of earlier owners. */
  async #deleteOldestResults(count: number): Promise<void> {
    const { client, keys } = this.context;
    const { entries } = await client.keys({ prefix: keys.results(this.shard.number), limit: PAGE });
    const oldest = entries
      .toSorted((a, b) => a.modRevision - b.modRevision)
      .slice(0, Math.min(count, MAX_DELETED_RESULTS));
    for (const { key } of oldest) this.#results.delete(key);
    // On its own: a full store refuses a transaction that also puts something.
    const then = oldest.flatMap(({ key }) => {
      const [flow = '', id = ''] = key.split('/').slice(-2).map(decodeURIComponent);
      return [del(key), del(keys.wholeInput(flow, id))];
    });
    if (then.length > 0) await client.txn({ if: [ownedShard(this.shard)], then });
  }

  /** Cancels the local timers of those that were deleted. */
  #cancelTimers(operations: readonly Operation[]): void {
    for (const operation of operations) {
      if (operation.type === 'delete' && typeof operation.key === 'string') this.#timers.delete(operation.key);
    }
  }

  async removeTimers({ flow, id, wakeUps }: Resident): Promise<boolean> {
    const timers = [...wakeUps.timers];
    wakeUps.written.clear();
    do {
      const batch = timers.splice(0, MAX_TIMERS);
      if (!(await removeTimers(this.context, this.shard, { flow: flow.name, id }, batch))) return false;
    } while (timers.length > 0);
    return true;
  }

  takeBacklog({ flow, id, wakeUps }: Resident): Backlog | null {
    const key = this.context.keys.run(flow.name, id);
    const backlog = this.#backlogs.get(key) ?? null;
    this.#backlogs.delete(key);
    for (const [messageId, revision] of backlog?.announced ?? []) {
      wakeUps.announced.set(messageId, revision);
      wakeUps.messageRevision = Math.max(wakeUps.messageRevision, revision);
    }
    return backlog;
  }

  restart(run: OwnedRun, backlog: Backlog | null): void {
    const { key } = run.journal;
    // A run that has left earlier may have missed the timer of a message.
    if (backlog !== null && this.#runs.get(key) === run.resident && this.#backlogs.size < MAX_BACKLOGS)
      this.#backlogs.set(key, backlog);
    this.#restarted.add(this.context.keys.run(run.flow.name, run.id));
    this.#wakeAgain(run);
  }

  #wakeAgain({ resident: run }: OwnedRun): void {
    void run.left.then(() => {
      for (const timer of run.wakeUps.timers) this.#wake(run.flow.name, run.id, timer, 0);
    });
  }

  afterDeliveries({ flow, id }: OwnedRun, isForAllShards: boolean, task: () => void): void {
    const { environment } = this.context;
    const until = { wall: environment.wallNow(), monotonic: environment.now() };
    const key = this.context.keys.run(flow.name, id);
    this.#afterDeliveries.set(key, { task });
    this.#awaitDeliveries(flow, id, isForAllShards ? null : this.shard.number, until);
  }

  /** Keeps no reference to the run: it may be evicted, and the database may be away for hours. */
  #awaitDeliveries(flow: DeclaredFlow, id: string, shard: number | null, until: Moment): void {
    const key = this.context.keys.run(flow.name, id);
    const waiter = this.#afterDeliveries.get(key)!;
    this.#options.deliveries.wait(shard, this.stopping, () => {
      this.#delivered.ownShard = until;
      if (shard === null) this.#delivered.allShards = until;
      if (this.#afterDeliveries.get(key) !== waiter) return;
      this.#afterDeliveries.delete(key);
      waiter.task?.();
      this.#wake(flow.name, id, null, 0);
    });
  }

  wakeAt(due: number, { resident: run }: OwnedRun): void {
    const alarm = this.#alarms.get(run);
    if (alarm?.due === due || this.stopping.aborted) return;
    alarm?.cancel();
    const { environment } = this.context;
    const delayMs = Math.max(1, due - environment.wallNow());
    const ring = (): void => {
      this.#alarms.delete(run);
      this.#wake(run.flow.name, run.id, null, 0);
    };
    this.#alarms.set(run, { due, cancel: environment.after(delayMs, ring, true) });
  }

  tryTakeSlot({ resident: run }: OwnedRun, isUrgent: boolean): boolean {
    const { queue } = this.#options;
    if (queue.tryTakeSlot(run)) return true;
    if (isUrgent) queue.reserveNextSlot(run);
    else this.#enqueue(run.flow, run.id, 'due', null);
    // The new demand may have kept a place of `concurrency.total` that was about to be given up.
    return queue.tryTakeSlot(run);
  }

  keepPlace(flow: DeclaredFlow, ended: Promise<void>): void {
    if (flow.total !== undefined) this.#options.queue.keepSlot(flow, ended);
  }

  idle(run: OwnedRun): void {
    if (keepsPlace(run)) return;
    const { bytes, childBytes, entries, key, progress } = run.journal;
    if (this.#kept.get(key)?.progress === progress) return this.#options.queue.pin(run.resident);
    // The function has copies of its results.
    const size = RUN_BYTES + ENTRY_BYTES * entries.size + 2 * (bytes + childBytes);
    const due = Math.min(run.retryAt ?? Infinity, this.#alarms.get(run.resident)?.due ?? Infinity);
    const dueInMs = this.#afterDeliveries.has(key) ? 0 : due - this.context.environment.wallNow();
    this.#options.queue.idle(run.resident, size, dueInMs, () => this.#evict(run));
  }

  pin(run: OwnedRun): void {
    if (keepsPlace(run)) return;
    // A run without attempts is idle if it has said so, until it moves.
    if (run.isAttempting || !this.#options.queue.isIdle(run.resident)) this.#options.queue.pin(run.resident);
  }

  busy(run: OwnedRun): void {
    this.#options.queue.busy(run.resident);
  }

  reload(run: OwnedRun): void {
    run.leave();
    this.#wakeAgain(run);
  }

  #evict(run: OwnedRun): void {
    const retryAt = run.evict();
    if (!run.hasLeft) return;
    this.#evicted.add(run.resident);
    if (retryAt === null) {
      const timer = this.context.keys.timer(NOW, run.flow.name, run.id, '');
      if (!run.resident.wakeUps.written.has(timer)) return;
      this.#dueTimers.set(run.journal.key, timer);
    }
    // The waits beside a step, and those of an incomplete replay, have no timer in the cluster.
    const due = Math.ceil(Math.min(retryAt ?? Infinity, this.#alarms.get(run.resident)?.due ?? Infinity));
    if (due === Infinity) return;
    void run.resident.left.then(() =>
      this.timer(this.context.keys.timer(due, run.flow.name, run.id, BACK_OFF_CAUSE), 0),
    );
  }

  resume({ resident: run, journal: { key, progress } }: OwnedRun): void {
    if (!this.#evicted.has(run) || this.#resumed.has(run)) return;
    this.#resumed.add(run);
    this.#keep(key, progress);
    void run.left.then(() => this.#wake(run.flow.name, run.id, null, 0));
  }

  #keep(key: string, progress: number): void {
    const kept = { progress };
    this.#kept.set(key, kept);
    const release = (): void => {
      if (this.#kept.get(key) === kept && this.#kept.delete(key)) this.#runs.get(key)?.live?.check();
    };
    this.context.environment.after(KEPT_MS, release, true);
  }

  #wake(flow: string, id: string, timer: string | null, messageRevision: number): void {
    const declared = this.#options.flows.get(flow);
    if (declared === undefined || this.stopping.aborted) return;
    const key = this.context.keys.run(flow, id);
    const run = this.#runs.get(key);
    const hasRequests = this.repairs.of(key) !== undefined;
    if (run === undefined) {
      // A scan finds the overdue timer of a run that waits for deliveries.
      if (this.#afterDeliveries.has(key) && timer !== null && messageRevision === 0 && !hasRequests) return;
      const isHeld = (this.#absent.get(key)?.holds ?? 0) > 0;
      this.#enqueue(declared, id, hasRequests ? 'repair' : isHeld ? 'held' : 'due', timer);
    } else if (run.hasLeft) {
      void run.left.then(() => this.#wake(flow, id, timer, messageRevision));
    } else {
      run.note(timer, messageRevision);
      const needsSlot = !hasRequests && !this.#options.queue.hasSlot(run) && run.live?.hasBegunAttempt !== true;
      if (needsSlot) return this.#enqueue(declared, id, 'due', null);
      this.#options.queue.busy(run);
      run.live?.check();
    }
  }

  /** A run has at most one ticket. A repair moves it to the lane of the repairs. */
  #enqueue(flow: DeclaredFlow, id: string, kind: LaneKind, timer: string | null): void {
    const tickets = this.#tickets.get(flow) ?? new Map<string, RunTicket>();
    const before = tickets.get(id);
    if (before !== undefined) {
      if (timer !== null && timer !== before.timers) before.timers = timersOf(before).add(timer);
      if (kind !== 'repair' || before.kind === kind) return;
      before.owner = null;
    }
    const since = this.context.environment.wallNow();
    const timers = before?.timers ?? timer ?? new Set<string>();
    const resident = hasTraits(flow) ? this.#runs.get(this.context.keys.run(flow.name, id)) : null;
    const priority = resident?.priority ?? 0;
    const ticket: RunTicket = { owner: this, next: null, priority, flow, id, kind, since, timers };
    this.#tickets.set(flow, tickets.set(id, ticket));
    this.#options.queue.add(flow, kind, ticket);
    if (resident === undefined && this.isQueued(ticket)) this.#options.queueReader.add(this, ticket);
  }

  isQueued(ticket: UnreadTicket): boolean {
    return this.#tickets.get(ticket.flow)?.get(ticket.id) === ticket;
  }

  rank(ticket: RunTicket, priority: number): void {
    if (priority === ticket.priority || !this.isQueued(ticket)) return;
    const ranked = { ...ticket, next: null, priority };
    ticket.owner = null;
    this.#tickets.get(ticket.flow)!.set(ticket.id, ranked);
    this.#options.queue.add(ticket.flow, ticket.kind, ranked);
  }

  *#allTickets(): Iterable<RunTicket> {
    for (const tickets of this.#tickets.values()) yield* tickets.values();
  }

  redeem(ticket: Ticket): ResidentRun | null {
    const { flow, id } = ticket as RunTicket;
    const key = this.context.keys.run(flow.name, id);
    this.#tickets.get(flow)?.delete(id);
    if (this.stopping.aborted) return null;
    const present = this.#runs.get(key);
    if (present?.hasLeft === false) return present;
    if (present !== undefined) {
      this.#wakeAfter(present);
      return null;
    }
    const absent = this.#absent.get(key);
    this.#absent.delete(key);
    const run = new ResidentRun(
      this,
      flow,
      id,
      [...timersOf(ticket as RunTicket), ...(absent?.timers ?? [])],
      absent?.holds,
    );
    for (const timer of absent?.written ?? []) run.wakeUps.written.add(timer);
    const dueTimer = this.#dueTimers.get(key);
    this.#dueTimers.delete(key);
    if (dueTimer !== undefined) for (const timers of [run.wakeUps.timers, run.wakeUps.written]) timers.add(dueTimer);
    this.#runs.set(key, run);
    void run.left.then(() => this.#onLeft(key, run));
    void run.begin();
    return run;
  }

  /** Wakes a run that is leaving the memory. The timers of a run that has ended are gone. */
  #wakeAfter(run: Resident): void {
    void run.left.then(() => {
      this.#wake(run.flow.name, run.id, null, 0);
      if (this.#evicted.has(run)) for (const timer of run.wakeUps.timers) this.#wake(run.flow.name, run.id, timer, 0);
    });
  }

  #onLeft(key: string, run: ResidentRun): void {
    const { flow, id, state, wakeUps } = run;
    const wasAbandoned = run.live?.wasAbandoned === true;
    const isEvicted = this.#evicted.has(run);
    const isBackingOff = isEvicted && wasAbandoned;
    this.#runs.delete(key);
    if (state.isStuck || isBackingOff) {
      const written = [...wakeUps.written];
      const [holds, timers] = isBackingOff ? [0, [...wakeUps.timers]] : [run.holds + 1, written];
      this.#absent.set(key, { ...state, holds, timers, written });
    }
    if (wasAbandoned) this.#interrupted.add(key);
    this.#alarms.get(run)?.cancel();
    this.#alarms.delete(run);
    const waiter = this.#afterDeliveries.get(key);
    if (waiter !== undefined && isEvicted) waiter.task = null;
    else this.#afterDeliveries.delete(key);
    const ticket = this.#tickets.get(flow)?.get(id);
    if (ticket !== undefined && isEvicted) ticket.timers = new Set(wakeUps.timers);
    this.#options.queue.remove(run);
    if (run.requests.hasAny) this.#wake(flow.name, id, null, 0);
  }

  /** Reads the timers that are due soon. Also finds those that the watch has missed. */
  async #scan(): Promise<void> {
    const { client, keys, environment } = this.context;
    // Runs that a restore has lost have no timer.
    void this.recover();
    const start = keys.timers(this.shard.number);
    const end = `${start}${sortable(Math.ceil(environment.wallNow() + HORIZON_MS))}`;
    const range = { start, end, limit: PAGE };
    const floor = floorOf(this.shard);
    const take = ({ entries, revision }: TimerPage): void => {
      this.#firstRevision = Math.min(this.#firstRevision, revision);
      this.scans++;
      for (const { key, modRevision } of entries) if (key < end) this.timer(key, modRevision);
    };
    const readAlone = async (): Promise<void> => {
      let cursor: string | null = null;
      while (!this.stopping.aborted) {
        const page: Page<KeyEntry> = await (cursor === null
          ? floor.readLatest(() => client.keys(range))
          : client.keys({ ...range, cursor }));
        take(page);
        cursor = page.nextCursor;
        if (cursor === null) return;
      }
    };
    const { timerReader } = this.#options;
    const all = await floor.readLatest(() => timerReader.read(this.shard.number));
    if (all === null) await timerReader.alone(readAlone);
    else take(all);
    for (const { name, isLoop } of this.#options.flows.values()) {
      if (isLoop) await timerReader.alone(() => this.#wakeRestingLoops(name));
    }
    if (this.stopping.aborted) return;
    this.#cancelScan = environment.after(SCAN_MS, () => void this.scan(), true);
  }

  async #wakeRestingLoops(flow: string): Promise<void> {
    if (this.stopping.aborted) return;
    for (const id of await restingKeys(this.context, this.shard.number, flow)) this.#wake(flow, id, null, 0);
  }

  /** Reads the timers again. Never rejects. */
  async scan(): Promise<void> {
    this.scans++;
    // A read that notes the new `scans` must have the messages whose timers the watch has missed.
    floorOf(this.shard).reset();
    this.#cancelScan();
    if (this.stopping.aborted) return;
    try {
      await this.#scan();
    } catch (error) {
      ofShard(this.context).report(error, { part: `shard ${this.shard.number}: timers` });
      if (!this.stopping.aborted) this.#cancelScan = this.context.environment.after(1000, () => void this.scan(), true);
    }
  }
}

function timersOf({ timers }: RunTicket): Set<string> {
  return typeof timers === 'string' ? new Set([timers]) : timers;
}

/** Otherwise the attempt would go on without a place, and exceed `concurrency.total`. */
function keepsPlace(run: OwnedRun): boolean {
  return run.flow.total !== undefined && run.hasBegunAttempt;
}
