/** Limit for the old generation of V8's heap, in a process that only runs a node. */
import { setV8Flag } from './v8-flags.ts';

/**
 * Growth of the heap between two full collections. By default the heap grows to four times its live
 * objects, and dead buffers outside the heap wait for the same collection.
 */
const GROWTH_PERCENT = 40;

/**
 * Call it once, when the node has loaded its keys and before it catches up. Loading builds live
 * objects, and would only collect more often.
 */
export function limitOldGeneration(): void {
  setV8Flag('heap-growing-percent', GROWTH_PERCENT, 0);
}
