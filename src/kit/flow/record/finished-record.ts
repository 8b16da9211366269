/**
 * Makes the record of a run that ends. Invariant: the record has at most `MAX_RECORD_BYTES` beside
 * its labels and the result or error, which are never shortened.
 */
import { passedStep } from '../stored/journal-entry.ts';
import { bytesOf, inputVersionOf } from '../stored/records.ts';
import type {
  FinishedRun,
  RecordedStep,
  RecordedStepFields,
  RunRecord,
  StoredMessage,
  StoredValue,
} from '../stored/records.ts';
import type { JournalEntry } from '../stored/journal-entry.ts';
import type { StoredError } from '../stored/stored-error.ts';
import { describeChildren, inOrder, OTHER_STEPS, type NamedEntry } from './describe-run.ts';
import type { RunRepair, UnreadMessages } from '../stored/run-description.ts';

export interface EndedRun {
  readonly record: RunRecord;
  readonly entries: readonly NamedEntry[];
  readonly outcome: StoredValue | { readonly error: StoredError };
  /** Time of the end, in milliseconds since 1970. */
  readonly at: number;
  readonly unused: readonly string[];
  /** Messages that the run has not read, the oldest first. */
  readonly messages?: readonly StoredMessage[];
  readonly version: string | undefined;
  readonly labels?: Pick<FinishedRun, 'tags' | 'progress'>;
}

type Details = Omit<FinishedRun, keyof StoredValue | 'error'>;

export const MAX_RECORD_BYTES = 8 * 1024;
/** Room for the names of the fields that hold the outcome. */
const OUTCOME_BYTES = 20;
/** Room that remains beside a long error. */
const MIN_ROOM = 2048;
/** Longest JSON texts of the input and of a step's result or error. The first that fits applies. */
const LENGTHS = [
  { input: 4096, step: 1024 },
  { input: 2048, step: 256 },
  { input: 1024, step: 64 },
  { input: 64, step: 16 },
] as const;
/** Longest version and trace context, in characters. A commit hash or trace has at most 64. */
const MAX_LABEL = 64;
/** Longest author, step and note of repairs that have no room otherwise, in characters. */
const MAX_NOTE = 100;
/** Longest JSON text of the data of an unread message. */
const MAX_DATA = 256;
/** Number of unread messages that a record shows at most. */
const MAX_UNREAD = 100;

export function finishedRecord(run: EndedRun): FinishedRun {
  const { record, entries, outcome, at, unused, messages = [], version, labels } = run;
  const errorBytes = 'error' in outcome ? jsonBytes(outcome.error) : 0;
  const room = Math.max(MIN_ROOM, MAX_RECORD_BYTES - OUTCOME_BYTES - errorBytes);
  const { at: started, trace, parent, formerParent, lastWrite, repairs = [] } = record;
  // A restart must not give the input of a start without a version to a later function.
  const begunVersion = 'error' in outcome ? (record.flowVersion ?? Number(entries.length > 0)) : 0;
  const askedVersion = inputVersionOf(record) || begunVersion;
  const head: Details = {
    run: record.run,
    at,
    ...(started !== undefined && { started }),
    ...(record.origin !== undefined && { isContinued: true }),
    ...('error' in outcome && record.isCancelled === true && { isCancelled: true }),
    ...(version !== undefined && { version: cut(version, MAX_LABEL) }),
    ...(trace !== undefined && { trace: cut(trace, MAX_LABEL) }),
    ...(parent !== undefined && { parent }),
    ...(formerParent !== undefined && { formerParent }),
    ...(parent !== undefined && passedStep(entries) !== null && { isIrreversible: true }),
    ...('error' in outcome && { lastingSteps: lastingSteps(run, room / 8) }),
    ...(askedVersion !== 0 && { askedVersion }),
    ...(lastWrite !== undefined && { lastWrite }),
    ...(unused.length > 0 && { unused: fitting(unused, room / 4) }),
    ...(repairs.length > 0 && { repairs: newestRepairs(repairs, room / 4) }),
  };
  // A quarter of the room that is left.
  const fixed = messages.length === 0 ? head : { ...head, unread: unreadOf(messages, (room - jsonBytes(head)) / 4) };
  const ordered = inOrder(entries);
  const inputText = textOf(record.input);
  const resultTexts = ordered.map(([, { result }]) => textOf(result));
  let details: Details = fixed;
  for (const lengths of LENGTHS) {
    const isShortened = inputText.length > lengths.input;
    details = {
      ...fixed,
      ...(isShortened ? { input: cut(inputText, lengths.input), isInputShortened: true } : { input: record.input }),
      steps: ordered.map((entry, i) => recordedStep(entry, resultTexts[i]!, started ?? at, lengths.step)),
    };
    if (jsonBytes(details) <= room) return { ...outcome, ...details, ...labels };
  }
  return { ...outcome, ...withFewerSteps(details, room), ...labels };
}

/** See `RunDescription.lastingSteps`. */
function lastingSteps({ entries, record: { format = 0 } }: EndedRun, room: number): readonly string[] {
  const names = inOrder(entries).flatMap(([name, entry]) =>
    isLasting(entry, format < 2) ? decodeURIComponent(name) : [],
  );
  const shown = fitting(names, room);
  return shown.length === names.length ? names : [...shown, OTHER_STEPS];
}

/** `isOlderRun`: any step may have used its key. See `RUN_FORMAT`. */
function isLasting(entry: JournalEntry, isOlderRun: boolean): boolean {
  const { type, order, error, late, started, undo, children, isIrreversible, isSettled, isInDoubt, hasUsedKey } = entry;
  if (isIrreversible === true || isSettled === true || (isInDoubt === true && order !== undefined)) return true;
  // The undo of a call reverses only the children that have succeeded.
  if (entry.hasLastingChild === true) return true;
  if (undo === 'done') return false;
  if (type === 'child') return (children?.succeeded ?? 0) > 0;
  // A transaction may have been committed if the end of the run has cut its attempts short.
  if (type === 'tx' && started !== undefined && (order === undefined || entry.isWithheld === true)) return true;
  // A skipped step has not started.
  const hasSucceeded = order !== undefined && error === undefined && started !== undefined;
  return late !== undefined || (hasSucceeded && (type === 'tx' || hasUsedKey === true || isOlderRun));
}

/** `base`: time from which the starts count. `length`: longest JSON text of a result or error. */
function recordedStep([key, entry]: NamedEntry, resultText: string, base: number, length: number): RecordedStep {
  const { type, at, end, attempts, error, undoAt, undoEnd, undoAttempts = 0 } = entry;
  const name = decodeURIComponent(key);
  const [start, ms] = [difference(at, base), difference(end, at)];
  const isShortened = resultText.length > length;
  const result = isShortened ? cut(resultText, length) : entry.result;
  const more: { -readonly [Field in keyof RecordedStepFields]: RecordedStepFields[Field] } = {};
  if (type !== 'step') more.type = type;
  if (entry.order === undefined) more.isOpen = true;
  if (isShortened) more.isShortened = true;
  if (attempts !== undefined) more.failures = attempts;
  if (error !== undefined) more.error = shortError(error, length);
  if (entry.children !== undefined) {
    const { ids } = entry.children;
    more.children = describeChildren({
      ...entry.children,
      ids: [...ids.slice(0, 1), ...fitting(ids.slice(1), length)],
    });
  }
  if (entry.undo === 'done') more.undo = [difference(undoAt, base), difference(undoEnd, undoAt), undoAttempts];
  if (Object.keys(more).length > 0) return [name, start, ms, result ?? null, more];
  return result === undefined ? [name, start, ms] : [name, start, ms, result];
}

/** Keeps the last step that has failed, and then the last and the first steps in turn. */
function withFewerSteps({ steps = [], ...others }: Details, room: number): Details {
  const failed = steps.findLast(([, , , , more]) => more?.error !== undefined);
  const inTurn = steps.map((_, i) => (i % 2 === 0 ? steps.at(-1 - i / 2)! : steps[(i - 1) / 2]!));
  const ranked = [...new Set(failed === undefined ? inTurn : [failed, ...inTurn])];
  const kept = new Set(fitting(ranked, room - jsonBytes({ ...others, steps: [], omitted: steps.length })));
  return { ...others, steps: steps.filter((step) => kept.has(step)), omitted: steps.length - kept.size };
}

function unreadOf(messages: readonly StoredMessage[], room: number): UnreadMessages {
  const oldest = messages.slice(0, MAX_UNREAD).map(({ message, data = null }) => {
    const text = textOf(data);
    return text.length > MAX_DATA
      ? { message, data: cut(text, MAX_DATA), isDataShortened: true as const }
      : { message, data };
  });
  return { count: messages.length, oldest: fitting(oldest, room) };
}

function newestRepairs(repairs: readonly RunRepair[], room: number): readonly RunRepair[] {
  if (jsonBytes(repairs) <= room) return repairs;
  const shortText = (field: unknown): unknown => (typeof field === 'string' ? cut(field, MAX_NOTE) : field);
  const short = repairs.map(
    (repair) => JSON.parse(JSON.stringify(repair, (_, field: unknown) => shortText(field))) as RunRepair,
  );
  return fitting(short.toReversed(), room).toReversed();
}

function shortError(error: StoredError, length: number): StoredError {
  if (JSON.stringify(error).length <= length) return error;
  return { name: cut(error.name, MAX_LABEL), message: cut(error.message, Math.max(length, MAX_LABEL)) };
}

/** Returns the first items whose JSON texts have `room` bytes together, with their commas. */
function fitting<T>(items: readonly T[], room: number): readonly T[] {
  let left = room;
  const end = items.findIndex((item) => (left -= jsonBytes(item) + 1) < 0);
  return end === -1 ? items : items.slice(0, end);
}

function cut(text: string, length: number): string {
  return text.length <= length ? text : `${text.slice(0, length).replace(/[\uD800-\uDBFF]$/u, '')}…`;
}

function difference(time: number | undefined, since: number | undefined): number | null {
  return time === undefined || since === undefined ? null : time - since;
}

function textOf(value: unknown): string {
  return value === undefined ? '' : JSON.stringify(value);
}

function jsonBytes(value: unknown): number {
  return bytesOf(JSON.stringify(value));
}
