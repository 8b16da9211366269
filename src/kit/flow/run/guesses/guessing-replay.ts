/**
 * GuessingReplay continues the runs of services without `strict: 'exact'`. Where ExactReplay holds
 * a run, it first tries what earlier releases have allowed, because released programs rely on that:
 *
 * - It gives a stored result before its turn, if changed code awaits results in another order.
 * - It passes an elapsed sleep that the code leaves out: `if (ms > 0) await run.sleep(ms)`.
 * - It gives a stored sleep to a call with another duration (sleep-guesses.ts).
 * - It skips an added call without a proof, and takes that back if it was wrong (skip-trial.ts).
 *
 * A guess can change the winner of a race, so it is reported. Only this folder has guesses.
 */
import { Replay, REPLAY_MS } from '../replay/replay.ts';
import type { Correction, DeferredCall, IdentifiedCall, QuietFacts, ReplayedJournal } from '../replay/replay.ts';
import type { SleepMatch } from '../replay/stored-sleeps.ts';
import { isWaitName } from '../replay/wait-names.ts';
import { SkipTrial } from './skip-trial.ts';
import { SleepGuesses } from './sleep-guesses.ts';

/** Further time for which a guess waits for an added step, which may in turn wait for the run. */
const ADDED_STEP_MS = 60_000;
/** Time for which a replay that has stood still before waits for the calls of further sleeps. */
const PAUSE_MS = 1000;
/** Number of such pauses in a replay. A loop may have hundreds of sleeps. */
const MAX_PAUSES = 15;

export class GuessingReplay extends Replay {
  readonly isExact = false;
  readonly #trial: SkipTrial;
  readonly #sleepGuesses = new SleepGuesses(this.sleeps);
  /**
   * Open added waits that could have ended before the function made a new added call. One may be
   * the veto of that call, so the run is replayed again without `waitsForReplay`.
   */
  readonly #missedWaits = new Set<string>();
  #correction: Correction | null = null;
  /** `QuietFacts.isAborting` at the last decision. */
  #isAborting = false;
  /** Number of times that the function has stood still or paused during this replay. */
  #standstills = 0;
  /** The function has not moved for `PAUSE_MS` or longer. */
  #isPaused = false;
  /** `awaited`: the replay will guess unless an added step ends within `ADDED_STEP_MS`. */
  #addedStep: 'none' | 'awaited' | 'overdue' = 'none';

  constructor(journal: ReplayedJournal, removed: readonly string[]) {
    super(journal, removed);
    this.#trial = new SkipTrial(journal.record ?? {});
  }

  get correction(): Correction | null {
    return this.#correction;
  }

  override get isComplete(): boolean {
    return super.isComplete && this.#missedWaits.size === 0 && !this.#trial.isTentative;
  }

  override get patienceMs(): number | null {
    if (this.#addedStep === 'awaited') return ADDED_STEP_MS;
    if (this.isStill) return null;
    return this.#standstills > 0 && !this.#hasAllCalls && this.#sleepGuesses.isUndecided ? PAUSE_MS : REPLAY_MS;
  }

  /** No further call is expected for the sleeps to which the replay has come. */
  get #hasAllCalls(): boolean {
    return this.#isPaused || this.#standstills > MAX_PAUSES;
  }

  override stoodStill(ms: number): void {
    super.stoodStill(ms);
    if (ms >= ADDED_STEP_MS) this.#addedStep = 'overdue';
    this.#isPaused = true;
    this.#standstills++;
  }

  protected override moved(): void {
    super.moved();
    this.#isPaused = false;
    this.#correction = null;
    if (this.#addedStep === 'awaited') this.#addedStep = 'none';
  }

  /** A rollback may take added calls out of the code: see `#passMissingAdded`. */
  protected furtherPositions(): readonly string[] {
    return [];
  }

  protected delays({ name }: IdentifiedCall, now: number): boolean {
    return (!this.hasBegun(name) && this.#missesWaits(now)) || this.#trial.isTentative;
  }

  #missesWaits(now: number): boolean {
    for (const { name } of this.#openAdded) {
      const mayHaveEnded = isWaitName(name) && (this.positions.isOverdue(name, now) || this.positions.hasMessage(name));
      if (mayHaveEnded) this.#missedWaits.add(name);
    }
    return this.#missedWaits.size > 0;
  }

  /** Deferred calls with `added` that were open at the end of the journal. */
  get #openAdded(): readonly DeferredCall[] {
    return [...this.deferred.values()].filter((call) => this.waitsForReplay(call));
  }

  protected isPast(_: IdentifiedCall, isBeforeRemoved: boolean): boolean {
    return isBeforeRemoved;
  }

  protected repeated(name: string, now: number): void {
    const wasTentative = this.#trial.isTentative;
    this.#trial.found(name, now);
    if (!wasTentative || this.#trial.isTentative || this.#isAborting || this.#missedWaits.size > 0) return;
    this.release();
    for (const call of this.deferred.values())
      if (call.added === 'run' && !this.waitsForReplay(call)) this.answer(call, 'begin');
  }

  protected decide(facts: QuietFacts): boolean {
    const { now, hasOpenStep, hasOpenWait } = facts;
    this.#isAborting = facts.isAborting;
    this.#trial.quiet(() => this.#newCalls);
    // Sleeps come before results, because a sleep may have won a race.
    if (this.bind(this.#matchSleeps(now), now) || this.giveResult(now)) return true;
    // New calls may begin now, and must not overtake a stored result, such as a veto.
    if (this.isComplete && this.order.waiting.length > 0 && this.#passMissingAdded(now)) return true;
    if (this.#missedWaits.size > 0) return this.#settleMissed(now, hasOpenStep);
    if (this.isBlocked && (hasOpenStep || hasOpenWait) && this.#resumeAdded(now)) return true;
    if (!this.isStill) return false;
    if (!this.isBlocked) return this.#leaveOrder(now);
    return hasOpenStep ? this.#awaitAddedStep(now) : this.#guess(now, hasOpenWait);
  }

  /** An open added step may be all that keeps the function from its next call of the journal. */
  #awaitAddedStep(now: number): boolean {
    if (this.#addedStep === 'overdue') return this.#leaveOrder(now);
    this.#addedStep = 'awaited';
    return false;
  }

  /**
   * The incomplete replay stands still, and no step is open. Tries the guesses, the safest first.
   * An open wait may still continue the function, so nothing is skipped or passed beside one.
   */
  #guess(now: number, hasOpenWait: boolean): boolean {
    if (this.#takeBack(false)) return false;
    if (!hasOpenWait && this.#skipAdded(now, false)) return true;
    if (this.#takeBack(true)) return false;
    if (this.#leaveOrder(now) || (!hasOpenWait && this.#leaveOut(now)) || this.#resumeAdded(now)) return true;
    return !this.isMisled && !hasOpenWait && this.setMismatch(this.explain());
  }

  /** Returns whether a trial has failed, so that the replay has to start again. */
  #takeBack(isOver: boolean): boolean {
    const failedTrials = this.#trial.failure(isOver);
    if (failedTrials !== null) this.#correction = { failedTrials };
    return failedTrials !== null;
  }

  /** Deferred calls that are neither in the journal nor declared as added. */
  get #newCalls(): readonly string[] {
    const isNew = ({ name, added }: DeferredCall): boolean => added === undefined && !this.hasBegun(name);
    return [...this.deferred.values()].filter(isNew).map(({ name }) => name);
  }

  /** A new replay would have to wait for an open step, so this replay goes on in that case. */
  #settleMissed(now: number, hasOpenStep: boolean): boolean {
    this.overtake([...this.positions.unasked], now);
    this.#correction = hasOpenStep ? null : { missedWaits: this.#missedWaits };
    if (this.isMisled) return false;
    this.#missedWaits.clear();
    if (!this.#isAborting)
      for (const call of this.deferred.values()) if (call.added === 'run') this.answer(call, 'begin');
    this.release();
    return true;
  }

  /** Gives the function a stored result that is not due. This can change a decision. */
  #leaveOrder(now: number): boolean {
    if (this.#passMissingAdded(now)) return true;
    this.order.allowChange();
    return this.giveResult(now);
  }

  /** After a rollback, the code lacks added calls. The order of the other calls can still hold. */
  #passMissingAdded(now: number): boolean {
    const added = this.order.unmade.filter((name) => !this.positions.unasked.has(name));
    for (const name of added) this.order.found(name);
    if (!this.order.quiet()) return false;
    this.overtake(added, now);
    return true;
  }

  /** Last resort: skips any added call, passes elapsed waits, or matches any sleep. */
  #leaveOut(now: number): boolean {
    if (this.#skipAdded(now, true)) return true;
    const { assumedAhead } = this.positions;
    // The function has not asked for the waits that seemed to follow a skip, so the skip was wrong.
    this.#correction = assumedAhead.size > 0 && this.#hasGoneOn ? { passedWaits: assumedAhead } : null;
    return !this.isMisled && (this.#passElapsed(now) || this.bind(this.#sleepGuesses.matchRest(now), now));
  }

  /**
   * Guesses that the open added calls have lost no race, as earlier releases do. Such a call may be
   * the veto of a new added call that is under way, or changed code may await it earlier.
   */
  #resumeAdded(now: number): boolean {
    const open = this.#openAdded;
    if (open.length === 0 || this.#isAborting || this.isMisled) return false;
    this.overtake([...this.positions.unasked], now);
    for (const call of open) this.answer(call, 'begin');
    return true;
  }

  /**
   * The function stands still at an added call, and positions are left: the run is past the call.
   * `isForced`: nothing else has helped, so the call is skipped without any evidence.
   */
  #skipAdded(now: number, isForced: boolean): boolean {
    const calls = [...this.deferred.values()].filter((each) => this.#maySkip(each, isForced));
    const call = this.#isAborting ? this.#skipForUndos(calls, isForced) : this.#trySkip(calls, isForced, now);
    if (call === undefined) return false;
    if (isForced) this.overtake([call.name], now);
    if (!call.isDecided && this.#areAllPassable(now)) this.positions.assumeAhead(this.positions.unasked);
    this.moved();
    const mayBegin = !call.isDecided && !this.hasBegun(call.name) && this.#lacksOnlyOpenAdded;
    this.answer(call, mayBegin ? 'begin' : 'skip');
    return true;
  }

  #maySkip(call: DeferredCall, isForced: boolean): boolean {
    const { name, added, isDecided } = call;
    if (added === undefined) return false;
    if (this.waitsForReplay(call)) return this.#isAborting && isForced;
    if (isDecided) return true;
    // A skipped call may win a race and hide the undos behind it, so a cancel skips it last.
    if (this.#isAborting) return isForced || this.order.blockers.length === 0;
    if (added === 'run' || !(isForced || this.#trial.mayTry(name))) return false;
    // An open wait stays open, unless code without it has continued the run. Older versions do not
    // store that, so their waits are skipped last.
    return !this.hasBegun(name) || !(this.entries.get(name)?.isAwaited ?? !isForced);
  }

  /** A cancel passes an open call last, because that call may have lost a race. */
  #skipForUndos(calls: readonly DeferredCall[], isForced: boolean): DeferredCall | undefined {
    if (!isForced && !this.#isInTheWay(calls)) return undefined;
    return calls.find(({ name }) => this.entries.get(name)?.waitsForReplay !== true) ?? calls[0];
  }

  #trySkip(calls: readonly DeferredCall[], isForced: boolean, now: number): DeferredCall | undefined {
    if (calls[0]?.isDecided !== false) return calls[0];
    const needsNoProof = isForced || (this.#isInTheWay(calls) && this.#lacksOnlyOpenAdded);
    const blockers = needsNoProof ? [] : this.order.blockers;
    return this.#trial.choose(calls, { now, waiting: [...this.deferred.keys()], blockers });
  }

  /** False if the results may wait for another branch. The run need not be past the calls then. */
  #isInTheWay(calls: readonly DeferredCall[]): boolean {
    return calls.some(
      ({ name, isDecided, place }) => isDecided || this.hasBegun(name) || this.order.lacksCallUpTo(place),
    );
  }

  /**
   * The next result waits only for open added calls. That shows no progress of the run, because a
   * rollback may have removed those calls.
   */
  get #lacksOnlyOpenAdded(): boolean {
    const { blockers } = this.order;
    const isOpenAdded = (name: string): boolean =>
      !this.positions.unasked.has(name) && this.entries.get(name)?.order === undefined;
    return blockers.length > 0 && blockers.every(isOpenAdded);
  }

  /** At first only the same duration or deadline counts. The guesses follow a standstill. */
  #matchSleeps(now: number): readonly SleepMatch[] {
    const hasAllCalls = this.#hasAllCalls;
    for (;;) {
      const matches = this.#standstills === 0 ? this.sleeps.match(now) : this.#sleepGuesses.match(now, hasAllCalls);
      if (matches.length > 0) return matches;
      this.sleeps.goOn(now, hasAllCalls);
      this.stopAtSleeps();
      // The function may have left out the waits and sleeps before the next sleep.
      if (!hasAllCalls || !this.sleeps.arrive(this.#firstNeededOrder(now))) return [];
    }
  }

  /** Returns the order of the first outstanding result that the function cannot leave out. */
  #firstNeededOrder(now: number): number {
    for (const [name, order] of this.positions.owed) if (!this.positions.isPassable(name, now)) return order;
    return Infinity;
  }

  /** The function has asked for something new, or has returned. A throw is no way past a wait. */
  get #hasGoneOn(): boolean {
    if (this.outcome !== null) return this.outcome.error === undefined;
    return [...this.deferred.values()].some((call) => !this.waitsForReplay(call));
  }

  /** Completes a replay that lacks only elapsed waits, if the function has gone on without them. */
  #passElapsed(now: number): boolean {
    if (!this.#hasGoneOn || !this.#areAllPassable(now)) return false;
    for (const name of this.positions.unasked) this.pass(name);
    this.moved();
    this.release();
    return true;
  }

  #areAllPassable(now: number): boolean {
    const { unasked } = this.positions;
    return unasked.size > 0 && [...unasked].every((name) => this.positions.isPassable(name, now));
  }
}
