/** Calls of a load program, and the figures that describe them. */
import type { Figures } from '../result.ts';

export interface Call {
  /** By the wall clock, which all hosts share. */
  readonly dueAtMs: number;
  /** Time from `dueAtMs` to the answer or the failure. */
  readonly ms: number;
  readonly hasFailed: boolean;
}

/** Time after a fault in which a cluster may still adapt. */
export const FIRST_MS = 10_000;
/** Time-out of `etcd-load/steady`. */
const FAILED_CALL_MS = 5000;

/** A failed call counts with the time-out at least, so that a quick refusal is no good latency. */
export function percentile(calls: readonly Call[], share: number): number {
  const times = calls.map(({ ms, hasFailed }) => (hasFailed ? Math.max(ms, FAILED_CALL_MS) : ms));
  const time = times.toSorted((a, b) => a - b)[Math.min(Math.floor(times.length * share), times.length - 1)];
  if (time === undefined) throw new Error('the load made no call in a phase: is the machine overloaded?');
  return time;
}

export function countFailed(calls: readonly Call[]): number {
  return calls.filter(({ hasFailed }) => hasFailed).length;
}

/** Returns the longest time without an acknowledgement, from `fromMs` to the last call. */
export function longestGapMs(calls: readonly Call[], fromMs: number): number {
  const endMs = Math.max(...calls.map(({ dueAtMs }) => dueAtMs));
  const answers = calls.filter(({ hasFailed }) => !hasFailed).map(({ dueAtMs, ms }) => dueAtMs + ms);
  const times = [fromMs, ...answers.filter((atMs) => atMs > fromMs && atMs < endMs), endMs].toSorted((a, b) => a - b);
  return Math.max(...times.map((atMs, i) => atMs - (times[i - 1] ?? atMs)));
}

/** Compares the calls before a fault, in the first 10 s after it, and later. */
export function figuresAroundFault(calls: readonly Call[], faultAtMs: number): Figures {
  // A call that is in flight at the fault suffers from it.
  const isHealthy = ({ dueAtMs, ms }: Call): boolean => dueAtMs + ms < faultAtMs;
  const healthy = calls.filter(isHealthy);
  const affected = calls.filter((call) => !isHealthy(call));
  const first = affected.filter(({ dueAtMs }) => dueAtMs < faultAtMs + FIRST_MS);
  const later = affected.filter(({ dueAtMs }) => dueAtMs >= faultAtMs + FIRST_MS);
  return {
    healthyP50Ms: percentile(healthy, 0.5),
    healthyP99Ms: percentile(healthy, 0.99),
    firstP50Ms: percentile(first, 0.5),
    firstP99Ms: percentile(first, 0.99),
    laterP50Ms: percentile(later, 0.5),
    laterP99Ms: percentile(later, 0.99),
    longestMs: Math.max(...affected.map(({ ms }) => ms)),
    gapMs: longestGapMs(calls, faultAtMs),
    calls: affected.length,
    failed: countFailed(affected),
    laterFailed: countFailed(later),
  };
}
