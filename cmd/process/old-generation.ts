/** Limits for the old generation of V8's heap, in a process that only runs a node. */
import { setV8Flag } from './v8-flags.ts';

/**
 * Growth of the heap between two full collections. By default the heap grows to four times its live
 * objects, and dead buffers outside the heap wait for the same collection.
 */
const GROWTH_PERCENT = 40;

/** Interval of the checks for rest: half the interval of V8's memory reducer. */
const CHECK_EVERY_MS = 4000;
/** Share of a core below which the process is at rest. */
const MAX_RESTING_CPU = 0.08;

/** Call it after the start, which builds live objects and would only collect more often. */
export function limitOldGeneration(): void {
  setV8Flag('heap-growing-percent', GROWTH_PERCENT, 0);
}

/**
 * Lets V8 return free memory to the system while the process is at rest. V8 takes heartbeats for
 * activity, and would wait 100 s. Its collection is incremental, so the node goes on answering.
 */
export function shrinkHeapAtRest(): void {
  let isAtRest = false;
  let before = cpuMs();
  setInterval(() => {
    const now = cpuMs();
    const isCalm = now - before < MAX_RESTING_CPU * CHECK_EVERY_MS;
    before = now;
    if (isCalm === isAtRest) return;
    isAtRest = isCalm;
    setV8Flag('optimize-for-size', isAtRest, false);
  }, CHECK_EVERY_MS).unref();
}

function cpuMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1000;
}
