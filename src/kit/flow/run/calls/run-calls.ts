/**
 * RunCalls has what the steps, waits and children of a run share: their names, their permission to
 * begin, and the context from which the function makes them. RunSteps, WaitCalls and ChildCalls
 * each answer one type of call, from the journal or with new work.
 *
 * If a call must not begin, its promise never settles (`forever`): the owner stops, the run has
 * failed, or the code does not fit the journal. A rejection would look like a failed step, and the
 * function's `catch` would act on it.
 *
 * An "inner" call is made by the function of a step. A replay does not repeat a finished step, and
 * so need not repeat its inner calls.
 */
import { currentContext } from '../../../calls/call-context.ts';
import { nextRoundOf, type NextRound } from '../end/next-round.ts';
import type { JournalEntry } from '../../stored/journal-entry.ts';
import { MAX_STEPS } from '../../stored/records.ts';
import { CancelledError } from '../../api/cancelled-error.ts';
import type { RunRepairs } from '../../repair/run-repairs.ts';
import type { RunStop } from '../../stop/run-stop.ts';
import type { Journal } from '../../stored/journal.ts';
import type { LostWrites } from '../journal/lost-writes.ts';
import type { IdentifiedCall, Permission, Replay } from '../replay/replay.ts';
import type { ResultOrder } from '../replay/result-order.ts';
import type { RunMachine } from '../run-machine.ts';
import type { FailedRun, OwnedRun, RunOwner } from '../run-types.ts';
import type { WaitRaces } from '../waits/wait-races.ts';
import { forever } from './call-results.ts';
import { enterFlow } from './flow-context.ts';
import { Misuse } from './misuse.ts';
import { OpenAddedCalls } from './open-added-calls.ts';
import { RunClock } from './run-clock.ts';

export interface CallingRun extends OwnedRun, Omit<FailedRun, 'steps'> {
  readonly replay: Replay;
  readonly order: ResultOrder;
  readonly repairs: Pick<RunRepairs, 'isCancelDue' | 'isAttempting' | 'attemptWith' | 'controls'>;
  readonly lostWrites: Pick<LostWrites, 'isDue' | 'repeat'> | undefined;
  readonly machine: Pick<RunMachine, 'hasReturned' | 'hasOutcome'>;
  readonly hasOpenStep: boolean;
  /** An earlier owner may have begun the same step. */
  readonly isTakenOver: boolean;
  /** See `LoadedRun`. */
  readonly mayLackSteps: boolean;
  /** Resolves when the function may get the result. */
  whenDue(name: string): Promise<void>;
  /** Writes the journal, and keeps a timer of the run due. */
  saveActive(): Promise<boolean>;
  /** The run may have something to do. */
  check(): void;
  /** A step begins, and stores the journal first. */
  stepBegins(): void;
  /** The replay has moved. */
  moved(): void;
  /** The run is stuck. */
  stick(stop: RunStop): Promise<void>;
}

export class RunCalls {
  readonly clock: RunClock;
  readonly openAdded: OpenAddedCalls;
  /** Names of the calls that the function has made. */
  readonly names = new Set<string>();
  readonly #owner: Pick<RunOwner, 'resume'>;
  readonly #run: CallingRun;
  readonly #journal: Journal;
  readonly #replay: Replay;
  readonly #races: Pick<WaitRaces, 'ended' | 'reacted'>;
  /** Added calls that the run has left out. A replay that ends in a hold must not store them. */
  readonly #skipped = new Map<string, JournalEntry>();
  /** The run is cancelled, or has given up its open steps. */
  #isCancelled = false;
  #hasNewResult = false;
  #nextRound: NextRound | null = null;
  /** Context of the flow's function. */
  #context: object | null = null;

  constructor(owner: Pick<RunOwner, 'resume'>, run: CallingRun, races: Pick<WaitRaces, 'ended' | 'reacted'>) {
    this.#owner = owner;
    this.#run = run;
    this.#journal = run.journal;
    this.#replay = run.replay;
    this.#races = races;
    this.clock = new RunClock(run.journal, run.order);
    this.openAdded = new OpenAddedCalls(run.journal, run.replay);
  }

  /** Called just before the function of the flow, in its context. */
  start(): void {
    this.#context = currentContext();
    enterFlow(this.#run);
    this.#isCancelled ||= this.#journal.record.isCancelled === true;
  }

  /** The function has got a result that no earlier owner had. */
  get hasNewResult(): boolean {
    return this.#hasNewResult;
  }

  /** Null unless the function has called `continueAsNew`. */
  get nextRound(): NextRound | null {
    return this.#nextRound;
  }

  continueWith(state: unknown): void {
    this.#nextRound = nextRoundOf(this.#run.flow, this.#run.journal, state);
  }

  get isCancelled(): boolean {
    return this.#isCancelled;
  }

  cancel(): void {
    this.#isCancelled = true;
  }

  get hasFailed(): boolean {
    return this.#journal.record.failure !== undefined;
  }

  get #isAborting(): boolean {
    return this.hasFailed || this.#run.repairs.isCancelDue;
  }

  // The caller

  /** The caller is a running step. The run waits for that step even if the function has ended. */
  get isInAttempt(): boolean {
    return this.#run.repairs.isAttempting(currentContext().idempotencyKey);
  }

  /**
   * Whether the function of a step may be the caller. A step loses its key in `runInContext`, and
   * in callbacks of a queue or a pool.
   */
  get isInStep(): boolean {
    const context = currentContext();
    return context.idempotencyKey !== undefined || (this.#run.hasOpenStep && context !== this.#context);
  }

  /**
   * Throws if a step of a failed or cancelled run makes the call: the run waits for that step. The
   * error is no refusal, since the step may have charged before, or in an earlier attempt.
   */
  endFailedStep(): void {
    const { failure, isCancelled } = this.#journal.record;
    if (failure === undefined || !this.isInAttempt) return;
    throw new CancelledError(
      isCancelled ? failure.message : 'the run has failed, so it begins no further step or wait',
    );
  }

  // Names

  /** Like `add`, for a step. Returns false if another step of the code stands for this name. */
  reserveName(name: string, given: string): boolean {
    const isFree = this.#replay.reserveName(name, given);
    if (isFree) this.add(name);
    else this.#run.check();
    return isFree;
  }

  /** The function makes a call. Throws if it has used the name before, or has made too many. */
  add(name: string): void {
    if (this.names.has(name)) {
      this.endFailedStep();
      throw new Misuse(
        `the run has used the name ${decodeURIComponent(name)} before: in a loop, add the id of the item`,
      );
    }
    if (this.names.size >= MAX_STEPS) {
      throw new Misuse(
        `the run has more than ${MAX_STEPS} steps: continue with run.continueAsNew(state), or use run.children`,
      );
    }
    if (this.#nextRound !== null && !this.#run.machine.hasReturned && !this.isInStep && !this.#replay.hasBegun(name)) {
      throw new Misuse(
        `the flow calls ${decodeURIComponent(name)} after continueAsNew, which throws to end the function: ` +
          'call continueAsNew outside of try',
      );
    }
    this.#races.reacted();
    this.names.add(name);
    if (this.isInStep) this.clock.ignore(name);
    if (this.#run.hasLeft) this.#owner.resume(this.#run);
    this.#run.order.markEarlyResult(this.#journal);
    this.#replay.asked(name);
    this.#run.moved();
    this.#run.check();
  }

  // Permissions and answers

  /** Returns null if the call has to wait: see `defer`. */
  permit(call: IdentifiedCall): Permission | null {
    return this.#replay.permit(call, this.#isAborting, this.#run.now());
  }

  defer(call: IdentifiedCall): Promise<Permission> {
    return new Promise((resolve) => this.#replay.defer(call, resolve));
  }

  /** The run is past an added call. A run that is being undone only passes it, for its undos. */
  skip(name: string, fields: JournalEntry): undefined {
    if (!this.#isAborting) this.#skipped.set(name, { ...fields, givenAfter: this.#run.order.takePlace() });
    this.#races.ended(name);
    return undefined;
  }

  /**
   * Answers a call whose error the function must not see, because the run has failed or is
   * cancelled. The function stops there. Only an added call returns, so that a replay can go on.
   */
  withhold({ added }: IdentifiedCall): Promise<never> | undefined {
    return added === undefined || this.#replay.isComplete ? forever() : undefined;
  }

  gotNewResult({ isOptional }: Pick<JournalEntry, 'isOptional'>): void {
    this.#hasNewResult = true;
    if (isOptional !== true) this.#replay.positions.progressed();
  }

  /** If the replay is complete, stores what it has passed. Each later replay then does the same. */
  storePassed(): void {
    if (!this.#replay.isComplete) return;
    const journal = this.#journal;
    this.openAdded.replayed(this.names);
    if (this.#skipped.size === 0) return;
    const now = this.#run.now();
    for (const [name, fields] of this.#skipped)
      journal.set(name, { ...fields, order: journal.nextOrder(), at: now, end: now });
    this.#skipped.clear();
  }
}
