/** Measures how long writes stand still while something happens to a cluster. */
import { setTimeout as sleep } from 'node:timers/promises';

const GAP_MS = 20;

/** Writes one after the other during `action`. Resolves with the slowest write, in milliseconds. */
export async function longestPause(write: () => Promise<unknown>, action: () => Promise<unknown>): Promise<number> {
  const end = new AbortController();
  let longestMs = 0;
  const probe = async (): Promise<void> => {
    for (; !end.signal.aborted; await sleep(GAP_MS)) {
      const startMs = performance.now();
      await write();
      longestMs = Math.max(longestMs, performance.now() - startMs);
    }
  };
  await Promise.all([probe(), action().finally(() => end.abort())]);
  return Math.round(longestMs);
}
