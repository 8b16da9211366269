/** Limit for the young generation of V8's heap, in a process that only runs a node or an undo. */
import { PerformanceObserver } from 'node:perf_hooks';
import { getHeapSpaceStatistics } from 'node:v8';

import { setV8Flag } from './v8-flags.ts';

/**
 * Size at which the young generation stops growing, which is then at 16 MiB. By default it grows to
 * 128 MiB, which a node under load fills with short-lived objects. With 8 MiB, collections take 3 %
 * more of the CPU under writes. A larger size makes a start at most 5 % cheaper.
 */
const LARGE_ENOUGH_BYTES = 12 * 2 ** 20;

/**
 * Limits the young generation by its growth factor, which V8 reads before each growth. V8 reads the
 * flag for the size only at the start of the process. Does nothing if the user has set a size.
 *
 * The factor cannot be set once: V8 shrinks the generation at rest, and it must grow to the limit
 * again. With 2 MiB, writes take a third more of the CPU.
 */
export function limitYoungGeneration(): void {
  const flags = `${process.env['NODE_OPTIONS'] ?? ''} ${process.execArgv.join(' ')}`;
  if (/semi[-_]space/.test(flags)) return;
  let mayGrow = true;
  const observer = new PerformanceObserver(() => {
    const small = youngGenerationBytes() < LARGE_ENOUGH_BYTES;
    if (small === mayGrow) return;
    mayGrow = small;
    setV8Flag('semi-space-growth-factor', mayGrow ? 2 : 1, 2);
  });
  observer.observe({ entryTypes: ['gc'] });
}

/** Returns the capacity of both halves. `space_size` would count only the pages that are in use. */
export function youngGenerationBytes(): number {
  const half = getHeapSpaceStatistics().find((space) => space.space_name === 'new_space');
  return half === undefined ? 0 : 2 * (half.space_used_size + half.space_available_size);
}
