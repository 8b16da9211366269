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
import { Journal } from './journal.ts';
import { JournalWriter } from './journal-writer.ts';
import { storedValue } from '../records.ts';
import { RunRepairs } from '../repair/run-repairs.ts';
import { Replay, REPLAY_MS } from './replay/replay.ts';
import type { ResultOrder } from './replay/result-order.ts';
import { RunHold } from './replay/run-hold.ts';
import { RunAttempts } from './run-attempts.ts';
import { RunCalls } from './run-calls.ts';
import { RunEnd } from './run-end.ts';
import type { RunOutcome } from './run-end.ts';
import { RunHandle } from './run-handle.ts';
import type { DeclaredFlow, DeclaredStep, FailedRun, OwnedRun, RunAttemptOptions, RunOwner } from './run-types.ts';
import { RunWaits } from './waits/run-waits.ts';
import { messageOf, restoredError, storedError } from '../stored-error.ts';
import { missingUndo, undoneSteps, undoSteps } from './undo.ts';

type Outcome = { readonly result: unknown } | { readonly error: unknown };

/** Time that the replay of a failed run may take to reach all steps that have an undo. */
const FAILED_REPLAY_MS = 2 * REPLAY_MS;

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
  readonly #ending: RunEnd;
  #startedReplay: Replay | null = null;
  /** Revisions at which the journal was read, and of the last decision of an operator. */
  #readAt = 0;
  #decidedAt = 0;
  /** The run has left the memory during a step. */
  hasOpenStep = false;
  /** The function has returned or thrown. `#outcome` follows when the replay has ended. */
  hasReturned = false;
  #outcome: Outcome | null = null;
  /** The run has decided how it ends, and a cancel comes too late. */
  isEnding = false;
  /** Error with which the function has failed. Null if an earlier owner had it. */
  #failure: unknown = null;
  #isUndoing = false;
  #isBusy = false;
  /** Something has happened while the run was busy. */
  #isCheckDue = false;
  #hasLeft = false;
  #cancelCheck: (() => void) | null = null;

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
    const isEnding = (): boolean => this.#outcome !== null || this.#journal?.record.failure !== undefined;
    this.#writer = new JournalWriter(owner, isEnding, () => this.leave());
    this.#waits = new RunWaits(owner, this, timers, this.#writer);
    this.#calls = new RunCalls(owner, this, this.#waits, {
      check: () => this.#check(),
      moved: () => this.#moved(),
      tryUndo: () => this.#beginUndo(false),
      halt: (reason) => this.#halt(reason),
    });
    this.repairs = new RunRepairs(owner, this, this.#key, {
      check: () => this.#check(),
      cancel: (error, isStill) => void this.#contain(this.#cancel(error, isStill)),
      tryUndo: () => this.#beginUndo(false),
    });
    this.#hold = new RunHold(owner, this);
    this.#ending = new RunEnd(owner, this, this.#waits, this.#writer);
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
    return this.#decidedAt > this.#readAt;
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

  get hasOutcome(): boolean {
    return this.#outcome !== null;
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
      onStill: () => this.#check(),
    });
    this.repairs.begin(stuck !== undefined);
    if (record.failure !== undefined) {
      environment.after(FAILED_REPLAY_MS, () => this.#beginUndo(true), true);
      this.#beginUndo(false);
    }
    const handle = new RunHandle(
      this.#calls,
      transaction && ((work, keys) => transaction(work, { ...keys, shard: this.shard })),
    );
    const call = async (): Promise<unknown> => {
      this.#calls.start();
      return this.flow.work(handle, ownCopy(record.input));
    };
    const called = runInContext({ trace: record.trace, signal: this.shard.signal }, call).then(
      (result) => this.#end({ result }, handle),
      (error: unknown) => this.#end({ error }, handle),
    );
    void this.#contain(called);
    this.#check();
  }

  wake(timer: string | null, messageRevision: number): void {
    this.#waits.wake(timer, messageRevision);
    this.#check();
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
    this.#check();
  }

  leave(): void {
    this.#hasLeft = true;
    if (this.#calls.hasOpenStep) this.hasOpenStep = true;
    this.#cancelCheck?.();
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
        this.#readAt = revision;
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
    this.#check();
    await turn;
    this.#moved();
  }

  /** Looks for something to do when the function has reacted to its last result. */
  #check(): void {
    if (this.#hasLeft || this.#cancelCheck !== null) return;
    this.#cancelCheck = this.#owner.context.environment.after(0, () => {
      this.#cancelCheck = null;
      if (this.#hasLeft || this.#journal === null) return;
      if (this.order.quiet()) this.#check();
      else if (this.#isBusy) this.#isCheckDue = true;
      else if (this.#runsForward || this.repairs.hasRequests) void this.#advance();
    });
  }

  get #runsForward(): boolean {
    return this.#outcome === null && !this.#isUndoing;
  }

  async #advance(): Promise<void> {
    this.#isBusy = true;
    this.#isCheckDue = false;
    try {
      if (await this.#advanceOnce()) this.#isCheckDue = true;
    } catch (error) {
      this.report(error);
      this.#owner.wakeAt(this.#owner.context.environment.wallNow() + 1000, this);
    } finally {
      this.#isBusy = false;
      if (this.#isCheckDue) this.#check();
    }
  }

  /** Returns whether there may be more to do. */
  async #advanceOnce(): Promise<boolean> {
    if (this.repairs.hasRequests && !this.#owner.stopping.aborted) {
      await this.repairs.read(this.journal, this.#readAt);
      this.repairs.advance();
      if (!(await this.save())) return false;
    }
    if (!this.#runsForward) return false;
    if (this.#owner.stopping.aborted) {
      if (!this.#calls.hasOpenStep && (await this.save())) this.leave();
      return false;
    }
    const state = this.replay.advance(this.#calls.hasOpenStep);
    if (this.repairs.isCancelDue || this.journal.record.isCancelled === true) return false;
    if (typeof state === 'object') await this.#hold.hold(state.held);
    if (state !== 'free') return false;
    if (await this.#waits.advance(this.#calls.hasOpenStep)) return true;
    if (!this.#calls.hasOpenStep && !this.#waits.isEmpty) {
      this.journal.survived();
      return await this.#waits.save();
    }
    await this.save();
    return false;
  }

  /** The function of the flow has returned or thrown. */
  async #end(outcome: Outcome, handle: RunHandle): Promise<void> {
    this.hasReturned = true;
    if (!this.replay.isComplete) {
      if (this.#hasLeft) this.#owner.resume(this);
      this.#check();
      await this.replay.beforeEnd();
    }
    this.#outcome = outcome;
    if (this.#hasLeft) this.#owner.resume(this);
    if (this.#hasLeft) return;
    if (this.#calls.hasOpenStep) await this.#calls.stepsEnded();
    if (this.#hasLeft) return;
    if (this.#calls.isInterrupted) {
      if (await this.save()) this.leave();
      return;
    }
    this.repairs.beforeEnd();
    this.isEnding = true;
    if (this.journal.record.failure !== undefined) {
      this.#beginUndo(true);
      return;
    }
    const { next } = this.#calls;
    const isComplete = next !== null || 'result' in outcome;
    const ignored = isComplete && handle.ignored.length > 0 ? await this.#ignoredFailure(handle) : null;
    if (ignored === null && next !== null) {
      await this.#ending.continueAsNew(next.state);
      return;
    }
    const end = ignored ?? ('error' in outcome ? outcome : resultOfRun(outcome.result));
    if (!('error' in end) || undoneSteps(this.journal.entries).length === 0) await this.#ending.finish(end);
    else if (this.#owner.stopping.aborted) {
      if (await this.save()) this.leave();
    } else {
      this.#failure = end.error;
      this.journal.record = { ...this.journal.record, failure: storedError(end.error) };
      if (await this.saveActive()) this.#beginUndo(true);
    }
  }

  /**
   * Makes the cancel the failure of the run, so that a replay begins no further step. The function
   * stops where it is, as in a handoff: a rejection in a branch that nothing awaits would end the
   * process. `isStill`: the function asks for no further step.
   */
  async #cancel(error: Error, isStill: boolean): Promise<void> {
    this.#calls.cancel(error);
    this.#hold.release();
    this.#failure = error;
    this.journal.record = { ...this.journal.record, failure: storedError(error), isCancelled: true };
    if (!(await this.saveActive())) return;
    this.#waits.cancel(error, (key) => this.repairs.isAttempting(key));
    if (this.#calls.hasOpenStep) await this.#calls.stepsEnded();
    if (!isStill) this.#owner.context.environment.after(FAILED_REPLAY_MS, () => this.#beginUndo(true), true);
    this.#beginUndo(isStill);
  }

  /** Failure of a step without `await`, which would be lost. Null if there is none. */
  async #ignoredFailure({ ignored }: RunHandle): Promise<{ readonly error: unknown } | null> {
    // The outcome of the last step arrives in this turn of the event loop.
    await new Promise<void>((resolve) => this.#owner.context.environment.after(0, resolve));
    return ignored.find(({ failure }) => failure !== null)?.failure ?? null;
  }

  /** `isComplete`: the function has no more steps to begin. */
  #beginUndo(isComplete: boolean): void {
    if (isComplete && missingUndo(this.journal.entries, this.steps) !== null) this.repairs.beforeMissingUndo();
    if (this.#isUndoing || this.#hasLeft || this.#calls.hasOpenStep || this.#calls.isInterrupted) return;
    const reason = missingUndo(this.journal.entries, this.steps);
    if (reason !== null) {
      this.#isUndoing = isComplete;
      if (isComplete) void this.#contain(this.#halt(reason));
      return;
    }
    this.#isUndoing = true;
    void this.#contain(this.#undo());
  }

  async #undo(): Promise<void> {
    // The cancel may not be stored yet.
    if (this.journal.record.isCancelled === true && !(await this.save())) return;
    const isDone = await undoSteps(this);
    const { failure } = this.journal.record;
    if (isDone) await this.#ending.finish({ error: restoredError(failure!, this.#failure) });
    else if (await this.save()) this.leave();
  }

  /** The run waits for another version of the code, on another instance. */
  async #halt(reason: string, cause?: unknown): Promise<void> {
    this.journal.record = { ...this.journal.record, stuck: reason };
    this.repairs.refuseAll(reason);
    this.report(new KvorumError('ERR_RUN_STUCK', `the run is stuck: ${reason}`, { cause }));
    await this.save();
    this.leave();
  }

  /** An unexpected error of `work` halts only this run. Never rejects. */
  async #contain(work: Promise<void>): Promise<void> {
    try {
      await work;
    } catch (error) {
      await this.#halt(`unexpected error: ${messageOf(error)}`, error);
    }
  }
}

function resultOfRun(result: unknown): RunOutcome {
  try {
    return storedValue('the result of the run', result);
  } catch (error) {
    return { error };
  }
}
