/** Progress of a service in one shard of a topic, and the interface of its two stores. */
import type { Transaction } from '../../tx/types.ts';
import type { StoredEvent } from '../../types.ts';

/** Event with its position in the topic. */
export interface PlacedEvent {
  readonly position: number;
  readonly event: StoredEvent;
}

/** Event that failed, or that waits behind a failed event of the same key. */
export interface ParkedEvent extends PlacedEvent {
  /** Attempts that have begun. 0 for an event that only waits behind another one. */
  readonly attempts: number;
  /** Time of the next attempt in milliseconds since 1970. Null for a dead event. */
  readonly due: number | null;
  /** Message of the last error. */
  readonly error: string | null;
  /** Breaker or limit that has refused the last attempt: see `refuserOf`. */
  readonly refusedBy?: string | undefined;
}

/**
 * Value of the key of a parked event in the cluster. A service with a database copies only the
 * first event of each key.
 */
export interface ParkedCopy extends ParkedEvent {
  /** Number of events of the key that wait behind this one. Absent: they have their own copies. */
  readonly waiting?: number | undefined;
}

export interface Progress {
  /** All events up to this position are processed or parked. */
  readonly position: number;
  /**
   * Number of owners that have begun the next event and have not finished it. An event that ends
   * its process is found by this number.
   */
  readonly starts: number;
  /** Ordered by position. */
  readonly parked: readonly ParkedEvent[];
}

/** Result of processing some events. */
export interface Step {
  /** Position of the last event. */
  readonly position: number;
  /** `Progress.starts` of the event after them. */
  readonly starts: number;
  readonly park: readonly ParkedEvent[];
  /**
   * Number of parked events that the step has known. If the store has more, it has lost a removal,
   * and the step must not overtake that event. Absent: the step has run no handler.
   */
  readonly knownParked?: number | undefined;
}

/** Runs handlers. With a database, it may run again after a conflict. */
export type Work<T> = (tx: Transaction) => Promise<T>;
