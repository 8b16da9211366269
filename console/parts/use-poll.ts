/** Reads a route again and again, for data whose changes the feed does not announce. */
import { useEffect } from 'preact/hooks';

import { KvorumError } from '../../src/errors.ts';
import { connection, needsToken } from '../tab/live.ts';

/** Gets each answer, or an error that is not retryable. Returns whether to go on. */
type Taker<T> = (answer: T | KvorumError) => boolean;

/** Polls while the tab is visible and its token is accepted. */
export function usePoll<T>(path: string, pauseMs: number, take: Taker<T>): void {
  const isRefused = needsToken.value;
  useEffect(() => {
    if (isRefused) return undefined;
    const ending = new AbortController();
    const { signal } = ending;
    let timer: ReturnType<typeof setTimeout> | undefined;
    const read = async (): Promise<void> => {
      try {
        if (!document.hidden && !take((await connection.call<T>({ method: 'GET', path }, { signal })).data)) return;
      } catch (error) {
        if (signal.aborted) return;
        if (!KvorumError.is(error)) throw error;
        if (!error.retryable && !take(error)) return;
      }
      if (!signal.aborted) timer = setTimeout(() => void read(), pauseMs);
    };
    void read();
    return () => {
      ending.abort();
      clearTimeout(timer);
    };
  }, [path, isRefused]);
}
