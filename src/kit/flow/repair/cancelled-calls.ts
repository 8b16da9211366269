/** Tells the function of a flow that its run is cancelled. The run ends whether it knows or not. */
import { forever } from '../run/call-results.ts';
import type { CallPromise } from '../run/waits/call-promise.ts';

/** Number of further calls that reject. A loop that catches every error must come to rest. */
const MAX_REJECTIONS = 100;

/**
 * Rejects the open steps and waits if the function awaits them at one place. Returns the answer to
 * its further calls, or null if it gets no error.
 *
 * If it waits at several places, one of them may be a branch that nothing awaits, and the rejection
 * would end the process. The function then stops where it is, as in a handoff.
 */
export function throwCancel(
  open: ReadonlyMap<CallPromise<unknown>, (error: Error) => void>,
  error: Error,
): (() => Promise<never>) | null {
  const uses = [...open.keys()].flatMap(({ lastUse, isAbandoned }) => (isAbandoned ? [] : (lastUse ?? [])));
  const places = uses.filter((use) => use !== 'member').length + Number(uses.includes('member'));
  if (places > 1) return null;
  for (const reject of open.values()) reject(error);
  let rejections = 0;
  return () => (++rejections > MAX_REJECTIONS ? forever() : Promise.reject(error));
}
