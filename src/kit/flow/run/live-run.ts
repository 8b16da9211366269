/**
 * A run in the memory of its owner. The function of the flow runs from its start, and gets the
 * results that the journal has. A new result is in the journal before the next step begins, because
 * a replay must take the same path.
 *
 * Invariant: as long as a run does more than wait, one of its timers in the cluster is due. So the
 * next owner of the shard continues the run, and need not read the runs that wait.
 */
import type { Shard } from '../../../client/index.ts';
import { Backoff } from '../../../client/calls/backoff.ts';
import { pause } from '../../../client/environment.ts';
import { KvorumError } from '../../../errors.ts';
import { runInContext } from '../../calls/call-context.ts';
import { ownCopy } from '../../own-copy.ts';
import type { StepOutcome } from './attempts.ts';
import { RunConclusion } from './end/run-conclusion.ts';
import { Journal } from './journal.ts';
import { JournalWriter } from './journal-writer.ts';
import { RunRepairs } from '../repair/run-repairs.ts';
import { Replay } from './replay/replay.ts';
import type { ResultOrder } from './replay/result-order.ts';
import { RunHold } from './replay/run-hold.ts';
import { RunAttempts } from './run-attempts.ts';
import { RunCalls } from './run-calls.ts';
import { RunDriver } from './run-driver.ts';
import { RunHandle } from './run-handle.ts';
import type { DeclaredFlow, DeclaredStep, FailedRun, OwnedRun, RunAttemptOptions, RunOwner } from './run-types.ts';
import { RunWaits } from './waits/run-waits.ts';

export class LiveRun implements OwnedRun, FailedRun {
  readonly flow: DeclaredFlow;
  readonly id: string;
  readonly shard: Shard;
  /** Resolves when the run has left the memory, and no step of it runs any more. */
  readonly left: Promise<void>;
  readonly repairs: RunRepairs;
  readonly #setLeft: () => void;
  readonly #owner: RunOwner;
  readonly #createdAt: number;
  readonly #key: string;
  #journal: Journal | null = null;
  readonly #waits: RunWaits;
  readonly #writer: JournalWriter;
  readonly #calls: RunCalls;
  readonly #attempts: RunAttempts;
  readonly #hold: RunHold;
  readonly #driver: RunDriver;
  readonly #conclusion: RunConclusion;
  #startedReplay: Replay | null = null;
  /** Revision at which the journal was read. */
  readAt = 0;
  /** Revision of the last decision of an operator. */
  #decidedAt = 0;
  /** The run has left the memory during a step. */
  hasOpenStep = false;
  #hasLeft = false;

  constructor(owner: RunOwner, flow: DeclaredFlow, id: string, timers: Iterable<string>) {
    this.#owner = owner;
    this.#createdAt = owner.context.environment.wallNow();
    this.flow = flow;
    this.id = id;
    this.shard = owner.shard;
    this.#key = owner.context.keys.run(flow.name, id);
    const { promise, resolve } = Promise.withResolvers<void>();
    this.left = promise;
    this.#setLeft = resolve;
    const isEnding = (): boolean => this.hasOutcome || this.#journal?.record.failure !== undefined;
    this.#writer = new JournalWriter(owner, isEnding, () => this.leave());
    this.#waits = new RunWaits(owner, this, timers, this.#writer);
    this.#calls = new RunCalls(owner, this, this.#waits, {
      check: () => this.#driver.check(),
      stepBegins: () => this.#driver.stepBegins(),
      moved: () => this.#moved(),
      tryUndo: () => this.#conclusion.beginUndo(false),
      halt: (reason) => this.#conclusion.halt(reason),
    });
    this.repairs = new RunRepairs(owner, this, this.#key, {
      check: () => this.#driver.check(),
      cancel: (error, isStill) => this.#conclusion.cancel(error, isStill),
      tryUndo: () => this.#conclusion.beginUndo(false),
    });
    this.#hold = new RunHold(owner, this);
    this.#driver = new RunDriver(owner, this, { calls: this.#calls, waits: this.#waits, hold: this.#hold });
    this.#conclusion = new RunConclusion(owner, this, {
      calls: this.#calls,
      waits: this.#waits,
      hold: this.#hold,
      writer: this.#writer,
      onEarlyReturn: () => this.#driver.check(),
    });
    this.#attempts = new RunAttempts(owner, this, () => {
      if (this.#hasLeft) this.#setLeft();
    });
  }

  get journal(): Journal {
    if (this.#journal === null) throw new KvorumError('ERR_INVARIANT', 'the run has no journal yet');
    return this.#journal;
  }

  get replay(): Replay {
    if (this.#startedReplay === null) throw new KvorumError('ERR_INVARIANT', 'the run has no journal yet');
    return this.#startedReplay;
  }

  get order(): ResultOrder {
    return this.replay.order;
  }

  get unused(): readonly string[] {
    return this.replay.unused;
  }

  get hasNewDecision(): boolean {
    return this.#decidedAt > this.readAt;
  }

  get steps(): ReadonlyMap<string, DeclaredStep> {
    return this.#calls.steps;
  }

  get openSteps(): readonly string[] {
    return this.#calls.openSteps;
  }

  /** The function has asked for every step that an earlier owner may have begun. */
  get isAtRest(): boolean {
    if (!this.replay.isComplete || !this.order.isComplete) return false;
    // Without a due timer, the earlier owner has only waited.
    return !this.isTakenOver || (!this.#waits.isEmpty && !this.#waits.hasDueTimer);
  }

  get isSignalUsed(): boolean {
    return this.#calls.isSignalUsed;
  }

  get isLoaded(): boolean {
    return this.#journal !== null;
  }

  get runsForward(): boolean {
    return this.#conclusion.runsForward;
  }

  get hasReturned(): boolean {
    return this.#conclusion.hasReturned;
  }

  get hasOutcome(): boolean {
    return this.#conclusion.hasOutcome;
  }

  get isEnding(): boolean {
    return this.#conclusion.isEnding;
  }

  get hasLeft(): boolean {
    return this.#hasLeft;
  }

  get isStuck(): boolean {
    return this.#journal?.record.stuck !== undefined;
  }

  /** Time of the last result, also of earlier owners, in milliseconds since 1970. */
  get progressAt(): number {
    return this.#journal?.progressAt ?? this.#createdAt;
  }

  get timers(): ReadonlySet<string> {
    return this.#waits.timers;
  }

  /** Reads the journal and calls the function of the flow. Never rejects. */
  async begin(): Promise<void> {
    const { context, transaction, stopping } = this.#owner;
    const journal = await this.#read();
    if (journal === null || stopping.aborted) {
      this.leave();
      return;
    }
    this.#journal = journal;
    this.#writer.journal = journal;
    this.#waits.loaded();
    const { record } = this.journal;
    const { stuck, ...unstuck } = record;
    if (stuck !== undefined) this.journal.record = unstuck;
    const { environment } = context;
    this.#startedReplay = new Replay(journal, {
      removed: this.flow.removed,
      environment,
      onStill: () => this.#driver.check(),
    });
    this.repairs.begin(stuck !== undefined);
    if (record.failure !== undefined) {
      this.#conclusion.limitReplay();
      this.#conclusion.beginUndo(false);
    }
    const handle = new RunHandle(
      this.#calls,
      transaction && ((work, keys) => transaction(work, { ...keys, shard: this.shard })),
    );
    const call = async (): Promise<unknown> => {
      this.#calls.start();
      return this.flow.work(handle, ownCopy(record.input));
    };
    void runInContext({ trace: record.trace, signal: this.shard.signal }, call).then(
      (result) => this.#conclusion.returned({ result }, handle),
      (error: unknown) => this.#conclusion.returned({ error }, handle),
    );
    this.#driver.check();
  }

  wake(timer: string | null, messageRevision: number): void {
    this.#waits.wake(timer, messageRevision);
    this.#driver.check();
  }

  /** An operator has decided something for the run at this revision. `wake` follows. */
  decided(revision: number): void {
    this.#decidedAt = Math.max(this.#decidedAt, revision);
  }

  /** Begins nothing new. See `left`. */
  stop(): void {
    if (this.#journal === null) return;
    this.#journal.handedOver();
    void this.save();
    this.#driver.check();
  }

  leave(): void {
    this.#hasLeft = true;
    if (this.#calls.hasOpenStep) this.hasOpenStep = true;
    this.#driver.stop();
    this.#startedReplay?.stop();
    this.repairs.stop();
    if (!this.#attempts.isRunning) this.#setLeft();
  }

  now(): number {
    return Math.floor(this.#owner.context.environment.wallNow());
  }

  report(error: unknown): void {
    this.#owner.context.report(error, { part: `flow ${this.flow.name}`, key: this.id });
  }

  attempt(name: string, work: DeclaredStep['work'], options: RunAttemptOptions): Promise<StepOutcome | null> {
    return this.#attempts.call(name, work, options);
  }

  async save(): Promise<boolean> {
    return (await this.#writer.save()) && !this.#hasLeft;
  }

  /** Like `save`, before the run does more than wait. */
  async saveActive(): Promise<boolean> {
    const operations = this.#waits.keepDue();
    return (operations.length === 0 || (await this.#writer.write(operations))) && (await this.save());
  }

  /** Resolves with null if the run does not exist, or the owner has to stop. */
  async #read(): Promise<Journal | null> {
    const { context, stopping } = this.#owner;
    const backoff = new Backoff(context.environment);
    while (!stopping.aborted) {
      try {
        const { wakes } = this.#waits;
        const { journal, revision } = await this.#owner.load(this, () => Journal.read(context.client, this.#key));
        this.#waits.read(revision);
        this.readAt = revision;
        if (this.repairs.hasRequests) await this.repairs.read(journal, revision);
        if (journal !== null) return journal;
        const isRemoved = await this.#owner.removeTimers(this);
        if (isRemoved && wakes === this.#waits.wakes) {
          this.leave();
          return null;
        }
        // A run of this id has started meanwhile.
        await pause(context.environment, backoff.next(), stopping);
      } catch (error) {
        if (!stopping.aborted) this.report(error);
        await pause(context.environment, backoff.next(), stopping);
      }
    }
    return null;
  }

  /** An earlier owner may have begun the same step or undo. */
  get isTakenOver(): boolean {
    return !this.#calls.hasNewResult && !this.#owner.isFirst(this);
  }

  #moved(): void {
    this.replay.moved();
    this.repairs.moved();
    this.#hold.release();
  }

  beforeMessage(): void {
    this.#calls.beforeMessage();
  }

  async turn(name: string): Promise<void> {
    const turn = this.order.turn(name);
    this.#driver.check();
    await turn;
    this.#moved();
  }
}
