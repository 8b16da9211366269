/**
 * Messages between the loop of a key and the runs that it executes one at a time. See ADR 0060.
 * The loop is a run of the flow that `oneAtATime` returns, and its id is the key.
 */
import type { RunName } from './records.ts';

/** Functions of the flows that `oneAtATime` has returned. */
export const loopFunctions = new WeakSet<object>();

/** Number of ids that the loop of a key remembers. Its record has them, so they must be few. */
export const REMEMBERED_IDS = 100;

/** Message to a loop. Its data is `{ id, input }` for a new run, or `{ restarted: ID }`. */
export const NEXT_MESSAGE = 'next';

export interface NextRun {
  readonly id: string;
  readonly input: unknown;
  /** Version of the flow that the caller of `add` knows. */
  readonly version?: number;
  readonly restarted?: string;
}

/** Message to a restarted run. Its data is the `ParentLink` to the loop. */
export const TURN_MESSAGE = 'oneAtATime/turn';

/** Early message to a run that waits in a queue. Its data is a `QueueMarker`. */
export const QUEUED_MESSAGE = 'oneAtATime/queued';

/** Input of a child that the loop does not start, since a restart has done so. */
export const RESTARTED = 'oneAtATime/restarted';

/** `run` and `call` in the link of a restarted run that waits for its turn. */
export const NO_CALL = '';

/** Whether the kit has sent a message to a run of a loop. The flow never has to read it. */
export function isLoopMessage(message: string): boolean {
  return message === QUEUED_MESSAGE || message === TURN_MESSAGE;
}

export function isSameRun(one: RunName | undefined, other: RunName): boolean {
  return one?.flow === other.flow && one.id === other.id;
}
