/** Records of runs in the cluster, as JSON, and their limits. */
import { KvorumError } from '../../../errors.ts';
import { lossError, type LostPart } from '../../../base/stored-json.ts';
import type { StepWrite } from '../../calls/step-scope.ts';
import { dataText } from '../../placeholders.ts';
import type { ChildrenDescription, RunRepair, RunTags, StepDescription, UnreadMessages } from './run-description.ts';
import type { StoredError } from './stored-error.ts';
import type { StepChanges } from '../api/step-changes.ts';
import type { StopFields } from '../stop/stored-stop.ts';

export interface RunName {
  readonly flow: string;
  readonly id: string;
}

/** Value of the key of a run. */
export interface RunRecord extends StopFields {
  /** Distinguishes runs of the same id. Part of the idempotency keys. */
  readonly run: string;
  /** `run` of the first round, if the run has continued as new. */
  readonly origin?: string;
  /**
   * The cluster may have had this start before a restore, so kit_runs may have the end of the run.
   */
  readonly mayRepeat?: true;
  /** With `mayRepeat`: time at which the relay first sent the start. */
  readonly firstSentAt?: number;
  /** See `RUN_FORMAT`. Absent if an older version has started the run. */
  readonly format?: number;
  /** Option `version` of the flow whose function has begun the run. See `startFields`. */
  readonly flowVersion?: number;
  /** Version of the flow that the caller of the start knows; 0 for none. */
  readonly startVersion?: number;
  /** Takes the place of `startVersion` if that is 1 (see `startFields`), or after `migrate`. */
  readonly askedVersion?: number;
  readonly input?: unknown;
  /** Output of the flow's schema, if it differs from `input`. See flow-input.ts. */
  readonly checkedInput?: unknown;
  /** Time of the start, in milliseconds since 1970. */
  readonly at?: number;
  /** Time of the call by the cluster's clock, if it differs from `at`. See `RunClock`. */
  readonly acceptedAt?: number;
  /** Time of `run.now()` before the first result. Absent until the function has called that. */
  readonly clockAt?: number;
  /** Name of the instance that has started the run with `execute`, whose caller gets its error. */
  readonly awaited?: string;
  /** Run whose step has started this one with `execute`. */
  readonly caller?: CallingRun;
  /** W3C trace context of the caller that started the run. */
  readonly trace?: string;
  readonly traceState?: string;
  /** Present for a child run. */
  readonly parent?: ParentLink;
  /** Present for a restarted child run, until it continues as new. See restarted-run.ts. */
  readonly formerParent?: Pick<ParentLink, 'flow' | 'id'>;
  /** Messages that the previous run of `continueAsNew` has taken. A repetition has no effect. */
  readonly taken?: readonly string[];
  /** The run has failed, and its steps are being undone. */
  readonly failure?: StoredError;
  /** An operator has cancelled the run. If the run ends with an error, its state is `cancelled`. */
  readonly isCancelled?: true;
  /** With `failure`: each undo that has begun has `undoAt`. Releases up to 0.10.0 do not set it. */
  readonly hasUndoStarts?: true;
  /** An operator has released the undos of a run that is past a point of no return. */
  readonly areUndosReleased?: true;
  /** Actions of operators that have taken effect, the oldest first. */
  readonly repairs?: readonly RunRepair[];
  /** Last write of the earlier rounds, or the lost write of a run of this id that has ended. */
  readonly lastWrite?: RunWrite;
}

export type InputFields = Pick<RunRecord, 'input' | 'checkedInput' | 'askedVersion'>;

/** A write, and its place in the run. */
export interface RunWrite extends StepWrite {
  /** Name in the journal. */
  readonly step: string;
  readonly isUndo?: true;
  /** The write is a `lastWrite`, and not part of an entry. */
  readonly isCarried?: true;
}

/** Round of a run that needs the outcome of another run. */
export type CallingRun = Pick<ParentLink, 'flow' | 'id' | 'run'>;

/** Place at which the parent of a child run expects its outcome. */
export interface ParentLink {
  readonly flow: string;
  readonly id: string;
  /** `RunRecord.run` of the parent. */
  readonly run: string;
  /** See `ChildrenState`. */
  readonly call: string;
  /** Position in the list of `run.children`. Absent for `run.child`. */
  readonly index?: number;
}

/** Value with which a child replaces its slot at its parent. */
export interface ChildOutcome extends StoredValue {
  readonly id: string;
  readonly error?: StoredError;
  /** See `FinishedRun`. */
  readonly isIrreversible?: true;
  /** The child has failed, and has `lastingSteps`. */
  readonly isLasting?: true;
  /** The undo of the parent has succeeded for this child. */
  readonly isUndone?: true;
}

/** Progress of a call of `run.child` or `run.children`. Invariant: swept <= slotted <= count. */
export interface ChildrenState extends ChildrenDescription {
  /** Id of the call, which follows from its idempotency key. */
  readonly call: string;
  /** Of the ids of all children. A replay must ask for the same. */
  readonly digest: string;
  readonly isSingle?: true;
  /** Number of children that have got a slot. The others do not exist. */
  readonly slotted: number;
  /** Number of children that are known to be started, and with `isCancelled` to have the cancel. */
  readonly swept: number;
  readonly isCancelled?: true;
  /** Time of the next sweep, in milliseconds since 1970. */
  readonly checkAt: number;
}

/** Value of a key `…/m/ID`. */
export interface StoredMessage {
  readonly message: string;
  readonly data?: unknown;
  /** Due time of the timer of a message that came before its run. */
  readonly expires?: number;
}

/** Record of a finished run. Older versions store only `run`, `at`, and the result or error. */
export interface FinishedRun extends StoredValue {
  readonly run: string;
  /** Steps and waits that the run had begun, and that the code no longer has. */
  readonly unused?: readonly string[];
  readonly error?: StoredError;
  /** Error of a restored child, if the record is that of a later run of its id. */
  readonly errorForParent?: StoredError;
  readonly isCancelled?: true;
  /** An irreversible step has taken effect in the run. Present only if the run has a parent. */
  readonly isIrreversible?: true;
  /** Of a failed or cancelled run: see `RunDescription`. Releases up to 0.10.0 do not store it. */
  readonly lastingSteps?: readonly string[];
  /** Version of the flow for which `input` was made, if the start or a round has named one. */
  readonly askedVersion?: number;
  /** The run had a result, but has ended again from its tombstone, which lacks it. */
  readonly isResultDeleted?: true;
  /** Time of the end, in milliseconds since 1970. */
  readonly at: number;
  /** Time of the start. */
  readonly started?: number;
  readonly input?: unknown;
  /** The run has continued as new, so `input` is not that of its start. */
  readonly isContinued?: true;
  /** `input` is the beginning of its JSON text. See `WholeInput`. */
  readonly isInputShortened?: true;
  /** See `RunLabels`. */
  readonly tags?: RunTags;
  readonly progress?: unknown;
  readonly steps?: readonly RecordedStep[];
  /** Number of steps for which the record has no room. */
  readonly omitted?: number;
  /** Version of the instance that has ended the run. */
  readonly version?: string;
  readonly trace?: string;
  readonly repairs?: readonly RunRepair[];
  readonly parent?: ParentLink;
  readonly formerParent?: Pick<ParentLink, 'flow' | 'id'>;
  readonly unread?: UnreadMessages;
  readonly lastWrite?: RunWrite;
  /**
   * Messages that the run has taken or recorded, the last ones if they are many. Only present in an
   * end that is stored before the last commit: another owner reports all other messages.
   */
  readonly messageIds?: readonly string[];
  /** Only in the cluster, and only if the service has stored a row of kit_runs for this end. */
  readonly row?: RowFacts;
}

/** Lets a database that has lost the end of a run get it again: see copy-again.ts. */
export interface RowFacts {
  readonly revision: number;
  /** Absent if it equals `FinishedRun.run`. */
  readonly origin?: string;
  readonly caller?: CallingRun;
  /** Ids of the last messages of the run. */
  readonly taken?: readonly string[];
}

/**
 * A step or wait of a finished run, without the names of its usual fields: the cluster keeps
 * 100,000 records of a service. `start`: milliseconds after `started`, or else after `at`.
 */
export type RecordedStep = readonly [
  name: string,
  start: number | null,
  ms: number | null,
  result?: unknown,
  more?: RecordedStepFields,
];

export interface RecordedStepFields {
  /** Absent for `step`. */
  readonly type?: StepDescription['type'];
  readonly isOpen?: true;
  /** The result is the beginning of its JSON text. */
  readonly isShortened?: true;
  /** Number of failed attempts. */
  readonly failures?: number;
  readonly error?: StoredError;
  readonly children?: ChildrenDescription;
  /** Present if the step was undone. */
  readonly undo?: readonly [start: number | null, ms: number | null, failures: number];
}

/** Input of a failed or cancelled run whose record has shortened it. A restart needs it. */
export interface WholeInput {
  readonly run: string;
  readonly input: unknown;
}

/** Decisions of an operator for a held run, with the names that the code uses. */
export interface RunDecisions {
  readonly steps?: readonly (StepChanges & { readonly name: string })[];
  readonly removed?: readonly string[];
}

/**
 * Version of the rules for a new run. 1: idempotency keys have at most 255 characters. 2: the entry
 * of a finished step says whether the step has used its key.
 */
export const RUN_FORMAT = 2;
/** Largest number of steps and waits in a run. */
export const MAX_STEPS = 1000;
/** Largest size of a run: input and results, as JSON. The cluster stores values of this size. */
export const MAX_RUN_BYTES = 1024 * 1024;
/** Space for the other fields of a record. */
export const RESERVED_BYTES = 16 * 1024;

/**
 * Returns the fields of a start that asks for this version, or for none. Unless `startVersion` is
 * absent or 1, an owner of an older version stores `flowVersion` before the first effect, and one
 * of this version stores an entry. So the journal tells whether the run has begun.
 */
export function startFields(version = 0): Pick<RunRecord, 'startVersion' | 'askedVersion'> {
  return version === 1 ? { startVersion: 0, askedVersion: 1 } : { startVersion: version };
}

/** Returns the version of the flow for which the input of a run was made; 0 if that is unknown. */
export function inputVersionOf({ origin, flowVersion = 0, askedVersion, startVersion = 0 }: RunRecord): number {
  return origin === undefined ? (askedVersion ?? startVersion) : flowVersion;
}

/** A value as a reader of its JSON text sees it, and the parts that this text lacks. */
export interface StoredValue {
  readonly result?: unknown;
  readonly lost?: readonly LostPart[];
}

/**
 * Returns a copy of a result to store. Throws ERR_INVALID_ARGUMENT if it has no JSON text, and
 * ERR_TOO_LARGE. `reserve` gets the size of the text, and may throw too.
 */
export function storedValue(what: string, value: unknown, reserve?: (bytes: number) => void): StoredValue {
  if (value === undefined) return {};
  const { text, lost } = dataText(what, value);
  const all = lost.length === 0 ? text : text + JSON.stringify(lost);
  const bytes = all.length > MAX_RUN_BYTES ? all.length : bytesOf(all);
  if (bytes > MAX_RUN_BYTES - RESERVED_BYTES) {
    throw new KvorumError(
      'ERR_TOO_LARGE',
      `${what} is larger than 1 MiB, the limit of a run: store it elsewhere, and pass its key`,
      { details: { limit: MAX_RUN_BYTES } },
    );
  }
  reserve?.(bytes);
  return { result: JSON.parse(text) as unknown, ...(lost.length > 0 && { lost }) };
}

/** Like `storedValue`, for an input or a message. Also throws if JSON drops a part of it. */
export function asJson<T>(what: string, value: T): T {
  const { result, lost: [part] = [] } = storedValue(what, value);
  if (part !== undefined) throw lossError(what, part);
  return result as T;
}

/** Names the result of a step in errors. `step`: its name in the journal. */
export function resultName(step: string): string {
  return `the result of ${decodeURIComponent(step)}`;
}

const encoder = new TextEncoder();

/** Size of a text in UTF-8. The encoder allocates, which costs more than a search. */
export function bytesOf(text: string): number {
  return /[\u0080-\u{10FFFF}]/u.test(text) ? encoder.encode(text).length : text.length;
}

/** Returns the first id of a chain of restarts, and the number of restarts since. */
export function restartsOf(run: string): { readonly first: string; readonly count: number } {
  const [, first = run, count = '0'] = /^(.*)~(\d+)~\w+$/su.exec(run) ?? [];
  return { first, count: Number(count) };
}
