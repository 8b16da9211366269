/** Stops a command whose lock cannot be renewed, so that it is dead before a successor starts. */
import { REAL_ENVIRONMENT, type ClientEnvironment } from '../../src/base/environment.ts';
import type { Hold } from '../../src/client/index.ts';
import { safePart } from '../../src/client/locks/keep-alive.ts';

export interface StopOptions {
  readonly ttlMs: number;
  /** Lock delay. No successor starts within this time after the expiry. */
  readonly delayMs: number;
  readonly killAfterMs: number;
  /** `--timeout`. One attempt of a renewal takes at most half of it, and a fifth of the TTL. */
  readonly timeoutMs: number;
  /** Sends SIGTERM, and SIGKILL after `killAfterMs`. */
  stop(): void;
  /** Sends SIGKILL. */
  kill(): void;
}

/** Time in which the cluster replaces a leader that hangs, even if the first election fails. */
const ELECTION_MS = 4000;
/** Time of a renewal during a change of the leader, beyond the limits of its failed attempts. */
const RETRY_MS = 750;
/** Time for a late timer, and for SIGKILL to reach all processes. */
const KILL_MS = 50;
/** Longest timer, since timers stand still while the machine sleeps. */
const CHECK_MS = 1000;

/**
 * Returns how long before the deadline the command gets SIGTERM. A renewal is due when two thirds
 * of the TTL are left, and gets at least half of that time. If the TTL is too short to outlast a
 * change of the leader anyway, the command still gets a tenth of it.
 */
export function stopLeadMs({ ttlMs, delayMs, killAfterMs, timeoutMs }: Omit<StopOptions, 'stop' | 'kill'>): number {
  // A renewal may wait in vain twice: at a follower, and then at the old leader.
  const failoverMs = Math.max(ELECTION_MS, 2 * Math.min(timeoutMs / 2, ttlMs / 5) + RETRY_MS);
  const spareMs = Math.max(ttlMs / 10, Math.min(ttlMs / 3, safePart(ttlMs) - ttlMs / 3 - KILL_MS - failoverMs));
  return Math.max(0, Math.min(killAfterMs - delayMs, spareMs));
}

/**
 * Calls `stop` ahead of the deadline of the lock, and `kill` at the deadline. A late renewal moves
 * the deadline, but does not take back `stop`. Returns a function that ends the watch.
 */
export function watchDeadline(
  environment: Pick<ClientEnvironment, 'after'>,
  held: Pick<Hold, 'remaining'>,
  options: StopOptions,
): () => void {
  const leadMs = stopLeadMs(options);
  let isStopping = false;
  let cancel: (() => void) | undefined;
  const check = (): void => {
    const remainingMs = held.remaining();
    // The lock was broken, or this process was paused. No haste can prevent an overlap then.
    if (remainingMs === 0 && !isStopping) return;
    const leftMs = remainingMs - KILL_MS;
    if (!isStopping && leftMs <= leadMs) {
      isStopping = true;
      options.stop();
    }
    const nextMs = Math.ceil(isStopping ? leftMs : leftMs - leadMs);
    cancel =
      leftMs > 0
        ? environment.after(Math.min(CHECK_MS, nextMs), check)
        : environment.after(options.delayMs, () => options.kill());
  };
  check();
  return () => cancel?.();
}

export type WatchDeadline = (held: Pick<Hold, 'remaining'>, options: StopOptions) => () => void;

/** `watchDeadline` on the clock of this process. */
export const watchRealDeadline: WatchDeadline = (held, options) => watchDeadline(REAL_ENVIRONMENT, held, options);
