/**
 * Description of one run, as programs, the command line and the console get it. It is JSON. Times
 * are milliseconds since 1970, and null if an older version has not stored them.
 */
import type { RunStop } from '../stop/run-stop.ts';
import type { StoredError } from './stored-error.ts';

/**
 * `waiting`: for a message or a time. `held`: the run is paused, for example because the code does
 * not fit it. `stuck`: for example, an undo keeps failing, or the outcome of a step is unknown.
 * `undoing`: the run has failed or is cancelled, and its steps are being undone. The states
 * `finished`, `failed` and `cancelled` are final.
 */
export type RunState = 'running' | 'waiting' | 'held' | 'stuck' | 'undoing' | 'finished' | 'failed' | 'cancelled';

/**
 * An error with its name, message, further fields and causes.
 *
 * Up to three causes are stored. Above 4,000 characters, only short fields remain, such as `code`
 * and `status`.
 */
export type RunError = StoredError;

/** Tags of a run by their names: see the option `tags` of a flow. */
export type RunTags = Readonly<Record<string, string>>;

/**
 * State, input, steps and outcome of a run, from `service.run`.
 *
 * Times are milliseconds since 1970. After `continueAsNew`, input and steps are those of the last
 * round. An open run lists a step from its first attempt on, but counts the step's `attempts` only
 * once it has been failing for 5 s. A run of `tx.start` is unknown until its start has reached the
 * cluster.
 */
export interface RunDescription<Output = unknown> {
  readonly flow: string;
  readonly id: string;
  readonly state: RunState;
  /** Why an unfinished run is held, stuck or being undone, or which step has failed for 5 s. */
  readonly reason: string | null;
  /**
   * Present if the run is held or stuck. Decide on these fields, since `reason` may be reworded.
   */
  readonly stop?: RunStop;
  /** Present if the option `tags` of the flow has given the run any. */
  readonly tags?: RunTags;
  /** Last value of `run.report`. Absent if the run has reported none. */
  readonly progress?: unknown;
  /** Null if the run has none. */
  readonly input: unknown;
  /** True: `input` is the beginning of the input's JSON text, followed by `…`. */
  readonly isInputShortened: boolean;
  /** Null unless the run has finished with a result. Never shortened. */
  readonly result: Output | null;
  /** Error with which the run has failed, or was cancelled. */
  readonly error: RunError | null;
  readonly startedAt: number | null;
  /** Null for an unfinished run. */
  readonly endedAt: number | null;
  /** Steps and waits, in the order in which they have begun. */
  readonly steps: readonly StepDescription[];
  /** Number of further steps, for which the record of a finished run had no room. */
  readonly omittedSteps: number;
  /** Names of the steps that were undone. An undo that was settled by hand is only in `repairs`. */
  readonly undoneSteps: readonly string[];
  /**
   * Present if a failed or cancelled run has effects that a restart would repeat: the finished
   * transactions, children, irreversible steps and guarded steps with a key that were not undone,
   * or whose undo was settled by hand. `*` stands for the steps for which the record had no room.
   */
  readonly lastingSteps?: readonly string[];
  /** Steps and waits that the run had begun, and that the code no longer had at its end. */
  readonly unusedSteps: readonly string[];
  /** Present if the run has ended without reading all its messages. */
  readonly unreadMessages?: UnreadMessages;
  /** Option `version` of the instance that has ended the run. */
  readonly version: string | null;
  /** Option `version` of the flow, for an open run that another version than 1 has begun. */
  readonly flowVersion?: number;
  /** W3C trace context of the caller that has started the run. */
  readonly trace: string | null;
  /** Run of the same service that has started this run as its child. */
  readonly parent?: { readonly flow: string; readonly id: string };
  /** The oldest first. */
  readonly repairs: readonly RunRepair[];
  /** Repairs of an unfinished run that wait for its owner. Absent if there are none. */
  readonly requestedRepairs?: readonly RunRepair['action'][];
}

/** A run in a page of `service.runs`. `service.run` also has its input, steps and result. */
export interface RunSummary extends Pick<
  RunDescription,
  'flow' | 'id' | 'state' | 'stop' | 'tags' | 'progress' | 'startedAt' | 'endedAt'
> {
  /** As in `RunDescription`. For a failed or cancelled run, the message of its error. */
  readonly reason: string | null;
  /** Present while the run waits in `run.children`: its children, and how many have ended. */
  readonly children?: { readonly count: number; readonly ended: number };
}

/**
 * Messages that a run has accepted, and has not read before its end.
 *
 * A message that arrives while the end of the run is being stored is only reported to `onError`.
 */
export interface UnreadMessages {
  readonly count: number;
  /** As many as the record has room for. `isDataShortened`: see `isInputShortened`. */
  readonly oldest: readonly { readonly message: string; readonly data: unknown; readonly isDataShortened?: true }[];
}

/** A step, transaction or wait in the description of a run. */
export interface StepDescription {
  /** A wait has a name like `wait/packed/1` or `sleep/1`, and a child `child/FLOW/ID`. */
  readonly name: string;
  readonly type: 'step' | 'tx' | 'message' | 'sleep' | 'child';
  /**
   * `open`: it has begun, and has no outcome. An open step with an `error` is tried again.
   * `abandoned`: the run has ended without its outcome, or has failed during the wait.
   */
  readonly state: 'open' | 'finished' | 'failed' | 'abandoned';
  readonly startedAt: number | null;
  readonly endedAt: number | null;
  /** Attempts that have ended, as far as the journal knows them. 0 for a wait. */
  readonly attempts: number;
  /** Null if there is none. A message is `{ data }`. */
  readonly result: unknown;
  /** See `isInputShortened`. */
  readonly isResultShortened: boolean;
  /** Error of the last attempt, if that has failed. */
  readonly error: RunError | null;
  /** Time at which an open wait ends. */
  readonly due: number | null;
  /** Present while the run is held after an irreversible step, if this undo is left to do. */
  readonly hasUndo?: true;
  /** Null unless the undo has begun. */
  readonly undo: UndoDescription | null;
  /** Present for a call of `run.child` or `run.children`. */
  readonly children?: ChildrenDescription;
}

/** Child runs of one call. */
export interface ChildrenDescription {
  readonly flow: string;
  readonly count: number;
  /**
   * Ids of up to ten children. While the call is open, these are open children. After its end,
   * failed children come first.
   */
  readonly ids: readonly string[];
  /** Children that have ended, in any way. Present while a call of several children is open. */
  readonly ended?: number;
  /**
   * `succeeded` and `failed` are present once the call has ended. Their sum can be below `count` if
   * the parent failed before it had started all children.
   */
  readonly succeeded?: number;
  /** Includes cancelled children. */
  readonly failed?: number;
}

/** Progress of the undo of a step. */
export interface UndoDescription {
  readonly state: 'open' | 'finished';
  readonly startedAt: number | null;
  readonly endedAt: number | null;
  readonly attempts: number;
  /** The undo has not begun: the step is repeated first, until its outcome is known. */
  readonly isRepeatingStep?: true;
  /** Error of the last attempt of an open undo. */
  readonly error: RunError | null;
}

/** An action of an operator on a run. */
export interface RunRepair {
  readonly action: 'cancel' | 'retry' | 'settle' | 'undo' | 'restart' | 'continue';
  /** The principal of the access policy, or else the name that the caller has given. */
  readonly author: string;
  /** `author` is a principal. */
  readonly isAuthenticated?: true;
  /** Name that an authenticated caller has given, for example the user of the command line. */
  readonly claimedAuthor?: string;
  readonly at: number;
  readonly step?: string;
  /** Whether `settle` concerns the undo of its step. Absent in the repairs of 0.10.0. */
  readonly isUndo?: boolean;
  /** `settle` has declared that the step had no effect. */
  readonly withoutEffect?: true;
  /** The note of `settle`, or the reason of `cancel`. */
  readonly note?: string;
}
