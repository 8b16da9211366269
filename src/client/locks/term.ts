/** The handle of an elected leader. */
import type { CallOptions } from '../options.ts';
import type { Hold } from './hold.ts';

/** A term as leader: from the election until it resigns or is lost. */
export interface Term extends Hold {
  /**
   * Replaces the value that observers see. Rejects with ERR_LOCK_LOST if this client is no longer
   * the leader.
   */
  proclaim(value: string, options?: CallOptions): Promise<void>;
  /** Ends the term: the same as `close`. */
  resign(): Promise<void>;
}
