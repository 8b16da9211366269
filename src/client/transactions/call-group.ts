/** The calls of `transact` and the groups in which they share a commit. */
import type { SharingCall } from '../calls/sharing-call.ts';
import type { Attempt, Outcome, TransactionRequest } from './attempt.ts';
import type { Footprint } from './intents.ts';

/**
 * A function that takes longer, without its reads, is slow. It gets a group of its own, so that it
 * delays only the calls that conflict with it. A group also begins no function after this time.
 */
export const SLOW_MS = 50;
/** Conflicts after which a group backs off. Until then it retries with the keys of the response. */
export const CONFLICTS_IN_A_ROW = 3;

export interface TransactionCall extends TransactionRequest {
  readonly timeoutMs: number;
  readonly signal: AbortSignal | undefined;
}

export interface Call extends TransactionCall, Omit<SharingCall, 'signal'> {
  readonly deadline: number;
  /** Last attempt that has ended. It predicts the keys of the next one. */
  last: Attempt | null;
  /** Attempt that is under way, or else the last one. */
  current: Attempt | null;
  footprint: Footprint;
  conflicts: number;
  /** Number of its conflicts when the call was found to be starving. */
  starvedAt: number;
  /** Time of the last attempt that has lost, with its requests. */
  attemptMs: number;
  readonly result: Promise<unknown>;
  /** The call has waited for a call that has lost. */
  hasGivenWay: boolean;
  /** Key or prefix for which the call has waited, or had a conflict. */
  contended: string | undefined;
  /** All keys and prefixes for which it has waited. */
  readonly awaited: Set<string>;
  /** Largest group of this call. Halving it finds the call for which a commit was refused. */
  maxGroup: number;
  answer(outcome: Outcome): void;
}

export interface Group {
  readonly isSlow: boolean;
  /** Calls of the next commit. */
  calls: Call[];
  /** Keys and ranges of these calls. Null when no further call can join. */
  names: Set<string> | null;
  readonly waiting: Call[];
  /** Call that has lost, and for which the writers of the client wait: see `LoserProtection`. */
  loser: Call | null;
  /** Call that has lost, and for which additions wait, because it reads and writes their key. */
  changer: Call | null;
  /** Called when the group has ended. */
  readonly onEnd: (() => void)[];
}

/** Returns a key or prefix that the call has read, and that is among the `changed` names. */
export function changedName({ footprint }: Call, changed: Pick<ReadonlySet<string>, 'has'>): string | undefined {
  return [...footprint.reads, ...footprint.numbers, ...footprint.prefixes].find((name) => changed.has(name));
}

export function isSlow({ last }: Call): boolean {
  return last!.stopwatch.ms >= SLOW_MS;
}
