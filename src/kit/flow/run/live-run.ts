/**
 * A run in the memory of its owner. The function of the flow runs from its start, and gets the
 * results that the journal has. A new result is in the journal before the next step begins, because
 * a replay must take the same path.
 *
 * Invariant: as long as a run does more than wait, one of its timers in the cluster is due. So the
 * next owner of the shard continues the run, and need not read the runs that wait.
 */
import { del, delPrefix } from '../../../client/index.ts';
import type { Shard } from '../../../client/index.ts';
import { Backoff } from '../../../client/calls/backoff.ts';
import { pause } from '../../../client/environment.ts';
import { KvorumError } from '../../../errors.ts';
import { runInContext } from '../../calls/call-context.ts';
import { withPlaceholders } from '../../json.ts';
import { ownCopy } from '../../own-copy.ts';
import type { StepOutcome } from './attempts.ts';
import { Journal } from './journal.ts';
import { JournalWriter } from './journal-writer.ts';
import { MAX_STEPS, resultName, RUN_FORMAT, storedValue } from '../records.ts';
import type { JournalEntry, StoredValue } from '../records.ts';
import { ResultOrder } from './result-order.ts';
import { nextRunId, runIdAfter } from '../run-id.ts';
import { RunAttempts } from './run-attempts.ts';
import { hasCaller } from './run-caller.ts';
import { RunHandle } from './run-handle.ts';
import type {
  CalledRun,
  DeclaredFlow,
  DeclaredStep,
  FailedRun,
  OwnedRun,
  RunAttemptOptions,
  RunOwner,
  WaitRequest,
} from './run-types.ts';
import { RunWaits } from './waits/run-waits.ts';
import type { WaitPromise } from './waits/wait-races.ts';
import { messageOf, restoredError, storedError, withUnknownOutcome } from '../stored-error.ts';
import { keyFields } from './step-key.ts';
import { undoneSteps, undoSteps } from './undo.ts';

type Outcome = { readonly result: unknown } | { readonly error: unknown };

/** Time that the replay of a failed run may take to reach all steps that have an undo. */
const REPLAY_MS = 10_000;

export class LiveRun implements OwnedRun, CalledRun, FailedRun {
  readonly flow: DeclaredFlow;
  readonly id: string;
  readonly shard: Shard;
  /** Steps that the function has begun. */
  readonly steps = new Map<string, DeclaredStep>();
  /** Resolves when the run has left the memory, and no step of it runs any more. */
  readonly left: Promise<void>;
  readonly #setLeft: () => void;
  readonly #owner: RunOwner;
  readonly #createdAt: number;
  readonly #key: string;
  readonly #names = new Set<string>();
  #journal: Journal | null = null;
  readonly #waits: RunWaits;
  readonly #writer: JournalWriter;
  readonly #attempts: RunAttempts;
  order = new ResultOrder([]);
  isSignalUsed = false;
  /** Number of steps whose result is not in the journal yet. */
  #open = 0;
  /** The run has left the memory during a step. */
  hasOpenStep = false;
  #onStepsEnded: (() => void) | null = null;
  /** A step has to run again, at the next owner of the shard. */
  #isInterrupted = false;
  #outcome: Outcome | null = null;
  /** Error with which the function has failed. Null if an earlier owner had it. */
  #failure: unknown = null;
  #next: { readonly state: unknown } | null = null;
  /** The function has got a result that no earlier owner had. */
  #hasNewResult = false;
  /** Number of messages that the function has got. */
  #messages = 0;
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
    this.#attempts = new RunAttempts(owner, this, () => {
      if (this.#hasLeft) this.#setLeft();
    });
  }

  get journal(): Journal {
    if (this.#journal === null) throw new KvorumError('ERR_INVARIANT', 'the run has no journal yet');
    return this.#journal;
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
    this.order = new ResultOrder(this.journal.entries);
    if (record.failure !== undefined) {
      context.environment.after(REPLAY_MS, () => this.#beginUndo(true), true);
      this.#beginUndo(false);
    }
    const handle = new RunHandle(this, transaction);
    const call = async (): Promise<unknown> => this.flow.work(handle, ownCopy(record.input));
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

  /** Begins nothing new. See `left`. */
  stop(): void {
    if (this.#journal === null) return;
    this.#journal.handedOver();
    void this.save();
    this.#check();
  }

  leave(): void {
    this.#hasLeft = true;
    if (this.#open > 0) this.hasOpenStep = true;
    this.#cancelCheck?.();
    if (!this.#attempts.isRunning) this.#setLeft();
  }

  now(): number {
    return Math.floor(this.#owner.context.environment.wallNow());
  }

  report(error: unknown): void {
    this.#owner.context.report(error, { part: `flow ${this.flow.name}`, key: this.id });
  }

  async perform(name: string, type: 'step' | 'tx', step: DeclaredStep): Promise<unknown> {
    // The function has ended, and a branch of it goes on. Nothing would undo its steps.
    if (this.#outcome !== null) return forever();
    this.#beginCall(name);
    this.steps.set(name, step);
    const stored = this.journal.entries.get(name);
    if (stored?.order !== undefined && stored.type !== type) return this.#contradict(name, type, stored.type);
    if (this.journal.record.failure !== undefined) this.#beginUndo(false);
    if (stored?.order !== undefined) {
      await this.turn(name);
      this.#waits.races.ended(name);
      return valueOf(name, stored);
    }
    if (!this.#mayBegin) return forever();
    this.#open++;
    const fields = keyFields(this.#owner.context.service, this, name, { type, messages: this.#messages });
    // An earlier owner stored all results before it began a step.
    const isRepetition = this.isTakenOver;
    // The step may use all results before it, and a replay must not give it others.
    const isReady = await this.#saveActive();
    const started = this.journal.nextStarted();
    const { at = this.now(), attempts: earlier = 0 } = stored ?? {};
    const outcome = isReady
      ? await this.attempt(name, step.work, {
          ...{ purpose: 'step', attempts: step.attempts, fields, isRepetition },
          onFailure: ({ isAttempt }) => {
            if (isAttempt) this.#owner.context.metrics.steps.inc({ flow: this.flow.name, result: 'failed' });
          },
          storeFailure: ({ attempts, error }) =>
            this.journal.set(name, { ...fields, at, attempts: earlier + attempts, error }),
        })
      : null;
    if (outcome === null || this.#hasLeft) {
      this.#isInterrupted = true;
      this.#stepEnded();
      return forever();
    }
    const end = this.now();
    await this.turn(name);
    this.#waits.races.ended(name);
    this.#hasNewResult = true;
    const { entry, cause } = this.#record(name, outcome, {
      ...{ ...fields, order: this.journal.nextOrder(), begun: this.order.begun, at, end, started },
      ...(step.undo !== undefined && { undo: outcome.isSettled ? 'open' : 'unknown' }),
    });
    this.#stepEnded();
    return valueOf(name, entry, cause);
  }

  async wait(name: string, request: WaitRequest): Promise<unknown> {
    if (this.#outcome !== null) return forever();
    this.#beginCall(name);
    this.#waits.races.begin(name, request.message);
    const stored = this.journal.entries.get(name);
    if (stored?.order !== undefined) {
      await this.turn(name);
      this.#waits.races.ended(name);
      if (stored.message !== undefined) this.#messages++;
      return valueOf(name, stored) ?? null;
    }
    if (!this.#mayBegin) return forever();
    try {
      return await this.#waits.add(name, request, stored);
    } finally {
      this.#hasNewResult = true;
      if (this.journal.entries.get(name)?.message !== undefined) this.#messages++;
    }
  }

  used(name: string, promise: WaitPromise): void {
    this.#waits.races.used(name, promise);
    // The wait may take a message that it has left alone so far.
    if (this.#hasLeft && this.journal.messages.length > 0) this.#owner.resume(this);
    this.#check();
  }

  continueWith(state: unknown): void {
    this.#next = { state };
  }

  attempt(name: string, work: DeclaredStep['work'], options: RunAttemptOptions): Promise<StepOutcome | null> {
    return this.#attempts.call(name, work, options);
  }

  async save(): Promise<boolean> {
    return (await this.#writer.save()) && !this.#hasLeft;
  }

  /** Like `save`, before the run does more than wait. */
  async #saveActive(): Promise<boolean> {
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
    return !this.#hasNewResult && !this.#owner.isFirst(this);
  }

  get #mayBegin(): boolean {
    return !this.#owner.stopping.aborted && !this.#hasLeft && this.journal.record.failure === undefined;
  }

  #beginCall(name: string): void {
    if (this.#names.has(name)) {
      throw new KvorumError(
        'ERR_INVALID_ARGUMENT',
        `the run has used the name ${decodeURIComponent(name)} before: in a loop, add the id of the item`,
      );
    }
    if (this.#names.size >= MAX_STEPS) {
      throw new KvorumError(
        'ERR_TOO_LARGE',
        `the run has more than ${MAX_STEPS} steps: continue with run.continueAsNew(state)`,
        { details: { limit: MAX_STEPS } },
      );
    }
    this.#names.add(name);
    if (this.#hasLeft) this.#owner.resume(this);
    this.order.begin();
    this.#check();
  }

  async turn(name: string): Promise<void> {
    const turn = this.order.turn(name);
    this.#check();
    await turn;
  }

  /** Puts the outcome of a step into the journal, or the reason why it cannot be stored. */
  #record(
    name: string,
    outcome: StepOutcome,
    fields: JournalEntry,
  ): { readonly entry: JournalEntry; readonly cause?: unknown } {
    this.shard.countWork();
    let cause: unknown;
    if ('error' in outcome) cause = outcome.error;
    else {
      this.#owner.context.metrics.steps.inc({ flow: this.flow.name, result: 'completed' });
      try {
        const entry = { ...fields, ...outcome.value };
        this.journal.set(name, entry);
        return { entry };
      } catch (error) {
        cause = error;
      }
    }
    const error = storedError(cause);
    // The database knows the outcome of a transaction.
    const isKnown = fields.type === 'tx' || outcome.isSettled;
    const entry = { ...fields, error: isKnown ? error : withUnknownOutcome(error) };
    this.journal.set(name, entry);
    return { entry, cause };
  }

  #stepEnded(): void {
    this.#open--;
    this.#check();
    if (this.#open === 0) this.#onStepsEnded?.();
  }

  /** Looks for something to do when the function has reacted to its last result. */
  #check(): void {
    if (this.#hasLeft || this.#cancelCheck !== null) return;
    this.#cancelCheck = this.#owner.context.environment.after(0, () => {
      this.#cancelCheck = null;
      if (this.#hasLeft || this.#journal === null) return;
      if (this.order.quiet()) this.#check();
      else if (this.#isBusy) this.#isCheckDue = true;
      else if (this.#outcome === null && !this.#isUndoing) void this.#advance();
    });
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
    if (this.#owner.stopping.aborted) {
      if (this.#open === 0 && (await this.save())) this.leave();
      return false;
    }
    if (await this.#waits.advance(this.#open > 0)) return true;
    if (this.#open === 0 && !this.#waits.isEmpty) {
      this.journal.survived();
      return await this.#waits.save();
    }
    await this.save();
    return false;
  }

  /** The function of the flow has returned or thrown. */
  async #end(outcome: Outcome, handle: RunHandle): Promise<void> {
    this.#outcome = outcome;
    if (this.#hasLeft) this.#owner.resume(this);
    if (this.#hasLeft) return;
    if (this.#open > 0) await new Promise<void>((resolve) => (this.#onStepsEnded = resolve));
    if (this.#hasLeft) return;
    if (this.#isInterrupted) {
      if (await this.save()) this.leave();
      return;
    }
    if (this.journal.record.failure !== undefined) {
      this.#beginUndo(true);
      return;
    }
    const isComplete = this.#next !== null || 'result' in outcome;
    const ignored = isComplete && handle.ignored.length > 0 ? await this.#ignoredFailure(handle) : null;
    if (ignored === null && this.#next !== null) {
      await this.#continueAsNew(this.#next.state);
      return;
    }
    const end = ignored ?? ('error' in outcome ? outcome : resultOfRun(outcome.result));
    if (!('error' in end) || undoneSteps(this.journal).length === 0) await this.#finish(end);
    else if (this.#owner.stopping.aborted) {
      if (await this.save()) this.leave();
    } else {
      this.#failure = end.error;
      this.journal.record = { ...this.journal.record, failure: storedError(end.error) };
      if (await this.#saveActive()) this.#beginUndo(true);
    }
  }

  /** Failure of a step without `await`, which would be lost. Null if there is none. */
  async #ignoredFailure({ ignored }: RunHandle): Promise<{ readonly error: unknown } | null> {
    // The outcome of the last step arrives in this turn of the event loop.
    await new Promise<void>((resolve) => this.#owner.context.environment.after(0, resolve));
    return ignored.find(({ failure }) => failure !== null)?.failure ?? null;
  }

  /** `isComplete`: the function has no more steps to begin. */
  #beginUndo(isComplete: boolean): void {
    if (this.#isUndoing || this.#hasLeft) return;
    const removed = undoneSteps(this.journal).find(([name]) => this.steps.get(name)?.undo === undefined);
    if (removed !== undefined) {
      const name = decodeURIComponent(removed[0]);
      this.#isUndoing = isComplete;
      if (isComplete)
        void this.#contain(this.#halt(`the run has failed, and the code has no undo for its step ${name} any more`));
      return;
    }
    this.#isUndoing = true;
    void this.#contain(this.#undo());
  }

  async #undo(): Promise<void> {
    const isDone = await undoSteps(this);
    const { failure } = this.journal.record;
    if (isDone) await this.#finish({ error: restoredError(failure!, this.#failure) });
    else if (await this.save()) this.leave();
  }

  async #finish(outcome: StoredValue | { readonly error: unknown }): Promise<void> {
    const { context } = this.#owner;
    const { record } = this.journal;
    const isAwaited = this.#owner.isAwaited(this) || ('error' in outcome && (await this.#hasCaller()));
    const value = 'error' in outcome ? { error: storedError(outcome.error) } : outcome;
    const operations = [delPrefix(this.#key), ...this.#waits.oldTimers(null).map((key) => del(key))];
    await this.#writer.close();
    if (this.#hasLeft) return;
    const isWritten = await this.#owner.finish(
      this,
      { run: record.run, ...value, at: Math.round(context.environment.wallNow()) },
      operations,
    );
    const result = 'error' in outcome ? 'failed' : 'completed';
    if (isWritten) context.metrics.runs.inc({ flow: this.flow.name, result });
    if (isWritten && 'error' in outcome && !isAwaited) this.#reportFailure(outcome.error);
    this.leave();
  }

  /** Whether another instance waits for the result. */
  async #hasCaller(): Promise<boolean> {
    const run = { flow: this.flow.name, id: this.id };
    return await hasCaller(this.#owner.context, run, this.journal.record);
  }

  /** The run has ended with an error that no caller gets. */
  #reportFailure(error: unknown): void {
    const step = this.journal.failedStep(storedError(error));
    const part = `flow ${this.flow.name}${step === null ? '' : `, step ${step}`}`;
    this.#owner.context.report(error, { part, key: this.id });
  }

  async #continueAsNew(state: unknown): Promise<void> {
    await this.#writer.close();
    if (this.#hasLeft) return;
    const { run, trace, awaited } = this.journal.record;
    const record = {
      run: nextRunId(runIdAfter(run, this.journal.messageIds), state),
      format: RUN_FORMAT,
      input: state,
      at: this.now(),
      ...(awaited !== undefined && { awaited }),
      ...(trace !== undefined && { trace }),
    };
    const operations = [...this.journal.restart(record), ...this.#waits.keepDue()];
    // Deletes the results of the steps, so it makes room like an end.
    const isWritten = await this.#owner.write(operations, () => true);
    this.leave();
    if (isWritten) this.#owner.restart(this);
  }

  async #contradict(name: string, asked: string, stored: string): Promise<never> {
    const text = `the journal has ${decodeURIComponent(name)} as a ${stored}, and the code uses it as a ${asked}`;
    await this.#halt(`${text}: give the new one another name`);
    return forever();
  }

  /** The run waits for another version of the code, on another instance. */
  async #halt(reason: string, cause?: unknown): Promise<void> {
    this.journal.record = { ...this.journal.record, stuck: reason };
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

/** Returns the result of a step or wait as the function gets it, or throws its error. */
function valueOf(name: string, { result, lost, error }: JournalEntry, cause?: unknown): unknown {
  if (error !== undefined) throw restoredError(error, cause);
  return lost === undefined ? ownCopy(result) : withPlaceholders(resultName(name), ownCopy(result), lost);
}

function resultOfRun(result: unknown): StoredValue | { readonly error: unknown } {
  try {
    return storedValue('the result of the run', result);
  } catch (error) {
    return { error };
  }
}

/** The function of a run that has left the memory ends here. */
function forever(): Promise<never> {
  return new Promise(() => undefined);
}
