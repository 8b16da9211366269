/**
 * The replica of this node: connects the pure core and the state machine to disk,
 * network and callers. It is synchronous and driven by `loop.ts`, so the simulator runs the same
 * code.
 *
 * A turn takes proposals and messages in, carries out the effects of the core, applies committed
 * entries, and answers. Messages that vouch for a write leave after it.
 */
import { SMALL_ANSWER_BYTES, type Budget } from '../../base/budget.ts';
import { invariant, type KvorumError } from '../../errors.ts';
import type { Machine } from '../../machine/machine.ts';
import type { CommandResult, Effect } from '../../machine/types.ts';
import type {
  ConfigurationChange,
  Entry,
  InitialState,
  NodeId,
  ProposeConfigResult,
  RaftCore,
  Ready,
  SnapshotMeta,
  SoftState,
} from '../../raft/types.ts';
import type { ReplicaStore } from '../../storage/types.ts';
import type { Environment } from '../platform/env.ts';
import { nodeClosed } from '../types/node-closed.ts';
import type { PlacesFrame, ProposeFrame, ResultFrame } from './forwarding.ts';
import { IndexInvariants } from './index-invariants.ts';
import { Applier } from './pacing/applier.ts';
import { answerBytesOf, costOfCommand } from './pacing/command-cost.ts';
import { LongReads, type LongRead } from './pacing/long-reads.ts';
import { outcomeUnknown, Proposals, type Proposal } from './proposals.ts';
import { Reads, type PendingRead } from './reads.ts';
import type { ReplicaOptions } from './replica-options.ts';
import { LogCompactor } from './log-compactor.ts';
import { MessageSender } from './message-sender.ts';
import { Snapshots } from './snapshots.ts';
import { StateClock } from './state-clock.ts';
import { StateFlusher } from './state-flusher.ts';
import { DamageReporter } from './repair/damage-reporter.ts';
import type { StateTrust } from './repair/state-trust.ts';
import { describeDamage } from './repair/verified-snapshot.ts';
import { SnapshotInstaller } from './snapshot-installer.ts';
import { ProposalPipeline } from './proposal-pipeline.ts';
import { MAX_SLEEP_MS } from './ticker.ts';
import { clusterIdBytes, decodeMessage } from './wire.ts';

/**
 * Result of a turn for the loop: whether to write, and actions to take once the write is on disk.
 */
export interface TurnWork {
  staged: boolean;
  sync: boolean;
  readonly persisted: (() => void)[];
}

/** Readys handled in one turn before sockets and timers get theirs. */
const MAX_READYS_A_TURN = 16;
const SWEEP_EVERY_MS = 20;
/** A read round without an answer is repeated after this time. */
const READ_RETRY_MS = 100;
/**
 * A snapshot transfer without progress for this long has failed. It can be resumed for the same
 * time.
 */
const SNAPSHOT_STALLED_MS = 10_000;
const SNAPSHOT_KEPT_MS = 60_000;
/** A probe for catching up is repeated after this time. */
const PROBE_TIMEOUT_MS = 5000;

export class Replica {
  /** Clock for the time stamps of entries. */
  readonly clock: StateClock;
  /** Error for the calls that need the state, while `StallMonitor` finds that it cannot follow. */
  stallError: KvorumError | null = null;
  /** Each new error of `LeaderlessMonitor` ends the open streams of clients. Null with a leader. */
  leaderlessError: KvorumError | null = null;
  /**
   * Entries that this node does not append as the leader, because of a final backup. `all` includes
   * changes of the members. Their callers wait as for a leader.
   */
  holdsBack: 'nothing' | 'commands' | 'all' = 'nothing';
  readonly trust: StateTrust;
  readonly damage: DamageReporter;
  readonly #options: ReplicaOptions;
  readonly #env: Environment;
  readonly #store: ReplicaStore;
  readonly #core: RaftCore;
  readonly #sender: MessageSender;
  readonly #cluster: Uint8Array;
  readonly #proposals: Proposals;
  readonly #pipeline: ProposalPipeline;
  readonly #reads: Reads;
  readonly #longReads: LongReads;
  readonly #applier: Applier;
  readonly #snapshots: Snapshots;
  readonly #installer: SnapshotInstaller;
  readonly #flusher: StateFlusher;
  readonly #compactor: LogCompactor;
  readonly #invariants: IndexInvariants;
  #machine: Machine;
  #soft: SoftState = { role: 'follower', leader: null };
  /** Configuration that `configurationChanged` has reported last as applied. */
  #configuration: Machine['configuration'];
  /** This member has asked for a repair, which must not be older than its state. */
  #awaitsRepair = false;
  #lastSweep = 0;
  /** Proposals were pending at the last tick, or the leader has changed since. */
  #watchesProposals = false;
  #term: number;
  /** A read was confirmed since this node last lost its leader or its state. */
  #caughtUp = false;
  #hasHadLeader = false;
  #probing = false;
  #closed = false;

  /**
   * Opens the replica from its store. The log must have its first entries (see
   * `stageFirstEntries`).
   */
  static async open(options: ReplicaOptions): Promise<Replica> {
    const damage = new DamageReporter(options);
    return new Replica(options, damage, await damage.loadAtStart());
  }

  private constructor(options: ReplicaOptions, damage: DamageReporter, machine: Machine) {
    this.#options = options;
    this.trust = options.trust;
    this.damage = damage;
    damage.current = () => (this.loading ? null : this.#machine);
    this.#env = options.env;
    this.#store = options.store;
    this.#machine = machine;
    this.#configuration = machine.configuration;
    this.clock = new StateClock(options.env, options.wallTime, () => this.#machine.time);
    const { log, state } = options.store;
    const initial: InitialState = {
      hardState: log.hardState,
      configurations: log.configurations,
      // A state that could not be opened has no position.
      appliedIndex: Math.max(state.flushed.index, log.firstIndex() - 1),
    };
    this.#core = options.createCore(
      {
        ...options.raft,
        id: options.id,
        bootEpoch: options.bootEpoch,
        random: () => options.env.random(),
      },
      log,
      initial,
    );
    this.#term = initial.hardState.term;
    this.#invariants = new IndexInvariants(options.store, initial.appliedIndex);
    this.#sender = new MessageSender(options);
    this.#cluster = clusterIdBytes(options.clusterId);
    const { maxPending, maxUncommittedBytes, maxOverlayBytes } = options.limits;
    this.#flusher = new StateFlusher(state, maxOverlayBytes);
    this.#longReads = new LongReads(options.budget, maxPending);
    this.#applier = new Applier({
      env: options.env,
      state,
      flusher: this.#flusher,
      longReads: this.#longReads,
      maxOverlayBytes,
      stepWork: options.slicing?.stepWork,
      isPaused: () => this.#isPaused,
      entryApplied: (entry, result) => this.#entryApplied(entry, result),
      entriesApplied: (effects, now) => this.#entriesApplied(effects, now),
    });
    options.budget.count(() => state.overlayBytes + this.#proposals.queuedBytes + this.#snapshots.heldBytes, 'replica');
    options.budget.countStored(() => this.#machine.heapBytes);
    this.#proposals = new Proposals({ maxPending, maxQueuedBytes: maxUncommittedBytes });
    this.#pipeline = new ProposalPipeline({
      env: options.env,
      id: options.id,
      bootEpoch: options.bootEpoch,
      core: this.#core,
      proposals: this.#proposals,
      tracer: options.tracer ?? null,
      clock: this.clock,
      send: (to, channel, parts) => options.send(to, channel, parts),
      congested: () => state.overlayBytes > maxOverlayBytes,
      syncMs: () => options.syncMs?.() ?? 0,
      applier: this.#applier,
      budget: options.budget,
      costOf: (operation) => costOfCommand(operation, this.#machine.kv),
      refusalOf: (command) => (this.trust.mark === null ? null : damage.refusalOf(command)),
      wake: () => options.wake(),
    });
    this.#reads = new Reads({ maxPending, retryAfterMs: READ_RETRY_MS }, options);
    this.#snapshots = new Snapshots(
      {
        self: options.id,
        bootEpoch: options.bootEpoch,
        state,
        now: () => this.#env.now(),
        turn: () => this.budget.sharedTurn(),
        send: (to, parts) => options.send(to, 'snapshot', parts),
        describe: (index) => this.#describe(index),
        sent: (to, index, ok) => {
          this.#core.snapshotSent(to, index, ok);
          options.wake();
        },
        undecided: () => this.#installer.isUndecided || this.#installer.isRepairing,
        needsRepair: () => this.trust.mark !== null,
        received: (snapshot) => this.#installer.received(snapshot),
        damaged: (error) => damage.snapshotDamaged(error),
        repairFailed: (error) => options.repairFailed?.(error),
        failed: (error) => options.failed(error),
      },
      { stalledAfterMs: SNAPSHOT_STALLED_MS, keepMs: SNAPSHOT_KEPT_MS },
    );
    this.#installer = new SnapshotInstaller({
      id: options.id,
      core: this.#core,
      store: options.store,
      trust: this.trust,
      appliedIndex: () => this.#machine.appliedIndex,
      turn: () => this.budget.sharedTurn(),
      input: (action) => this.#input(action),
      load: () => damage.load({ turn: () => this.budget.sharedTurn() }),
      loaded: (loaded) => this.#loaded(loaded),
      repairFailed: (error) => options.repairFailed?.(error),
      failed: (error) => options.failed(error),
    });
    this.#compactor = new LogCompactor(options.store, this.#core, this.#snapshots, options.limits.logKeepBytes);
    this.#core.standBack(this.trust.refusal !== null);
    this.trust.subscribe(() => this.#trustChanged());
    this.#hurryFirstElection();
  }

  /**
   * Shortens the time to the first election. When a cluster starts there is no leader to wait for,
   * so a quarter of the election timeout is left: enough to hear from an existing leader. If it is
   * not, a pre-vote that all others refuse does no harm (etcd does the same). A sole voter waits
   * for nobody.
   */
  #hurryFirstElection(): void {
    const { electionTicks } = this.#options.raft;
    const { voters, votersOutgoing } = this.#core.status().configuration;
    const alone = voters.length === 1 && voters[0] === this.#options.id && votersOutgoing.length === 0;
    const ticks = alone ? 2 * electionTicks : electionTicks - Math.ceil(electionTicks / 4);
    for (let tick = 0; tick < ticks && this.#core.status().role === 'follower'; tick++) this.#core.tick();
  }

  get machine(): Machine {
    return this.#machine;
  }

  get budget(): Budget {
    return this.#options.budget;
  }

  get core(): RaftCore {
    return this.#core;
  }

  get softState(): SoftState {
    return this.#soft;
  }

  /** The state of a received snapshot is being loaded: the state machine is out of date. */
  get loading(): boolean {
    return this.#installer.isLoading;
  }

  get term(): number {
    return this.#term;
  }

  /**
   * Term in which this node leads and has applied an entry of its own, so no entry of an earlier
   * term is pending. Null otherwise, and while its state has no say.
   */
  get leaderTerm(): number | null {
    return this.#isActingLeader && this.#machine.appliedTerm === this.#term ? this.#term : null;
  }

  /** A withdrawn member may lead, to replicate its log. It appends no command then. */
  get #isActingLeader(): boolean {
    return this.#soft.role === 'leader' && this.trust.refusal === null;
  }

  /** A leader is known, and the entries that were committed when it was found are applied. */
  get caughtUp(): boolean {
    return this.#caughtUp;
  }

  /**
   * The state is as new as this member can tell: it has a leader, and neither committed entries nor
   * a snapshot are waiting.
   */
  get isFollowingClosely(): boolean {
    const isWaiting =
      this.#applier.isBehind || this.#isPaused || this.#snapshots.incomingIndex > this.#machine.appliedIndex;
    return this.#caughtUp && this.stallError === null && !isWaiting;
  }

  get hasHadLeader(): boolean {
    return this.#hasHadLeader;
  }

  get pendingProposals(): number {
    return this.#proposals.pending;
  }

  get pendingReads(): number {
    return this.#reads.pending + this.#longReads.pending;
  }

  get activeSnapshots(): number {
    return this.#snapshots.active;
  }

  /** A snapshot is arriving that has entries which this node lacks. */
  get awaitsSnapshot(): boolean {
    return this.#snapshots.incomingIndex > this.#core.status().commit;
  }

  /** Entries wait for a disk or a quorum, and the next renewal cannot be appended before them. */
  get isLogBlocked(): boolean {
    const takesRenewals = this.#applier.isBehind && this.#applier.takesPriority;
    return this.#store.log.lastIndex() > this.#machine.appliedIndex && !takesRenewals;
  }

  /** No proposal or read is pending. */
  get idle(): boolean {
    return this.#proposals.pending === 0 && this.pendingReads === 0;
  }

  // Callers.

  propose(proposal: Proposal): void {
    if (this.#closed) {
      proposal.done(nodeClosed(), null);
      return;
    }
    this.#proposals.add(proposal);
    this.#options.wake();
  }

  /**
   * Calls back once the local state may be read linearizably. `isStale`: as soon as no entry is
   * applied in part.
   */
  read(read: PendingRead, isStale = false): void {
    if (this.#closed) {
      read.done(nodeClosed());
      return;
    }
    if (this.trust.refusal !== null) return read.done(this.trust.refusal);
    this.#reads.add(read, isStale);
    this.#options.wake();
  }

  /** Runs a read of the local state when memory and time allow it. */
  readLong<T>(read: LongRead<T>): void {
    if (this.#closed) return read.reject(nodeClosed());
    if (this.trust.refusal !== null) return read.reject(this.trust.refusal);
    this.#longReads.add(read);
    this.#options.wake();
  }

  /** Proposes a change of the members. Only the leader can. */
  proposeConfig(change: ConfigurationChange): ProposeConfigResult {
    if (this.#closed || this.trust.refusal !== null) return { status: 'notLeader', leader: null };
    if (this.holdsBack === 'all') return { status: 'refused', reason: 'changePending' };
    this.#options.beforeInput();
    const result = this.#core.proposeConfig(change);
    this.#options.wake();
    return result;
  }

  /** Appends an empty entry, and returns its index; null if this node cannot do so now. */
  proposeNoop(): number | null {
    if (this.#closed) return null;
    this.#options.beforeInput();
    const index = this.#core.proposeNoop();
    this.#options.wake();
    return index;
  }

  /** Term of the entry at `index` in this node's log. Undefined if the log does not have it. */
  termAt(index: number): number | undefined {
    return this.#store.log.term(index);
  }

  transferLeadership(to: NodeId | null): boolean {
    this.#options.beforeInput();
    const started = this.#core.transferLeadership(to);
    this.#options.wake();
    return started;
  }

  // Repair.

  /** A repair is arriving, or is being verified or loaded. */
  get isRepairing(): boolean {
    return this.#snapshots.isReceivingRepair || this.#installer.isRepairing;
  }

  /** The donor of a repair that has stalled a moment ago, and could resume it. */
  get stalledDonor(): NodeId | null {
    return this.#snapshots.stalledDonor;
  }

  /** Number of snapshots that may have begun to replace the files of the state, in this process. */
  get replacements(): number {
    return this.#installer.replacements;
  }

  /** Index that the state of a repair must have reached. It stays fixed during `awaitRepair`. */
  get repairIndex(): number {
    return Math.max(this.#machine.appliedIndex, this.#core.status().applied);
  }

  /** While on, no entry is applied. The log goes on. */
  awaitRepair(isOn: boolean): void {
    if (isOn === this.#awaitsRepair) return;
    this.#awaitsRepair = isOn;
    if (isOn) this.#proposals.abandonAppended();
    this.#options.wake();
  }

  /** Sends the state to a member that asks for a repair, once it is on disk up to `index`. */
  donate(to: NodeId, index: number): void {
    if (this.#closed || this.loading || !this.#maySpread) return;
    this.damage.opening(() => this.#snapshots.donate(to, this.#term, index, this.#store.log.firstIndex()));
  }

  /** A copy of a disputed state would be a second vote for it, and outvote the other state. */
  get #maySpread(): boolean {
    return this.trust.mark === null && this.#options.isDisputed?.() !== true;
  }

  get #isPaused(): boolean {
    return this.#awaitsRepair || !this.trust.isUsable || this.#installer.isRepairing;
  }

  #trustChanged(): void {
    if (this.#closed) return;
    const { mark, refusal, isUsable } = this.trust;
    this.#input(() => {
      this.#core.standBack(refusal !== null);
      if (mark !== null) this.#snapshots.stopSending();
    });
    if (refusal === null) this.#awaitsRepair = false;
    if (!isUsable) this.#proposals.abandonAppended();
  }

  // Peers.

  /** Takes a frame of the `raft` channel. Throws ERR_INVALID_ARGUMENT if it is malformed. */
  raftFrame(from: NodeId, frame: Uint8Array): void {
    const message = decodeMessage(frame, from, this.#options.id, this.#cluster);
    if (this.#closed) return;
    if (message.type === 'HeartbeatResponse') this.#options.heartbeatAnswered?.(from, message.round);
    this.#guard(() => {
      this.#core.clock(this.#env.now());
      this.#core.step(message);
    });
    this.#options.wake();
  }

  snapshotFrame(from: NodeId, frame: Uint8Array): void {
    if (!this.#closed && this.#core.listensTo(from)) this.#snapshots.frame(from, frame);
  }

  /** Takes proposals of a node that believes this one leads. */
  proposeFrame(from: NodeId, frame: ProposeFrame): void {
    this.#pipeline.proposeFrame(from, frame, !this.#closed && this.#isActingLeader);
    this.#options.wake();
  }

  /** Takes answers to forwarded proposals. */
  resultFrame(from: NodeId, frame: ResultFrame): void {
    this.#pipeline.resultFrame(from, frame);
    this.#options.wake();
  }

  /** Takes the log indexes of forwarded proposals. */
  placesFrame(from: NodeId, frame: PlacesFrame): void {
    if (frame.bootEpoch === this.#options.bootEpoch) this.#proposals.placed(from, frame);
  }

  /** The link to a peer closed: frames in flight are lost. */
  peerDown(peer: NodeId): void {
    this.#guard(() => {
      this.#proposals.peerGone(peer);
      this.#snapshots.peerGone(peer);
      this.#core.peerUnreachable(peer);
    });
    this.#options.wake();
  }

  /** The process of the peer has certainly ended. */
  peerLost(peer: NodeId): void {
    this.#guard(() => this.#core.peerLost(peer));
    this.#options.wake();
  }

  /** This node is linked to these peers. */
  peersLinked(peers: readonly NodeId[]): void {
    this.#guard(() => this.#core.peersLinked(peers));
  }

  // The loop.

  /** Number of ticks up to the first one that may have an effect: 1 while anything waits. */
  ticksUntilDue(): number {
    const isQuiet = this.pendingReads === 0 && this.#caughtUp && this.#applier.pending === 0 && this.#flusher.isQuiet;
    return isQuiet && !this.#proposalsNeedTicks() ? this.#core.ticksUntilDue() : 1;
  }

  /**
   * Most writes are answered within milliseconds, and a tick for each would be a wasted wake-up. So
   * a proposal on its way does not shorten the loop's sleep, unless its deadline may fall into it.
   */
  #proposalsNeedTicks(): boolean {
    const { pending, queued, firstDeadline } = this.#proposals;
    if (pending === 0) return false;
    return queued > 0 || this.#watchesProposals || firstDeadline <= this.#env.now() + MAX_SLEEP_MS;
  }

  tick(): void {
    const now = this.#env.now();
    this.#core.clock(now);
    this.#core.tick();
    this.#snapshots.tick();
    this.#watchesProposals = this.#proposals.pending > 0;
    const { failure } = this.#store.state;
    if (failure !== null && this.trust.isUsable && !this.loading) this.trust.lost(describeDamage(failure));
    if (now - this.#lastSweep >= SWEEP_EVERY_MS) {
      this.#lastSweep = now;
      this.#proposals.sweep(now, this.#pipeline.unsent);
      if (this.#proposals.hasForwarded && !this.#isElecting) this.#proposals.endRepeatable(this.#soft.leader);
      this.#longReads.sweep(now);
      this.#reads.sweep(now, this.#soft.leader !== null);
      this.#probe(now);
    }
  }

  /**
   * No entry of the current term is known to be committed. A leader that has handed over answers
   * its last writes meanwhile. A member that gives up a silent leader keeps its term (pre-vote).
   */
  get #isElecting(): boolean {
    return this.#store.log.term(this.#core.status().commit) !== this.#term;
  }

  /**
   * Reads through the leader once to prove that this node has caught up: after the answer is
   * applied, its state is as new as the leader's was.
   */
  #probe(now: number): void {
    if (this.#caughtUp || this.#probing || this.loading || this.#soft.leader === null) return;
    if (this.trust.refusal !== null) return;
    this.#probing = true;
    this.#reads.add({
      deadline: now + PROBE_TIMEOUT_MS,
      done: (error) => {
        this.#probing = false;
        this.#caughtUp = error === null && this.#soft.leader !== null && !this.loading;
      },
    });
  }

  /** The next turn has work after a completed write. */
  get needsTurn(): boolean {
    // If one engine has both log and state, the next flush may be due.
    if (!this.#store.state.isApart) return true;
    return this.#applier.pending > 0 || this.#sender.unreachable.size > 0 || this.#core.hasReady();
  }

  /**
   * Runs one turn. May be called at any time. The result must be committed to the store at once.
   */
  turn(): TurnWork {
    const work: TurnWork = { staged: false, sync: false, persisted: [] };
    if (this.#closed) return work;
    const now = this.#env.now();
    this.#core.clock(now);
    for (let round = 0; ; round++) {
      // Entries are applied while the disk works, so a write of this turn begins first.
      if (!work.sync && !this.loading) this.#apply(now);
      const mayAppend = this.#isActingLeader && this.holdsBack === 'nothing';
      if (this.#soft.role !== 'leader' || mayAppend) this.#pipeline.submit(now, this.#soft);
      const token = this.#reads.startRound(now);
      if (token !== null) this.#core.readIndex(token);
      if (!this.#core.hasReady()) break;
      if (round === MAX_READYS_A_TURN) {
        this.#options.wake();
        break;
      }
      this.#handle(this.#core.ready(), work, now);
    }
    for (const peer of this.#sender.unreachable) this.#core.peerUnreachable(peer);
    this.#sender.unreachable.clear();
    if (this.#proposals.hasWaiting) this.#applier.lookAhead(this.#machine, this.#foreseen);
    this.#pipeline.sendAnswers();
    this.#refuseReads();
    if (this.loading) return work;
    // Reads continue after this turn, so they are answered only if it ends between two entries.
    if (!this.#machine.isApplying) this.#reads.applied(this.#machine.appliedIndex);
    this.#applier.endTurn(this.#machine);
    const flush = this.#installer.isUndecided ? 'none' : this.#flusher.stage(now, work.sync);
    if (flush === 'staged') work.staged = true;
    if (this.#compactor.stage()) work.staged = true;
    if (flush === 'preparing' || this.#applier.canRun) this.#continue();
    return work;
  }

  #apply(now: number): void {
    try {
      this.#applier.apply(this.#machine, now);
    } catch (error) {
      if (!this.damage.isReported(error)) throw error;
      // The entry has needed a damaged record, and is applied in part.
      this.trust.lost(this.trust.mark?.reason ?? error.message);
    }
  }

  /** Ends the reads that were waiting when this member withdrew. */
  #refuseReads(): void {
    const { refusal } = this.trust;
    if (refusal === null) return;
    this.#reads.close(refusal);
    this.#longReads.close(refusal);
  }

  /** Asks for the turn of the next slice. */
  #continue(): void {
    const { slicing } = this.#options;
    if (slicing === undefined) this.#options.wake();
    else this.#env.after(slicing.sliceMs, () => this.#options.wake());
  }

  #handle(ready: Ready, work: TurnWork, now: number): void {
    const { log } = this.#store;
    this.#invariants.checkReady(ready, this.#machine.appliedIndex);
    if (ready.softState !== null) this.#changeRole(ready.softState);
    if (ready.snapshot !== null || ready.restored !== null) this.#install(ready, work);
    if (ready.entries.length > 0) log.append(ready.entries);
    if (ready.hardState !== null) {
      this.#term = ready.hardState.term;
      log.setHardState(ready.hardState);
    }
    if (ready.configurations !== null) {
      log.setConfigurations(ready.configurations);
      this.#options.configurationChanged();
    }
    // A changed commit index alone is not written. It goes with the next write.
    if (ready.mustSync || ready.entries.length > 0 || ready.configurations !== null) work.staged = true;
    work.sync ||= ready.mustSync;
    this.#sender.sendAll(ready.messages);
    const { seq, messagesAfterPersist } = ready;
    const lastIndex = log.lastIndex();
    work.persisted.push(() => {
      this.#invariants.recordSynced(lastIndex);
      this.#core.clock(this.#env.now());
      this.#core.persisted(seq);
      this.#pipeline.stored(lastIndex);
      this.#sender.sendAll(messagesAfterPersist);
    });
    this.#applier.add(ready.committed);
    for (const state of ready.readStates) this.#reads.confirmed(state, now);
    for (const { to, term } of ready.snapshotRequests) this.#sendSnapshot(to, term);
  }

  #sendSnapshot(to: NodeId, term: number): void {
    const { log } = this.#store;
    // A voter never waits, because the majority may depend on it.
    const mustWait = this.#core.status().configuration.learners.includes(to) && !this.#snapshots.admits(to);
    if (mustWait) return this.#core.snapshotSent(to, 0, false);
    if (this.#maySpread) this.damage.opening(() => this.#snapshots.start(to, term, log.firstIndex()));
    if (!this.#maySpread) this.#core.snapshotSent(to, 0, false);
  }

  #changeRole(next: SoftState): void {
    const before = this.#soft;
    this.#soft = next;
    this.#watchesProposals = true;
    if (next.leader === null) this.#caughtUp = false;
    else {
      this.#hasHadLeader = true;
      this.leaderlessError = null;
    }
    if (next.leader !== before.leader) this.#reads.restartRound();
    if (before.role === 'leader' && next.role !== 'leader') this.#snapshots.stopSending();
    this.#pipeline.roleChanged(next, before.leader);
    this.#probe(this.#env.now());
    this.#options.softStateChanged(next);
  }

  #entryApplied({ index, term }: Entry, result: CommandResult | null): void {
    this.#options.entryApplied?.(this.#machine);
    if (this.#soft.role === 'leader') this.#pipeline.entryApplied(result);
    if (!this.#proposals.hasWaiting && this.#proposals.placedCount === 0) return;
    // Proposals wait for room by an estimate. If the keys have grown since then, the estimate is
    // too low, and the results that nobody reads must not add up.
    const isDropped = result !== null && this.budget.isOverrun && answerBytesOf(result) > SMALL_ANSWER_BYTES;
    this.#proposals.applied(index, term, isDropped ? outcomeUnknown('the node has no memory for the answer') : result);
    // A state that may be wrong answers nobody. The leader's answer follows.
    if (this.#proposals.placedCount > 0 && !isDropped && this.#maySpread)
      this.#proposals.answerPlaced(index, term, result);
  }

  readonly #foreseen = ({ index, term }: Entry, result: CommandResult): void =>
    this.#proposals.foreseen(index, term, result);

  #entriesApplied(effects: readonly Effect[], now: number): void {
    const { appliedIndex, configuration } = this.#machine;
    this.#invariants.checkApplied(appliedIndex);
    this.#core.applied(appliedIndex);
    if (this.#soft.role === 'leader') this.#pipeline.applied(appliedIndex, effects, now);
    this.#options.applied(effects, now);
    if (configuration === this.#configuration) return;
    this.#configuration = configuration;
    this.#options.configurationChanged();
  }

  // Snapshots.

  #describe(index: number): SnapshotMeta {
    const term = this.#store.log.term(index);
    invariant(term !== undefined, `the log does not know the term of applied index ${index}`);
    return { index, term, configuration: this.#core.configurationAt(index) };
  }

  #install(ready: Ready, work: TurnWork): void {
    work.persisted.push(this.#installer.install(ready));
    this.#caughtUp = false;
    this.#flusher.reset();
    this.#applier.reset();
    // The heap may have no room for two states. Reads of keys wait for the new one anyway.
    this.#machine.release();
    work.staged = true;
    work.sync = true;
  }

  #loaded(machine: Machine): void {
    const { appliedIndex, appliedTerm } = machine;
    this.#machine = machine;
    this.#configuration = machine.configuration;
    this.#core.applied(appliedIndex);
    this.#proposals.snapshotInstalled(appliedIndex, appliedTerm);
    // A repair may cover the last batch of a leader, for which the next batch waits.
    if (this.#soft.role === 'leader') this.#pipeline.applied(appliedIndex, [], this.#env.now());
    this.#options.stateReplaced();
    this.#options.configurationChanged();
    this.#options.wake();
  }

  /** Runs an input of the core. A turn follows at once, and has the core's decision. */
  #input(action: () => void): void {
    this.#guard(action);
    this.#options.wake();
  }

  #guard(action: () => void): void {
    this.#options.beforeInput();
    try {
      action();
    } catch (error) {
      this.#options.failed(error);
    }
  }

  /** Drops a received snapshot that the core has refused. The loop calls this after each turn. */
  afterTurn(): void {
    this.#installer.afterTurn();
  }

  /** Ends all pending proposals and reads. The store drops staged operations. */
  close(error: KvorumError): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#proposals.close(error);
    this.#reads.close(error);
    this.#longReads.close(error);
    this.#snapshots.close();
    this.#installer.close();
  }
}
