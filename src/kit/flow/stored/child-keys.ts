/**
 * Keys and values that connect a run with its child runs. All keys lie below the key of a run, so
 * they move and end with that run. See ADR 0044. Also runs in a browser.
 *
 * Invariant: a child that may exist has a slot at its parent, until one commit replaces the slot by
 * the outcome of the child.
 */

/** Value of a slot: all that the start of a child needs. */
export interface ChildSlot {
  readonly id: string;
  readonly input?: unknown;
  /** Version of the flow for which `input` was made. A deploy can change it within one call. */
  readonly version?: number | undefined;
}

/** Number of children that a run may start with `run.children`. A replay reads their outcomes. */
export const MAX_CHILDREN = 20_000;
/** Size of the input, and of the outcome, of such a child. */
export const MAX_CHILD_BYTES = 4096;
/** Memory of an input or outcome beside its text. */
const OBJECT_BYTES = 150;
/** Number of ids that the description of a call names. */
export const SHOWN_CHILDREN = 10;

/** Begins the cause of the timer that the last child of a call sets. `CALL-INDEX` follows. */
export const CHILD_CAUSE = 'c-';

/** Begins the slots and outcomes. They sort last, so the read of a journal ends before them. */
export const CHILDREN_PART = '~/';

/** Begins the keys which say that a call may have no slot left. The id of the call follows. */
export const SIGNAL_PART = 'signal/';

/** Record of a child that has decided its end, and may not have told its parent. */
export const END_PART = 'end';

/**
 * A message that is no JSON, stored in each parent and child. An owner, also one of 0.10.0, deletes
 * the keys of a run's children only if the run has it.
 */
export const BARRIER_PART = 'm/+';
/** Short enough for the error of `JSON.parse` to quote all of it. */
export const BARRIER_TEXT = 'child runs need 0.3';

/** Keys of one call. `run`: key of the parent. */
export class CallKeys {
  readonly slots: string;
  readonly outcomes: string;
  readonly signal: string;

  constructor(run: string, call: string) {
    this.slots = `${run}${CHILDREN_PART}${call}/slot/`;
    this.outcomes = `${run}${CHILDREN_PART}${call}/outcome/`;
    this.signal = `${run}${SIGNAL_PART}${call}`;
  }

  slot(index: number): string {
    return this.slots + indexPart(index);
  }

  outcome(index: number): string {
    return this.outcomes + indexPart(index);
  }
}

/** Estimates the memory of the inputs or outcomes of a call. */
export function bytesOfList(list: readonly object[]): number {
  return list.reduce((sum, each) => sum + JSON.stringify(each).length + OBJECT_BYTES, 0);
}

/** Returns the index of a slot or outcome. */
export function indexOfKey(key: string): number {
  return Number(key.slice(key.lastIndexOf('/') + 1));
}

function indexPart(index: number): string {
  return String(index).padStart(6, '0');
}
