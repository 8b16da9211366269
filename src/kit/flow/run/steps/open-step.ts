/** OpenStep is a step from its permission to its entry. It keeps what the attempts have found. */
import type { StepEntry } from '../../stored/journal-entry.ts';
import { storedError, withUnknownOutcome } from '../../stored/stored-error.ts';
import type { AttemptOptions, StepOutcome } from '../attempts/attempt-types.ts';
import type { CallingRun } from '../calls/run-calls.ts';
import type { IdentifiedCall } from '../replay/replay.ts';
import type { DeclaredStep, RunOwner } from '../run-types.ts';
import { startOfStep, type StepGuard } from './step-guard.ts';
import { DEFAULT_ATTEMPTS, isUnattempted, storedEvidence } from './step-rules.ts';

/** A call of a step for which the journal has no result. */
export interface NewStep {
  readonly call: IdentifiedCall;
  readonly declared: DeclaredStep;
  /** Entry that an earlier owner has left. */
  readonly stored: StepEntry | undefined;
  /** Fields that each entry of the step has. */
  readonly fields: StepEntry;
  /** The function of another step may be the caller. */
  readonly isInner: boolean;
}

export class OpenStep {
  readonly name: string;
  readonly guard: StepGuard;
  readonly #owner: Pick<RunOwner, 'context' | 'shard'>;
  readonly #run: CallingRun;
  readonly #step: NewStep;
  /** Both are set by `start`. `#started`: place of the step in the order of the undos. */
  #started = 0;
  #at: number;
  #failures: number;
  /** The step waits for its first permit before the journal stores that it begins. */
  readonly #waitsFirst: boolean;

  /** `isLeftOpen`: an earlier owner may have been lost during an attempt. */
  constructor(owner: Pick<RunOwner, 'context' | 'shard'>, run: CallingRun, step: NewStep, isLeftOpen: boolean) {
    const { call, declared, stored } = step;
    const { name } = call;
    this.name = name;
    this.#owner = owner;
    this.#run = run;
    this.#step = step;
    this.#failures = stored?.attempts ?? 0;
    this.#waitsFirst = isUnattempted(run.journal.step(name));
    this.#at = stored?.at ?? run.now();
    let startedAt: number | undefined;
    this.guard = run.guards.add({
      name,
      of: 'step',
      rules: declared.rules,
      evidence: storedEvidence(stored, isLeftOpen),
      startedAt: () => (startedAt ??= startOfStep(run.journal, name, this.#at)),
      isInDoubt: stored?.isInDoubt === true,
    });
  }

  /** The commit before the step has ended. */
  start(): void {
    this.#started = this.#run.journal.nextStarted();
    this.#at = this.#step.stored?.at ?? this.#run.now();
  }

  optionsOf(onTimeout: NonNullable<AttemptOptions['onTimeout']>): AttemptOptions {
    const { declared, stored, fields, isInner } = this.#step;
    const { attempts, retryForMs } = declared.rules;
    const { journal, flow } = this.#run;
    const earlier = stored?.attempts ?? 0;
    return {
      purpose: 'step',
      attempts: attempts ?? (retryForMs === undefined ? DEFAULT_ATTEMPTS : Infinity),
      limits: declared.limits,
      progress: stored,
      guard: this.guard,
      fields,
      isInner,
      onTimeout,
      onFailure: ({ isAttempt, attempts: failed }) => {
        this.#failures = earlier + failed;
        if (isAttempt) this.#owner.context.metrics.steps.inc({ flow: flow.name, result: 'failed' });
      },
      storeFailure: ({ error, progress }) => this.#store({ ...progress, attempts: this.#failures, error }),
      storeStart: this.#waitsFirst ? (begins) => this.#storeStart(begins) : undefined,
      onPause: () => {
        if (!this.#run.hasLeft) this.#store({ ...journal.step(this.name), isPaused: true });
      },
    };
  }

  /** The age of the step's key counts from its first attempt. */
  #storeStart(begins: boolean): void {
    const { journal } = this.#run;
    const { isPaused: _, at: _at, ...entry } = journal.step(this.name)!;
    if (begins) this.start();
    journal.set(this.name, begins ? { ...entry, at: this.#at } : { ...entry, isPaused: true });
  }

  /** Replaces the entry of the open step. */
  #store(progress: Partial<StepEntry>): void {
    const { journal } = this.#run;
    // A cancel may have set these fields, or needs them.
    const { undo, started, isUnresolved, isIrreversible, hasChild } = journal.step(this.name) ?? {};
    const { hasUsedKey: _key, keylessAttempts: _count, hasLostResponse: _lost, isInDoubt: _doubt, ...rest } = progress;
    journal.set(this.name, {
      ...(undo !== undefined && { undo }),
      ...(started !== undefined && { started }),
      ...(isUnresolved && { isUnresolved }),
      ...(isIrreversible && { isIrreversible }),
      ...(hasChild && { hasChild }),
      ...this.#step.fields,
      ...rest,
      at: this.#at,
      ...this.guard.evidence,
      ...(this.guard.isInDoubt && { isInDoubt: true }),
    });
  }

  /** Other code may continue the run, and must not begin the step under another name. */
  storeName(): void {
    const { journal } = this.#run;
    if (!journal.entries.has(this.name)) journal.set(this.name, { ...this.#step.fields, at: this.#at });
  }

  /**
   * Puts the outcome into the journal. `end`: its time. `isWithheld`: the run was cancelled. The
   * function then still gets a result, since its undos may depend on it, but no error.
   */
  record(outcome: StepOutcome, end: number, isWithheld: boolean): StepEntry {
    const { call, fields, isInner } = this.#step;
    const { journal, replay, flow } = this.#run;
    const hasStarted = 'value' in outcome || outcome.isUnattempted !== true;
    const entry: StepEntry = {
      ...fields,
      order: journal.nextOrder(),
      ...(call.added !== undefined && !isInner && replay.placeOf(journal.lastOrder)),
      begun: replay.order.begun,
      at: this.#at,
      end,
      ...(hasStarted && { started: this.#started }),
      ...(this.#failures > 0 && { attempts: this.#failures }),
      ...(hasStarted && this.#effectOf(outcome)),
      ...('value' in outcome ? outcome.value : this.#errorOf(outcome, isWithheld)),
    };
    this.#owner.shard.countWork();
    if ('value' in outcome) this.#owner.context.metrics.steps.inc({ flow: flow.name, result: 'completed' });
    journal.set(this.name, entry);
    this.guard.end();
    outcome.onSettled?.();
    return entry;
  }

  /** Returns the fields that an undo, a repetition or a restart needs. */
  #effectOf(outcome: StepOutcome): Partial<StepEntry> {
    const { declared, fields } = this.#step;
    const { isKnown, hasUsedKey } = outcome;
    const hasSucceeded = 'value' in outcome;
    const hasUndo = declared.undo !== undefined && (hasSucceeded || declared.isRolledBack?.() !== true);
    // The database knows the outcome of a transaction.
    const isOpen = !isKnown && fields.type === 'step' && (hasSucceeded ? hasUndo : this.guard.isUnknown);
    const hasChild = this.#run.journal.step(this.name)?.hasChild;
    const { evidence } = this.guard;
    // An attempt that has succeeded or hangs is not in the evidence, and a repetition may follow.
    const isKeyless = hasSucceeded && hasUsedKey !== true && evidence.hasUsedKey !== true;
    return {
      ...(hasUndo ? { undo: isOpen ? 'unknown' : 'open' } : isOpen && { isUnresolved: true }),
      ...(declared.isIrreversible === true && (hasSucceeded || isOpen) && { isIrreversible: true }),
      ...(isOpen && { ...(isKeyless && { keylessAttempts: 1 }), ...evidence, ...(hasChild && { hasChild }) }),
      ...(hasUsedKey === true && declared.rules.effect !== 'none' && { hasUsedKey }),
    };
  }

  #errorOf(outcome: StepOutcome & { readonly error: unknown }, isWithheld: boolean): Partial<StepEntry> {
    const error = storedError(outcome.error);
    return {
      error: this.#step.fields.type === 'tx' || outcome.isKnown ? error : withUnknownOutcome(error),
      ...(outcome.isExhausted === true && { isExhausted: true }),
      ...(isWithheld && { isWithheld }),
    };
  }
}
