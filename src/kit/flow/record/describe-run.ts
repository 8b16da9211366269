/** Makes the description of a run from its journal or its record. Also runs in a browser. */
import { withInnermostCause } from '../../calls/error-text.ts';
import { isUnresolved, type JournalEntry } from '../stored/journal-entry.ts';
import type { FinishedRun, RecordedStep, RunName, RunRecord } from '../stored/records.ts';
import { haltOf } from '../stop/stored-stop.ts';
import type { ChildrenDescription, RunDescription, RunState, StepDescription } from '../stored/run-description.ts';
import { undoneStepsOf } from './undo-progress.ts';

/** `name`: as the journal has it, with `encodeURIComponent`. */
export type NamedEntry = readonly [name: string, entry: JournalEntry];

type Labels = Pick<RunDescription, 'tags' | 'progress'>;

export interface OpenRun {
  readonly record: RunRecord;
  readonly entries: readonly NamedEntry[];
  /** See `Journal.losses`. */
  readonly losses: number;
  readonly labels?: Labels;
}

/** Number of lost owners in a row after which a run pauses. Fewer are mostly a coincidence. */
export const MAX_LOSSES = 3;

/** See `RunDescription.lastingSteps`. */
export const OTHER_STEPS = '*';

export function lossesText(losses: number): string {
  return `at least ${losses} processes in a row have ended or blocked their event loop during the run, perhaps because of it`;
}

export function describeOpenRun({ flow, id }: RunName, run: OpenRun): RunDescription {
  const { input = null, failure = null, at = null, trace = null, repairs = [], flowVersion = 1 } = run.record;
  const stop = haltOf(run.record)?.stop;
  const steps = inOrder([...run.entries, ...announcedSteps(run.entries)]).map((entry) => ({
    ...describeEntry(entry, failure !== null),
    ...(stop?.kind === 'pointOfNoReturn' && (entry[1].undo ?? 'done') !== 'done' && { hasUndo: true as const }),
  }));
  return {
    flow,
    id,
    state: stateOf(run),
    reason: reasonOf(run),
    ...(stop !== undefined && { stop }),
    ...labelsOf(run.labels),
    input,
    isInputShortened: false,
    result: null,
    error: failure,
    startedAt: at,
    endedAt: null,
    steps,
    omittedSteps: 0,
    undoneSteps: undoneStepsOf(steps, repairs),
    unusedSteps: [],
    version: null,
    trace,
    repairs,
    ...(flowVersion !== 1 && { flowVersion }),
    ...parentOf(run.record),
  };
}

/** The record of an older version has only the outcome and the time of the end. */
export function describeFinishedRun({ flow, id }: RunName, record: FinishedRun): RunDescription {
  const { input = null, result = null, error = null, started = null, at, omitted = 0, unused = [] } = record;
  const { version = null, trace = null, repairs = [] } = record;
  const steps = (record.steps ?? []).map((step) => describeRecordedStep(step, started ?? at));
  const lastingSteps = lastingStepsOf(record);
  return {
    flow,
    id,
    state: finalState(record),
    reason: null,
    ...labelsOf(record),
    input,
    isInputShortened: record.isInputShortened === true,
    result,
    error,
    startedAt: started,
    endedAt: at,
    steps,
    omittedSteps: omitted,
    undoneSteps: undoneStepsOf(steps, repairs),
    ...(lastingSteps.length > 0 && { lastingSteps }),
    unusedSteps: unused,
    ...(record.unread !== undefined && { unreadMessages: record.unread }),
    version,
    trace,
    repairs,
    ...parentOf(record),
  };
}

/** Releases up to 0.10.0 do not say which steps have had an effect, so each finished one counts. */
export function lastingStepsOf({ error, lastingSteps, steps, omitted = 0 }: FinishedRun): readonly string[] {
  if (error === undefined || lastingSteps !== undefined) return lastingSteps ?? [];
  const finished = (steps ?? []).filter(([, , , , { type, isOpen, error: failure, undo } = {}]) => {
    return type !== 'message' && type !== 'sleep' && (isOpen ?? failure ?? undo) === undefined;
  });
  return [...finished.map(([name]) => name), ...(steps === undefined || omitted > 0 ? [OTHER_STEPS] : [])];
}

/** Returns only the tags and the progress, as far as they are present. */
export function labelsOf({
  tags,
  progress,
}: { readonly [Field in keyof Labels]: Labels[Field] | undefined } = {}): Labels {
  return { ...(tags !== undefined && { tags }), ...(progress !== undefined && { progress }) };
}

function parentOf({ parent }: RunRecord | FinishedRun): Pick<RunDescription, 'parent'> {
  return parent === undefined ? {} : { parent: { flow: parent.flow, id: parent.id } };
}

/** Leaves out the fields that only the owner of the run needs. */
export function describeChildren({
  flow,
  count,
  ids,
  ended,
  succeeded,
  failed = 0,
}: ChildrenDescription): ChildrenDescription {
  return {
    flow,
    count,
    ids,
    ...(ended !== undefined && { ended }),
    ...(succeeded !== undefined && { succeeded, failed }),
  };
}

export function finalState({ error, isCancelled }: FinishedRun): 'finished' | 'failed' | 'cancelled' {
  return error === undefined ? 'finished' : isCancelled === true ? 'cancelled' : 'failed';
}

export function stateOf({ record, entries }: OpenRun): Exclude<RunState, 'finished' | 'failed' | 'cancelled'> {
  const halt = haltOf(record);
  if (halt !== null) return halt.state;
  if (record.failure !== undefined) return 'undoing';
  const waits = entries.filter(([, entry]) => isOpenWait(entry));
  if (waits.length === 0) return 'running';
  // Only a wait with a deadline is stored at once, also beside an open step.
  if (waits.some(([, { due }]) => due === undefined)) return 'waiting';
  const isOpenStep = ([, { type, order }]: NamedEntry): boolean =>
    order === undefined && (type === 'step' || type === 'tx');
  return [...entries, ...announcedSteps(entries)].some(isOpenStep) ? 'running' : 'waiting';
}

export function reasonOf({ record, entries, losses }: OpenRun): string | null {
  const { failure } = record;
  const halt = haltOf(record);
  if (halt !== null) return halt.reason;
  if (losses >= MAX_LOSSES) return lossesText(losses);
  return (
    hangingStep(entries) ??
    failingStep(entries) ??
    (failure === undefined ? null : withInnermostCause(failure) + awaitedStep(entries))
  );
}

/** Names the step that a cancel has met, until the first undo begins. */
function awaitedStep(entries: readonly NamedEntry[]): string {
  if (entries.some(([, entry]) => hasOpenChildren(entry))) return '; it waits for the end of its children';
  const isMet = ({ type, order, started }: JournalEntry): boolean =>
    type !== 'child' && order === undefined && started !== undefined;
  const [name] = entries.find(([, entry]) => isMet(entry)) ?? [];
  if (name === undefined || entries.some(([, { undoAt }]) => undoAt !== undefined)) return '';
  return `; it waits for the outcome of its step ${decodeURIComponent(name)}`;
}

/** Whether the run waits here: for a message, a time, or children. */
export function isOpenWait(entry: JournalEntry): boolean {
  const { type, order } = entry;
  return ((type === 'message' || type === 'sleep') && order === undefined) || hasOpenChildren(entry);
}

/** Whether the entry is an open call of several children. */
export function hasOpenList(entry: JournalEntry): boolean {
  return hasOpenChildren(entry) && entry.children!.count > 1;
}

function hasOpenChildren({ children }: JournalEntry): boolean {
  return children !== undefined && children.succeeded === undefined;
}

/** Sorts by the start. If a time is missing: by the end, with the open ones last. */
export function inOrder(entries: readonly NamedEntry[]): readonly NamedEntry[] {
  const isTimed = entries.every(([, { at }]) => at !== undefined);
  const last = Number.MAX_SAFE_INTEGER;
  return entries.toSorted(([, a], [, b]) => (isTimed ? a.at! - b.at! : 0) || (a.order ?? last) - (b.order ?? last));
}

/** Steps that have begun after a result, and have no entry of their own so far. */
function announcedSteps(entries: readonly NamedEntry[]): readonly NamedEntry[] {
  const names = new Set(entries.map(([name]) => name));
  return entries.flatMap(([, { next = [], end }]) =>
    next.flatMap((name): NamedEntry[] => {
      if (names.has(name)) return [];
      names.add(name);
      return [[name, { type: 'step', ...(end !== undefined && { at: end }) }]];
    }),
  );
}

/** `hasFailed`: no wait of the run ends any more. */
function describeEntry([name, entry]: NamedEntry, hasFailed: boolean): StepDescription {
  const { type, at = null, end = null, result = null, error = null, undoAt = null, undoAttempts = 0 } = entry;
  const isGivenUp = type === 'child' ? entry.order === undefined && !hasOpenChildren(entry) : isOpenWait(entry);
  const isAbandoned = hasFailed && isGivenUp;
  const state = isAbandoned ? 'abandoned' : entry.order === undefined ? 'open' : error === null ? 'finished' : 'failed';
  const isUndone = entry.undo === 'done';
  const undo = {
    ...({ state: isUndone ? 'finished' : 'open', startedAt: undoAt, endedAt: entry.undoEnd ?? null } as const),
    attempts: undoAttempts + (isUndone ? 1 : 0),
    error: entry.undoError ?? null,
    ...(isUnresolved(entry) && ({ isRepeatingStep: true } as const)),
  };
  return {
    name: decodeURIComponent(name),
    type,
    state,
    startedAt: at,
    endedAt: end,
    attempts: attemptsOf(type, state, entry.attempts),
    result,
    isResultShortened: false,
    error,
    due: isAbandoned ? null : (entry.due ?? null),
    undo: isUndone || undoAt !== null ? undo : null,
    ...(entry.children !== undefined && { children: describeChildren(entry.children) }),
  };
}

function describeRecordedStep(
  [name, start, ms, result = null, more = {}]: RecordedStep,
  base: number,
): StepDescription {
  const { type = 'step', error = null, undo } = more;
  const state = more.isOpen === true ? 'abandoned' : error === null ? 'finished' : 'failed';
  const timesOf = (from: number | null, took: number | null): Pick<StepDescription, 'startedAt' | 'endedAt'> => ({
    startedAt: from === null ? null : base + from,
    endedAt: from === null || took === null ? null : base + from + took,
  });
  return {
    name,
    type,
    state,
    ...timesOf(start, ms),
    attempts: attemptsOf(type, state, more.failures),
    result,
    isResultShortened: more.isShortened === true,
    error,
    due: null,
    undo:
      undo === undefined
        ? null
        : { state: 'finished', ...timesOf(undo[0], undo[1]), attempts: undo[2] + 1, error: null },
    ...(more.children !== undefined && { children: more.children }),
  };
}

/** `failures`: older versions do not store them for a step that has ended. */
function attemptsOf(type: JournalEntry['type'], state: StepDescription['state'], failures = 0): number {
  if (type !== 'step' && type !== 'tx') return 0;
  return state === 'finished' ? failures + 1 : state === 'failed' ? Math.max(1, failures) : failures;
}

/** Describes the attempt that has been under way for more than a minute, the oldest one. */
function hangingStep(entries: readonly NamedEntry[]): string | null {
  const hanging = entries.filter(([, { hangsSince, undo }]) => hangsSince !== undefined && undo !== 'done');
  const [oldest] = hanging.toSorted(([, a], [, b]) => a.hangsSince! - b.hangsSince!);
  if (oldest === undefined) return null;
  const [name, { order, undo, hangsSince }] = oldest;
  const what = `${undo === 'open' && order !== undefined ? 'the undo of ' : ''}${decodeURIComponent(name)}`;
  return `an attempt of ${what} has been under way since ${new Date(hangsSince!).toISOString()}`;
}

/** Describes the step or undo that fails at present, the oldest one. */
function failingStep(entries: readonly NamedEntry[]): string | null {
  const failing = entries.flatMap(([name, entry]) => {
    const { order, at, attempts, error, undoAt, undoAttempts, undoError } = entry;
    const step = decodeURIComponent(name);
    if (undoError !== undefined) {
      const what = isUnresolved(entry)
        ? `the outcome of ${step} is unknown, and its repetition`
        : `the undo of ${step}`;
      return { what, since: undoAt!, attempts: undoAttempts, error: undoError };
    }
    return order === undefined && error !== undefined ? { what: step, since: at!, attempts, error } : [];
  });
  const [oldest] = failing.toSorted((a, b) => a.since - b.since);
  if (oldest === undefined) return null;
  const { what, since, attempts = 0, error } = oldest;
  return `${what} has not succeeded since ${new Date(since).toISOString()} (attempts: ${attempts}): ${error.message}`;
}
