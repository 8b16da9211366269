/**
 * RunMachine has the phase of a run, and decides what the run does next. It is pure: LiveRun gives
 * it inputs and facts, and performs its effects.
 *
 * A cancel, a failure, a handoff of the shard and changed code can meet in one run, and their
 * order matters. Say a run is cancelled while its new owner replays it. The undo of `charge` may
 * read a variable that the replay has not set yet, so the undo must wait. `decide` therefore ranks
 * all cases in one place. The usual transitions:
 *
 *     replaying ⇄ held
 *         │        │
 *         ▼        ▼
 *     running → draining → ending → left
 *                  │  ▲──────┘ the failure is stored
 *                  ▼
 *     resolving ⇄ held → undoing → left
 *
 * Invariant: no effect ends a wait of the journal, fails the run or finishes it while the replay is
 * incomplete, except that a run that has failed already may be undone and finished. No undo begins
 * while the function lacks a stored result. No undo begins, and no run ends, while a child is open
 * or the outcome of a step is unknown. `checkEffect` of run-invariants.ts checks each effect for
 * this.
 */
import type { RunStop } from '../stop/run-stop.ts';

/**
 * - `replaying`: the function gets the results of the journal.
 * - `held`: the code does not fit the journal, has a bug, or cannot go on after a point of no
 *   return. The run is replayed from time to time. A "stuck" run is no phase:
 *   it waits in a step or undo, or has left the memory.
 * - `running`: the function begins new steps and waits.
 * - `draining`: the function has ended or the run has failed, and open steps may end.
 * - `ending`: the outcome of the function is being stored. A cancel comes too late.
 * - `resolving`: the run has failed, and finds out the outcomes of the steps that were open.
 * - `undoing`: the undos run, and the end of the run follows them.
 * - `left`: the run is not in the memory any more.
 */
export type RunPhase = 'replaying' | 'held' | 'running' | 'draining' | 'ending' | 'resolving' | 'undoing' | 'left';

export interface ReplayFacts {
  /** The function has repeated all calls of the journal ("positions"), and has their results. */
  readonly isComplete: boolean;
  /** No stored result can come before a new result any more. */
  readonly takesNewResults: boolean;
  /** The function has not moved for 10 s. */
  readonly isStill: boolean;
  /** The function lacks a stored result, so its variables may not be those of the run. */
  readonly owesResults: boolean;
  /** Why an incomplete replay cannot continue. Null while it may. */
  readonly mismatch: string | null;
}

/** See lost-writes.ts. */
export interface LossFacts {
  /** Null if all lost writes have been repaired. */
  readonly stop: RunStop | null;
  /** A retry is executing a step again. */
  readonly isRepeating: boolean;
  /** The replay may still reach a step that a retry has to execute. */
  readonly expectsRepetition: boolean;
}

export interface RunFacts {
  readonly replay: ReplayFacts;
  /** Present if the run was loaded with writes that a restore has taken back. */
  readonly lostWrites?: LossFacts | undefined;
  /** Null unless the journal has a failure. */
  readonly failure: 'error' | 'cancel' | null;
  /** `missing`: the code lacks an undo that is left to do. Read only if the run has failed. */
  readonly undos: 'none' | 'declared' | 'missing';
  /**
   * A step that the run has begun, and that the function has not reached. Only the code knows
   * whether the step has an undo by now. Read only if the run has failed, like the next three.
   */
  readonly unreachedStep: string | null;
  /** The outcome of a step is unknown. */
  readonly hasUnresolvedStep: boolean;
  /** An irreversible step has taken effect, or may have, and no operator has released the undos. */
  readonly mayHoldUndos: boolean;
  /** Present if such a step is known to have taken effect. */
  readonly undoStop: RunStop | null;
  readonly hasOpenStep: boolean;
  /** All open steps are between two attempts. */
  readonly isBackingOff: boolean;
  /** A wait can continue the function. During a replay, that is a wait with `added: 'run'`. */
  readonly hasOpenWait: boolean;
  /** A child of the run may be open. */
  readonly hasOpenChildren: boolean;
  /** The function has thrown an error. */
  readonly hasThrown: boolean;
  /** A step has to run again, at the next owner of the shard. */
  readonly isInterrupted: boolean;
  /** The request for a cancel has not taken effect yet. */
  readonly isCancelDue: boolean;
  /** The owner hands over the shard. */
  readonly isStopping: boolean;
}

/**
 * - `advance`: ends the waits whose message or time has come, and stores the journal.
 * - `advanceAdded`: like `advance`, for waits with `added: 'run'` during a replay. The run keeps a
 *   due timer, since the next owner may have code without these waits. With `stop`, the run
 *   is held until the end of a wait lets its replay continue.
 * - `advanceInner`: like `advance`, only for the waits that open steps have called.
 * - `closeChildren`: waits for the open children, and cancels them if the run has failed.
 * - `reload`: stores the journal, and calls the function again.
 * - `hold`: stores the stop, and replays the run later.
 * - `cancel`: performs the due cancel.
 * - `giveUp`: stores the failure of the run, and then ends the steps that back off.
 * - `conclude`: finishes the run, continues it as new, or stores its failure.
 * - `resolve`: repeats the steps of a failed run until their outcomes are known.
 * - `undo`: undoes the steps and finishes the run. `stick`: stores that an undo is missing.
 * - `handOver`: stores the journal and leaves.
 */
export type RunEffect =
  | { readonly type: 'advance' | 'advanceInner' | 'closeChildren' | 'reload' }
  | { readonly type: 'advanceAdded'; readonly stop?: RunStop }
  | { readonly type: 'cancel' | 'giveUp' | 'conclude' | 'resolve' | 'undo' | 'stick' | 'handOver' }
  | { readonly type: 'hold'; readonly stop: RunStop };

export class RunMachine {
  #phase: RunPhase = 'replaying';
  #hasReturned = false;
  /** Set if the error of the function must not fail the run: a mistake, for example. */
  #stop: RunStop | null = null;

  get phase(): RunPhase {
    return this.#phase;
  }

  /** The function has returned or thrown. Its branches may still ask for positions. */
  get hasReturned(): boolean {
    return this.#hasReturned;
  }

  /** The function and its replay have ended. */
  get hasOutcome(): boolean {
    return this.#hasReturned && !this.#isForward;
  }

  /** The run has decided how it ends. */
  get isDecided(): boolean {
    return !this.#isForward && this.#phase !== 'draining';
  }

  get #isForward(): boolean {
    return this.#phase === 'replaying' || this.#phase === 'held' || this.#phase === 'running';
  }

  /** The journal says that the run is held. It stays held until its replay shows otherwise. */
  loadedAsHeld(): void {
    this.#phase = 'held';
  }

  /** The database or the journal has recorded the end of the run. The function is not called. */
  loadedAsEnded(): void {
    this.#phase = 'ending';
  }

  /** A step begins, or a cancel takes effect. The next decision finds the phase again. */
  resumed(): void {
    if (this.#phase === 'held') this.#phase = 'replaying';
  }

  /** The function has returned or thrown. With a stop, the run is held instead of failing. */
  returned(stop: RunStop | null): void {
    this.#hasReturned = true;
    this.#stop ??= stop;
  }

  /** `conclude` has stored the failure of the run, or `resolve` has ended. */
  failed(): void {
    if (this.#phase === 'ending' || this.#phase === 'resolving') this.#phase = 'draining';
  }

  left(): void {
    this.#phase = 'left';
  }

  /** Called when the function does nothing. Returns null if the run has to wait for an input. */
  decide(facts: RunFacts): RunEffect | null {
    if (this.isDecided) return null;
    if (facts.lostWrites !== undefined) return this.#awaitRepair(facts.lostWrites, facts);
    // The children would undo their steps, too.
    if (facts.failure !== null && facts.hasOpenChildren && !facts.mayHoldUndos) return this.#closeChildren(facts);
    const hasEnded = facts.failure !== null || (this.#hasReturned && this.#stop === null);
    if (hasEnded && facts.replay.isComplete) return this.#drain(facts);
    if (facts.isStopping) return facts.hasOpenStep ? null : { type: 'handOver' };
    if (facts.failure !== null) return this.#replayFailed(facts);
    if (facts.isCancelDue) return null;
    if (!facts.replay.isComplete) return this.#replay(facts);
    if (this.#stop !== null && !facts.hasOpenStep) return this.#hold(this.#stop);
    this.#phase = 'running';
    if (this.#stop !== null) return { type: 'advanceInner' };
    return facts.replay.takesNewResults ? { type: 'advance' } : null;
  }

  #awaitRepair({ stop, isRepeating, expectsRepetition }: LossFacts, { isStopping }: RunFacts): RunEffect | null {
    if (isRepeating) return null;
    if (isStopping) return { type: 'handOver' };
    if (stop !== null) return expectsRepetition ? null : this.#hold(stop);
    this.resumed();
    return { type: 'reload' };
  }

  #replay({ replay, hasOpenStep, hasOpenWait }: RunFacts): RunEffect | null {
    const stop = hasOpenStep || replay.mismatch === null ? null : mismatchStop(replay.mismatch);
    if (!hasOpenWait) return stop === null ? null : this.#hold(stop);
    if (stop !== null) {
      this.#phase = 'held';
      return { type: 'advanceAdded', stop };
    }
    // Each load of a held run needs 10 s to find its mismatch again.
    if (replay.isStill) this.#phase = 'replaying';
    return { type: 'advanceAdded' };
  }

  /**
   * A failed run must be able to end even if the code never fits its journal again. So a mismatch
   * holds it only if it has undos to run, and the function lacks results that they may read.
   *
   * A cancelled run is also held until its function reaches all its steps, because a deploy may
   * have added a refund. An operator can declare the steps as removed.
   */
  #replayFailed(facts: RunFacts): RunEffect | null {
    const { mismatch, owesResults } = facts.replay;
    if (mismatch === null || facts.hasOpenStep) return null;
    const step = facts.failure === 'cancel' ? facts.unreachedStep : null;
    if (step !== null) return this.#hold(mismatchStop(unreachedReason(step, mismatch)));
    return owesResults && facts.undos === 'declared' ? this.#hold(mismatchStop(mismatch)) : this.#undo(facts);
  }

  #drain(facts: RunFacts): RunEffect | null {
    // A failed run that was loaded as held stays so until it has found its next effect.
    if (this.#phase !== 'held' || facts.failure === null) this.#phase = 'draining';
    if (facts.hasOpenStep) {
      if (facts.failure !== null || facts.isStopping) return null;
      return { type: facts.hasThrown && facts.isBackingOff ? 'giveUp' : 'advanceInner' };
    }
    if (facts.isInterrupted) return { type: 'handOver' };
    if (facts.failure !== null) {
      // The undos may read variables that the function sets on its way to the error, and a branch
      // behind a promise may still declare a missing undo.
      const needsMore = facts.failure === 'error' || facts.undos === 'missing';
      const isEarly = needsMore && !this.#hasReturned && !facts.replay.isStill;
      if (isEarly) return facts.isStopping ? { type: 'handOver' } : null;
      return this.#undo(facts);
    }
    if (facts.isCancelDue) return { type: 'cancel' };
    if (facts.hasOpenChildren && !facts.hasThrown) return this.#closeChildren(facts);
    this.#phase = 'ending';
    return { type: 'conclude' };
  }

  /** Needs no replay: a cancel also reaches the children of a run whose code does not fit. */
  #closeChildren({ isStopping, hasOpenStep }: RunFacts): RunEffect | null {
    this.resumed();
    if (!isStopping) return { type: 'closeChildren' };
    return hasOpenStep ? null : { type: 'handOver' };
  }

  #undo({ undos, hasUnresolvedStep, hasOpenChildren, undoStop, isStopping }: RunFacts): RunEffect {
    if (undos !== 'missing' && hasUnresolvedStep) {
      this.#phase = 'resolving';
      return { type: 'resolve' };
    }
    if (undoStop !== null && (undos !== 'none' || hasOpenChildren))
      return isStopping ? { type: 'handOver' } : this.#hold(undoStop);
    this.#phase = 'undoing';
    return { type: undos === 'missing' ? 'stick' : 'undo' };
  }

  #hold(stop: RunStop): RunEffect {
    this.#phase = 'held';
    return { type: 'hold', stop };
  }
}

function mismatchStop(problem: string): RunStop {
  return { kind: 'mismatch', problem };
}

/** A cancelled run waits for the call of `step`. `mismatch`: why its replay stands still. */
function unreachedReason(step: string, mismatch: string): string {
  const name = decodeURIComponent(step);
  return (
    `${mismatch}. The run is cancelled, and ends when the code has reached the step ${name}, which may have an undo. ` +
    `To end it without that undo, use kvorum kit continue --removed ${name}`
  );
}
