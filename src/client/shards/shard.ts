/** Shards, and the functions of the user that an instance calls for them. */

/** A shard that this instance owns. */
export interface Shard {
  readonly space: string;
  /**
   * Prefix of the client (`Client.scoped`), empty for none. It is part of the key of a fence in a
   * database.
   */
  readonly scope?: string;
  readonly number: number;
  /** Fencing token of this ownership: larger than that of every earlier owner of the shard. */
  readonly token: number;
  /** Aborts when the owner should finish its work on the shard, and if the ownership is lost. */
  readonly draining: AbortSignal;
  /**
   * Aborts when the ownership may have ended, before the next owner can start. Its `reason` is the
   * error that `guard` throws.
   */
  readonly signal: AbortSignal;
  /**
   * Throws ERR_SHARD_LOST if the ownership may have ended. It reads the clock itself, since a
   * stalled event loop delays timers and `signal`.
   */
  guard(): void;
  /**
   * Starts a handoff. When running calls have ended, the shard is granted with a new token. The
   * owner's memory may be stale, so this handoff does not wait for event streams and WebSockets.
   */
  release(): void;
  /**
   * Adds to the load of the shard, which the web console shows in units per second. Each call of
   * `ShardInstance.run` counts as one unit by itself. The instance reports its load with each
   * renewal of its lease. Default: 1.
   */
  countWork(units?: number): void;
}

/** Ends the work on a shard. Runs before the handoff, after all running calls have ended. */
export type EndOfShard = () => unknown;

/** `isUsers`: the user's `onAcquire` has returned it, so a drain must leave time for it. */
export type EndOfWork = EndOfShard & { readonly isUsers?: true };

/** Step in which a function of the user failed. */
export type ShardStep = 'onAcquire' | 'end' | 'worker' | 'join';

/** Where an error of an instance in a shard space has occurred, for `onError`. */
export interface ShardErrorContext {
  readonly space: string;
  readonly step: ShardStep;
  /** Null if the error concerns the whole instance. */
  readonly shard: Shard | null;
}

export type ReportError = (error: unknown, context: ShardErrorContext) => void;

/** The user's functions, as an instance calls them. */
export interface ShardFunctions {
  readonly onAcquire: (shard: Shard) => Promise<EndOfWork>;
  readonly onError: ReportError;
}

/** Returns whether an error is the expected end of a function that was asked to stop. */
export function isStop(error: unknown, shard: Shard): boolean {
  if (!shard.draining.aborted) return false;
  const { draining, signal } = shard;
  if (error === draining.reason || (signal.aborted && error === signal.reason)) return true;
  return typeof error === 'object' && error !== null && 'name' in error && error.name === 'AbortError';
}

/**
 * Time for which a function may fail before its shard is released: another instance may succeed.
 */
export const MAX_FAILING_MS = 60_000;

/** Back-off before a function that has failed or ended is called again. */
export const RESTART_BACKOFF = { baseMs: 100, maxMs: 10_000 };
