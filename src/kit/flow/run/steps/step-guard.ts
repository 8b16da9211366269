/**
 * StepGuard keeps the evidence of one step or undo while it is tried, and stops the run if the
 * rules of step-rules.ts forbid the next attempt, if an attempt has made a mistake, or if a circuit
 * breaker keeps refusing the attempts. StepGuards stores and reports the stop of one of them, since
 * parallel steps share the record of their run.
 */
import type { Evidence } from '../../stored/journal-entry.ts';
import { blockedStep, isStopOfAttempts, type RunStop, type UnknownOutcomeStop } from '../../stop/run-stop.ts';
import type { Journal } from '../../stored/journal.ts';
import { evidenceAfter, isUnknown, obstacleOf, type FailureFacts, type RepeatRules } from './step-rules.ts';

export interface GuardedRun {
  readonly journal: Journal;
  /** Stop of the run when this owner loaded it. */
  readonly loadedStop: RunStop | undefined;
  /** Stop of the run when this owner evicted it. The code has not changed since. */
  readonly evictedStop: RunStop | undefined;
  now(): number;
  /** Stores and reports a stop, unless the run has it already. */
  setStop(stop: RunStop): void;
  save(): Promise<boolean>;
}

export interface GuardedStep {
  /** Name in the journal. */
  readonly name: string;
  readonly of: UnknownOutcomeStop['of'];
  readonly rules: RepeatRules;
  readonly evidence: Evidence;
  /** Time at which any owner first began it. */
  readonly startedAt: () => number;
  /** The run is shown as stuck, also while the step is repeated. */
  readonly isInDoubt?: boolean;
  /** The run has failed, and only an operator may repeat the step. */
  readonly isEnded?: boolean;
}

export class StepGuards {
  readonly #run: GuardedRun;
  readonly #guards = new Set<StepGuard>();

  constructor(run: GuardedRun) {
    this.#run = run;
  }

  /** `StepGuard.end` follows when the step has its outcome. */
  add(step: GuardedStep): StepGuard {
    const guard = new StepGuard(this.#run, step, (hasEnded) => {
      if (hasEnded) this.#guards.delete(guard);
      this.review();
    });
    this.#guards.add(guard);
    this.review();
    return guard;
  }

  /** A step that needs an operator comes first, and keeps its place until it has had its repair. */
  review(): void {
    const { journal } = this.#run;
    const current = journal.halt?.stop;
    const stops = [...this.#guards].flatMap(({ stop }) => stop ?? []);
    const blocking = stops.filter((stop) => blockedStep(stop) !== null);
    const next = blocking.find((stop) => blockedStep(stop) === blockedStep(current)) ?? blocking[0] ?? stops[0];
    if (next !== undefined) this.#run.setStop(next);
    else if (isStopOfAttempts(current) || blockedStep(current) !== null) journal.resume();
  }
}

export class StepGuard {
  readonly rules: RepeatRules;
  #evidence: Evidence;
  #isInDoubt: boolean;
  #isEnded: boolean;
  /** An operator has permitted the next attempt, or an attempt is under way. */
  #isPermitted = false;
  /** Only other code can correct a mistake, so this process repeats the step only on request. */
  #mistake: string | null;
  /** Stays until the outcome, so a breaker that opens and closes repeatedly is one problem. */
  #breakerStop: RunStop | null;
  readonly #run: GuardedRun;
  readonly #step: GuardedStep;
  readonly #onChange: (hasEnded: boolean) => void;

  constructor(run: GuardedRun, step: GuardedStep, onChange: (hasEnded: boolean) => void) {
    const { evictedStop: stop, loadedStop: loaded } = run;
    const name = decodeURIComponent(step.name);
    this.rules = step.rules;
    this.#run = run;
    this.#step = step;
    this.#onChange = onChange;
    this.#evidence = step.evidence;
    this.#isInDoubt = step.isInDoubt === true;
    this.#isEnded = step.isEnded === true;
    this.#mistake = stop?.kind === 'mistake' && stop.step === name ? stop.problem : null;
    this.#breakerStop = loaded?.kind === 'openBreaker' && loaded.step === name && loaded.of === step.of ? loaded : null;
  }

  get evidence(): Evidence {
    return this.#evidence;
  }

  get isUnknown(): boolean {
    return isUnknown(this.rules, this.#evidence);
  }

  /** The outcome is unknown, and the run shows that. */
  get isInDoubt(): boolean {
    return this.#isInDoubt && this.isUnknown;
  }

  /** No attempt may begin without an operator, or other code. */
  get isBlocked(): boolean {
    return blockedStep(this.stop ?? undefined) !== null;
  }

  get stop(): RunStop | null {
    const { name, of, startedAt } = this.#step;
    if (this.#mistake !== null) {
      const place = { step: decodeURIComponent(name), ...(of === 'undo' && { isUndo: true as const }) };
      return { kind: 'mistake', problem: this.#mistake, ...place };
    }
    if (!this.isUnknown) return this.#breakerStop;
    const stop = { kind: 'unknownOutcome', step: decodeURIComponent(name), of } as const;
    const obstacle = this.#isEnded ? 'ended' : obstacleOf(this.rules, this.#evidence, this.#run.now() - startedAt());
    if (obstacle !== undefined && !this.#isPermitted) return { ...stop, obstacle };
    return this.#isInDoubt ? stop : this.#breakerStop;
  }

  /** Whether the failure of an attempt would be judged as that of a guarded step. */
  guards(hasUsedKey: boolean): boolean {
    return this.rules.effect === 'declared' || this.isUnknown || (hasUsedKey && this.rules.effect === 'possible');
  }

  /** Adds the count of attempts that this instance has made, and could not store. */
  adopt({ keylessAttempts = 0 }: Evidence): void {
    const { hasUsedKey, keylessAttempts: stored = 0 } = this.#evidence;
    if (hasUsedKey !== true && keylessAttempts > stored) this.#evidence = { ...this.#evidence, keylessAttempts };
  }

  attemptBegins(): void {
    this.#isPermitted = true;
  }

  attemptFailed(failure: FailureFacts): void {
    this.#evidence = evidenceAfter(this.rules, this.#evidence, failure);
    this.#isPermitted = false;
  }

  /** An operator has seen the stop, and asks for one attempt. That lifts only the stop seen. */
  permit(): void {
    if (this.#mistake === null) this.#isPermitted = true;
    this.#mistake = null;
    this.#onChange(false);
  }

  foundMistake(problem: string): void {
    this.#mistake = problem;
  }

  /**
   * The breaker of this HTTP client has refused an attempt. That uses up no attempts, so the run
   * becomes stuck by the age of the step, which also survives evictions and crashes.
   */
  refusedByBreaker(client: string, stuckAfterMs: number): void {
    const { name, of, startedAt } = this.#step;
    // Another stop would be a second problem for the same outage.
    if (this.#run.journal.halt !== null || this.#run.now() - startedAt() < stuckAfterMs) return;
    this.#breakerStop = { kind: 'openBreaker', step: decodeURIComponent(name), of, client };
    this.#onChange(false);
  }

  /** The failure of the run has cut an attempt short, as it would cut each repetition. */
  cutShort(): void {
    this.#isEnded = true;
  }

  /** The run shows from now on that the outcome is unknown. `show` follows. */
  beginDoubt(): void {
    this.#isInDoubt = true;
  }

  show(): void {
    this.#onChange(false);
  }

  end(): void {
    this.#onChange(true);
  }
}

/** Returns the time at which any owner first began a step. `ownStart`: when this owner began it. */
export function startOfStep({ entries }: Journal, name: string, ownStart: number): number {
  const { at = ownStart } = entries.get(name) ?? {};
  // After a crash, only the result before the step may tell when the step began.
  const { end = at } = [...entries.values()].find(({ next }) => next?.includes(name)) ?? {};
  return Math.min(at, end);
}
