/**
 * Keeps a member with a full store alive on a busy machine.
 *
 * V8 ends a process whose heap is 80 % full if four collections in a row take most of its time. A
 * full store takes more than that by design, and a member that gets a small part of a core collects
 * slowly. Its state cannot grow any more, so it only has to last until it gets more CPU.
 */
import { PerformanceObserver } from 'node:perf_hooks';
import { getHeapStatistics } from 'node:v8';
import { heapSizeBytes } from '../../src/node/platform/machine/heap-size.ts';
import { setV8Flag } from './v8-flags.ts';

/** Part of the heap from which the flag is set. An earlier change would slow down each start. */
const LARGE_PART = 0.6;

export function tolerateFullHeap(): void {
  const largeBytes = LARGE_PART * heapSizeBytes();
  const observer = new PerformanceObserver(() => {
    if (getHeapStatistics().used_heap_size < largeBytes) return;
    setV8Flag('detect-ineffective-gcs-near-heap-limit', false, true);
    observer.disconnect();
  });
  observer.observe({ entryTypes: ['gc'] });
}
