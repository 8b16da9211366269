/**
 * RunSteps answers the calls of `run.step` and `run.tx`, and knows which steps are open.
 *
 * The function cannot tell a replay from a first execution, so each call must find out what it is.
 * `run.step('charge', …)` has three possible answers:
 *
 * 1. The journal has a result of `charge`. The function gets it in its stored order
 *    (result-order.ts), and nothing is executed.
 * 2. The step is new, and Replay permits it. The journal first stores that the step begins, and all
 *    results before it. Then the attempts run (attempt-loop.ts), and their outcome becomes an
 *    entry. With `rateLimit`, a second commit stores the start: see attempt-permits.ts.
 * 3. The step must not begin here, and its promise never settles: see run-calls.ts.
 *
 * step-rules.ts follows a payment whose response is lost.
 *
 * `#perform` has all the `await`s of a step. Stored races depend on their number (ADR 0042), so its
 * helpers are synchronous.
 */
import { currentAttempt } from '../../../calls/attempt-calls.ts';
import { currentContext } from '../../../calls/call-context.ts';
import type { JournalEntry, StepEntry } from '../../stored/journal-entry.ts';
import type { StepOutcome } from '../attempts/attempt-types.ts';
import { forever, otherType } from '../calls/call-results.ts';
import type { CallingRun, RunCalls } from '../calls/run-calls.ts';
import { adoptIrreversible } from '../end/point-of-no-return.ts';
import { unresolvedFields } from '../end/undo.ts';
import type { Journal } from '../../stored/journal.ts';
import type { IdentifiedCall } from '../replay/replay.ts';
import type { DeclaredStep, RunOwner } from '../run-types.ts';
import type { RunWaits } from '../waits/run-waits.ts';
import { MessageCounts } from './message-counts.ts';
import { OpenStep, type NewStep } from './open-step.ts';
import { keyFields } from './step-key.ts';
import { isUnattempted, isUnknown, storedEvidence } from './step-rules.ts';
import { StepErrors } from './uncaught-errors.ts';

type StepOwner = Pick<RunOwner, 'context' | 'shard' | 'stopping'>;
type StepWaits = Pick<RunWaits, 'races' | 'hasDueTimer' | 'dropOf'>;

export class RunSteps {
  /** Steps that the function has called. */
  readonly declared = new Map<string, DeclaredStep>();
  readonly errors = new StepErrors();
  readonly #owner: StepOwner;
  readonly #run: CallingRun;
  readonly #journal: Journal;
  readonly #calls: RunCalls;
  readonly #waits: StepWaits;
  /** Steps whose result is not in the journal yet, with the fields of their entries. */
  readonly #open = new Map<string, StepEntry>();
  /** Steps that wait for the replay or for a cancel, and that an earlier owner may have begun. */
  readonly #uncertain = new Map<string, StepEntry>();
  /** Key of a step, and type and name of an inner step → the last attempt that has asked for it. */
  readonly #inner = new Map<string, { readonly attempt: object; readonly outcome: Promise<unknown> }>();
  #isInterrupted = false;
  /** Set by `start`. */
  #messages!: MessageCounts;

  constructor(owner: StepOwner, run: CallingRun, calls: RunCalls, waits: StepWaits) {
    this.#owner = owner;
    this.#run = run;
    this.#journal = run.journal;
    this.#calls = calls;
    this.#waits = waits;
  }

  /** Called just before the function of the flow. */
  start(): void {
    this.#messages = new MessageCounts(this.#journal, this.#run.replay.positions);
  }

  /** A further attempt of a step gets the outcomes of its inner steps again, as after a crash. */
  perform(given: string, type: 'step' | 'tx', declared: DeclaredStep, isAwaited: () => boolean): Promise<unknown> {
    const attempt = currentAttempt();
    if (attempt === undefined || !this.#calls.isInAttempt) return this.#perform(given, type, declared, isAwaited);
    const id = `${currentContext().idempotencyKey!} ${type} ${given}`;
    const earlier = this.#inner.get(id);
    const isAskedAgain =
      earlier !== undefined && earlier.attempt !== attempt && this.#journal.record.failure === undefined;
    const outcome = isAskedAgain ? earlier.outcome : this.#perform(given, type, declared, isAwaited);
    this.#inner.set(id, { attempt, outcome: earlier?.outcome ?? outcome });
    return outcome;
  }

  async #perform(
    given: string,
    type: 'step' | 'tx',
    declared: DeclaredStep,
    isAwaited: () => boolean,
  ): Promise<unknown> {
    const [run, calls] = [this.#run, this.#calls];
    const { isInAttempt } = calls;

    // Identify the step. A branch may go on after the function has ended, but nothing would undo
    // its steps.
    if (run.machine.hasOutcome && !isInAttempt) return forever();
    const call = run.replay.identifyStep(given, declared);
    const { name } = call;
    if (!calls.reserveName(name, given)) return forever();
    const stored = this.#journal.entries.get(name);
    const misuse = this.#declare(name, type, declared, stored);
    if (misuse !== null) return run.stick({ kind: 'other', problem: misuse }).then(forever);

    // Answer it from the journal.
    if (run.lostWrites?.isDue(name) === true && !(await run.lostWrites.repeat(name, declared))) return forever();
    if (stored?.order !== undefined) {
      await run.whenDue(name);
      this.#waits.races.ended(name);
      return this.#answer(call, stored);
    }

    // Get the permission.
    const step = this.#prepare(call, type, declared, isInAttempt);
    if (step === null) return forever();
    const permission = step.isInner ? 'begin' : (calls.permit(call) ?? (await calls.defer(call)));
    if (permission === 'skip') return calls.skip(name, step.fields);
    if (!this.#mayOpen(step, isInAttempt)) return forever();

    // Choose its guard, and store all earlier results. The step may use them, so they must survive
    // a crash: a repetition of an earlier step could return something else.
    const open = this.#begin(step);
    const isReady = await run.saveActive();

    // Attempt it.
    open.start();
    const options = open.optionsOf((key, error) => this.#waits.dropOf(key, error));
    const outcome = isReady ? await run.attempt(name, declared.work, options) : null;
    if (outcome === null || run.hasLeft) return this.#interrupt(open);

    // Record it, when its result is due.
    const end = run.now();
    if (step.fields.isOptional) run.order.insert(name, !step.isInner && isAwaited());
    await run.whenDue(name);
    this.#waits.races.ended(name);
    calls.gotNewResult(step.fields);
    return this.#record(step, open, outcome, end);
  }

  /** Returns the reason for a halt if the journal has the name as another type of call. */
  #declare(name: string, type: 'step' | 'tx', step: DeclaredStep, stored: JournalEntry | undefined): string | null {
    if ((stored?.order !== undefined || stored?.type === 'child') && stored.type !== type) {
      // A cancelled run begins nothing, and its other undos need the result.
      const isCancelled = this.#run.repairs.isCancelDue || this.#journal.record.isCancelled === true;
      return isCancelled ? null : otherType(name, type, stored.type);
    }
    this.declared.set(name, step);
    if (step.isIrreversible === true) adoptIrreversible(this.#journal, name);
    if (type === 'tx' && stored?.type === 'step' && stored.undo === 'unknown') {
      // A cancel has taken the transaction for a step, because the journal had only its name.
      const { hasShortKeys: _, ...entry } = stored;
      this.#journal.set(name, { ...entry, type: 'tx', undo: 'open' });
    }
    return null;
  }

  #answer(call: IdentifiedCall, entry: JournalEntry, cause?: unknown): unknown {
    return entry.isWithheld === true ? this.#calls.withhold(call) : this.errors.answer(call.name, entry, cause);
  }

  /** Returns null if the step need not even ask for its permission. */
  #prepare(call: IdentifiedCall, type: 'step' | 'tx', declared: DeclaredStep, isInAttempt: boolean): NewStep | null {
    const { machine, replay, repairs } = this.#run;
    const { name, added } = call;
    const stored = this.#journal.step(name);
    this.#calls.endFailedStep();
    if (machine.hasReturned && !isInAttempt && !replay.hasBegun(name)) return null;
    const isInner = this.#calls.isInStep;
    // These fields decide the idempotency key, so compute them now. When the step begins, another
    // branch may have taken a message, which would change the key.
    const fields = { ...this.keyFieldsOf(name, type, stored), isOptional: isInner || added !== undefined };
    if (!this.#calls.hasFailed && this.#mustStop) return this.#postpone(name, fields, isInner);
    // A journal of 0.3.0 has no entry for an added step that has begun, only a due timer.
    const mayBeLost = added === 'run' && this.#run.isTakenOver && this.#waits.hasDueTimer && repairs.isCancelDue;
    if (!isInner && (replay.hasBegun(name) || mayBeLost)) this.#uncertain.set(name, fields);
    return { call, declared, stored, fields, isInner };
  }

  get #mustStop(): boolean {
    return this.#owner.stopping.aborted || this.#run.hasLeft;
  }

  /** The owner stops, and leaves a step to the next owner. */
  #postpone(name: string, fields: StepEntry, isInner: boolean): null {
    this.#isInterrupted = true;
    // The open step may lead to the end of the function. Its replay must not end without this step.
    if (this.hasOpen && !this.#run.hasLeft && !this.#journal.entries.has(name))
      this.#journal.set(name, {
        ...fields,
        ...(!isInner && this.#followsOf(name)),
        ...(!this.#isLeftOpen(name) && { isPaused: true }),
      });
    return null;
  }

  /** The run may have changed while the step has waited for its permission. */
  #mayOpen({ call, fields, isInner }: NewStep, isInAttempt: boolean): boolean {
    const { machine, repairs, lostWrites, isTakenOver } = this.#run;
    if (this.#mustStop || this.#calls.hasFailed || (machine.hasOutcome && !isInAttempt)) return false;
    const isBlocked = (repairs.isCancelDue && !isInner) || (lostWrites !== undefined && !isInAttempt);
    if (isBlocked && isTakenOver) this.#uncertain.set(call.name, fields);
    return !isBlocked;
  }

  /** Notes in the journal that the step begins. The next commit stores that. */
  #begin(step: NewStep): OpenStep {
    const { call, fields, isInner } = step;
    const { name } = call;
    const isLeftOpen = this.#isLeftOpen(name);
    const stored = this.#journal.step(name);
    const waitsFirst = this.#isLimited(name) && !isLeftOpen && (stored === undefined || isUnattempted(stored));
    const { isPaused, ...resumed } = stored ?? fields;
    if (isPaused && !waitsFirst) this.#journal.set(name, resumed);
    this.#calls.storePassed();
    const follows = isInner ? null : this.#followsOf(name);
    const entry = { ...fields, at: this.#run.now(), ...follows };
    this.#open.set(name, entry);
    if (waitsFirst && stored === undefined) this.#journal.set(name, { ...fields, ...follows, isPaused: true });
    this.#messages.keep(name, entry);
    if (!waitsFirst && !this.#run.replay.hasBegun(name)) this.#journal.begins(name, entry);
    if (!isInner) this.#calls.openAdded.opened(call);
    // Without an entry, a result names the step in `next`.
    const placed = this.#journal.entries.has(name) ? { ...step, fields: { ...fields, ...follows } } : step;
    this.#run.stepBegins();
    return new OpenStep(this.#owner, this.#run, placed, isLeftOpen);
  }

  /** A step keeps the place at which an earlier owner has begun it. */
  #followsOf(name: string): Pick<StepEntry, 'follows'> | null {
    const follows = this.#run.replay.hasBegun(name)
      ? this.#journal.entries.get(name)?.follows
      : this.#journal.lastOrder;
    return follows === undefined ? null : { follows };
  }

  /**
   * Whether an earlier owner may have been lost during an attempt of the step. The journal names
   * each step before its first attempt, but a restore without copies may have erased that.
   */
  #isLeftOpen(name: string): boolean {
    const { replay, isTakenOver, mayLackSteps } = this.#run;
    if (isTakenOver && mayLackSteps) return true;
    const stored = this.#journal.step(name);
    // An owner of 0.10.0 attempts a step without changing such an entry, but counts itself. It
    // attempts no step with `rateLimit`.
    if (isUnattempted(stored)) return !this.#isLimited(name) && this.#journal.losses > 0 && replay.hasBegun(name);
    return replay.hasBegun(name) && stored?.isPaused !== true;
  }

  #isLimited(name: string): boolean {
    return this.declared.get(name)?.limits?.rateLimit !== undefined;
  }

  #interrupt(open: OpenStep): Promise<never> {
    this.#isInterrupted = true;
    if (!this.#run.hasLeft) open.storeName();
    this.#close(open.name);
    return forever();
  }

  #record({ call, isInner }: NewStep, open: OpenStep, outcome: StepOutcome, end: number): unknown {
    const entry = open.record(outcome, end, this.#calls.isCancelled && !isInner);
    this.#close(call.name);
    // The next commit would wait for the other steps, which a handoff or a crash may cut off.
    if (this.hasOpen && (this.#owner.stopping.aborted || this.#journal.record.failure !== undefined))
      void this.#run.save();
    return this.#answer(call, entry, 'error' in outcome ? outcome.error : undefined);
  }

  #close(name: string): void {
    this.#open.delete(name);
    this.#run.check();
  }

  // The open steps

  get hasOpen(): boolean {
    return this.#open.size > 0;
  }

  get openNames(): readonly string[] {
    return [...this.#open.keys()];
  }

  /** A step was left without an outcome, so the next owner of the shard has to execute it. */
  get isInterrupted(): boolean {
    return this.#isInterrupted;
  }

  /** An open step is not being attempted: it waits for the commit before it, or for its result. */
  get isStoring(): boolean {
    return this.#run.replay.isFree && this.openNames.some((name) => !this.#run.repairs.controls.has(name));
  }

  /** Steps that may have begun, here or at an earlier owner, with the fields of their entries. */
  get #possiblyBegun(): ReadonlyMap<string, StepEntry> {
    const { entries } = this.#journal;
    const unasked = this.#run.replay.positions.unaskedSteps.map(
      (name) => [name, { isOptional: false, ...this.keyFieldsOf(name, 'step', entries.get(name)) }] as const,
    );
    return new Map<string, StepEntry>([...unasked, ...this.#uncertain, ...this.#open]);
  }

  /**
   * Marks each step that may have begun, so that the next owner finds out its outcome and undoes
   * it, too. A step that the code does not have may need an undo: the run is stuck with it.
   */
  cancel(): void {
    const journal = this.#journal;
    this.#calls.cancel();
    for (const control of this.#run.repairs.controls.values()) control.beforeFailure?.();
    for (const [name, fields] of this.#possiblyBegun) {
      const found = journal.entries.get(name);
      if (found?.order !== undefined || found?.type === 'child') continue;
      if (this.#isLimited(name) && isUnattempted(journal.step(name)) && !this.#isLeftOpen(name)) continue;
      const entry = { at: this.#run.now(), ...fields, ...journal.step(name) };
      journal.set(name, { ...entry, started: journal.nextStarted(), ...this.#fieldsAtFailure(name, entry) });
    }
  }

  #fieldsAtFailure(name: string, entry: StepEntry): Partial<StepEntry> {
    const step = this.declared.get(name);
    // The database knows the outcome of a transaction.
    const undo = entry.type === 'tx' ? 'open' : 'unknown';
    if (step === undefined) return { undo, ...(entry.undo === undefined && { isUndoAssumed: true }) };
    // The outcome of an open step replaces these fields.
    const mayHaveEffect = this.#open.has(name) || isUnknown(step.rules, storedEvidence(entry, this.#isLeftOpen(name)));
    if (step.undo !== undefined) return { undo: entry.isPaused === true && !mayHaveEffect ? 'open' : undo };
    return mayHaveEffect ? unresolvedFields(step) : {};
  }

  /** Notes that an open step waits for another run. Returns false if the step has ended. */
  trace(name: string): boolean {
    const fields = this.#open.get(name);
    const stored = this.#journal.step(name);
    if (fields === undefined) return false;
    if (stored?.hasChild !== true) this.#journal.set(name, { ...(stored ?? fields), hasChild: true });
    return true;
  }

  // The messages in idempotency keys

  keyFieldsOf(name: string, type: 'step' | 'tx', stored: JournalEntry | undefined): ReturnType<typeof keyFields> {
    return keyFields(this.#owner.context.service, this.#run, name, { type, messages: this.#messages.of(stored) });
  }

  /** The next entry of the journal takes a message. */
  beforeMessage(): void {
    this.#messages.beforeMessage(this.#possiblyBegun);
  }

  /** The function has got the stored message of this wait. */
  replayedMessage(wait: string): void {
    this.#messages.replayed(wait);
  }
}
