/** Measures the times at which permits were used. */
import type { RateLimit } from '../../../src/kit/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';

/** Returns the largest number of `times` in a period of this length, at any offset. */
export function fullestWindow(times: readonly number[], intervalMs: number): number {
  const sorted = times.toSorted((a, b) => a - b);
  let [first, most] = [0, 0];
  for (const [last, time] of sorted.entries()) {
    while (sorted[first]! <= time - intervalMs) first++;
    most = Math.max(most, last - first + 1);
  }
  return most;
}

/** Three callers acquire permits without a pause until `ms` have passed. Returns the times. */
export async function acquireFor(cluster: SimCluster, limit: RateLimit, ms: number): Promise<number[]> {
  const times: number[] = [];
  const end = new AbortController();
  cluster.time.schedule(ms, () => end.abort());
  const work = async (): Promise<void> => {
    for (;;) await limit.acquire({ timeout: '1h', signal: end.signal }).then(() => times.push(cluster.now));
  };
  await Promise.allSettled([work(), work(), work()]);
  return times;
}
