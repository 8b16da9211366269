/** The last commit of a run: its result, or the record with which it continues as new. */
import { del, put, type Operation } from '../../../../client/index.ts';
import { KvorumError } from '../../../../errors.ts';
import { traceOf } from '../../../calls/call-context.ts';
import { checkChildBytes } from '../../children/child-call.ts';
import { tellParent, type EndingChild } from '../../children/child-end.ts';
import { END_PART } from '../../stored/child-keys.ts';
import { startForMessages } from '../../loops/idle-loops.ts';
import { cancelMarker } from '../../loops/loop-children.ts';
import { finishedRecord } from '../../record/finished-record.ts';
import { RUN_FORMAT, storedValue } from '../../stored/records.ts';
import type { FinishedRun, RowFacts, RunRecord, StoredValue } from '../../stored/records.ts';
import { nextRunId, originOf, runIdAfter } from '../../stored/run-id.ts';
import { restoredError, storedError } from '../../stored/stored-error.ts';
import type { JournalWriter } from '../journal/journal-writer.ts';
import type { Journal } from '../../stored/journal.ts';
import type { LabelKeeper } from '../labels/label-keeper.ts';
import { PROBLEM_FLOW } from '../labels/problem-hook.ts';
import type { Replay } from '../replay/replay.ts';
import type { NextRound } from './next-round.ts';
import { hasCaller } from './run-caller.ts';
import type { RunOwner } from '../run-types.ts';
import { messageIdOf } from '../../requests/early-messages.ts';
import type { RunWaits } from '../waits/run-waits.ts';
import {
  deletionOfRun,
  knownMessageIds,
  MAX_DELETED,
  readLastMessages,
  unreadError,
  unreadMessages,
} from './unread-messages.ts';

export type RunOutcome = StoredValue | { readonly error: unknown };

export interface EndingRun extends EndingChild {
  readonly journal: Journal;
  readonly labels: LabelKeeper;
  readonly mayBeRestored: boolean;
  readonly replay: Pick<Replay, 'positions'>;
  now(): number;
}

/** Number of unused steps that the record of a run names. */
const MAX_UNUSED = 10;
/** Number of messages that the record of a run names for the database. */
const MAX_TAKEN = 20;

/** Returns the result of the function as the record stores it, or the reason why it cannot. */
export function outcomeOfRun(result: unknown, { parent }: RunRecord): RunOutcome {
  try {
    const value = storedValue('the result of the run', result);
    if (parent?.index !== undefined) checkChildBytes('the result of the run', value);
    return value;
  } catch (error) {
    return { error };
  }
}

export class RunEnd {
  readonly #owner: RunOwner;
  readonly #run: EndingRun;
  readonly #waits: RunWaits;
  readonly #writer: JournalWriter;

  constructor(owner: RunOwner, run: EndingRun, waits: RunWaits, writer: JournalWriter) {
    this.#owner = owner;
    this.#run = run;
    this.#waits = waits;
    this.#writer = writer;
  }

  /** Ends the run as kit_runs or `Journal.end` has recorded it. */
  finishAsRecorded(recorded: FinishedRun): Promise<void> {
    return this.finish(recorded.error === undefined ? {} : { error: restoredError(recorded.error) }, recorded);
  }

  async finish(outcome: RunOutcome, recorded?: FinishedRun): Promise<void> {
    const { context, ends, history, shard, version } = this.#owner;
    const run = this.#run;
    const { record, key } = run.journal;
    const name = { flow: run.flow.name, id: run.id };
    // A call of `onProblem` that has succeeded would only hide the runs of the user in lists.
    if (name.flow === PROBLEM_FLOW && !('error' in outcome)) return await this.#erase([]).then(() => run.leave());
    const { parent } = record;
    const isAwaited =
      parent !== undefined ||
      this.#owner.isAwaited(run) ||
      ('error' in outcome && (await hasCaller(context, name, record)));
    const value = 'error' in outcome ? { error: storedError(outcome.error) } : outcome;
    const unused = [...run.replay.positions.removed.keys()].slice(0, MAX_UNUSED).map(decodeURIComponent);
    const { journal } = run;
    if (this.#waits.reader.hasNews && !(await readLastMessages(this.#owner, this.#waits.reader))) return run.leave();
    // A taken message is deleted no earlier than its result is stored.
    // And the database learns of a write no earlier than the cluster: see find-lost-writes.ts.
    if (recorded === undefined && (journal.takenKeys.length > MAX_DELETED || journal.hasUnsavedWrite))
      await this.#writer.save();
    await this.#writer.close();
    if (run.hasLeft) return;
    const decided = recorded ?? {
      messageIds: knownMessageIds(journal),
      ...finishedRecord({
        messages: unreadMessages(journal),
        record: { ...journal.record, ...journal.carriedWrite },
        entries: [...journal.entries],
        outcome: value,
        at: run.now(),
        unused,
        version,
        labels: run.labels.ofEnd,
      }),
    };
    const { messageIds = [], ...finished } = decided;
    this.#reportUnread(recorded);
    if (parent !== undefined && journal.end === null) {
      const end = [put(key + END_PART, JSON.stringify(decided)), ...this.#waits.keepDue()];
      if (!(await this.#owner.write(end, () => true))) return run.leave();
    }
    const row = {
      ...name,
      revision: journal.createRevision,
      token: shard.token,
      record: decided,
      origin: originOf(record),
      stamp: journal.stamp?.number,
      caller: record.caller,
    };
    const hasRow = recorded !== undefined && recorded !== journal.end;
    if (history !== null && !hasRow) {
      // Only the memory has the outcome of the last step or undo, and an outage may last for hours.
      const isStored = await history.store(row, this.#owner.stopping, () => this.#writer.writeRest());
      await this.#writer.close();
      if (!isStored) return run.leave();
    }
    if (this.#run.hasLeft) return this.#owner.resume(run);
    if (parent !== undefined && !(await tellParent(this.#owner, run, parent, finished))) return;
    const mayRestart = 'error' in outcome && finished.isInputShortened === true;
    const wholeInput = mayRestart ? { run: record.run, input: record.input } : null;
    const deletion = await deletionOfRun(this.#owner, journal);
    if (deletion === null) return run.leave();
    const timers = this.#waits.takeLastTimers().map((timer) => del(timer));
    const labels = run.labels.end(finished);
    const operations = [...deletion, ...timers, ...cancelMarker(context, name, journal), ...labels.operations];
    const facts: RowFacts = {
      revision: row.revision,
      ...(row.origin !== finished.run && { origin: row.origin }),
      ...(record.caller !== undefined && { caller: record.caller }),
      ...(messageIds.length > 0 && { taken: messageIds.slice(-MAX_TAKEN) }),
    };
    const stored = history === null || hasRow ? finished : { ...finished, row: facts };
    const commit = (mark: readonly Operation[]): Promise<boolean> =>
      this.#owner.finish(run, stored, [...operations, ...mark], wholeInput, labels.indexed);
    if (await ends.end(journal.stamp, commit)) {
      this.#dropCopy();
      const result = finished.isCancelled === true ? 'cancelled' : 'error' in outcome ? 'failed' : 'completed';
      context.metrics.runs.inc({ flow: name.flow, result });
      if ('error' in outcome && result === 'failed' && !isAwaited) this.#reportFailure(outcome.error);
    }
    if ([...this.#waits.timers].some((timer) => messageIdOf(timer) !== null)) this.#owner.reload(run);
    else run.leave();
  }

  /** Deletes an idle loop. A message that comes meanwhile starts the loop again. */
  async delete(): Promise<void> {
    const run = this.#run;
    const loop = { flow: run.flow.name, id: run.id };
    const { context, keptIds } = this.#owner;
    this.#owner.busy(run);
    const kept = await keptIds.keep(loop, run.journal.record.input);
    if (!(await this.#erase(kept))) return run.leave();
    // Before a handoff, so that the next owner finds a run for each message.
    const starting = startForMessages(context, loop).then(() => keptIds.trim());
    await starting.finally(() => this.#owner.reload(run));
  }

  /** Deletes the run without a record. Resolves with false if the run or the shard has left. */
  async #erase(further: readonly Operation[]): Promise<boolean> {
    const run = this.#run;
    await this.#writer.close();
    const deletion = run.hasLeft ? null : await deletionOfRun(this.#owner, run.journal);
    if (deletion === null) return false;
    const timers = this.#waits.takeLastTimers().map((timer) => del(timer));
    const operations = [...deletion, ...timers, ...run.labels.deletions([]), ...further];
    const commit = (mark: readonly Operation[]): Promise<boolean> => this.#owner.delete(run, [...operations, ...mark]);
    if (!(await this.#owner.ends.end(run.journal.stamp, commit))) return false;
    this.#dropCopy();
    return true;
  }

  async continueAsNew({ state, input, flowVersion }: NextRound): Promise<void> {
    const run = this.#run;
    await this.#writer.close();
    if (run.hasLeft) return;
    const { journal } = run;
    const { awaited, caller, repairs, parent } = journal.record;
    const record = {
      run: nextRunId(runIdAfter(journal.record.run, journal.messageIds), state),
      origin: originOf(journal.record),
      format: RUN_FORMAT,
      input,
      at: run.now(),
      // The round stores nothing before its first step, so other code must not take it for new.
      flowVersion,
      ...(run.mayBeRestored && { mayRepeat: true as const }),
      ...(awaited !== undefined && { awaited }),
      ...(caller !== undefined && { caller }),
      ...traceOf(journal.record),
      ...(repairs !== undefined && { repairs }),
      ...(parent !== undefined && { parent }),
      ...journal.carriedWrite,
    };
    const { history } = this.#owner;
    const dropped = journal.stamp === null ? [] : [journal.stamp.copy];
    const stamp = history === null ? [] : [journal.restamp(this.#owner.ends.now(), record)];
    const { key: guard } = this.#waits.guard;
    const timers = [...this.#waits.keepDue(), ...(guard === null ? [] : [del(guard)])];
    const operations = [...journal.restart(record), ...stamp, ...timers, ...run.labels.nextRound(record.at)];
    // Deletes the results of the steps, so it makes room like an end.
    const isWritten = await this.#owner.write(operations, () => true);
    if (isWritten && history !== null) {
      const commit = { stamp: journal.stamp!, parts: new Map([['', journal.nextRecord(record)]]) };
      const change = { commit, dropped, taken: journal.messageIds };
      // An owner that stops before the copy begins no next round.
      await history.copies.store({ flow: run.flow.name, id: run.id }, change, this.#owner.stopping);
    }
    run.leave();
    if (!isWritten) return;
    // No hold, because a listener that only sets a variable looks the same.
    for (const message of this.#waits.races.unseenMessages) {
      const text =
        `a wait has taken the message ${message}, and the flow has not reacted before continueAsNew. If that wait ` +
        'has lost a race, the message is lost: use the option timeout of waitFor, or pass the wait directly to Promise.race';
      this.#owner.context.report(new KvorumError('ERR_INVALID_ARGUMENT', text), {
        part: `flow ${run.flow.name}`,
        key: run.id,
      });
    }
    this.#owner.restart(run, this.#waits.reader.backlog);
  }

  #dropCopy(): void {
    const { flow, id, journal } = this.#run;
    const { stamp, messageIds, messages } = journal;
    const dropped = stamp === null ? [] : [stamp.copy];
    const taken = [...messageIds, ...messages.map((each) => each.id)];
    void this.#owner.history?.copies.change({ flow: flow.name, id }, { dropped, taken });
  }

  /** Before the end is stored, so that a crash can repeat the report, and cannot lose it. */
  #reportUnread(recorded: FinishedRun | undefined): void {
    const { journal, flow, id } = this.#run;
    const { context } = this.#owner;
    const known = new Set(recorded?.messageIds);
    const unread = unreadMessages(journal).filter((message) => !known.has(message.id));
    if (unread.length === 0) return;
    // A row of an older version, or one past `keepRuns`, does not tell which messages its run has
    // got. Any of them may have come after the end.
    const isInDoubt = recorded !== undefined && recorded.messageIds === undefined;
    context.report(unreadError(unread, isInDoubt), { part: `flow ${flow.name}`, key: id });
  }

  /** The run has ended with an error that no caller gets. */
  #reportFailure(error: unknown): void {
    const { journal, flow, id } = this.#run;
    const step = journal.failedStep(storedError(error));
    this.#owner.context.report(error, { part: `flow ${flow.name}${step === null ? '' : `, step ${step}`}`, key: id });
  }
}
