/** OpenStep is a step from its permission to its entry. It keeps what the attempts have found. */
import { currentContext } from '../../../calls/call-context.ts';
import type { JournalEntry } from '../../records.ts';
import type { AttemptOptions, StepOutcome } from '../attempts/attempt-types.ts';
import type { CallingRun } from '../calls/run-calls.ts';
import type { IdentifiedCall } from '../replay/replay.ts';
import type { DeclaredStep, RunOwner } from '../run-types.ts';
import { StepGuard } from './step-guard.ts';
import { failedEntry, riskOf, undoFields, type StepRisk } from './step-rules.ts';

/** A call of a step for which the journal has no result. */
export interface NewStep {
  readonly call: IdentifiedCall;
  readonly type: 'step' | 'tx';
  readonly declared: DeclaredStep;
  /** Entry that an earlier owner has left. */
  readonly stored: JournalEntry | undefined;
  /** Fields that each entry of the step has. */
  readonly fields: JournalEntry;
  /** The function of another step may be the caller. */
  readonly isInner: boolean;
}

export class OpenStep {
  readonly name: string;
  readonly risk: StepRisk;
  readonly guard: StepGuard | undefined;
  readonly #owner: Pick<RunOwner, 'context' | 'shard'>;
  readonly #run: CallingRun;
  readonly #step: NewStep;
  /** Both are set by `start`. `#started`: place of the step in the order of the undos. */
  #started = 0;
  #at = 0;
  #failures: number;

  constructor(owner: Pick<RunOwner, 'context' | 'shard'>, run: CallingRun, step: NewStep) {
    const { call, type, declared, stored } = step;
    this.name = call.name;
    this.#owner = owner;
    this.#run = run;
    this.#step = step;
    this.#failures = stored?.attempts ?? 0;
    this.risk = riskOf({
      type,
      hasUndo: declared.undo !== undefined,
      isIrreversible: declared.isIrreversible === true,
      wasInDoubt: stored?.isInDoubt === true,
      isStrict: run.isStrict,
      isExact: run.isExact,
    });
    if (this.risk.guard === null) return;
    const outer = run.repairs.attemptWith(currentContext().idempotencyKey);
    this.guard = new StepGuard(this.risk.guard, run, this.name, declared, outer);
  }

  /** The commit before the step has ended. */
  start(): void {
    this.#started = this.#run.journal.nextStarted();
    this.#at = this.#step.stored?.at ?? this.#run.now();
  }

  optionsOf(isRepetition: boolean, onTimeout: NonNullable<AttemptOptions['onTimeout']>): AttemptOptions {
    const { declared, stored, fields, isInner } = this.#step;
    const { journal, flow } = this.#run;
    const earlier = stored?.attempts ?? 0;
    return {
      purpose: 'step',
      attempts: declared.attempts,
      limits: declared.limits,
      progress: stored,
      guard: this.guard,
      fields,
      isRepetition,
      isInner,
      onTimeout,
      onFailure: ({ isAttempt, attempts }) => {
        this.#failures = earlier + attempts;
        if (isAttempt) this.#owner.context.metrics.steps.inc({ flow: flow.name, result: 'failed' });
      },
      storeFailure: ({ attempts, error, progress }) => {
        // A cancel may have set these fields, or needs them.
        const { undo, started = 0, hasChild } = journal.entries.get(this.name) ?? {};
        const kept = { ...(undo !== undefined && { undo, started }), ...(hasChild && { hasChild }) };
        journal.set(this.name, { ...kept, ...fields, ...progress, at: this.#at, attempts: earlier + attempts, error });
      },
    };
  }

  /** Other code may continue the run, and must not begin the step under another name. */
  storeName(): void {
    const { journal } = this.#run;
    if (!journal.entries.has(this.name)) journal.set(this.name, { ...this.#step.fields, at: this.#at });
  }

  /** Returns the entry without its result or error. `end`: time of the outcome. */
  entryOf(outcome: StepOutcome, end: number, isInDoubt: boolean): JournalEntry {
    const { call, declared, fields, isInner } = this.#step;
    const { journal, replay } = this.#run;
    const doubt = this.guard?.ofOutcome;
    const undo = undoFields(this.risk, outcome, {
      isRolledBack: declared.isRolledBack?.() === true,
      isAnswered:
        doubt?.isInDoubt === true && 'value' in outcome && outcome.onRecorded !== undefined && doubt.isExpired,
      keyUse: doubt?.keyUse,
      isInDoubt,
      hasChild: journal.entries.get(this.name)?.hasChild === true,
    });
    return {
      ...fields,
      order: journal.nextOrder(),
      ...(call.added !== undefined && !isInner && replay.placeOf(journal.lastOrder)),
      begun: replay.order.begun,
      at: this.#at,
      end,
      started: this.#started,
      ...(this.#failures > 0 && { attempts: this.#failures }),
      ...undo,
    };
  }

  /** Puts the outcome into the journal, or the reason why it cannot be stored: the `cause`. */
  record(fields: JournalEntry, outcome: StepOutcome, isCancelled: boolean): { entry: JournalEntry; cause?: unknown } {
    const { journal, flow } = this.#run;
    this.#owner.shard.countWork();
    let cause: unknown;
    if ('error' in outcome) cause = outcome.error;
    else {
      this.#owner.context.metrics.steps.inc({ flow: flow.name, result: 'completed' });
      try {
        const entry = { ...fields, ...outcome.value };
        journal.set(this.name, entry);
        return { entry };
      } catch (error) {
        cause = error;
      }
    }
    const entry = failedEntry(fields, outcome, cause, isCancelled);
    journal.set(this.name, entry);
    return { entry, cause };
  }
}
