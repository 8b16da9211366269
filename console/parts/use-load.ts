/** Reads from the API for a view, and reads again when the store may have changed. */
import { useEffect, useRef, useState } from 'preact/hooks';

import { KvorumError } from '../../src/errors.ts';
import { changes, connection, needsToken } from '../tab/live.ts';
import { pauseAfter } from '../state/read-pause.ts';

export interface Loaded<T> {
  /** Null until the first answer. */
  readonly data: T | null;
  readonly revision: number;
  /** Time of the answer, ms since the epoch. */
  readonly at: number;
  /** The last try to read newer data has failed. */
  readonly isOld: boolean;
  /** Why the request cannot succeed. Older data stays. */
  readonly error: KvorumError | null;
  readonly reload: () => void;
}

type State<T> = Omit<Loaded<T>, 'reload'> & { readonly path: string | null };

const NOTHING = { data: null, revision: 0, at: 0, isOld: false, error: null } as const;

const ROWS = /[?&](?:limit|rows)=\d+/u;

export interface LoadOptions<T> {
  /** Reads the data with several requests. The path then only identifies the data. */
  readonly read?: (signal: AbortSignal) => Promise<T>;
  readonly headers?: Readonly<Record<string, string>>;
  /**
   * The answer changes only if this does, such as the revision of a value. Absent: whenever the
   * store has changed.
   */
  readonly version?: number | undefined;
}

/** `path`: null loads nothing. */
export function useLoad<T>(path: string | null, { headers, version, read: readData }: LoadOptions<T> = {}): Loaded<T> {
  const [state, setState] = useState<State<T>>({ path, ...NOTHING });
  const load = useRef<() => void>(() => undefined);
  useEffect(() => {
    if (path === null) return undefined;
    const ending = new AbortController();
    let isBusy = false;
    /** Shortest time of an answer. Long ones contain other work of the node. */
    let fastestMs: number | null = null;
    let isDue = false;
    let timer: ReturnType<typeof setTimeout> | undefined;
    const read = async (): Promise<void> => {
      clearTimeout(timer);
      isBusy = true;
      isDue = false;
      const startedAt = performance.now();
      let pauseMs = pauseAfter(0);
      const request = { method: 'GET', path, ...(headers !== undefined && { headers }) } as const;
      try {
        const { data, revision } =
          readData === undefined
            ? await connection.call<T>(request, { signal: ending.signal })
            : { data: await readData(ending.signal), revision: 0 };
        const workMs = performance.now() - startedAt - (connection.state.peek().roundTripMs ?? 0);
        // The first answer is often late, because the page is still being loaded.
        if (fastestMs !== null) pauseMs = pauseAfter(Math.min(fastestMs, workMs));
        fastestMs = Math.min(fastestMs ?? Infinity, workMs);
        if (!ending.signal.aborted) setState({ path, data, revision, at: Date.now(), isOld: false, error: null });
      } catch (error) {
        if (ending.signal.aborted) return;
        if (!KvorumError.is(error)) throw error;
        if (error.code === 'ERR_UNAUTHENTICATED') needsToken.value = true;
        // Another member may answer soon, and older data stays meanwhile.
        if (error.retryable) isDue = true;
        // The cluster counts what its policy refuses, and the policy rarely changes.
        if (error.code === 'ERR_FORBIDDEN') pauseMs = pauseAfter(Infinity);
        setState((before) => ({
          ...(before.path === path ? before : { path, ...NOTHING }),
          isOld: true,
          ...(!error.retryable && { error }),
        }));
      }
      timer = setTimeout(() => {
        isBusy = false;
        // A tab that becomes visible again reports a change.
        if (isDue && !document.hidden) void read();
      }, pauseMs);
    };
    load.current = () => void read();
    void read();
    let isFirst = true;
    const unsubscribe = changes.subscribe(() => {
      if (version !== undefined) return;
      if (isFirst) isFirst = false;
      else if (isBusy || document.hidden) isDue = true;
      else void read();
    });
    return () => {
      ending.abort();
      clearTimeout(timer);
      unsubscribe();
    };
  }, [path, version]);
  // A list stays while more of its rows are read. Otherwise the page would shrink, and scroll up.
  const current = state.path?.replace(ROWS, '') === path?.replace(ROWS, '') ? state : { path, ...NOTHING };
  return { ...current, reload: () => load.current() };
}
