/** A call of `run.child` or `run.children`: its arguments, and what the function gets for it. */
import type { StandardSchema } from '../../../client/index.ts';
import { invalidOption, KvorumError, messageOf } from '../../../errors.ts';
import { checkInput } from '../../flow-name.ts';
import { checkPart } from '../../keys.ts';
import { checkOptions } from '../../options.ts';
import type { JournalEntry } from '../stored/journal-entry.ts';
import { asJson, bytesOf, type ChildOutcome, type StoredValue } from '../stored/records.ts';
import { digestOfIds } from '../stored/run-id.ts';
import { valueOf } from '../run/calls/call-results.ts';
import { Misuse } from '../run/calls/misuse.ts';
import type { ChildUndoAttempt, StepChanges } from '../api/types.ts';
import { MAX_CHILD_BYTES, MAX_CHILDREN, type ChildSlot } from '../stored/child-keys.ts';

export interface ChildCall extends StepChanges {
  /** As the code has it. A single child has the name `child/FLOW/ID`. */
  readonly name: string;
  readonly flow: string;
  /** Copies of the arguments. */
  readonly children: readonly ChildSlot[];
  readonly isSingle: boolean;
  /** Version of the flow, unless the parent has only its contract. */
  readonly version: number | undefined;
  readonly schema: StandardSchema | undefined;
  readonly undoRetryForMs: number | undefined;
  readonly undo: ((attempt: ChildUndoAttempt) => unknown) | undefined;
}

/** Validates and copies the list of `run.children`. */
export function checkChildren(name: string, list: unknown): readonly ChildSlot[] {
  if (!Array.isArray(list)) throw invalidOption('children', `of ${name} must be an array of { id, input }`);
  checkChildCount(list.length);
  const ids = new Set<string>();
  return Array.from(list as readonly (Omit<ChildSlot, 'version'> | null)[], (child) => {
    const id = checkPart('id of a child', child?.id);
    checkOptions('a child', child!, { id: true, input: true });
    if (ids.has(id)) throw invalidOption('children', `of ${name} have the id ${id} twice`);
    ids.add(id);
    const input = asJson(`the input of ${id}`, child!.input);
    checkChildBytes(`the input of ${id}`, { result: input });
    return { id, input };
  });
}

/** Only for a new call: children that have started may have the inputs of an older version. */
export function checkChildInputs({ flow, schema, children }: ChildCall): void {
  try {
    for (const { id, input } of children) checkInput({ name: flow, input: schema }, input, id);
  } catch (error) {
    throw new Misuse(messageOf(error));
  }
}

/** `count`: children of all calls of `run.children` in a run. */
export function checkChildCount(count: number): void {
  if (count <= MAX_CHILDREN) return;
  const message =
    `the run would have ${count} children, and the limit is ${MAX_CHILDREN}: ` +
    'continue with run.continueAsNew(state), or let children have children';
  throw new Misuse(message);
}

/** Throws ERR_TOO_LARGE for an input or result that `run.children` does not permit. */
export function checkChildBytes(what: string, { result = null, lost }: StoredValue): void {
  if (bytesOf(JSON.stringify(result) + (JSON.stringify(lost) ?? '')) <= MAX_CHILD_BYTES) return;
  const message = `${what} is larger than 4 KiB, the limit in run.children: store it elsewhere, and pass its key`;
  throw new KvorumError('ERR_TOO_LARGE', message, { details: { limit: MAX_CHILD_BYTES } });
}

/** Returns why a call is not the call that the run has begun under its name. Null if it is. */
export function otherChildren(call: ChildCall, stored: JournalEntry | undefined): string | null {
  const { name, flow, children, isSingle } = call;
  if (stored?.type !== 'child') {
    return `the run has begun ${name} as a step, and the code starts children under this name. Give them another name`;
  }
  // The run has skipped the call.
  if (stored.children === undefined) return null;
  const { flow: begun, count, digest, isSingle: wasSingle = false } = stored.children;
  if (begun === flow && wasSingle === isSingle && digest === digestOfIds(children)) return null;
  return (
    `the run has begun ${name} with ${count} children of ${begun}, and the code now has ${children.length} of ` +
    `${flow}, or other ids. Make the list in a step, and give the flow a version for a change`
  );
}

/** Returns the outcomes of `run.children`, as `Promise.allSettled` has them. */
export function settledOf(outcomes: readonly ChildOutcome[]): PromiseSettledResult<unknown>[] {
  return outcomes.map((outcome) => {
    try {
      return { status: 'fulfilled', value: valueOfChild(outcome) };
    } catch (reason) {
      return { status: 'rejected', reason };
    }
  });
}

/** Returns the result of a child, or throws its error. */
export function valueOfChild({ id, ...outcome }: ChildOutcome): unknown {
  return valueOf(encodeURIComponent(id), outcome);
}
