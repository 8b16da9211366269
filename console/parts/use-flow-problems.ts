/** Follows the problems of all services that use `kvorum/kit`, for the pages that show them. */
import { signal } from '@preact/signals';
import { useEffect } from 'preact/hooks';

import { KvorumError } from '../../src/errors.ts';
import { staleList } from '../tab/kit-client.ts';
import { changes, needsToken } from '../tab/live.ts';
import { readProblems } from '../state/flow-problems.ts';
import type { ServiceProblems } from '../state/flow-problems.ts';

/** Shortest time between two reads, ms. */
const PAUSE_MS = 10_000;
/** Longest time between two reads, ms. */
const LONGEST_PAUSE_MS = 60_000;
/** A read of many runs takes at most a twentieth of the time. */
const FACTOR = 20;

/** Null until the first read has ended. Empty if it has failed. */
export const flowProblems = signal<readonly ServiceProblems[] | null>(null);

/** Keeps `flowProblems` up to date. One component of the page calls it. */
export function useFlowProblems(): void {
  const isRefused = needsToken.value;
  useEffect(() => {
    if (isRefused) return undefined;
    const ending = new AbortController();
    let timer: ReturnType<typeof setTimeout> | undefined;
    let isBusy = false;
    let isDue = false;
    let isFirst = true;
    const read = async (): Promise<void> => {
      isBusy = true;
      isDue = false;
      const startedAt = performance.now();
      try {
        flowProblems.value = await readProblems(staleList(ending.signal));
      } catch (error) {
        if (ending.signal.aborted) return;
        if (!KvorumError.is(error)) throw error;
        flowProblems.value ??= [];
        // The caller may not read these keys. The cluster counts such requests.
        if (error.code === 'ERR_FORBIDDEN') unsubscribe();
        isDue = error.retryable;
      }
      // The first answer is often late, because the page is still being loaded.
      const workMs = isFirst ? 0 : performance.now() - startedAt;
      isFirst = false;
      const again = (): void => {
        isBusy = false;
        if (isDue && !document.hidden) void read();
      };
      timer = setTimeout(again, Math.min(LONGEST_PAUSE_MS, Math.max(PAUSE_MS, FACTOR * workMs)));
    };
    // Calls the function at once, too.
    const unsubscribe = changes.subscribe(() => {
      isDue = true;
      if (!isBusy && (isFirst || !document.hidden)) void read();
    });
    return () => {
      ending.abort();
      clearTimeout(timer);
      unsubscribe();
    };
  }, [isRefused]);
}
