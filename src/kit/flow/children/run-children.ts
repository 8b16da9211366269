/**
 * RunChildren starts the children of a run, cancels them, and finds out when they have ended (ADR
 * 0044).
 *
 * A payroll may start 20,000 children, which live in other shards or cells. No single commit can
 * start them all, and the parent must not be woken for each. So the call is one entry of the
 * journal, and the parent first stores a "slot" for each child: a key with its id and input,
 * `BATCH` at a time. A child that ends replaces its slot by its outcome, and only the last child
 * wakes the parent. So the work grows linearly with the children.
 *
 * A "sweep" goes through the slots of a call, and makes sure that each has its child, which is
 * cancelled if the parent has failed. A sweep follows new slots and the failure of the run. It is
 * also repeated at growing intervals as a "check", since the restore of a cell may have lost
 * children.
 *
 * A sweep needs only the journal. So a cancel also reaches the children of a held run, and those of
 * a call that the code no longer has.
 */
import { isTransient } from '../../../base/retry.ts';
import { delRange } from '../../../client/index.ts';
import { invalid, KvorumError } from '../../../errors.ts';
import { traceOf } from '../../calls/call-context.ts';
import { inParallel } from '../../in-parallel.ts';
import type { KitContext } from '../../types.ts';
import { ensureChildOfLoop } from '../loops/loop-children.ts';
import { idInUseMessage } from '../requests/same-input.ts';
import type { ChildEntry } from '../stored/journal-entry.ts';
import type { ChildOutcome, ChildrenState } from '../stored/records.ts';
import { digestOfIds } from '../stored/run-id.ts';
import type { StoredRun } from '../record/recorded-end.ts';
import { readOutcomes, type Journal } from '../stored/journal.ts';
import { runInvariant, RunInvariantError } from '../run/run-invariants.ts';
import type { OwnedRun, RunOwner } from '../run/run-types.ts';
import { checkChildCount, type ChildCall } from './child-call.ts';
import {
  bytesOfList,
  CallKeys,
  CHILD_CAUSE,
  indexOfKey,
  SHOWN_CHILDREN,
  type ChildSlot,
} from '../stored/child-keys.ts';
import { checkChild, contextOf, ensureChild, hasSlots, startChildren, wakeUp } from './child-requests.ts';
import type { ChildStart } from './child-requests.ts';

interface ParentRun extends OwnedRun {
  readonly journal: Journal;
  readonly hasLeft: boolean;
  readonly mayBeRestored: boolean;
  now(): number;
  /** Writes the journal, and keeps a timer of the run due. */
  saveActive(): Promise<boolean>;
  report(error: unknown): void;
}

interface OpenCall {
  readonly name: string;
  readonly keys: CallKeys;
  /** Null until the function asks for the call. */
  asked: {
    readonly children: readonly ChildSlot[];
    readonly resolve: (outcomes: readonly ChildOutcome[] | null) => void;
  } | null;
  /** Index at which the sweep continues. It passes slots that fail, unlike `swept`. */
  cursor: number;
  /** The sweep may meet children that a restore has lost. */
  isCheck: boolean;
  /** A check is due before its time. */
  needsCheck: boolean;
  /** Cells in which this pass of the sweep has failed. */
  missed: Set<KitContext>;
  /** In a repeated pass: the cells in which the pass before has failed. Else null. */
  repeated: ReadonlySet<KitContext> | null;
  /**
   * The cluster has no slot from `slotted` on. It may have such slots after a crash between the
   * commit of a batch and that of the entry which counts it.
   */
  isTrimmed: boolean;
  /** All children may have ended, so `#look` has to find out whether a slot is left. */
  isSignalled: boolean;
  /** Time before which nothing is tried, in milliseconds since 1970. */
  retryAt: number;
}

/** Number of slots that are written and swept together. They and their entry fill a commit. */
const BATCH = 48;
/** Pause after a failed request, and while the service has too many runs. */
const RETRY_MS = 5000;
/**
 * Age of a run at its first check, and longest interval between its checks. A check finds children
 * and outcomes that the restore of one cell has lost.
 */
const FIRST_CHECK_MS = 1_350_000;
const MAX_CHECK_MS = 16 * FIRST_CHECK_MS;

export class RunChildren {
  readonly #owner: RunOwner;
  readonly #run: ParentRun;
  /** By the name in the journal. */
  readonly #calls = new Map<string, OpenCall>();
  /** Cell → time until which sweeps pass it over, since a request to it has failed. */
  readonly #awayUntil = new Map<KitContext, number>();
  /** A look-up in kit_runs has failed during this check. */
  #isHistoryAway = false;
  /** The function has ended, so the run also waits for calls that it has not asked for. */
  #isClosing = false;

  constructor(owner: RunOwner, run: ParentRun) {
    this.#owner = owner;
    this.#run = run;
    const { entries } = this.#run.journal;
    for (const [name, { children }] of entries) {
      if (children !== undefined && children.succeeded === undefined) this.#open(name);
    }
    if (this.hasOpen && this.#owner.context.cell !== undefined) {
      // While this cell was away, a child may have ended before the sleep that races it.
      const isOverdue = [...entries.values()].some(({ order, due = Infinity }) => !order && due <= this.#run.now());
      for (const call of this.#calls.values()) call.needsCheck = isOverdue && this.#stateOf(call).isSingle === true;
    }
  }

  /** A child of the run may be open. */
  get hasOpen(): boolean {
    return this.#calls.size > 0;
  }

  /** The function waits for a call. */
  get isAwaited(): boolean {
    return this.hasOpen && [...this.#calls.values()].some(({ asked }) => asked !== null);
  }

  /** Time at which `advance` has something to do, unless a child wakes the run before. */
  get due(): number | null {
    const dues = this.#activeCalls().map((call) => this.#dueOf(call));
    return dues.length === 0 ? null : Math.min(...dues);
  }

  get #hasFailed(): boolean {
    return this.#run.journal.record.failure !== undefined;
  }

  /** A timer of the run is due. */
  wake(timer: string): void {
    const cause = timer.slice(timer.lastIndexOf('/') + 1);
    if (!cause.startsWith(CHILD_CAUSE)) return;
    for (const call of this.#calls.values()) {
      if (!cause.startsWith(CHILD_CAUSE + this.#stateOf(call).call)) continue;
      call.isSignalled = true;
      call.retryAt = 0;
    }
  }

  /** The next `advance` looks for outcomes whose signal may still be on its way. */
  lookAgain(): void {
    for (const call of this.#calls.values()) call.isSignalled = true;
  }

  /** Children for which the function waits may have ended. */
  get isSignalled(): boolean {
    return this.#signalled.length > 0;
  }

  get #signalled(): OpenCall[] {
    return [...this.#calls.values()].filter(({ asked, isSignalled }) => asked !== null && isSignalled);
  }

  /** Like `advance`, but only for those children, and not if they have ended after `revision`. */
  async advanceUpTo(revision: number): Promise<boolean> {
    const calls: OpenCall[] = [];
    for (const call of this.#signalled) {
      if (((await this.#owner.context.client.get(call.keys.signal))?.modRevision ?? 0) <= revision) calls.push(call);
    }
    this.#isClosing = false;
    return await this.#advanceDue(calls);
  }

  /** Puts a new call into the journal. `id`: see `ChildrenState.call`. */
  begin(name: string, id: string, { flow, children, isSingle, undo }: ChildCall, fields: ChildEntry): void {
    const { journal } = this.#run;
    const count = children.length;
    if (!isSingle) {
      const lists = [...journal.entries.values()].filter((entry) => entry.children?.isSingle !== true);
      checkChildCount(lists.reduce((sum, entry) => sum + (entry.children?.count ?? 0), count));
    }
    journal.addChildBarrier();
    journal.set(name, {
      ...fields,
      at: this.#run.now(),
      started: journal.nextStarted(),
      ...(undo !== undefined && { undo: 'open' }),
      children: {
        call: id,
        flow,
        count,
        digest: digestOfIds(children),
        ids: children.slice(0, SHOWN_CHILDREN).map((child) => child.id),
        slotted: 0,
        swept: 0,
        checkAt: this.#nextCheck(),
        ...(isSingle && { isSingle }),
      },
    });
  }

  /** Resolves with the outcomes of a call of the journal, and with null if the run fails before. */
  wait(name: string, children: readonly ChildSlot[]): Promise<readonly ChildOutcome[] | null> {
    const call = this.#calls.get(name) ?? this.#open(name);
    const { journal } = this.#run;
    // Code without the call may have closed it before all its children had started.
    const { succeeded, failed: _, ...state } = this.#stateOf(call);
    runInvariant(children.length === state.count, 'a call of children has the children of its entry');
    if (succeeded !== undefined) journal.set(name, { ...(journal.entries.get(name) as ChildEntry), children: state });
    return new Promise((resolve) => (call.asked = { children, resolve }));
  }

  /**
   * Does the next part of the work, and returns whether there was any. Rejects only if an invariant
   * is broken. `isClosing`: the function has ended, or the run has failed.
   */
  advance(isClosing = false): Promise<boolean> {
    this.#isClosing = isClosing;
    return this.#advanceDue(this.#activeCalls());
  }

  async #advanceDue(active: readonly OpenCall[]): Promise<boolean> {
    const now = this.#run.now();
    const calls = active.filter((call) => this.#dueOf(call) <= now);
    if (calls.length === 0) return false;
    await inParallel(calls, (call) =>
      this.#advanceCall(call).catch((error: unknown) => {
        if (error instanceof RunInvariantError) throw error;
        call.retryAt = this.#run.now() + RETRY_MS;
        this.#report(error);
      }),
    );
    return true;
  }

  #open(name: string): OpenCall {
    const { journal } = this.#run;
    const { call: id, swept, slotted, count, succeeded } = journal.entries.get(name)!.children!;
    const keys = new CallKeys(journal.key, id);
    // No child signals if the run fails between two batches, or if the list is empty.
    const isSignalled = journal.signals.has(id) || slotted < count || count === 0 || succeeded !== undefined;
    const call: OpenCall = {
      name,
      keys,
      asked: null,
      cursor: swept,
      isCheck: swept < slotted,
      needsCheck: false,
      missed: new Set(),
      repeated: null,
      isTrimmed: slotted === count,
      isSignalled,
      retryAt: 0,
    };
    this.#calls.set(name, call);
    return call;
  }

  #activeCalls(): OpenCall[] {
    return [...this.#calls.values()].filter(({ asked }) => asked !== null || this.#isClosing);
  }

  #stateOf({ name }: OpenCall): ChildrenState {
    return this.#run.journal.entries.get(name)!.children!;
  }

  #update(call: OpenCall, change: Partial<ChildrenState>): void {
    const { journal } = this.#run;
    const children = { ...this.#stateOf(call), ...change };
    const { swept, slotted, count } = children;
    runInvariant(swept <= slotted && slotted <= count, 'a call of children has swept <= slotted <= count');
    journal.set(call.name, { ...(journal.entries.get(call.name) as ChildEntry), children });
  }

  #needsSlots(call: OpenCall): boolean {
    const { slotted, count } = this.#stateOf(call);
    return slotted < count && call.asked !== null && !this.#hasFailed;
  }

  #dueOf(call: OpenCall): number {
    const { swept, slotted, checkAt, isCancelled } = this.#stateOf(call);
    if (call.needsCheck || (this.#hasFailed && isCancelled !== true)) return 0;
    const hasWork = swept < slotted || call.isSignalled || this.#needsSlots(call);
    return Math.max(call.retryAt, hasWork ? 0 : checkAt);
  }

  async #advanceCall(call: OpenCall): Promise<void> {
    if (this.#run.hasLeft || this.#owner.stopping.aborted) return;
    const { checkAt, isCancelled, slotted, count } = this.#stateOf(call);
    if (this.#hasFailed) {
      call.asked?.resolve(null);
      call.asked = null;
    }
    if (call.needsCheck || checkAt <= this.#run.now() || (this.#hasFailed && isCancelled !== true)) {
      this.#update(call, { swept: 0, checkAt: this.#nextCheck(), ...(this.#hasFailed && { isCancelled: true }) });
      this.#isHistoryAway = false;
      Object.assign(call, {
        cursor: 0,
        isCheck: true,
        needsCheck: false,
        repeated: null,
        isSignalled: true,
        retryAt: 0,
      });
    }
    if (!call.isTrimmed && slotted < count && !this.#needsSlots(call)) {
      const trim = delRange(call.keys.slot(slotted), call.keys.slot(count));
      if (!(await this.#run.saveActive()) || !(await this.#owner.write([trim]))) return;
      call.isTrimmed = true;
    }
    if (call.cursor < slotted) return await this.#sweep(call);
    if (this.#stateOf(call).swept < slotted) {
      // The sweep has passed slots that failed.
      call.cursor = this.#stateOf(call).swept;
      call.repeated = call.missed;
      call.missed = new Set();
      call.retryAt = this.#run.now() + RETRY_MS;
    } else if (this.#needsSlots(call)) await this.#addSlots(call);
    else if (call.isSignalled) await this.#look(call);
  }

  /**
   * Stores the next batch of slots, and starts their children. A call without open children ignores
   * `maxRuns`. Otherwise parents could fill that limit, and wait for ever for their children.
   */
  async #addSlots(call: OpenCall): Promise<void> {
    const { capacity, context, shard } = this.#owner;
    const { journal } = this.#run;
    const { slotted } = this.#stateOf(call);
    if (slotted > 0 && (await capacity.room()) === 0 && (await hasSlots(context.client, call.keys, shard.signal))) {
      call.retryAt = this.#run.now() + RETRY_MS;
      return;
    }
    const batch = call.asked!.children.slice(slotted, slotted + BATCH);
    capacity.take(batch.length);
    call.isSignalled = false;
    call.isCheck = false;
    call.repeated = null;
    const slots = batch.map((slot, i) => [call.keys.slot(slotted + i), JSON.stringify(slot)] as const);
    this.#update(call, { slotted: slotted + batch.length });
    journal.putBefore(call.name, slots);
    await this.#sweep(call);
  }

  async #sweep(call: OpenCall): Promise<void> {
    const { context, shard } = this.#owner;
    const run = this.#run;
    if (!(await run.saveActive())) return;
    const { call: id, flow, slotted, swept, isSingle, isCancelled = false } = this.#stateOf(call);
    const span = { start: call.keys.slot(call.cursor), end: call.keys.slot(slotted), limit: BATCH };
    const { entries, nextCursor } = await context.client.list({ ...span, signal: shard.signal });
    const mayRepeat = run.mayBeRestored || call.isCheck;
    const common = {
      flow,
      isCancelled,
      mayRepeat,
      isOfLoop: run.flow.isLoop,
      trace: traceOf(run.journal.record),
    };
    const link = { flow: run.flow.name, id: run.id, run: run.journal.record.run, call: id };
    const children = entries.map(({ key, value }): ChildStart => {
      const parent = isSingle === true ? link : { ...link, index: indexOfKey(key) };
      return { ...(JSON.parse(value) as ChildSlot), ...common, parent };
    });
    const cells = [...new Set(children.map((child) => contextOf(context, child.id)))];
    const areDone = await inParallel(cells, async (cell) => {
      if (call.repeated?.has(cell) === false) return true;
      const inCell = children.filter((child) => contextOf(context, child.id) === cell);
      const isDone = await run.inCell(cell, this.#ensure(cell, inCell, call.isCheck));
      if (!isDone) call.missed.add(cell);
      return isDone;
    });
    const next = nextCursor === null ? slotted : indexOfKey(entries.at(-1)!.key) + 1;
    if (swept === call.cursor && !areDone.includes(false)) this.#update(call, { swept: next });
    call.cursor = next;
    // An earlier sweep may have stored an outcome, and failed before its signal.
    if (call.isCheck || call.repeated !== null) call.isSignalled = true;
  }

  /** Resolves with false if the slots have to be swept again. */
  async #ensure(cell: KitContext, children: readonly ChildStart[], isCheck: boolean): Promise<boolean> {
    const { context, shard } = this.#owner;
    const areNew = !isCheck && children.length > 1;
    const left = areNew ? await this.#request(cell, () => startChildren(cell, shard, children)) : children;
    if (left === null) return false;
    const areDone = await inParallel(left, (child) =>
      this.#request(cell, async () => {
        const isOpen = isCheck && (await checkChild(context, shard, child, (run) => this.#mayHaveEnded(child, run)));
        if (isOpen) return true;
        return await (child.isOfLoop
          ? ensureChildOfLoop(this.#owner, child, isCheck)
          : ensureChild(context, shard, child));
      }),
    );
    return areDone.every((isDone) => isDone === true);
  }

  /** Resolves with null if the cell is away. */
  async #request<T>(cell: KitContext, request: () => Promise<T>): Promise<T | null> {
    if (this.#run.now() < (this.#awayUntil.get(cell) ?? 0)) return null;
    try {
      return await request();
    } catch (error) {
      this.#awayUntil.set(cell, this.#run.now() + RETRY_MS);
      this.#report(error);
      return null;
    }
  }

  /** Whether a restore may have brought back a child that has ended. */
  async #mayHaveEnded({ flow, id }: ChildStart, child: StoredRun): Promise<boolean> {
    const { history, stopping } = this.#owner;
    if (history === null) return false;
    try {
      return this.#isHistoryAway || (await history.endOf({ flow, id }, child, stopping)) !== null;
    } catch {
      // The child repeats the look-up, and reports its error. The parent must not wait for that.
      return (this.#isHistoryAway = true);
    }
  }

  /** Ends the call if it has no slot left. */
  async #look(call: OpenCall): Promise<void> {
    const { context, shard } = this.#owner;
    const { journal } = this.#run;
    // Before the read: a later signal needs another look.
    call.isSignalled = false;
    let outcomes: readonly ChildOutcome[];
    try {
      if (await hasSlots(context.client, call.keys, shard.signal)) return;
      outcomes = await readOutcomes(context.client, call.keys);
    } catch (error) {
      call.isSignalled = true;
      throw error;
    }
    // The run may have waited, and its next commit must not leave it without a timer.
    if (!(await this.#run.saveActive())) return;
    journal.childBytes += bytesOfList(outcomes);
    for (const [i, outcome] of outcomes.entries()) journal.copy(call.keys.outcome(i), outcome);
    const { slotted, count } = this.#stateOf(call);
    if (slotted < count && !this.#hasFailed) {
      const what = `${count - slotted} of the ${count} children of ${decodeURIComponent(call.name)}`;
      this.#run.report(invalid(`the run ends without ${what}: the code no longer has this call`));
    }
    const failed = outcomes.filter(({ error }) => error !== undefined);
    this.#reportTakenIds(call, failed);
    const succeeded = outcomes.length - failed.length;
    const shown = new Set([...failed.slice(0, SHOWN_CHILDREN), ...outcomes.slice(0, SHOWN_CHILDREN)]);
    const ids = [...shown].slice(0, SHOWN_CHILDREN).map(({ id }) => id);
    const { undo, ...entry } = journal.entries.get(call.name) as ChildEntry;
    // The undo of the call reverses only the children that have succeeded. A loop has no undos.
    const isFinal = ({ isIrreversible, error }: ChildOutcome): boolean =>
      isIrreversible === true && (error !== undefined || undo === undefined);
    journal.set(call.name, {
      ...entry,
      end: this.#run.now(),
      ...(undo !== undefined && succeeded > 0 && { undo }),
      ...(!this.#run.flow.isLoop && outcomes.some(isFinal) && { isIrreversible: true }),
      ...(outcomes.some(({ isLasting }) => isLasting) && { hasLastingChild: true }),
      children: { ...entry.children!, ids, succeeded, failed: failed.length },
    });
    this.#calls.delete(call.name);
    call.asked?.resolve(outcomes);
  }

  /** Such a child has no run that could fail, and `run.children` does not throw its error. */
  #reportTakenIds(call: OpenCall, failed: readonly ChildOutcome[]): void {
    const { flow, count, isSingle } = this.#stateOf(call);
    const taken = failed.filter(({ id, error }) => error!.message === idInUseMessage({ flow, id }));
    if (taken.length === 0 || isSingle === true) return;
    const what = `${taken.length} of the ${count} children of ${decodeURIComponent(call.name)} have not run`;
    this.#run.report(new KvorumError('ERR_CAS_FAILED', `${what}: ${taken[0]!.error!.message}`));
  }

  /** All calls of a run share their times, so that a thousand calls wake it once. */
  #nextCheck(): number {
    const now = this.#run.now();
    const { at = now } = this.#run.journal.record;
    const age = Math.max(0, now - at);
    let interval = FIRST_CHECK_MS;
    while (interval < Math.min(age, MAX_CHECK_MS)) interval *= 2;
    return now + interval - (age % interval);
  }

  #report(error: unknown): void {
    if (!this.#owner.shard.signal.aborted && !(KvorumError.is(error) && isTransient(error))) this.#run.report(error);
  }
}

/**
 * The run has ended before a restore, and so have its children. They look for their recorded ends
 * only when something wakes them.
 */
export async function wakeChildren({ context, stopping: signal }: RunOwner, journal: Journal): Promise<void> {
  for (const { children } of journal.entries.values()) {
    if (children === undefined || children.succeeded !== undefined) continue;
    const keys = new CallKeys(journal.key, children.call);
    for (let first = 0; first < children.slotted; first += BATCH) {
      const span = { start: keys.slot(first), end: keys.slot(first + BATCH), limit: BATCH, signal };
      await inParallel((await context.client.list(span)).entries, ({ value }) => {
        const { id } = JSON.parse(value) as ChildSlot;
        return contextOf(context, id).client.txn({ then: [wakeUp(context, { flow: children.flow, id })] }, { signal });
      });
    }
  }
}
