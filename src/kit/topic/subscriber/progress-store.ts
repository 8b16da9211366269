/** Interface of the two stores of a subscriber's progress: the database and the cluster. */
import type { ParkedQueues } from './parked-queues.ts';
import type { ParkedEvent, Progress, Step, Work } from './progress.ts';

/**
 * Store of the progress of one shard. Its methods reject with ERR_SHARD_LOST if another instance
 * owns the shard, and with ERR_CAS_FAILED if the progress must be loaded again, because the outcome
 * of an earlier change was unknown.
 */
export interface ProgressStore {
  /** Number of events that one step may process. */
  readonly batch: number;
  /** Events after the stored position that an earlier owner may have begun. */
  readonly window: number;
  load(): Promise<Progress>;
  /** Stores `Progress.starts`, before the event after `position` begins. */
  begin(position: number, starts: number): Promise<void>;
  /** Runs `work`, and stores its step. A database does both in one transaction. */
  advance(work: Work<Step>): Promise<Step>;
  /** Stores the attempts of a parked event. */
  update(event: ParkedEvent): Promise<void>;
  /**
   * Removes a parked event. With `work`, the event must be the first one of its key. A database
   * runs `work` in the same transaction.
   */
  remove(event: ParkedEvent, work?: Work<void>): Promise<void>;
  /**
   * Writes to the cluster what has changed since the last report: the position, so that processed
   * events can be deleted, and copies of the parked events. `isLast`: this owner begins no further
   * event.
   */
  report(position: number, parked: ParkedQueues, isLast: boolean): Promise<void>;
  /**
   * Called before the position in the database is read. The returned function gets that position,
   * and returns false if the database has lost a commit. Absent without a database.
   */
  beginCheck?(): (position: number) => boolean;
}
