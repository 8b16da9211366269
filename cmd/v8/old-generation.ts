/** Limits for the old generation of V8's heap, in a process that only runs a node. */
import { performance, PerformanceObserver } from 'node:perf_hooks';
import { getHeapSpaceStatistics } from 'node:v8';

import { setV8Flag } from './v8-flags.ts';

/**
 * Growth of the heap between two full collections. By default the heap grows to four times its live
 * objects, and dead buffers outside the heap wait for the same collection.
 */
const GROWTH_PERCENT = 40;

/**
 * Least growth in a busy process. V8 counts new buffers as growth, so a small heap would otherwise
 * be collected after every few large values. A heap with many dead objects gets less, since they
 * count as its size. A process with little load would only fill this room with garbage, within an
 * hour.
 */
const MIN_GROWTH_BYTES = 64 * 2 ** 20;

/** A process is busy if it uses this share of a core, in a window that a collection cannot fill. */
const BUSY_SHARE = 0.1;
const WINDOW_MS = 2000;

/**
 * Call it once, when the node has loaded its keys and before it catches up. Loading builds live
 * objects, and would only collect more often.
 */
export function limitOldGeneration(): void {
  let percent = 0;
  const isBusy = busyMeter();
  const adjust = (): void => {
    const leastBytes = isBusy() ? MIN_GROWTH_BYTES : 0;
    const wanted = Math.max(GROWTH_PERCENT, 10 * Math.round((10 * leastBytes) / oldGenerationBytes()));
    if (wanted !== percent) setV8Flag('heap-growing-percent', (percent = wanted), 0);
  };
  adjust();
  new PerformanceObserver(adjust).observe({ entryTypes: ['gc'] });
}

/** Returns a function that tells whether the process is busy. A new process counts as busy. */
function busyMeter(): () => boolean {
  let since = { ms: performance.now(), usage: process.cpuUsage() };
  let isBusy = true;
  return () => {
    const passedMs = performance.now() - since.ms;
    const { user, system } = process.cpuUsage(since.usage);
    const hasWorked = (user + system) / 1000 >= BUSY_SHARE * Math.max(passedMs, WINDOW_MS);
    if (hasWorked || passedMs >= WINDOW_MS) {
      isBusy = hasWorked;
      since = { ms: performance.now(), usage: process.cpuUsage() };
    }
    return isBusy;
  };
}

function oldGenerationBytes(): number {
  const spaces = getHeapSpaceStatistics().filter(({ space_name: name }) => !name.startsWith('new_'));
  return spaces.reduce((sum, space) => sum + space.space_used_size, 0);
}
