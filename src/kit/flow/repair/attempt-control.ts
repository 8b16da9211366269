/**
 * AttemptControl makes the attempts of one step or undo wait: for their back-off, for a slot of
 * their run, and for a permit. A repair can hasten or end them.
 */
import type { Shard } from '../../../client/index.ts';
import type { AttemptCalls } from '../../calls/attempt-calls.ts';
import { mergeWrites, type StepScope, type StepWrite } from '../../calls/step-scope.ts';
import type { KitEnvironment } from '../../types.ts';
import type { RunWrite } from '../stored/records.ts';
import type { AttemptOptions, OpenBackOff, StepOutcome } from '../run/attempts/attempt-types.ts';
import type { OwnedRun } from '../run/run-types.ts';
import type { ReceivedRequest } from './repair-inbox.ts';

/**
 * Time for which `settle` waits for the attempt that is under way. Three times the default time
 * limit of `httpClient`. A function that takes longer may never end.
 */
const PATIENCE_MS = 30_000;

/** Time after which an attempt counts as long. A retry cannot hasten it. */
const LONG_ATTEMPT_MS = 2000;

/** Longest key of `once` that a journal stores. The record of a finished run has little room. */
const MAX_ONCE_LENGTH = 512;

export interface ControlledRun extends Pick<OwnedRun, 'flow' | 'id' | 'journal'> {
  readonly service: string;
  readonly mayBeRestored: boolean;
  readonly shard: Pick<Shard, 'signal'>;
  /** Stores that an open step waits for another run. */
  traceStep(name: string): Promise<unknown>;
  /** Records the write of a step or undo in the journal. */
  noteWrite(write: RunWrite): void;
  readonly hasLeft: boolean;
  /** The function of the flow has thrown, so its steps are not retried. */
  readonly isFailing: boolean;
  /** The run may have something to do. */
  check(): void;
  /** See `RunOwner.tryTakeSlot`. */
  tryTakeSlot(isUrgent: boolean): boolean;
  /** The activity of a step or undo has changed. */
  reviewSlot(): void;
}

/**
 * - `working`: needs the slot of its run.
 * - `waiting`: the function of the step is under way, but waits for the kit or has given up its
 *   slot.
 * - `pausing`: no function is under way.
 */
export type Activity = 'working' | 'waiting' | 'pausing';

export class AttemptControl implements StepScope {
  readonly name: string;
  readonly purpose: AttemptOptions['purpose'];
  readonly fields: AttemptOptions['fields'];
  readonly guard: AttemptOptions['guard'];
  readonly isTransaction: boolean;
  readonly mayBeRestored: boolean;
  readonly lostHashes: readonly number[] | undefined;
  hadChild = false;
  /** Idempotency key of the attempts. Null before the first attempt. */
  key: string | null = null;
  /** No further attempt begins. */
  isEnded = false;
  /** The run has gone on without the end of the last attempt. */
  isAbandoned = false;
  /** Request that takes effect unless the attempt that is under way succeeds. */
  settle: ReceivedRequest | null = null;
  /** The attempt that is under way has lasted for a minute. */
  isHanging = false;
  backOff: OpenBackOff | null = null;
  /** Called before the journal gets the failure of the run, which `end` follows. */
  beforeFailure: (() => void) | null = null;
  /** Of all these attempts. Null if they have written nothing. */
  write: StepWrite | null = null;
  #isRetryForbidden = false;
  /** An operator has asked for an attempt that the guard forbids. */
  #isPermitted = false;
  readonly #environment: KitEnvironment;
  readonly #run: ControlledRun;
  readonly #isInner: boolean;
  /** Made when it is needed, since few steps wait for anything. */
  #cancel: AbortController | null = null;
  /** Start of the attempt that is under way. Null during a pause. */
  #attemptAt: number | null = null;
  /** Calls of the last attempt that has begun. */
  #calls: AttemptCalls | null = null;
  #skipsPause = false;
  /** From the start of a pause until the run has a slot again. */
  #isPausing = false;
  /** From the start of a wait for a permit until the next attempt or pause. */
  #permitWait: AbortController | null = null;
  #hasYielded = false;
  /** Calls of the kit for which the present attempt waits. Null before the first. */
  #awaited: Set<unknown> | null = null;
  /** Time at which the last of these calls ended. */
  #continuedAt = -Infinity;
  #slotWait: PromiseWithResolvers<void> | null = null;
  #wake: (() => void) | null = null;
  /** Null until the first attempt has been called. */
  #resolve: ((result: StepOutcome | null) => void) | null = null;
  #cancelTimer: (() => void) | null = null;

  constructor(environment: KitEnvironment, name: string, options: AttemptOptions, run: ControlledRun) {
    const { purpose, fields, isInner = false } = options;
    this.#run = run;
    this.#isInner = isInner;
    this.mayBeRestored = run.mayBeRestored;
    this.#environment = environment;
    this.name = name;
    this.purpose = purpose;
    this.fields = fields;
    this.guard = options.guard;
    this.isTransaction = fields.type === 'tx';
    const { write, lostUndoHashes } = (purpose === 'step' ? null : run.journal.entries.get(name)) ?? {};
    this.lostHashes = purpose === 'undo' ? lostUndoHashes : write?.isLost === true ? write.onceHashes : undefined;
  }

  get caller(): StepScope['caller'] {
    const { flow, id, journal } = this.#run;
    return { flow: flow.name, id, run: journal.record.run };
  }

  /** The step may now wait for days, and a deploy, crash or cancel may come meanwhile. */
  beforeChild(): Promise<unknown> {
    return this.#run.traceStep(this.name);
  }

  wrote(write: StepWrite, service: string): void {
    const { once, ...rest } = write;
    const isKept = once !== undefined && once.length <= MAX_ONCE_LENGTH && service === this.#run.service;
    const own = isKept ? write : rest;
    this.#note(this.write === null ? own : mergeWrites(this.write, own));
  }

  forbidRetry(): void {
    this.#isRetryForbidden = true;
    if (this.write !== null) this.#note(this.write);
  }

  /** The replay does not reach an inner step, because the outer step has its outcome. */
  #note(write: StepWrite): void {
    this.write = this.#isRetryForbidden || this.#isInner ? { ...write, onceHashes: undefined } : write;
    this.#run.noteWrite({ ...this.write, step: this.name, ...(this.purpose === 'undo' && { isUndo: true }) });
  }

  get childSignal(): AbortSignal {
    return (this.#cancel ??= new AbortController()).signal;
  }

  /** A repetition has to learn what its step has done, so it waits for its lock or permit. */
  get cancelSignal(): AbortSignal {
    return (this.purpose === 'step' ? (this.#cancel ??= new AbortController()) : new AbortController()).signal;
  }

  /** The run is cancelled. Ends what the step only waits for. An undo waits on. */
  endWaits(error: Error): void {
    if (this.purpose !== 'undo') (this.#cancel ??= new AbortController()).abort(error);
  }

  /**
   * A lost shard is taken again only when its steps have ended, and `call` may need that shard. So
   * the run leaves this attempt behind, as it would in another process. The function gets no error:
   * its `catch` would take the error for a failure of the call.
   */
  waitsFor(call: Promise<unknown>): void {
    const { signal } = this.#run.shard;
    const leave = (): void => this.#abandon(null);
    if (signal.aborted) return leave();
    const end = (): void => {
      signal.removeEventListener('abort', leave);
      if (this.#awaited?.delete(call) !== true) return;
      this.#continuedAt = this.#environment.now();
      // The attempt goes on without a slot: it may hold a lock for which the runs with slots wait.
      if (this.hasBegun && this.activity === 'working' && !this.isEnded && !this.#run.hasLeft)
        this.#run.tryTakeSlot(true);
    };
    signal.addEventListener('abort', leave);
    call.then(end, end);
    (this.#awaited ??= new Set()).add(call);
    this.#run.reviewSlot();
  }

  /** The function of the step is under way. */
  get hasBegun(): boolean {
    return this.#attemptAt !== null;
  }

  /** The run has left the memory, so each pause ends at once. */
  get hasLeft(): boolean {
    return this.#run.hasLeft;
  }

  get activity(): Activity {
    // Without its slot, the whole queue of runs would move into the queue of the rate limit.
    if (this.#permitWait !== null && !this.#run.isFailing) return 'working';
    if (this.#isPausing && !this.isEnded) return 'pausing';
    return this.#hasYielded || (this.#awaited?.size ?? 0) > 0 ? 'waiting' : 'working';
  }

  /** The attempt that is under way does not need the slot of its run any more. */
  yieldSlot(): void {
    this.#hasYielded = true;
  }

  /**
   * Returns whether the next attempt may begin. Otherwise `waitForSlot` follows. After a pause,
   * the run waits behind the queued runs: retries must not starve them.
   */
  tryTakeSlot(): boolean {
    // The step waits until the failure of the run is stored, and `end` follows.
    if (this.#isPausing && this.#run.isFailing && !this.#isInner) return false;
    // An inner step is part of an attempt that has begun.
    return !this.#run.hasLeft && (this.#run.tryTakeSlot(!this.#isPausing) || this.#isInner);
  }

  /** Resolves with true when the run may have a slot, and with false if it has to stop. */
  async waitForSlot(stop: AbortSignal): Promise<boolean> {
    const mustStop = (): boolean => stop.aborted || this.#run.hasLeft;
    if (!mustStop()) await (this.#slotWait ??= Promise.withResolvers()).promise;
    return !mustStop();
  }

  /** Ends the waits for a slot: the run has one, or will get none. */
  endWaitForSlot(): void {
    this.#slotWait?.resolve();
    this.#slotWait = null;
  }

  /** Calls `wait` with a signal that aborts if no attempt may follow. A retry does not end it. */
  waitForPermit<T>(wait: (signal: AbortSignal) => Promise<T>, stop: AbortSignal): Promise<T> {
    this.attemptEnded();
    this.backOff = null;
    this.#isPausing = true;
    this.#permitWait = new AbortController();
    if (this.#run.isFailing) this.#run.check();
    return wait(AbortSignal.any([stop, this.#permitWait.signal]));
  }

  /** The run has left the memory. */
  leave(): void {
    this.#wake?.();
    this.#permitWait?.abort();
    this.endWaitForSlot();
  }

  attemptBegins(calls: AttemptCalls): void {
    this.#calls = calls;
    this.hadChild = this.#run.journal.entries.get(this.name)?.hasChild === true;
    this.#attemptAt = this.#environment.now();
    this.#isPausing = false;
    this.#permitWait = null;
    this.backOff = null;
  }

  /** The attempt has failed. Its function may go on after a timeout, but nothing waits for it. */
  attemptEnded(): void {
    this.#attemptAt = null;
    this.#awaited = null;
    this.#permitWait = null;
    this.#hasYielded = false;
    this.isHanging = false;
  }

  /** Time for which the attempt that is under way has not waited for the kit. */
  get workMs(): number {
    return this.#attemptAt === null ? 0 : this.#environment.now() - Math.max(this.#attemptAt, this.#continuedAt);
  }

  /** Duration of the attempt that is under way, if it is long. Otherwise null. */
  get longAttemptMs(): number | null {
    const ms = this.#attemptAt === null ? 0 : this.#environment.now() - this.#attemptAt;
    return ms < LONG_ATTEMPT_MS ? null : ms;
  }

  /** Resolves after `delayMs`, when `stop` aborts, or with a repair. */
  pause(delayMs: number, stop: AbortSignal): Promise<void> {
    const isSkipped = this.#skipsPause || this.isEnded || stop.aborted || this.#run.hasLeft;
    this.#skipsPause = false;
    this.attemptEnded();
    if (isSkipped) return Promise.resolve();
    this.#isPausing = true;
    this.#environment.expectWork?.(delayMs);
    const ended = new Promise<void>((resolve) => {
      const wake = (): void => {
        cancel();
        stop.removeEventListener('abort', wake);
        this.#wake = null;
        resolve();
      };
      const cancel = this.#environment.after(delayMs, wake);
      stop.addEventListener('abort', wake);
      this.#wake = wake;
    });
    if (this.#run.isFailing) this.#run.check();
    this.#run.reviewSlot();
    return ended;
  }

  takePermission(): boolean {
    const isPermitted = this.#isPermitted;
    this.#isPermitted = false;
    return isPermitted;
  }

  /**
   * Ends the present pause, or else the next one. `isPermitted`: the operator has seen the stop.
   */
  retry(isPermitted: boolean): void {
    this.#isPermitted ||= isPermitted && !this.hasBegun;
    this.#skipsPause = this.#wake === null && !this.#isPausing;
    // Like a first attempt, the next one does not wait behind the queued runs.
    this.#isPausing = this.#permitWait !== null;
    this.#wake?.();
    this.endWaitForSlot();
  }

  end(): void {
    this.isEnded = true;
    this.#permitWait?.abort();
    this.#wake?.();
    this.endWaitForSlot();
  }

  /** Ends the attempts for `settle`. A transaction is never abandoned: it has its row locked. */
  endFor(request: ReceivedRequest): void {
    this.settle = request;
    this.end();
    if (this.isTransaction) return;
    const failure = { error: new Error('the last attempt has not ended'), isKnown: false };
    const giveUp = (): void => {
      if (this.#resolve !== null) this.#abandon({ ...failure, hasUsedKey: this.#calls?.hasUsedKey === true });
    };
    this.#cancelTimer = this.#environment.after(PATIENCE_MS, giveUp, true);
  }

  /**
   * Resolves like `attempts`, with a failure if `settle` has waited too long for them, or with null
   * if the run has left them behind.
   */
  watch(attempts: Promise<StepOutcome | null>, onLateSuccess: () => void): Promise<StepOutcome | null> {
    const { promise, resolve, reject } = Promise.withResolvers<StepOutcome | null>();
    this.#resolve = resolve;
    if (this.isAbandoned) resolve(null);
    attempts.then((result) => {
      if (this.isAbandoned && this.settle !== null && result !== null && 'value' in result) onLateSuccess();
      resolve(result);
    }, reject);
    return promise;
  }

  #abandon(result: StepOutcome | null): void {
    this.isAbandoned = true;
    this.#resolve?.(result);
  }

  close(): void {
    this.#cancelTimer?.();
    this.#attemptAt = null;
    this.endWaitForSlot();
  }
}
