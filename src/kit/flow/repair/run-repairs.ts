/**
 * RunRepairs performs the requests of operators for one run, in the memory of its owner. One commit
 * has the effect of a request, its entry in the record and its deletion. A run without requests
 * causes no read, write or timer here.
 *
 * A new owner first has to find out which steps the previous owner may have begun. So a cancel, and
 * a request that finds no attempt, wait until the replay is "at rest": the function has asked for
 * all such steps again. Otherwise a cancel could miss a step `charge` that the last owner had begun
 * just before its crash, and would not undo it.
 */
import { pause } from '../../../base/environment.ts';
import { KvorumError } from '../../../errors.ts';
import { joined } from '../../keys.ts';
import { doneKey, insertDone, isDone, UNDATED } from '../../tx/done.ts';
import type { Transaction } from '../../tx/types.ts';
import { isUnresolved } from '../stored/journal-entry.ts';
import type { RunRepair } from '../stored/run-description.ts';
import { bytesOf, MAX_RUN_BYTES, type StoredValue } from '../stored/records.ts';
import type { AttemptOptions, StepOutcome } from '../run/attempts/attempt-types.ts';
import type { Journal } from '../stored/journal.ts';
import type { LostWrites } from '../run/journal/lost-writes.ts';
import { REPLAY_MS } from '../run/replay/replay.ts';
import type { RunMachine } from '../run/run-machine.ts';
import type { OwnedRun, RunOwner } from '../run/run-types.ts';
import { stepsToUndo } from '../run/end/undo.ts';
import { resolveStep } from '../run/end/unresolved-steps.ts';
import { hasLaterSteps, reopenStep } from '../run/steps/uncaught-errors.ts';
import { dropMessage } from '../run/waits/invalid-messages.ts';
import { blockedStep, type RunStop } from '../stop/run-stop.ts';
import { reasonOfStop } from '../stop/stop-reason.ts';
import { AttemptControl, type ControlledRun } from './attempt-control.ts';
import { CancelledError } from '../api/cancelled-error.ts';
import type { ReceivedRequest } from './repair-inbox.ts';
import type { RepairRefusal } from '../stored/repair-request.ts';
import type { RequestReader } from './request-reader.ts';
import { restoredError } from '../stored/stored-error.ts';
import { conflict, HAS_FAILED, hasOpenChildren, IS_UNDONE, NOT_PAST_RETURN } from './repair-rules.ts';

interface RepairedRun extends OwnedRun, ControlledRun {
  readonly journal: Journal;
  readonly hasLeft: boolean;
  /** The function has asked for every step that an earlier owner may have begun. */
  readonly isAtRest: boolean;
  /** The replay can still come further by itself. */
  readonly isReplaying: boolean;
  readonly machine: Pick<RunMachine, 'isDecided'>;
  readonly lostWrites: LostWrites | undefined;
  /** Steps that have begun at this owner, and have no outcome in the journal yet. */
  readonly openSteps: readonly string[];
  now(): number;
  save(): Promise<boolean>;
  report(error: unknown): void;
  /** Puts the failure into the journal. */
  cancel(error: CancelledError): void;
  releaseUndos(): void;
}

/** Number of repairs that the record of a run keeps. Retries leave first. */
const MAX_REPAIRS = 10;
/** Space for the other fields of the entry of a settled step. */
const ENTRY_BYTES = 1024;
/** Pause after the database has failed to store the result of a settled transaction. */
const DATABASE_PAUSE_MS = 2000;

export class RunRepairs {
  readonly #owner: RunOwner;
  readonly #run: RepairedRun;
  readonly #requests: RequestReader;
  readonly #controls = new Map<string, AttemptControl>();
  /** Time at which the replay has last moved. */
  #movedAt = 0;
  #cancelTimer: (() => void) | null = null;
  /**
   * Transaction whose undo an earlier owner may have committed. `settle` waits for the attempts of
   * that undo, since they ask the database.
   */
  #begunUndo: string | null = null;

  constructor(owner: RunOwner, run: RepairedRun, requests: RequestReader) {
    this.#owner = owner;
    this.#run = run;
    this.#requests = requests;
  }

  get hasRequests(): boolean {
    return this.#requests.hasAny;
  }

  /** Steps and undos that are being tried, by name. */
  get controls(): ReadonlyMap<string, AttemptControl> {
    return this.#controls;
  }

  /** A cancel waits for the replay, and no step may begin. */
  get isCancelDue(): boolean {
    return this.#requests.waiting.some(({ action }) => action === 'cancel');
  }

  /** A retry of lost writes waits for the next load of the run, whose replay performs it. */
  get isRetryOfLossDue(): boolean {
    return this.#requests.waiting.some((request) => this.#retriesLoss(request));
  }

  #retriesLoss({ action, isOfLoss }: ReceivedRequest): boolean {
    return action === 'retry' && isOfLoss === true && this.#run.lostWrites?.canRetry === true;
  }

  /** Whether a step or undo with this idempotency key is being tried. */
  isAttempting(key: string | undefined): boolean {
    return this.attemptWith(key) !== undefined;
  }

  /** Returns the name of the step that is being tried or undone with this idempotency key. */
  attemptWith(key: string | undefined): string | undefined {
    return key === undefined ? undefined : [...this.#controls.values()].find((each) => each.key === key)?.name;
  }

  /** The cancel is stored. Ends what the steps under way only wait for. */
  endWaits(error: Error): void {
    for (const control of this.#controls.values()) control.endWaits(error);
  }

  /**
   * The journal was loaded with this stop, and the function is called next. That may be a retry.
   */
  begin(stop: RunStop | undefined): void {
    const isRetry = stop !== undefined && !isLiftedByRequest(stop) && blockedStep(stop) === null;
    this.moved();
    const { record, entries } = this.#run.journal;
    const [next] = record.failure === undefined ? [] : stepsToUndo(entries);
    // No undo begins before an operator has released it.
    if (next?.[1].type === 'tx' && stop?.kind !== 'pointOfNoReturn') this.#begunUndo = next[0];
    const { lostWrites } = this.#run;
    const retries = this.#requests.waiting.filter((request) =>
      lostWrites === undefined ? isRetry && request.action === 'retry' : this.#retriesLoss(request),
    );
    if (retries.length > 0) lostWrites?.retry();
    for (const request of retries) this.#apply(request);
    this.advance();
  }

  moved(): void {
    this.#movedAt = this.#owner.context.environment.now();
  }

  /** Performs or refuses the requests whose time has come. */
  advance(): void {
    if (this.#requests.waiting.length === 0 || this.#run.hasLeft || this.#owner.stopping.aborted) return;
    const { environment } = this.#owner.context;
    const leftMs = this.#movedAt + REPLAY_MS - environment.now();
    const isStill = leftMs <= 0 && !this.#run.isReplaying;
    for (const request of this.#requests.waiting) {
      if (this.#requests.waiting.includes(request)) this.#perform(request, isStill || this.#run.isAtRest);
    }
    this.#cancelTimer?.();
    if (this.#requests.waiting.length > 0 && leftMs > 0)
      this.#cancelTimer = environment.after(leftMs, () => this.#run.check());
  }

  /** The function has ended. A cancel that has come before still counts. */
  beforeEnd(): void {
    const cancel = this.#requests.waiting.find(({ action }) => action === 'cancel');
    if (cancel !== undefined) this.#perform(cancel, true);
  }

  /**
   * The run is held. Returns true if a request has removed the cause, so that it is loaded again.
   */
  liftHold(stop: RunStop): boolean {
    const { journal } = this.#run;
    const request = this.#requests.waiting.find((each) => this.#lifts(each, stop));
    if (request === undefined) return false;
    if (request.action === 'undo') this.#run.releaseUndos();
    else if (stop.kind === 'invalidMessage') dropMessage(journal, stop.wait);
    else if ('step' in stop && stop.step !== undefined) {
      // Parallel steps may have failed for the same cause.
      const others = [...journal.entries].filter(
        ([name, { isExhausted }]) => request.action === 'retry' && isExhausted && !hasLaterSteps(journal, name),
      );
      for (const name of new Set([joined(stop.step), ...others.map(([other]) => other)]))
        reopenStep(journal, name, this.#run.now());
    }
    // Without a step, a retry only replays the run, which stays held unless its function goes on.
    if (request.action === 'undo' || stop.kind !== 'pointOfNoReturn' || stop.step !== undefined) journal.resume();
    // A settle stays, and meets the open step before its next attempt.
    const same = this.#requests.waiting.filter((each) => each.action === request.action && this.#lifts(each, stop));
    if (request.action !== 'settle') for (const each of same) this.#apply(each);
    return true;
  }

  /** Whether the request waits until the replay has come to this stop again. */
  #lifts({ action, step, run, isUndo }: ReceivedRequest, stop: RunStop | undefined): boolean {
    if (stop === undefined || !isLiftedByRequest(stop)) return false;
    if (action === 'undo') return stop.kind === 'pointOfNoReturn' && run === this.#run.journal.record.run;
    if (action === 'settle')
      return 'step' in stop && step === stop.step && !isUndo && run === this.#run.journal.record.run;
    const isFinal =
      (stop.kind === 'uncaughtDoubt' && stop.hasLaterSteps) || (stop.kind === 'pointOfNoReturn' && stop.isFinal);
    return action === 'retry' && step === undefined && isFinal !== true;
  }

  /** The code lacks an undo, so no attempt follows for which `settle` could wait. */
  beforeMissingUndo(): void {
    this.#begunUndo = null;
    this.advance();
  }

  /** The run leaves the memory, and would be stuck again if the requests woke it. */
  refuseAll(reason: string): void {
    for (const request of this.#requests.unanswered) this.#refuse(request, conflict(`it is stuck: ${reason}`));
  }

  stop(): void {
    this.#cancelTimer?.();
  }

  /** Called before the first attempt of a step or undo. `release` follows. */
  control(name: string, options: AttemptOptions): AttemptControl {
    const control = new AttemptControl(this.#owner.context.environment, name, options, this.#run);
    this.#controls.set(name, control);
    if (name === this.#begunUndo) this.#begunUndo = null;
    const { isCancelled, failure } = this.#run.journal.record;
    if (isCancelled === true && options.purpose === 'step') control.end();
    if (isCancelled === true && options.purpose === 'repetition') control.endWaits(restoredError(failure!));
    for (const request of this.#requests.waiting) if (request.action !== 'cancel') this.#perform(request, false);
    return control;
  }

  release(control: AttemptControl): void {
    control.close();
    this.#controls.delete(control.name);
    if (this.#requests.waiting.length > 0) this.#run.check();
  }

  /**
   * Returns the outcome of attempts that `settle` has ended. A success wins: the operator has
   * decided without knowing of it. `key`: idempotency key of the attempts.
   */
  async settled(control: AttemptControl, outcome: StepOutcome, key: string): Promise<StepOutcome | null> {
    const { name, purpose } = control;
    const request = control.settle!;
    const found = 'error' in outcome && control.isTransaction ? await this.#fence(request, outcome, key) : outcome;
    if (found === null || this.#run.hasLeft) return null;
    if ('value' in found) {
      const what = `${purpose === 'undo' ? 'the undo of' : 'its step'} ${request.step!}`;
      this.#refuse(request, conflict(`${what} has succeeded meanwhile. Reverse what you have done by hand`));
      return found;
    }
    const isOfUndo =
      purpose === 'undo' || (request.isUndo === true && this.#run.journal.entries.get(name)?.isUnresolved !== true);
    if (isOfUndo) {
      if (purpose === 'step') return { ...found, onSettled: () => this.#settleUndo(name, request) };
      this.#settleUndo(name, request);
      return found;
    }
    const onSettled = (): void => this.#settledStep(name, request);
    if (request.withoutEffect === true) return { ...found, isKnown: true, isExhausted: false, onSettled };
    // The operator has asked the provider about a step that waited for that. Otherwise a request
    // may still be under way, and the undo has to wait for it.
    const isKnown = found.isKnown || purpose === 'repetition' || control.guard?.isBlocked === true;
    return { value: valueOfSettle(request), isKnown, hasUsedKey: found.hasUsedKey === true, onSettled };
  }

  /** Called when the journal has the outcome that an operator has given to a step. */
  #settledStep(name: string, request: ReceivedRequest): void {
    const { journal } = this.#run;
    if (request.withoutEffect !== true) journal.set(name, { ...journal.step(name)!, isSettled: true });
    this.#apply(request);
  }

  /** An attempt that `settle` has abandoned has succeeded after all. */
  reportLateSuccess({ name, purpose }: AttemptControl): void {
    const what = `${purpose === 'undo' ? 'the undo of' : 'the step'} ${decodeURIComponent(name)}`;
    const message = `${what} has succeeded after it was settled by hand: check whether it has taken effect twice`;
    this.#run.report(new KvorumError('ERR_CAS_FAILED', message));
  }

  #perform(request: ReceivedRequest, isAtRest: boolean): void {
    const { lostWrites } = this.#run;
    const isOfHold = request.action === 'retry' || request.action === 'settle' || request.action === 'undo';
    if (lostWrites !== undefined && (isOfHold || (request.action === 'cancel' && lostWrites.hasEnded)))
      return this.#repairLoss(request, lostWrites);
    if (this.#lifts(request, this.#run.journal.halt?.stop)) return;
    switch (request.action) {
      case 'cancel':
        if (isAtRest || this.#run.journal.record.failure !== undefined) this.#cancel(request);
        return;
      case 'retry':
        return request.step === undefined ? this.#retry(request, isAtRest) : this.#retryStep(request, isAtRest);
      case 'settle':
        return this.#settle(request, isAtRest);
      case 'undo':
        // A second request succeeds, like a second cancel.
        if (this.#run.journal.record.areUndosReleased === true) return this.#acknowledge(request);
        return this.#refuse(request, conflict(NOT_PAST_RETURN));
      case 'restart':
      case 'continue':
        // The caller has written the effect itself.
        return this.#apply(request);
    }
  }

  /** Performs or refuses a request that meets lost writes, unless it has to wait. */
  #repairLoss(request: ReceivedRequest, lostWrites: LostWrites): void {
    const { stop, hasEnded } = lostWrites;
    const { action, isOfLoss, isUndo = false, step = '', result, revision } = request;
    const { record } = this.#run.journal;
    // A cancel changes the meaning of a settle, so the cancel comes first.
    const mustWait = lostWrites.isRepeating || lostWrites.expectsRepetition || (this.isCancelDue && !hasEnded);
    if (stop === null || mustWait || this.#retriesLoss(request)) return;
    // A request in the snapshot was made without knowing of the loss.
    if (action !== 'settle' || isOfLoss !== true || isUndo !== (record.failure !== undefined))
      return this.#refuse(request, conflict(`it is held: ${reasonOfStop(stop)}`));
    if (result !== undefined || request.withoutEffect)
      return this.#refuse(request, conflict('a lost transaction is settled without a result'));
    const name = joined(step);
    const skipsUndo = lostWrites.skipsUndo(name);
    if (!lostWrites.settle(name, revision))
      this.#refuse(request, { code: 'ERR_NOT_FOUND', message: `its step ${step} has lost no transaction` });
    else if (skipsUndo) this.#settleUndo(name, request);
    else this.#apply(request);
  }

  #cancel(request: ReceivedRequest): void {
    const { isCancelled, failure } = this.#run.journal.record;
    if (isCancelled === true) this.#acknowledge(request);
    else if (failure !== undefined) this.#refuse(request, conflict(IS_UNDONE));
    else if (!this.#run.machine.isDecided) {
      const reason = request.note === undefined ? '' : `: ${request.note}`;
      this.#run.cancel(new CancelledError(`the run was cancelled${reason}`));
      for (const control of this.#controls.values()) control.end();
      this.#apply(request);
    }
  }

  #retry(request: ReceivedRequest, isAtRest: boolean): void {
    const { halt } = this.#run.journal;
    if (halt !== null && isLiftedByRequest(halt.stop)) return this.#refuse(request, conflict(halt.reason));
    const controls = [...this.#controls.values()];
    const [first] = controls;
    if (first !== undefined && controls.every(({ longAttemptMs }) => longAttemptMs !== null)) {
      const what = `${first.purpose === 'undo' ? 'the undo of' : 'its step'} ${decodeURIComponent(first.name)}`;
      const seconds = Math.round(first.longAttemptMs! / 1000);
      this.#refuse(
        request,
        conflict(`an attempt of ${what} has been under way for ${seconds} s. Wait for it, or settle it`),
      );
    } else if (first !== undefined) {
      // A replay may reach the step of the stop later than another step.
      if (
        request.blockedStep !== undefined &&
        !this.#controls.has(joined(request.blockedStep)) &&
        this.#isComing(request.blockedStep, isAtRest)
      )
        return;
      for (const control of controls) control.retry(decodeURIComponent(control.name) === request.blockedStep);
      this.#apply(request);
    } else if (isAtRest && this.#run.openSteps.length === 0 && !this.#run.machine.isDecided) {
      this.#refuse(request, conflict('none of its steps is being tried'));
    }
  }

  #isComing(step: string, isAtRest: boolean): boolean {
    return this.#run.journal.record.failure === undefined && (!isAtRest || this.#run.openSteps.includes(joined(step)));
  }

  /** The run may have reached a later step meanwhile, which is not safe to repeat. */
  #retryStep(request: ReceivedRequest, isAtRest: boolean): void {
    const control = this.#controls.get(joined(request.step!));
    if (control !== undefined) {
      control.retry(true);
      this.#apply(request);
    } else if (isAtRest && !this.#run.machine.isDecided)
      this.#refuse(request, conflict(`it is no longer at the step ${request.step!}`));
  }

  #settle(request: ReceivedRequest, isAtRest: boolean): void {
    const name = joined(request.step!);
    const refusal = this.#settleRefusal(name, request);
    const control = this.#controls.get(name);
    const { journal, openSteps } = this.#run;
    const entry = journal.entries.get(name);
    if (refusal !== null) this.#refuse(request, refusal);
    else if (control !== undefined) {
      // A second request waits for the outcome of the first one.
      if (control.settle !== null) return;
      // The operator cannot know its outcome, and the flow may react to the error with a payment.
      if (request.withoutEffect === true && control.hasBegun && !control.isHanging && !control.isTransaction) {
        const remedy = 'Wait until it has ended or has hung for a minute, and ask the provider again';
        return this.#refuse(request, conflict(`an attempt of its step ${request.step!} is under way. ${remedy}`));
      }
      this.#take(request);
      control.endFor(request);
    } else if (openSteps.includes(name) || name === this.#begunUndo) return;
    else if (request.isUndo === true && (entry?.undo ?? 'done') !== 'done') this.#settleUndo(name, request);
    else if (entry !== undefined && isUnresolved(entry) && journal.record.failure !== undefined) {
      resolveStep(journal, name, request.withoutEffect === true ? null : valueOfSettle(request));
      this.#settledStep(name, request);
    } else if (request.isUndo === true) {
      this.#refuse(request, conflict(`its step ${request.step!} has no undo that is left to do`));
    } else if (isAtRest) {
      const open = openSteps.length === 0 ? '' : `. It is at: ${openSteps.map(decodeURIComponent).join(', ')}`;
      this.#refuse(request, { code: 'ERR_NOT_FOUND', message: `it is not at the step ${request.step!}${open}` });
    }
  }

  /** Returns null unless the run has changed since the operator has looked at it. */
  #settleRefusal(
    name: string,
    { run, step, isUndo = false, result, withoutEffect }: ReceivedRequest,
  ): RepairRefusal | null {
    const { record, entries, bytes, halt } = this.#run.journal;
    if (run !== record.run) return conflict('it has continued as new meanwhile');
    const children = entries.get(name)?.children;
    const isWaiver = isUndo && halt?.stop.kind === 'pointOfNoReturn';
    if (children !== undefined && children.succeeded === undefined && !isWaiver)
      return conflict(hasOpenChildren(step!));
    if (isUndo) return null;
    const entry = entries.get(name);
    if (record.failure !== undefined) {
      // Without a result, the undo of the step might reverse nothing.
      const isDecision = result !== undefined || withoutEffect === true || entry?.undo === undefined;
      if (entry === undefined || !isUnresolved(entry) || !isDecision) return conflict(HAS_FAILED);
    } else if (entry?.order !== undefined) {
      return conflict(`its step ${step!} has ${entry.error === undefined ? 'succeeded' : 'failed'} meanwhile`);
    }
    const isTooLarge = result !== undefined && bytes + bytesOf(JSON.stringify(result)) + ENTRY_BYTES > MAX_RUN_BYTES;
    return isTooLarge ? { code: 'ERR_TOO_LARGE', message: 'with the result, it would have more than 1 MiB' } : null;
  }

  #settleUndo(name: string, request: ReceivedRequest): void {
    const { journal } = this.#run;
    const { undoError: _error, undoBackOff: _pause, ...entry } = journal.effect(name)!;
    const now = this.#run.now();
    if (entry.undo !== undefined)
      journal.set(name, { ...entry, undo: 'done', isSettled: true, undoAt: entry.undoAt ?? now, undoEnd: now });
    this.#apply(request, true);
  }

  /**
   * Commits the result of the operator under the key of a transaction, which then cannot commit any
   * more. Resolves with its own result if it has committed, and with null if the owner has to stop.
   */
  async #fence({ result }: ReceivedRequest, failure: StepOutcome, key: string): Promise<StepOutcome | null> {
    const { context, shard, stopping, transaction } = this.#owner;
    // After a crash or a lost answer, the mark tells an earlier fence from the transaction itself.
    const mark = doneKey(context.service, 'settled', key);
    const work = (tx: Transaction): Promise<unknown> => insertDone(tx, mark, UNDATED).then(() => result);
    while (!stopping.aborted) {
      try {
        const stored = await transaction!(work, { key, shard });
        const hasCommitted = !(await transaction!((tx) => isDone(tx, mark), { shard }));
        const value = stored === undefined ? {} : { result: stored };
        return { ...(hasCommitted ? { value } : failure), isKnown: true };
      } catch (error) {
        if (KvorumError.is(error, 'ERR_SHARD_LOST')) shard.release();
        else this.#run.report(error);
      }
      await pause(context.environment, DATABASE_PAUSE_MS, stopping);
    }
    return null;
  }

  /** Called when the journal has the effect of the request. */
  #apply(request: ReceivedRequest, isUndo = false): void {
    const { journal } = this.#run;
    const { action, author, principal, step, note, withoutEffect } = request;
    const repair: RunRepair = {
      action,
      at: this.#run.now(),
      ...(principal === null ? { author } : { author: principal, isAuthenticated: true, claimedAuthor: author }),
      ...(step !== undefined && { step }),
      ...(note !== undefined && { note }),
      ...(withoutEffect && { withoutEffect }),
      ...(action === 'settle' && { isUndo }),
    };
    journal.setRepairs([...withRoom(journal.record.repairs ?? []), repair]);
    this.#acknowledge(request);
  }

  #acknowledge(request: ReceivedRequest): void {
    this.#take(request);
    this.#requests.unanswered.delete(request);
    this.#run.journal.consume(request.key);
    this.#owner.busy(this.#run);
    this.#owner.repairs.answer(this.#requests.key, request, this.#run.save());
    this.#run.check();
  }

  #refuse(request: ReceivedRequest, refusal: RepairRefusal): void {
    this.#take(request);
    this.#requests.unanswered.delete(request);
    this.#owner.repairs.refuse({ flow: this.#run.flow.name, id: this.#run.id }, request, refusal);
  }

  #take(request: ReceivedRequest): void {
    this.#requests.waiting = this.#requests.waiting.filter((each) => each !== request);
  }
}

/** Whether only the end of a replay can perform the requests for this stop: see `liftHold`. */
function isLiftedByRequest({ kind }: RunStop): boolean {
  return kind === 'invalidMessage' || kind === 'uncaughtDoubt' || kind === 'pointOfNoReturn';
}

function valueOfSettle({ result }: ReceivedRequest): StoredValue {
  return result === undefined ? {} : { result };
}

function withRoom(repairs: readonly RunRepair[]): readonly RunRepair[] {
  if (repairs.length < MAX_REPAIRS) return repairs;
  const retry = repairs.findIndex(({ action }) => action === 'retry');
  return repairs.toSpliced(retry === -1 ? repairs.findIndex(({ action }) => action !== 'cancel') : retry, 1);
}
