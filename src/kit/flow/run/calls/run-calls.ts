/**
 * RunCalls answers the steps and waits of a flow's function, from the journal or with new work.
 *
 * The function cannot tell a replay from a first execution, so each call must find out what it is.
 * `run.step('charge', …)` has three possible answers:
 *
 * 1. The journal has a result of `charge`. The function gets it in its stored order
 *    (result-order.ts), and nothing is executed.
 * 2. The step is new, and Replay permits it. The journal first stores that the step begins, and all
 *    results before it. Then the attempts run, and their outcome becomes an entry.
 * 3. The step must not begin here: the owner stops, the run has failed, or the code does not fit
 *    the journal. The promise then never settles (`forever`). A rejection would look like a failed
 *    step, and the function's `catch` would act on it.
 *
 * Waits and children follow the same pattern. An "inner" call is made by the function of a step. A
 * replay does not repeat a finished step, and so need not repeat its inner calls.
 */
import { KvorumError } from '../../../../errors.ts';
import { currentContext } from '../../../calls/call-context.ts';
import { otherChildren, settledOf } from '../../children/child-call.ts';
import type { ChildCall } from '../../children/child-call.ts';
import { bytesOfList } from '../../children/child-keys.ts';
import { undoChildren } from '../../children/child-undo.ts';
import type { RunChildren } from '../../children/run-children.ts';
import { NonRetryableError } from '../../../calls/non-retryable-error.ts';
import { MAX_STEPS } from '../../records.ts';
import type { ChildOutcome, JournalEntry } from '../../records.ts';
import type { RunRepairs } from '../../repair/run-repairs.ts';
import { childCallId } from '../../run-id.ts';
import { restoredError, storedError, withUnknownOutcome } from '../../stored-error.ts';
import type { StepOutcome } from '../attempts/attempt-loop.ts';
import { forever, isForeignEntity, otherType, valueOf } from './call-results.ts';
import { enterFlow } from './flow-context.ts';
import type { Journal } from '../journal/journal.ts';
import type { LostWrites } from '../journal/lost-writes.ts';
import { MessageCounts } from '../steps/message-counts.ts';
import { OpenAddedCalls } from './open-added-calls.ts';
import { guessedSleep } from '../guesses/guessed-sleeps.ts';
import type { Permission, IdentifiedCall, Replay } from '../replay/replay.ts';
import type { ResultOrder } from '../replay/result-order.ts';
import type { SleepMatch } from '../replay/stored-sleeps.ts';
import { RunClock } from './run-clock.ts';
import type { RunMachine } from '../run-machine.ts';
import type { CalledRun, DeclaredStep, FailedRun, OwnedRun, RunOwner, WaitCall, WaitRequest } from '../run-types.ts';
import { isStuckInDoubt, sequelOf, StepDoubt } from '../steps/step-guard.ts';
import { keyFields, stepKey } from '../steps/step-key.ts';
import type { KeyFields } from '../steps/step-key.ts';
import { DoubtedErrors } from '../steps/uncaught-doubts.ts';
import { undoField } from '../end/undo.ts';
import type { RunWaits } from '../waits/run-waits.ts';
import { prolonged, startOfWait, warnOfAmbiguity } from '../waits/wait-limit.ts';
import type { WaitPromise } from '../waits/wait-races.ts';

interface CallingRun extends OwnedRun, Omit<FailedRun, 'steps'> {
  readonly replay: Replay;
  readonly order: ResultOrder;
  readonly repairs: RunRepairs;
  readonly children: RunChildren;
  readonly lostWrites: LostWrites | undefined;
  readonly hasLeft: boolean;
  readonly machine: Pick<RunMachine, 'hasReturned' | 'hasOutcome'>;
  /** An earlier owner may have begun the same step. */
  readonly isTakenOver: boolean;
  /** See `LoadedRun`. */
  readonly isUnbegun: boolean;
  /** Resolves when the function may get the result. */
  turn(name: string): Promise<void>;
  /** Writes the journal, and keeps a timer of the run due. */
  saveActive(): Promise<boolean>;
  /** The run may have something to do. */
  check(): void;
  /** A step begins, and stores the journal first. */
  stepBegins(): void;
  /** The replay has moved. */
  moved(): void;
  /** Holds the run as if its function had thrown for a bug. */
  foundBug(problem: string): void;
  /** The run is stuck. */
  halt(reason: string): Promise<void>;
  haltFor(error: unknown): Promise<void>;
}

export class RunCalls implements CalledRun {
  readonly service: string;
  readonly id: string;
  readonly signal: AbortSignal;
  readonly clock: RunClock;
  isSignalUsed = false;
  /** Steps that the function has begun. */
  readonly steps = new Map<string, DeclaredStep>();
  readonly doubtedErrors = new DoubtedErrors();
  /** A step was left without an outcome, so the next owner of the shard has to execute it. */
  isInterrupted = false;
  /** The function has got a result that no earlier owner had. */
  hasNewResult = false;
  /** Null unless the function has called `continueAsNew`. */
  next: { readonly state: unknown } | null = null;
  readonly #owner: RunOwner;
  readonly #run: CallingRun;
  readonly #waits: RunWaits;
  readonly #names = new Set<string>();
  /** Steps whose result is not in the journal yet, with the fields of their entries. */
  readonly #open = new Map<string, JournalEntry>();
  /** Steps that wait for the replay or for a cancel, and that an earlier owner may have begun. */
  readonly #uncertain = new Map<string, JournalEntry>();
  /** Of the open steps with a declared effect in a strict run, and of all in an exact run. */
  readonly #doubts = new Set<StepDoubt>();
  /** Added calls that the run has left out. A replay that ends in a hold must not store them. */
  readonly #skipped = new Map<string, JournalEntry>();
  readonly #openAdded: OpenAddedCalls;
  /** Null unless the run is cancelled, or has given up its open steps. */
  #cancelError: Error | null = null;
  #hasCallAfterContinue = false;
  /** Both are set by `start`. */
  #messages!: MessageCounts;
  #context: object | null = null;

  constructor(owner: RunOwner, run: CallingRun, waits: RunWaits) {
    this.service = owner.context.service;
    this.id = run.id;
    this.signal = owner.shard.signal;
    this.#owner = owner;
    this.#run = run;
    this.#waits = waits;
    this.clock = new RunClock(run.journal, run.order);
    this.#openAdded = new OpenAddedCalls(run.journal, run.replay);
  }

  get hasOpenStep(): boolean {
    return this.#open.size > 0;
  }

  get openSteps(): readonly string[] {
    return [...this.#open.keys()];
  }

  /** An open step is not being attempted: it waits for the commit before it, or for its result. */
  get isStoring(): boolean {
    return this.#replay.isFree && this.openSteps.some((name) => !this.#run.repairs.controls.has(name));
  }

  /** Steps that may have begun, here or at an earlier owner, with the fields of their entries. */
  get #stepsInDoubt(): ReadonlyMap<string, JournalEntry> {
    const { entries } = this.#journal;
    const unasked = this.#replay.positions.unaskedSteps.map(
      (name) => [name, { isOptional: false, ...this.#fieldsOf(name, 'step', entries.get(name)) }] as const,
    );
    return new Map<string, JournalEntry>([...unasked, ...this.#uncertain, ...this.#open]);
  }

  get #journal(): Journal {
    return this.#run.journal;
  }

  get #replay(): Replay {
    return this.#run.replay;
  }

  /** Called just before the function of the flow, in its context. */
  start(): void {
    this.#messages = new MessageCounts(this.#journal, this.#replay.positions);
    this.#context = currentContext();
    enterFlow(this.#run);
    const { isCancelled, failure } = this.#journal.record;
    if (isCancelled === true) this.#cancelError ??= restoredError(failure!);
  }

  /**
   * Gives each step that may have begun an entry with an undo, so that the next owner undoes it,
   * too. A step that the code does not have may need an undo: the run is stuck with it.
   */
  cancel(error: Error): void {
    this.#cancelError = error;
    for (const [name, fields] of this.#stepsInDoubt) {
      const stored = this.#journal.entries.get(name);
      if (stored?.order !== undefined || stored?.type === 'child') continue;
      const entry = { at: this.#run.now(), ...fields, ...stored };
      const step = this.steps.get(name);
      // The database knows the outcome of a transaction.
      const undo = step !== undefined && step.undo === undefined ? null : entry.type === 'tx' ? 'open' : 'unknown';
      const isUndoAssumed = step === undefined && stored?.undo === undefined;
      this.#journal.set(name, {
        ...entry,
        started: this.#journal.nextStarted(),
        ...(undo !== null && { undo }),
        ...(isUndoAssumed && { isUndoAssumed }),
      });
    }
  }

  /** If the replay is complete, stores what it has passed. Each later replay then does the same. */
  storePassed(): void {
    const { passedWaits } = this.#replay;
    if (!this.#replay.isComplete) return;
    const journal = this.#journal;
    this.#openAdded.replayed(this.#names);
    if (passedWaits.size === 0 && this.#skipped.size === 0) return;
    const end = this.#run.now();
    this.storeAsPassed(passedWaits);
    for (const [name, fields] of this.#skipped)
      journal.set(name, { ...fields, order: journal.nextOrder(), at: end, end });
    passedWaits.clear();
    this.#skipped.clear();
  }

  /** Ends elapsed waits that the function does not ask for. They are no positions then. */
  storeAsPassed(names: Iterable<string>): void {
    const journal = this.#journal;
    for (const name of names) {
      if (this.#names.has(name)) continue;
      const { due: _, order = journal.nextOrder(), end = this.#run.now(), ...entry } = journal.entries.get(name)!;
      journal.set(name, { ...entry, isOptional: true, order, end });
    }
  }

  async perform(given: string, type: 'step' | 'tx', step: DeclaredStep, isAwaited: () => boolean): Promise<unknown> {
    const { machine, repairs, lostWrites } = this.#run;
    const isInAttempt = this.#isInAttempt;
    // The function has ended, but a branch that it did not await goes on. Begin no step for that
    // branch, since nothing would undo the step.
    if (machine.hasOutcome && !isInAttempt) return forever();
    const call = this.#replay.identifyStep(given, step);
    const { name, added } = call;
    if (!this.#replay.claim(name, given)) {
      this.#run.check();
      return forever();
    }
    this.#beginCall(name);
    this.steps.set(name, step);
    const stored = this.#journal.entries.get(name);
    if ((stored?.order !== undefined || stored?.type === 'child') && stored.type !== type) {
      this.steps.delete(name);
      // A cancelled run begins nothing, and its other undos need the result.
      const isCancelled = repairs.isCancelDue || this.#journal.record.isCancelled === true;
      if (!isCancelled) return this.#run.halt(otherType(name, type, stored.type)).then(forever);
    } else if (type === 'tx' && stored?.undo === 'unknown') this.#correctType(name, stored);
    if (lostWrites?.isDue(name) === true && !(await lostWrites.repeat(name, step))) return forever();
    if (stored?.order !== undefined) {
      await this.#run.turn(name);
      this.#waits.races.ended(name);
      return stored.isWithheld === true ? this.#withhold(call) : this.doubtedErrors.answer(name, stored);
    }
    this.#endFailedStep();
    if (machine.hasReturned && !isInAttempt && !this.#replay.hasBegun(name)) return forever();
    const isInner = this.#isInStep;
    // These fields decide the idempotency key, so compute them now. When the step begins, another
    // branch may have taken a message, which would change the key.
    let fields: JournalEntry = { ...this.#fieldsOf(name, type, stored), isOptional: isInner || added !== undefined };
    if (!this.#hasFailed && !this.#mayBegin) return this.#postpone(name, fields);
    if (!isInner) {
      // An owner of 0.3.0 stores no entry for an added step that it begins, but leaves a due timer.
      const mayBeLost = added === 'run' && this.#run.isTakenOver && this.#waits.hasDueTimer;
      if (this.#replay.hasBegun(name) || (mayBeLost && repairs.isCancelDue)) this.#uncertain.set(name, fields);
      const permission = this.#replay.permit(call, this.#isAborting, this.#run.now()) ?? (await this.#defer(call));
      if (permission === 'skip') return this.#skip(name, fields);
    }
    if (!this.#mayBegin || (machine.hasOutcome && !isInAttempt)) return forever();
    if ((repairs.isCancelDue && !isInner) || (lostWrites !== undefined && !isInAttempt)) {
      if (this.#run.isTakenOver) this.#uncertain.set(name, fields);
      return forever();
    }
    this.storePassed();
    const follows = isInner ? null : this.#followsOf(name);
    const open = { ...fields, at: this.#run.now(), ...follows };
    this.#open.set(name, open);
    this.#messages.keep(name, open);
    if (!this.#replay.hasBegun(name)) this.#journal.begins(name, open);
    if (!isInner) this.#openAdded.opened(call);
    // Without an entry, a result names the step in `next`.
    if (this.#journal.entries.has(name)) fields = { ...fields, ...follows };
    // An earlier owner stored all results before it began a step. But an added step can get a new
    // result while a slower branch has not yet reached a step that the earlier owner began.
    const isRepetition = (this.#run.isTakenOver && !this.#run.isUnbegun) || this.#replay.hasBegun(name);
    this.#run.stepBegins();
    const hasUndo = type === 'step' && step.undo !== undefined;
    const hasEffect = hasUndo || step.isIrreversible === true || (type === 'step' && stored?.isInDoubt === true);
    // In a rolling deploy, a step in doubt may come to an owner that is not strict yet.
    const isStrict = this.#run.isStrict || stored?.isInDoubt === true;
    const isGuarded = (hasEffect && isStrict) || (this.#run.isExact && type === 'step');
    const outer = isGuarded ? repairs.attemptWith(currentContext().idempotencyKey) : undefined;
    const keyGuard = isGuarded ? new StepDoubt(this.#run, name, step, outer) : undefined;
    const doubt = hasEffect ? keyGuard : undefined;
    if (keyGuard !== undefined) this.#doubts.add(keyGuard);
    if (doubt?.isOpen === true) doubt.show();
    // Store all earlier results first. The step may use them, so they must survive a crash: a
    // repetition of an earlier step could return something else.
    const isReady = await this.#run.saveActive();
    const started = this.#journal.nextStarted();
    const { at = this.#run.now(), attempts: earlier = 0 } = stored ?? {};
    let failures = earlier;
    const outcome = isReady
      ? await this.#run.attempt(name, step.work, {
          purpose: 'step',
          attempts: step.attempts,
          limits: step.limits,
          progress: stored,
          doubt,
          keyGuard,
          onTimeout: (key, error) => this.#waits.dropOf(key, error),
          fields,
          isRepetition,
          isInner,
          onFailure: ({ isAttempt, attempts }) => {
            failures = earlier + attempts;
            if (isAttempt) this.#owner.context.metrics.steps.inc({ flow: this.#run.flow.name, result: 'failed' });
          },
          storeFailure: ({ attempts, error, progress }) =>
            this.#journal.set(name, {
              ...this.#undoOf(name),
              ...fields,
              ...progress,
              at,
              attempts: earlier + attempts,
              error,
            }),
        })
      : null;
    if (outcome === null || this.#run.hasLeft) {
      this.isInterrupted = true;
      // Other code may continue the run, and must not begin the step under another name.
      if (!this.#run.hasLeft && !this.#journal.entries.has(name)) this.#journal.set(name, { ...fields, at });
      this.#stepEnded(name);
      return forever();
    }
    const isDoubted = type === 'step' && !hasUndo && 'error' in outcome && outcome.mayHaveEffect === true;
    const isAbandoned = this.#cancelError !== null;
    const sequel = sequelOf(step, outcome, { hasEffect, hasUndo, isStrict, isDoubted, isAbandoned });
    if (sequel !== null) this.#run.reportUnknown(name, sequel);
    if (doubt !== undefined && 'error' in outcome && outcome.unstored !== undefined && !isInner && !isAbandoned)
      return this.#holdOpen(name, open, doubt, outcome.error);
    if (isStrict && 'error' in outcome && isForeignEntity(outcome.error) && !isInner && !isAbandoned)
      return this.#holdOpen(name, open, doubt, outcome.error);
    const end = this.#run.now();
    if (fields.isOptional) this.#run.order.insert(name, !isInner && isAwaited());
    await this.#run.turn(name);
    this.#waits.races.ended(name);
    this.#gotNewResult(fields);
    const isCancelled = this.#cancelError !== null && !isInner;
    // The operator has asked the provider before `settle`, so the undo needs no repetition.
    const isAnswered =
      doubt?.isOpen === true && 'value' in outcome && outcome.onRecorded !== undefined && doubt.isExpired;
    const undo = undoField(type, step, isAnswered ? { ...outcome, isSettled: true } : outcome);
    const { entry, cause } = this.#record(name, outcome, isCancelled, {
      ...fields,
      order: this.#journal.nextOrder(),
      ...(added !== undefined && !isInner && this.#replay.placeOf(this.#journal.lastOrder)),
      begun: this.#run.order.begun,
      at,
      end,
      started,
      ...(failures > 0 && { attempts: failures }),
      ...undo,
      ...((undo.undo === 'unknown' || 'error' in outcome) && doubt?.keyUse),
      ...(isDoubted && !isInner && { isInDoubt: true }),
      ...(undo.undo === 'unknown' && this.#journal.entries.get(name)?.hasChild && { hasChild: true }),
    });
    if (keyGuard !== undefined) this.#endDoubt(keyGuard);
    outcome.onRecorded?.();
    this.#stepEnded(name);
    return entry.isWithheld === true ? this.#withhold(call) : this.doubtedErrors.answer(name, entry, cause);
  }

  /** The step has a bug, and the flow would take its error for a refusal. The step stays open. */
  #holdOpen(name: string, fields: JournalEntry, doubt: StepDoubt | undefined, error: unknown): Promise<never> {
    this.#uncertain.set(name, fields);
    if (doubt?.isKeyless) this.#journal.set(name, { ...fields, ...this.#journal.entries.get(name), ...doubt.keyUse });
    this.#owner.distrust(this.#journal.key);
    this.#stepEnded(name);
    this.#run.foundBug(storedError(error).message);
    return forever();
  }

  /** The step has an outcome. The run stays stuck if another step is in doubt. */
  #endDoubt(doubt: StepDoubt): void {
    this.#doubts.delete(doubt);
    if (!doubt.isOpen || !isStuckInDoubt(this.#journal)) return;
    this.#journal.resume();
    for (const other of this.#doubts) if (other.isOpen && !this.#hasFailed) other.show();
  }

  async child(request: ChildCall, isAwaited: () => boolean): Promise<unknown> {
    const { machine, repairs, children, lostWrites } = this.#run;
    if (machine.hasOutcome) return forever();
    const call = this.#replay.identifyStep(request.name, request);
    const { name, added } = call;
    const stored = this.#journal.entries.get(name);
    const hasBegun = this.#replay.hasBegun(name);
    // Before the call counts as asked: that may complete the replay, and let other calls begin.
    const conflict = hasBegun && !this.#names.has(name) ? otherChildren(request, stored) : null;
    if (conflict !== null) this.#replay.refuse(conflict);
    if (!this.#replay.claim(name, request.name)) {
      this.#run.check();
      return forever();
    }
    this.#beginCall(name);
    if (!request.isSingle) this.#journal.childBytes += bytesOfList(request.children);
    // The undo of another flow would not understand the results.
    if (conflict === null || stored?.children?.flow === request.flow)
      this.steps.set(name, this.#stepOfChildren(request));
    if (conflict !== null) return forever();
    if (stored?.order !== undefined) {
      await this.#run.turn(name);
      this.#waits.races.ended(name);
      const outcomes = this.#journal.outcomes.get(name);
      this.#journal.outcomes.delete(name);
      return outcomes === undefined ? valueOf(name, stored) : settledOf(outcomes);
    }
    if (machine.hasReturned && !hasBegun) return forever();
    const keys = this.#fieldsOf(name, 'step', stored);
    const fields = { ...keys, type: 'child', isOptional: added !== undefined } as const;
    const permission = this.#replay.permit(call, this.#isAborting, this.#run.now());
    if ((permission ?? (await this.#defer(call))) === 'skip') return this.#skip(name, fields);
    if (this.#hasFailed) return this.#withhold(call);
    if (!hasBegun) {
      if (this.#run.hasLeft || machine.hasOutcome || repairs.isCancelDue || lostWrites !== undefined) return forever();
      this.storePassed();
      children.begin(name, childCallId(stepKey(this.service, this.#run, name, keys, false)), request, {
        ...fields,
        follows: this.#journal.lastOrder,
      });
    }
    this.#openAdded.opened(call);
    const waiting = children.wait(name, request.children);
    this.#run.check();
    const outcomes = await waiting;
    if (outcomes === null) return this.#withhold(call);
    if (fields.isOptional) this.#run.order.insert(name, isAwaited());
    await this.#run.turn(name);
    if (this.#hasFailed) return this.#withhold(call);
    this.#waits.races.ended(name);
    this.#gotNewResult(fields);
    const entry = this.#recordChildren(name, request.isSingle ? outcomes[0]! : null);
    return request.isSingle ? valueOf(name, entry) : settledOf(outcomes);
  }

  /** For its undo, a call of children is a step whose outcome is always known. */
  #stepOfChildren({ undo }: ChildCall): DeclaredStep {
    return {
      work: forever,
      attempts: 1,
      undo: undo && ((attempt, name) => undoChildren(this.#owner, this.#run, { name, undo }, attempt)),
    };
  }

  /** The entry has the outcome of a single child, or the reason why it has no room for it. */
  #recordChildren(name: string, single: ChildOutcome | null): JournalEntry {
    const journal = this.#journal;
    const { id: _, ...outcome } = single ?? { id: '' };
    const [open, order] = [journal.entries.get(name)!, journal.nextOrder()];
    const entry = { ...open, order, ...(open.isOptional && this.#replay.placeOf(order)), begun: this.#run.order.begun };
    try {
      journal.set(name, { ...entry, ...outcome });
    } catch (error) {
      journal.set(name, { ...entry, error: withUnknownOutcome(storedError(error)) });
    }
    return journal.entries.get(name)!;
  }

  /**
   * Answers a call whose error the function must not see, because the run has failed or is
   * cancelled. The function stops there. Only an added call returns, so that a replay can go on.
   */
  #withhold({ added }: IdentifiedCall): Promise<never> | undefined {
    return added === undefined || this.#replay.isComplete ? forever() : undefined;
  }

  #defer(call: IdentifiedCall): Promise<Permission> {
    return new Promise((resolve) => this.#replay.defer(call, resolve));
  }

  #gotNewResult({ isOptional }: Pick<JournalEntry, 'isOptional'>): void {
    this.hasNewResult = true;
    if (isOptional !== true) this.#replay.positions.progressed();
  }

  /** The caller is a running step. The run waits for that step even if the function has ended. */
  get #isInAttempt(): boolean {
    return this.#run.repairs.isAttempting(currentContext().idempotencyKey);
  }

  /** Throws if a step of a failed or cancelled run makes the call: the run waits for that step. */
  #endFailedStep(): void {
    if (!this.#hasFailed || !this.#isInAttempt) return;
    throw this.#cancelError ?? new NonRetryableError('the run has failed, so it begins no further step or wait');
  }

  /** A cancel has taken a transaction for a step, because the journal had only its name. */
  #correctType(name: string, { hasShortKeys: _hasShortKeys, ...entry }: JournalEntry): void {
    this.#journal.set(name, { ...entry, type: 'tx', undo: 'open' });
  }

  #fieldsOf(name: string, type: 'step' | 'tx', stored: JournalEntry | undefined): KeyFields {
    return keyFields(this.#owner.context.service, this.#run, name, { type, messages: this.#messages.of(stored) });
  }

  /** A step keeps the place at which an earlier owner has begun it. */
  #followsOf(name: string): Pick<JournalEntry, 'follows'> | null {
    const follows = this.#replay.hasBegun(name) ? this.#journal.entries.get(name)?.follows : this.#journal.lastOrder;
    return follows === undefined ? null : { follows };
  }

  /** Fields of an open step's entry that a cancel has set, or needs. */
  #undoOf(name: string): Pick<JournalEntry, 'undo' | 'started' | 'hasChild'> {
    const { undo, started = 0, hasChild } = this.#journal.entries.get(name) ?? {};
    return { ...(undo !== undefined && { undo, started }), ...(hasChild && { hasChild }) };
  }

  /** The owner stops, and leaves a step to the next owner. */
  #postpone(name: string, fields: JournalEntry): Promise<never> {
    this.isInterrupted = true;
    // The open step may lead to the end of the function. Its replay must not end without this step.
    if (this.#open.size > 0 && !this.#run.hasLeft && !this.#journal.entries.has(name))
      this.#journal.set(name, { ...fields, ...(!this.#isInStep && this.#followsOf(name)) });
    return forever();
  }

  /**
   * The run is past an added call. A run that is being undone only passes it, to reach its undos.
   */
  #skip(name: string, fields: JournalEntry): undefined {
    if (!this.#isAborting) this.#skipped.set(name, { ...fields, givenAfter: this.#run.order.takePlace() });
    this.#waits.races.ended(name);
    return undefined;
  }

  async wait(call: WaitCall): Promise<unknown> {
    const { machine, repairs } = this.#run;
    const inStep = repairs.attemptWith(currentContext().idempotencyKey);
    if (machine.hasOutcome && inStep === undefined) return forever();
    const { request } = call;
    const isInner = this.#isInStep;
    const now = this.#run.now();
    const reading = inStep === undefined ? this.clock.reading : null;
    const from = startOfWait(request, reading);
    let guessedFrom: number | null = null;
    let identified = this.#replay.identifyWait(request, { inStep, isInner, from: from ?? now }, now);
    call.name = identified.name;
    this.#beginCall(call.name);
    this.#waits.races.begin(call.name, request.message);
    const isOptional = isInner || identified.added !== undefined;
    while (this.#journal.entries.get(call.name)?.order === undefined) {
      this.#endFailedStep();
      const permission = isInner
        ? 'begin'
        : (this.#replay.permit(identified, this.#isAborting, this.#run.now()) ?? (await this.#defer(identified)));
      if (typeof permission === 'object') {
        identified = this.#rename(call, permission);
        ({ guessedFrom } = permission);
        continue;
      }
      const stored = prolonged(this.#journal.entries.get(call.name), request, guessedFrom);
      const fields = this.#waits.fieldsOf(request, stored, isOptional, inStep);
      if (permission === 'skip') return this.#skip(call.name, { ...fields, isSkipped: true });
      if (this.#hasFailed || this.#run.hasLeft || (machine.hasOutcome && inStep === undefined)) return forever();
      if (stored === undefined && !this.#mayBeginWait(request, isInner)) return forever();
      if (stored === undefined) warnOfAmbiguity(this.#run.flow, request, reading, now);
      // A new wait may take the run past an added wait, and the same commit must say so.
      if (stored === undefined && this.#replay.isComplete) this.#openAdded.replayed(this.#names);
      const isAwaited = isOptional && !isInner && { isAwaited: true };
      // An owner that stops stores the wait, and does not end it.
      const ended = this.#waits.add(call.name, request, { stored, from }, { ...fields, ...isAwaited });
      if (!isInner) this.#openAdded.opened(identified);
      this.#run.check();
      try {
        return await ended;
      } finally {
        this.#gotNewResult(fields);
      }
    }
    const { name } = call;
    const stored = this.#journal.entries.get(name)!;
    await this.#run.turn(name);
    this.#waits.races.ended(name);
    if (stored.message !== undefined) this.#messages.replayed(name);
    return stored.isSkipped === true ? undefined : (valueOf(name, stored) ?? null);
  }

  /**
   * A replay may leave out a sleep whose time is computed, and give its deadline to the next sleep.
   * Only names tell them apart. The function gets no error, since a `catch` would skip the sleep.
   */
  #mayBeginWait({ duration, name, was }: WaitRequest, isInner: boolean): boolean {
    if (typeof duration !== 'number' || (name ?? was) !== undefined || isInner) return true;
    const run = this.#run;
    run.reportDoubt('unnamed_sleep', 'a sleep');
    if (!run.isStrict || this.#journal.record.isStrict !== true) return true;
    run.foundBug('in a strict service, a sleep with a number or date needs the option name');
    return false;
  }

  /** A sleep has got a sleep of the journal. */
  #rename(call: WaitCall, { storedAs: name, guessedFrom }: SleepMatch): IdentifiedCall {
    this.#waits.races.rename(call.name, name);
    this.#names.delete(call.name);
    this.#names.add(name);
    call.name = name;
    if (guessedFrom !== null) this.#reportGuess(call);
    return { name, added: undefined, isDecided: false };
  }

  #reportGuess({ name, request: { duration: asked } }: WaitCall): void {
    const stored = this.#journal.entries.get(name)!.duration;
    const error = guessedSleep(this.#run.flow.reportedSleeps, name, stored, asked);
    if (error !== null) this.#run.report(error);
  }

  /** Notes that an open step waits for another run. Returns false if the step has ended. */
  trace(name: string): boolean {
    const fields = this.#open.get(name);
    const stored = this.#journal.entries.get(name);
    if (fields === undefined) return false;
    if (stored?.hasChild !== true) this.#journal.set(name, { ...(stored ?? fields), hasChild: true });
    return true;
  }

  beforeMessage(): void {
    this.#messages.beforeMessage(this.#stepsInDoubt);
  }

  used(name: string, promise: WaitPromise): void {
    this.#waits.races.used(name, promise);
    // The wait may take a message that it has left alone so far.
    if (this.#run.hasLeft && this.#journal.messages.length > 0) this.#owner.resume(this.#run);
    this.#run.check();
  }

  /** A replay does not repeat a step, so a step may read the present time. */
  now(): number {
    const now = this.#run.now();
    return currentContext().idempotencyKey === undefined ? this.clock.read(now) : now;
  }

  /** The clock of a producer may be ahead, and a record of the first release has no time. */
  get acceptedAt(): number {
    const { acceptedAt, at } = this.#journal.record;
    return Math.min(acceptedAt ?? at ?? Infinity, this.clock.start(this.#run.now()));
  }

  get presentTime(): number {
    return this.#run.now();
  }

  continueWith(state: unknown): void {
    this.next = { state };
  }

  haltFor(error: unknown): Promise<void> {
    return this.#run.haltFor(error);
  }

  get #hasFailed(): boolean {
    return this.#journal.record.failure !== undefined;
  }

  get #isAborting(): boolean {
    return this.#hasFailed || this.#run.repairs.isCancelDue;
  }

  get #mayBegin(): boolean {
    return !this.#owner.stopping.aborted && !this.#run.hasLeft && !this.#hasFailed;
  }

  #beginCall(name: string): void {
    if (this.#names.has(name)) {
      this.#endFailedStep();
      throw new KvorumError(
        'ERR_INVALID_ARGUMENT',
        `the run has used the name ${decodeURIComponent(name)} before: in a loop, add the id of the item`,
      );
    }
    if (this.#names.size >= MAX_STEPS) {
      throw new KvorumError(
        'ERR_TOO_LARGE',
        `the run has more than ${MAX_STEPS} steps: continue with run.continueAsNew(state), or use run.children`,
        { details: { limit: MAX_STEPS } },
      );
    }
    if (this.next !== null) this.#reportCallAfterContinue(name);
    this.#names.add(name);
    if (this.#isInStep) this.clock.ignore(name);
    if (this.#run.hasLeft) this.#owner.resume(this.#run);
    this.#run.order.markEarlyResult(this.#journal);
    this.#replay.asked(name, this.#run.now());
    this.#run.moved();
    this.#run.check();
  }

  /**
   * The function has caught the error of `continueAsNew`, and makes a further call. That is only
   * reported, since programs for earlier releases may rely on the call being executed.
   */
  #reportCallAfterContinue(name: string): void {
    if (this.#hasCallAfterContinue || this.#run.machine.hasReturned || this.#isInStep || this.#replay.hasBegun(name))
      return;
    this.#hasCallAfterContinue = true;
    const message =
      `the flow calls ${decodeURIComponent(name)} after continueAsNew, which throws to end the function: ` +
      'call continueAsNew outside of try';
    this.#run.report(new KvorumError('ERR_INVALID_ARGUMENT', message));
  }

  /**
   * Puts the outcome of a step into the journal, or the reason why it cannot be stored. After a
   * cancel, the function still gets a result, since its undos may depend on it, but no error.
   */
  #record(
    name: string,
    outcome: StepOutcome,
    isCancelled: boolean,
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
    // The undo needs a result for which the journal has no room.
    const needsRepetition = 'value' in outcome && fields.type === 'step' && fields.undo !== undefined;
    const entry: JournalEntry = {
      ...fields,
      error: isKnown ? error : withUnknownOutcome(error),
      ...(isCancelled && { isWithheld: true }),
      ...(needsRepetition && { undo: 'unknown' }),
    };
    this.#journal.set(name, entry);
    return { entry, cause };
  }

  #stepEnded(name: string): void {
    this.#open.delete(name);
    this.#run.check();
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
