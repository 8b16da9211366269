/**
 * Derives the tags and the priority of a run from its input. The owner does that, and not the
 * caller of the start, so that it also holds for the runs of producers, schedules and restarts.
 */
import { invalidOption, KvorumError, messageOf } from '../../../../errors.ts';
import { ownCopy } from '../../../own-copy.ts';
import { asJson, bytesOf } from '../../stored/records.ts';
import type { RunTags } from '../../stored/run-description.ts';
import { checkTags } from '../../stored/run-labels.ts';
import type { DeclaredFlow } from '../run-types.ts';

export interface RunTraits {
  /** Undefined if the flow has no such option. The run then keeps the tags that it has. */
  readonly tags: RunTags | undefined;
  readonly priority: number;
}

export const NO_TRAITS: RunTraits = { tags: undefined, priority: 0 };

/** Bounds the number of queues of a flow, since each priority has one. */
const MAX_PRIORITY = 1000;

/** Each list of runs has this value, and so has the record of an ended run. */
const MAX_PROGRESS_BYTES = 1024;

export function hasTraits({ tags, priority }: DeclaredFlow): boolean {
  return tags !== undefined || priority !== undefined;
}

/** `input`: in the form of the current version. Throws if a function of the user fails. */
export function traitsOf(flow: DeclaredFlow, input: unknown): RunTraits {
  if (!hasTraits(flow)) return NO_TRAITS;
  try {
    const priority = flow.priority === undefined ? 0 : flow.priority(ownCopy(input));
    if (!Number.isInteger(priority) || Math.abs(priority) > MAX_PRIORITY)
      throw invalidOption('priority', `must be a whole number from -${MAX_PRIORITY} to ${MAX_PRIORITY}`);
    return { tags: flow.tags && checkTags(flow.tags(ownCopy(input))), priority };
  } catch (error) {
    throw new Error(`the tags or the priority of the run cannot be derived: ${messageOf(error)}`, { cause: error });
  }
}

/** Returns a copy of the argument of `run.report`. */
export function checkProgress(value: unknown): unknown {
  const copy = asJson('the progress', value ?? null);
  if (bytesOf(JSON.stringify(copy)) <= MAX_PROGRESS_BYTES) return copy;
  const message = 'the progress is larger than 1 KiB, the limit of run.report';
  throw new KvorumError('ERR_TOO_LARGE', message, { details: { limit: MAX_PROGRESS_BYTES } });
}
