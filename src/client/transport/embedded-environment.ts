/**
 * Clock and timers of the clients of an embedded node. Like the node, they ignore the fake timers
 * of a user's test: the node would otherwise expire locks that its client no longer renews.
 */
import { performance } from 'node:perf_hooks';
import { clearTimeout, setTimeout } from 'node:timers';
import { REAL_ENVIRONMENT, sleepAwareClock, timerDelay, type ClientEnvironment } from '../../base/environment.ts';

const now = (): number => performance.now();
const { now: wallNow } = Date;

export const EMBEDDED_ENVIRONMENT: ClientEnvironment = {
  ...REAL_ENVIRONMENT,
  now,
  leaseNow: sleepAwareClock(now, wallNow),
  wallNow,
  after: (delayMs, task, background = false) => {
    const timer = setTimeout(task, timerDelay(delayMs));
    if (background) timer.unref();
    return () => clearTimeout(timer);
  },
};
