/** Warm-up of a load: lasts until the throughput no longer grows. */
import { setTimeout as sleep } from 'node:timers/promises';

/** Seconds that are compared with the same number of seconds before. */
const WINDOW = 2;
/** Growth that counts as steady. */
const TOLERANCE = 1.05;
const MAX_SECONDS = 30;

/**
 * Resolves after `minSeconds`, and as soon as the throughput is steady. A warm-up of 0 seconds ends
 * at once: then the cold start is measured.
 */
export async function warmUp(minSeconds: number, acknowledged: () => number): Promise<void> {
  if (minSeconds === 0) return;
  const counts = [acknowledged()];
  while (counts.length <= MAX_SECONDS && !(counts.length > minSeconds && isSteady(counts))) {
    await sleep(1000);
    counts.push(acknowledged());
  }
}

/** Like `warmUp`, for a load that runs for a given time and returns its operations a second. */
export async function warmUpInRuns(minSeconds: number, run: (seconds: number) => Promise<number>): Promise<void> {
  if (minSeconds === 0) return;
  let before = await run(minSeconds);
  for (let seconds = minSeconds; seconds < MAX_SECONDS; seconds += WINDOW) {
    const now = await run(WINDOW);
    if (now <= before * TOLERANCE) return;
    before = now;
  }
}

/** `counts` has the number of operations after each second. */
export function isSteady(counts: readonly number[]): boolean {
  const last = counts.length - 1;
  if (last < 2 * WINDOW) return false;
  const [now = 0, middle = 0, before = 0] = [counts[last], counts[last - WINDOW], counts[last - 2 * WINDOW]];
  return now - middle <= (middle - before) * TOLERANCE;
}
