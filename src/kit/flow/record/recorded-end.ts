/**
 * A run is decided once. A restore of the cluster brings back runs that have ended since the
 * snapshot, and repeats their starts. So does the loss of an owner between the row of a run and its
 * last commit. Such a run ends as kit_runs has recorded it, and its function is not called.
 */
import { restartsOf } from '../stored/records.ts';
import type { JournalEntry } from '../stored/journal-entry.ts';
import type { FinishedRun, RecordedStep, RecordedStepFields, RunRecord } from '../stored/records.ts';
import { labelsOf } from './describe-run.ts';
import { RESULT_MS } from './result-lease.ts';
import { originOf } from '../stored/run-id.ts';
import type { StepDescription } from '../stored/run-description.ts';
import type { EndedRow } from './runs-table.ts';

export interface StoredRun {
  readonly record: RunRecord;
  readonly entries: ReadonlyMap<string, JournalEntry>;
  readonly createRevision: number;
}

/** `rows`: of the id, the newest first. Returns null if the run has not ended. */
export function recordedEnd(rows: readonly EndedRow[], run: StoredRun): FinishedRun | null {
  const own = rows.find((row) => isEndOf(row, run)) ?? rows.find((row) => isRestartOf(row, run));
  if (own === undefined) return null;
  // An operator may have restarted the run after that end, so the newest row counts.
  const newest = finishedRunOf(rows[0]!, run.record);
  if (run.record.parent === undefined || own === rows[0]) return newest;
  // A parent must get the outcome that it had got before. But an old failure must not become the
  // result of the id, since it could be restarted again.
  const end = finishedRunOf(own, run.record);
  if (end.error === undefined) return end;
  return { ...newest, errorForParent: end.error, ...(end.messageIds && { messageIds: end.messageIds }) };
}

function isEndOf(row: EndedRow, run: StoredRun): boolean {
  const { record, createRevision } = run;
  const { startedAt, endedAt } = row.description;
  // When the start first reached the cluster, it has begun that run, or has found it or its result.
  const earliest = (record.firstSentAt ?? Infinity) - (run.entries.size === 0 ? RESULT_MS : 0);
  if (endedAt! >= earliest) return true;
  // Older versions store no origin. A new cluster gives the same revisions again.
  const isSame =
    row.record?.origin === undefined
      ? row.revision === createRevision && (startedAt ?? 0) >= (record.at ?? 0)
      : row.record.origin === originOf(record);
  return isSame && !isOvertaken(row, run);
}

/** Only an ended run is restarted. After a loss, the database gets only the last end of an id. */
function isRestartOf({ record: stored }: EndedRow, { record }: StoredRun): boolean {
  const later = restartsOf(stored?.origin ?? '');
  // Earlier releases name a restart after the last round of the run.
  const names = [originOf(record), record.run].map(restartsOf);
  return names.some(({ first, count }) => later.first === first && later.count > count);
}

/** A paused owner may store its row when the next owner has long taken the run further. */
function isOvertaken({ description, record: stored }: EndedRow, { record, entries }: StoredRun): boolean {
  if (record.failure !== undefined && description.error === null) return true;
  if (stored?.results !== undefined && stored.run === record.run) {
    return [...entries.values()].filter(({ order }) => order !== undefined).length > stored.results;
  }
  if (description.omittedSteps > 0 || (stored !== undefined && stored.run !== record.run)) return false;
  const ended = new Set(description.steps.flatMap(({ name, state }) => (state === 'abandoned' ? [] : name)));
  return (
    stored !== undefined &&
    [...entries].some(([name, { order }]) => order !== undefined && !ended.has(decodeURIComponent(name)))
  );
}

export function finishedRunOf(
  { revision, description: run, record: stored }: EndedRow,
  record: RunRecord,
): FinishedRun {
  const { result, error, input, startedAt, version, trace, repairs } = run;
  const at = run.endedAt!;
  return {
    run: stored?.run || record.run,
    at,
    row: {
      revision,
      ...(stored?.origin !== undefined && { origin: stored.origin }),
      ...(record.caller !== undefined && { caller: record.caller }),
    },
    steps: run.steps.map((step) => recordedStep(step, startedAt ?? at)),
    ...((result !== null || stored?.isResultNull === true) && { result }),
    ...(stored?.isResultDeleted === true && { isResultDeleted: true }),
    ...(stored?.lost !== undefined && { lost: stored.lost }),
    ...(error !== null && { error }),
    ...(run.state === 'cancelled' && { isCancelled: true }),
    ...(startedAt !== null && { started: startedAt }),
    ...labelsOf(run),
    ...((input !== null || record.input === null) && { input }),
    ...(stored?.askedVersion !== undefined && { askedVersion: stored.askedVersion }),
    ...(run.isInputShortened && { isInputShortened: true }),
    ...(run.omittedSteps > 0 && { omitted: run.omittedSteps }),
    ...(run.lastingSteps !== undefined && { lastingSteps: run.lastingSteps }),
    ...(stored?.isIrreversible === true && { isIrreversible: true }),
    ...(run.unusedSteps.length > 0 && { unused: run.unusedSteps }),
    ...(run.unreadMessages !== undefined && { unread: run.unreadMessages }),
    ...(stored?.messageIds !== undefined && { messageIds: stored.messageIds }),
    ...(stored?.lastWrite !== undefined && { lastWrite: stored.lastWrite }),
    ...(version !== null && { version }),
    ...(trace !== null && { trace }),
    ...(repairs.length > 0 && { repairs }),
    ...(record.parent !== undefined && { parent: record.parent }),
    ...(record.formerParent !== undefined && { formerParent: record.formerParent }),
  };
}

/** Reverses `describeRecordedStep`. */
function recordedStep(step: StepDescription, base: number): RecordedStep {
  const { name, type, state, attempts, result, error, undo } = step;
  const timesOf = ({ startedAt, endedAt }: Pick<StepDescription, 'startedAt' | 'endedAt'>) =>
    [
      startedAt === null ? null : startedAt - base,
      startedAt === null || endedAt === null ? null : endedAt - startedAt,
    ] as const;
  const failures = state === 'finished' ? attempts - 1 : attempts;
  const more: RecordedStepFields = {
    ...(type !== 'step' && { type }),
    ...(state === 'abandoned' && { isOpen: true }),
    ...(step.isResultShortened && { isShortened: true }),
    ...(failures > 0 && { failures }),
    ...(error !== null && { error }),
    ...(step.children !== undefined && { children: step.children }),
    ...(undo !== null && { undo: [...timesOf(undo), undo.attempts - 1] }),
  };
  return [name, ...timesOf(step), result, more];
}
