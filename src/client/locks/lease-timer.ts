/** Timer for the deadlines of leases and shards. */
import { leaseNow, type ClientEnvironment } from '../../base/environment.ts';

/**
 * Interval at which the lease clock is read while a task waits. Timers stand still while the
 * machine sleeps, so one long timer would fire too late.
 */
const SLEEP_CHECK_MS = 2000;

/**
 * Runs `task` in the background when `leaseNow` has reached `time`, never before. A timer alone may
 * fire early, because Node counts its delay from the beginning of the event loop's turn. Returns a
 * function that cancels the task.
 */
export function runAt(environment: ClientEnvironment, time: number, task: () => void): () => void {
  const mostMs = environment.leaseNow === undefined ? Infinity : SLEEP_CHECK_MS;
  let cancel: () => void;
  const wait = (atLeastMs: number): void => {
    const delayMs = Math.min(mostMs, Math.max(atLeastMs, time - leaseNow(environment)));
    cancel = environment.after(delayMs, () => (leaseNow(environment) >= time ? task() : wait(1)), true);
  };
  wait(0);
  return () => cancel();
}
