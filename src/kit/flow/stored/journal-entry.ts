/** Entries of a run's journal: the values of its keys `…/s/NAME`, with a type for each kind. */
import type { LostPart } from '../../../base/stored-json.ts';
import type { StepWrite } from '../../calls/step-scope.ts';
import type { ChildrenState, StoredValue } from './records.ts';
import type { StoredError } from './stored-error.ts';

/** Lets a reader ask any entry for any field. A writer can set only the fields of its kind. */
type Only<Entry> = Entry & { readonly [Field in Exclude<AnyField, keyof Entry>]?: never };
type AnyField = keyof StepFields | keyof WaitFields | keyof ChildFields;

/**
 * A step has an entry unless a result names it in `next`, and also if it fails for seconds, is
 * interrupted, or is open when the run takes a message.
 */
export type StepEntry = Only<StepFields>;
export type WaitEntry = Only<WaitFields>;
export type ChildEntry = Only<ChildFields>;
export type EffectEntry = StepEntry | ChildEntry;
export type JournalEntry = EffectEntry | WaitEntry;

interface CallFields {
  /** Position among the results, in the order in which the flow has got them. Absent until then. */
  readonly order?: number;
  /**
   * False: a replay must ask for the call. True: a step has made it, or it has the option `added`.
   * Absent if an older version has stored the entry, which does not tell them apart. The stored
   * text may leave false out: see `textWithNext`.
   */
  readonly isOptional?: boolean;
  /** Steps that began after this result, before it was written. */
  readonly next?: readonly string[];
  /** Number of steps and waits that the flow had begun when it got the result. */
  readonly begun?: number;
  /**
   * Place of an added call's result among the other results: its `order`, or a fraction if the flow
   * has got it in the middle of a replay. An entry of 0.8.0 has only the `order` before that.
   */
  readonly givenAfter?: number;
  /** `Journal.progress` at the last write by a release that knows `isAwaited`, in one entry. */
  readonly awaitedAt?: number;
  /**
   * Of an open call with `added`. True if the function has come to the end of the journal without
   * its result. That result must then come after all stored results, like that of any other call.
   */
  readonly waitsForReplay?: boolean | undefined;
  /** Start of the call, in milliseconds since 1970. Entries of older versions have no times. */
  readonly at?: number;
  /** End of the last attempt, or of the wait. */
  readonly end?: number;
  readonly result?: unknown;
  /** Parts of the result that JSON has dropped. */
  readonly lost?: readonly LostPart[];
  /** Error of the call, or of the last attempt of an open step. */
  readonly error?: StoredError;
}

interface WaitFields extends CallFields {
  readonly type: 'message' | 'sleep';
  /** Of an open wait with `added`. False if code without this wait has continued the run. */
  readonly isAwaited?: boolean;
  /** Time at which the wait ends, in milliseconds since 1970. */
  readonly due?: number;
  /** Time until which an overdue wait lets the children of its run catch up. */
  readonly graceUntil?: number;
  /**
   * Order of the newest result when the wait began. Absent if an older version has stored it: it is
   * then a position only if it has taken a message.
   */
  readonly after?: number;
  /** Duration of a sleep, as the code has given it. Timeout of a wait, if that is a number. */
  readonly duration?: string | number;
  /** Step whose function has called the wait or sleep. */
  readonly inStep?: string;
  /** The run has left out this added wait or sleep. */
  readonly isSkipped?: true;
  /** Id of the message that ended the wait. */
  readonly message?: string;
  /** Present if that message has failed the schema of the wait. `due`: deadline of the wait. */
  readonly invalid?: { readonly due?: number };
}

/** Fields of the calls that can have an effect, and so an undo. */
interface EffectFields extends CallFields {
  /** Order of the newest result when the call began, unless that result has it in `next`. */
  readonly follows?: number;
  /** Position among the steps, in the order in which they have started. */
  readonly started?: number;
  /**
   * Number of messages that the flow had got before it made the call. Their ids are part of the
   * idempotency key.
   */
  readonly messages?: number;
  /** The idempotency keys of the call and its undo are shortened if they are too long. */
  readonly hasShortKeys?: true;
  /** The call is a point of no return, or may be one if it is `isUnresolved`. */
  readonly isIrreversible?: true;
  /** A child of the call has failed, and has left an effect that no undo has reversed. */
  readonly hasLastingChild?: true;
  /** An operator has declared the step or its undo as done by hand. */
  readonly isSettled?: true;
  /** Start of an attempt of the step or the undo that has been under way for a minute. */
  readonly hangsSince?: number;
  /** Present for a call that has an undo: see undo.ts. */
  readonly undo?: 'open' | 'unknown' | 'done';
  /** Start of the undo, or of the repetition with which a failed run finds out an outcome. */
  readonly undoAt?: number;
  /** Number of failed attempts since `undoAt`, and the last error, which the success removes. */
  readonly undoAttempts?: number;
  readonly undoError?: StoredError;
  readonly undoBackOff?: StoredBackOff;
  readonly undoEvidence?: Evidence;
  /** End of the undo. */
  readonly undoEnd?: number;
  /** Of the step and of its undo. Only a service with copies of journals stores them. */
  readonly write?: StepWrite | undefined;
  readonly undoWrite?: StepWrite | undefined;
  /** The only transactions that the undo may commit, after a retry has opened it again. */
  readonly lostUndoHashes?: readonly number[] | undefined;
  /** The transactions that such an undo still has to make again, even if it had not ended. */
  readonly dueUndoHashes?: readonly number[] | undefined;
}

interface ChildFields extends EffectFields {
  readonly type: 'child';
  /** Absent if the run has skipped the call. */
  readonly children?: ChildrenState;
}

interface StepFields extends EffectFields, Evidence {
  readonly type: 'step' | 'tx';
  /** Number of failed attempts. Older versions remove it when the step ends. */
  readonly attempts?: number;
  /** Time for which an open step with `retryFor` has been tried, in milliseconds. */
  readonly triedMs?: number;
  readonly backOff?: StoredBackOff;
  /**
   * No attempt of the open step is under way, so the entry has all its evidence. Without `at`, the
   * step has had no attempt.
   */
  readonly isPaused?: true;
  /**
   * Without `order`: the run is shown as stuck, because the outcome of the step is unknown. With
   * `order`: a release up to 0.10.0 has given the flow the error of such a step.
   */
  readonly isInDoubt?: true;
  /** The step has used up its attempts, and was not refused. */
  readonly isExhausted?: true;
  /** The step has failed after a cancel, so the flow does not get its outcome. */
  readonly isWithheld?: true;
  /** The run has failed, and the outcome of this step without an undo is unknown. */
  readonly isUnresolved?: true;
  /** A cancel has set `undo` while the code lacked the step. Code that has the step decides. */
  readonly isUndoAssumed?: true;
  /** The step waits for another run, which a cancel has to reach. */
  readonly hasChild?: true;
  /**
   * The step has turned out to have succeeded after the run had failed. Only its undo gets this.
   */
  readonly late?: StoredValue;
}

/** Facts about the attempts of a step or undo that may have taken effect. See step-rules.ts. */
export interface Evidence {
  readonly hasUsedKey?: true;
  /** Number of failed attempts, as long as no attempt has used the key. */
  readonly keylessAttempts?: number;
  /** A request may have been booked, so most statuses of its repetition are no refusal. */
  readonly hasLostResponse?: true;
}

/** Pause between two attempts during which the run has left the memory. */
export interface StoredBackOff {
  /** Number of failed attempts that count towards the limit. */
  readonly attempts: number;
  /** End of the pause, in milliseconds since 1970, and the time that was left until then. */
  readonly due: number;
  readonly ms: number;
}

/** Whether the run has failed, and has yet to find out the outcome of this step. */
export function isUnresolved({ undo, isUnresolved: hasNoUndo }: JournalEntry): boolean {
  return undo === 'unknown' || hasNoUndo === true;
}

/** Beginning of the text of a usual step. */
const USUAL_STEP = '{"type":"step","isOptional":false,';

/**
 * Adds `next` to the JSON text of an entry. The result may be large, so its text is not made again.
 * Older versions write no `next`, so this field replaces `isOptional: false`.
 */
export function textWithNext(text: string, next: readonly string[]): string {
  const head = text.startsWith(USUAL_STEP) ? `{"type":"step",${text.slice(USUAL_STEP.length, -1)}` : text.slice(0, -1);
  return `${head},"next":${JSON.stringify(next)}}`;
}

export function parseEntry(text: string): JournalEntry {
  const entry = JSON.parse(text) as JournalEntry;
  return entry.next === undefined ? entry : { isOptional: false, ...entry };
}

/** Returns the first call that has taken effect irreversibly, or null. */
export function passedStep(entries: Iterable<readonly [string, JournalEntry]>): string | null {
  for (const [name, { isIrreversible, isUnresolved }] of entries) if (isIrreversible && !isUnresolved) return name;
  return null;
}
