/** Fake time for the code of a node, which `vi.useFakeTimers` alone does not reach. */
import { syncBuiltinESMExports } from 'node:module';
import timers from 'node:timers';
import { onTestFinished, vi } from 'vitest';

import { realEnvironment } from '../../src/node/platform/env.ts';

type Timer = 'setTimeout' | 'clearTimeout' | 'setInterval' | 'clearInterval' | 'setImmediate';

/** Fakes these timers, as globals and as exports of `node:timers`, until the test has finished. */
export function fakeNodeTimers(...names: Timer[]): void {
  const exportTimers = (functions: object): void => {
    Object.assign(timers, functions);
    syncBuiltinESMExports();
  };
  const real = Object.fromEntries(names.map((name) => [name, timers[name]]));
  vi.useFakeTimers({ toFake: names });
  exportTimers(Object.fromEntries(names.map((name) => [name, globalThis[name]])));
  onTestFinished(() => {
    vi.useRealTimers();
    exportTimers(real);
  });
}

/** Sets `Date`, and the wall clock of all nodes. Returns a function that restores both. */
export function fakeWallClock(options: { readonly now: number; readonly shouldAdvanceTime?: boolean }): () => void {
  const { wallTime } = realEnvironment;
  vi.useFakeTimers({ toFake: ['Date'], ...options });
  realEnvironment.wallTime = () => Date.now();
  return () => {
    realEnvironment.wallTime = wallTime;
    vi.useRealTimers();
  };
}
