/** RunCalls answers the steps and waits of a flow's function, from the journal or with new work. */
import { KvorumError } from '../../../errors.ts';
import { currentContext } from '../../calls/call-context.ts';
import { MAX_STEPS } from '../records.ts';
import type { JournalEntry } from '../records.ts';
import type { RunRepairs } from '../repair/run-repairs.ts';
import { restoredError, storedError, withUnknownOutcome } from '../stored-error.ts';
import type { StepOutcome } from './attempts.ts';
import { forever, otherType, valueOf } from './call-results.ts';
import type { Journal } from './journal.ts';
import { MessageCounts } from './message-counts.ts';
import type { Replay } from './replay/replay.ts';
import type { ResultOrder } from './replay/result-order.ts';
import type { CalledRun, DeclaredStep, FailedRun, OwnedRun, RunOwner, WaitRequest } from './run-types.ts';
import { keyFields } from './step-key.ts';
import type { KeyFields } from './step-key.ts';
import { undoField } from './end/undo.ts';
import type { RunWaits } from './waits/run-waits.ts';
import type { WaitPromise } from './waits/wait-races.ts';

interface CallingRun extends OwnedRun, Pick<FailedRun, 'journal' | 'now' | 'attempt'> {
  readonly replay: Replay;
  readonly order: ResultOrder;
  readonly repairs: RunRepairs;
  readonly hasLeft: boolean;
  /** The function has returned or thrown. */
  readonly hasReturned: boolean;
  /** The function and its replay have ended. */
  readonly hasOutcome: boolean;
  /** An earlier owner may have begun the same step. */
  readonly isTakenOver: boolean;
  /** Resolves when the function may get the result. */
  turn(name: string): Promise<void>;
  /** Writes the journal, and keeps a timer of the run due. */
  saveActive(): Promise<boolean>;
}

interface CallEvents {
  /** The run may have something to do. */
  check(): void;
  /** A step begins, and stores the journal first. */
  stepBegins(): void;
  /** The replay has moved. */
  moved(): void;
  /** The function of a failed run has asked for a step, which may have the last missing undo. */
  tryUndo(): void;
  /** The run is stuck. */
  halt(reason: string): Promise<void>;
}

export class RunCalls implements CalledRun {
  readonly id: string;
  readonly signal: AbortSignal;
  isSignalUsed = false;
  /** Steps that the function has begun. */
  readonly steps = new Map<string, DeclaredStep>();
  /** A step has to run again, at the next owner of the shard. */
  isInterrupted = false;
  /** The function has got a result that no earlier owner had. */
  hasNewResult = false;
  /** Null unless the function has called `continueAsNew`. */
  next: { readonly state: unknown } | null = null;
  readonly #owner: RunOwner;
  readonly #run: CallingRun;
  readonly #waits: RunWaits;
  readonly #events: CallEvents;
  readonly #names = new Set<string>();
  /** Steps whose result is not in the journal yet, with the fields of their entries. */
  readonly #open = new Map<string, JournalEntry>();
  /** Steps that wait for the replay or for a cancel, and that an earlier owner may have begun. */
  readonly #uncertain = new Map<string, JournalEntry>();
  #stepsEnded: PromiseWithResolvers<void> | null = null;
  /** Null unless the run is cancelled. */
  #cancelError: Error | null = null;
  /** Both are set by `start`. */
  #messages!: MessageCounts;
  #context: object | null = null;

  constructor(owner: RunOwner, run: CallingRun, waits: RunWaits, events: CallEvents) {
    this.id = run.id;
    this.signal = owner.shard.signal;
    this.#owner = owner;
    this.#run = run;
    this.#waits = waits;
    this.#events = events;
  }

  get hasOpenStep(): boolean {
    return this.#open.size > 0;
  }

  get openSteps(): readonly string[] {
    return [...this.#open.keys()];
  }

  get #journal(): Journal {
    return this.#run.journal;
  }

  get #replay(): Replay {
    return this.#run.replay;
  }

  /** Called just before the function of the flow, in its context. */
  start(): void {
    this.#messages = new MessageCounts(this.#journal, this.#replay);
    this.#context = currentContext();
    const { isCancelled, failure } = this.#journal.record;
    if (isCancelled === true) this.#cancelError ??= restoredError(failure!);
  }

  /** Resolves when the last open step ends. */
  stepsEnded(): Promise<void> {
    return (this.#stepsEnded ??= Promise.withResolvers()).promise;
  }

  /**
   * Gives each step that may have begun an entry with an undo, so that the next owner undoes it,
   * too. A step that the code does not have may need an undo: the run is stuck with it.
   */
  cancel(error: Error): void {
    this.#cancelError = error;
    const { entries } = this.#journal;
    const unasked = this.#replay.unasked.map(
      (name) => [name, this.#fieldsOf(name, 'step', entries.get(name))] as const,
    );
    for (const [name, fields] of [...unasked, ...this.#uncertain, ...this.#open]) {
      const stored = entries.get(name);
      if (stored?.order !== undefined) continue;
      const entry = { isOptional: false, at: this.#run.now(), ...fields, ...stored };
      const step = this.steps.get(name);
      // The database knows the outcome of a transaction.
      const undo = step !== undefined && step.undo === undefined ? null : entry.type === 'tx' ? 'open' : 'unknown';
      this.#journal.set(name, { ...entry, started: this.#journal.nextStarted(), ...(undo !== null && { undo }) });
    }
  }

  async perform(given: string, type: 'step' | 'tx', step: DeclaredStep): Promise<unknown> {
    // The function has ended, and a branch of it goes on. Nothing would undo its steps.
    if (this.#run.hasOutcome) return forever();
    const [name, added] = this.#replay.identify(given, step);
    if (!this.#replay.claim(name, given)) {
      this.#events.check();
      return forever();
    }
    this.#beginCall(name);
    this.steps.set(name, step);
    const stored = this.#journal.entries.get(name);
    if (stored?.order !== undefined && stored.type !== type) {
      this.steps.delete(name);
      if (this.#run.repairs.isCancelDue || this.#journal.record.isCancelled === true) return forever();
      return this.#events.halt(otherType(name, type, stored.type)).then(forever);
    }
    const hasFailed = this.#journal.record.failure !== undefined;
    if (type === 'tx' && stored?.undo === 'unknown') this.#correctType(name, stored);
    if (hasFailed) this.#events.tryUndo();
    if (stored?.order !== undefined) {
      await this.#run.turn(name);
      this.#waits.races.ended(name);
      return stored.isWithheld === true ? forever() : valueOf(name, stored);
    }
    this.#endCancelledStep();
    // A failed run passes an added step on the way to its undos.
    if (hasFailed && added !== undefined && !this.#replay.isComplete) return undefined;
    if (hasFailed || (this.#run.hasReturned && !this.#replay.hasBegun(name))) return forever();
    const isInner = this.#isInStep;
    // As when the function asks, not when the step begins: the fields decide the idempotency key.
    const fields = { ...this.#fieldsOf(name, type, stored), isOptional: isInner || added !== undefined };
    if (!this.#mayBegin) return this.#postpone(name, fields);
    if (!this.#replay.isComplete && !isInner) {
      if (this.#replay.hasBegun(name)) this.#uncertain.set(name, fields);
      const isSkipped = await this.#replay.beforeStep(name, added);
      if (!this.#mayBegin || this.#run.hasOutcome) return forever();
      if (isSkipped) return this.#skip(name, fields);
    }
    if (this.#run.repairs.isCancelDue && !isInner) {
      if (this.#run.isTakenOver) this.#uncertain.set(name, fields);
      return forever();
    }
    this.#open.set(name, { ...fields, at: this.#run.now() });
    this.#messages.keep(name, this.#open.get(name)!);
    if (stored === undefined && !fields.isOptional) this.#journal.begins(name);
    // An earlier owner stored all results before it began a step.
    const isRepetition = this.#run.isTakenOver;
    this.#events.stepBegins();
    // The step may use all results before it, and a replay must not give it others.
    const isReady = await this.#run.saveActive();
    const started = this.#journal.nextStarted();
    const { at = this.#run.now(), attempts: earlier = 0 } = stored ?? {};
    let failures = earlier;
    const outcome = isReady
      ? await this.#run.attempt(name, step.work, {
          purpose: 'step',
          attempts: step.attempts,
          fields,
          isRepetition,
          onFailure: ({ isAttempt, attempts }) => {
            failures = earlier + attempts;
            if (isAttempt) this.#owner.context.metrics.steps.inc({ flow: this.#run.flow.name, result: 'failed' });
          },
          storeFailure: ({ attempts, error }) =>
            this.#journal.set(name, { ...this.#undoOf(name), ...fields, at, attempts: earlier + attempts, error }),
        })
      : null;
    if (outcome === null || this.#run.hasLeft) {
      this.isInterrupted = true;
      // Other code may continue the run, and must not begin the step under another name.
      if (!this.#run.hasLeft && !this.#journal.entries.has(name)) this.#journal.set(name, { ...fields, at });
      this.#stepEnded(name);
      return forever();
    }
    const end = this.#run.now();
    if (fields.isOptional) this.#run.order.insert(name);
    await this.#run.turn(name);
    this.#waits.races.ended(name);
    this.hasNewResult = true;
    const isWithheld = this.#cancelError !== null && !isInner;
    const { entry, cause } = this.#record(name, outcome, {
      ...fields,
      order: this.#journal.nextOrder(),
      begun: this.#run.order.begun,
      at,
      end,
      started,
      ...(failures > 0 && { attempts: failures }),
      ...(isWithheld && { isWithheld }),
      ...undoField(type, step, outcome),
    });
    outcome.onRecorded?.();
    this.#stepEnded(name);
    return isWithheld ? forever() : valueOf(name, entry, cause);
  }

  /** Throws if a step of a cancelled run makes the call, since the run waits for that step. */
  #endCancelledStep(): void {
    if (this.#cancelError === null) return;
    if (this.#run.repairs.isAttempting(currentContext().idempotencyKey)) throw this.#cancelError;
  }

  /** A cancel has taken a transaction for a step, because the journal had only its name. */
  #correctType(name: string, { hasShortKeys: _hasShortKeys, ...entry }: JournalEntry): void {
    this.#journal.set(name, { ...entry, type: 'tx', undo: 'open' });
  }

  #fieldsOf(name: string, type: 'step' | 'tx', stored: JournalEntry | undefined): KeyFields {
    return keyFields(this.#owner.context.service, this.#run, name, { type, messages: this.#messages.of(stored) });
  }

  /** Fields that a cancel has given to the entry of an open step. */
  #undoOf(name: string): Pick<JournalEntry, 'undo' | 'started'> {
    const { undo, started = 0 } = this.#journal.entries.get(name) ?? {};
    return undo === undefined ? {} : { undo, started };
  }

  /** The owner stops, and leaves a step to the next owner. */
  #postpone(name: string, fields: JournalEntry): Promise<never> {
    this.isInterrupted = true;
    // The open step may lead to the end of the function. Its replay must not end without this step.
    if (this.#open.size > 0 && !this.#run.hasLeft && !this.#journal.entries.has(name)) this.#journal.set(name, fields);
    return forever();
  }

  /** The run is past an added step. The entry makes each replay leave the step out, too. */
  #skip(name: string, fields: JournalEntry): undefined {
    const at = this.#run.now();
    this.#journal.set(name, { ...fields, order: this.#journal.nextOrder(), begun: this.#run.order.begun, at, end: at });
    this.#events.moved();
    this.#events.check();
    return undefined;
  }

  async wait(name: string, request: WaitRequest): Promise<unknown> {
    if (this.#run.hasOutcome) return forever();
    this.#beginCall(name);
    this.#waits.races.begin(name, request.message);
    const stored = this.#journal.entries.get(name);
    if (stored?.order !== undefined) {
      await this.#run.turn(name);
      this.#waits.races.ended(name);
      if (stored.message !== undefined) this.#messages.replayed(name);
      return valueOf(name, stored) ?? null;
    }
    this.#endCancelledStep();
    if (!this.#mayBegin) return forever();
    try {
      return await this.#waits.add(name, request, stored, this.#isInStep);
    } finally {
      this.hasNewResult = true;
    }
  }

  beforeMessage(): void {
    this.#messages.beforeMessage(this.#open);
  }

  used(name: string, promise: WaitPromise): void {
    this.#waits.races.used(name, promise);
    // The wait may take a message that it has left alone so far.
    if (this.#run.hasLeft && this.#journal.messages.length > 0) this.#owner.resume(this.#run);
    this.#events.check();
  }

  continueWith(state: unknown): void {
    this.next = { state };
  }

  get #mayBegin(): boolean {
    return !this.#owner.stopping.aborted && !this.#run.hasLeft && this.#journal.record.failure === undefined;
  }

  #beginCall(name: string): void {
    if (this.#names.has(name)) {
      this.#endCancelledStep();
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
    if (this.#run.hasLeft) this.#owner.resume(this.#run);
    this.#replay.begin(name);
    this.#events.moved();
    this.#events.check();
  }

  /** Puts the outcome of a step into the journal, or the reason why it cannot be stored. */
  #record(
    name: string,
    outcome: StepOutcome,
    fields: JournalEntry,
  ): { readonly entry: JournalEntry; readonly cause?: unknown } {
    this.#owner.shard.countWork();
    let cause: unknown;
    if ('error' in outcome) cause = outcome.error;
    else {
      this.#owner.context.metrics.steps.inc({ flow: this.#run.flow.name, result: 'completed' });
      try {
        const entry = { ...fields, ...outcome.value };
        this.#journal.set(name, entry);
        return { entry };
      } catch (error) {
        cause = error;
      }
    }
    const error = storedError(cause);
    // The database knows the outcome of a transaction.
    const isKnown = fields.type === 'tx' || outcome.isSettled;
    const entry = { ...fields, error: isKnown ? error : withUnknownOutcome(error) };
    this.#journal.set(name, entry);
    return { entry, cause };
  }

  #stepEnded(name: string): void {
    this.#open.delete(name);
    this.#events.check();
    if (this.#open.size > 0) return;
    this.#stepsEnded?.resolve();
    this.#stepsEnded = null;
  }

  /**
   * Whether the function of a step may be the caller. A replay does not repeat the calls of a
   * finished step. A step loses its key in `runInContext`, and in callbacks of a queue or a pool.
   */
  get #isInStep(): boolean {
    const context = currentContext();
    return context.idempotencyKey !== undefined || (this.hasOpenStep && context !== this.#context);
  }
}
