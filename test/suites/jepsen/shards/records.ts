/** Records of a run of the order service, which the checks compare. */

/** Microseconds on the monotonic clock that all processes of a machine share. */
export function nowUs(): number {
  return Number(process.hrtime.bigint() / 1000n);
}

/** One ownership of a shard, as `guard()` has confirmed it to the owner. */
export interface Ownership {
  /** Name of the worker process. */
  readonly worker: string;
  readonly shard: number;
  readonly token: number;
  /** After the first `guard()` that passed. */
  readonly firstUs: number;
  /** Before the last `guard()` that passed. */
  readonly lastUs: number;
}

/** Row of the log table: a write, or a claim of the fence if `name` is null. */
export interface LogRow {
  /**
   * Number taken under the lock of the fence, so that claims and writes of a shard are in order.
   */
  readonly position: number;
  readonly shard: number;
  readonly token: number;
  readonly worker: string | null;
  /** Name of the order. */
  readonly name: string | null;
  readonly amount: number | null;
  /** Balance of the order after the write, as the worker computed it from what it had read. */
  readonly balance: number | null;
  /** Id of the call that asked for the write; null for the worker's own writes. */
  readonly call: string | null;
}

/**
 * `done`: answered with success. `none`: certainly without effect. `unknown`: it may have had an
 * effect.
 */
export type CallOutcome = 'done' | 'none' | 'unknown';

export interface CallRecord {
  readonly id: string;
  readonly name: string;
  readonly outcome: CallOutcome;
  /** From the answer; null unless `done`. */
  readonly balance: number | null;
  readonly startUs: number;
  readonly endUs: number;
  /** Reason of an outcome other than `done`. */
  readonly reason: string | null;
}
