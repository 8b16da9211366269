/** Interfaces between transactions of the database, topics and flows. */
import type { StandardSchema } from '../../client/index.ts';
import type { Guard, PutOperation, Shard } from '../../client/index.ts';
import type { Cache } from '../cache/cache.ts';
import type { IsolationOptions, Sql } from '../database/types.ts';
import type { KvorumError } from '../../errors.ts';
import type { EventType } from '../topic/topic.ts';
import type { OutgoingItem } from '../types.ts';

export type EventItem = Extract<OutgoingItem, { readonly type: 'event' }>;
/** Start of a run, or message to a run. */
export type FlowItem = Extract<OutgoingItem, { readonly type: 'start' | 'message' }>;
/** Keys of a cache that all instances remove. */
export type InvalidationItem = Extract<OutgoingItem, { readonly type: 'invalidation' }>;

/** A flow, as `service.flow` returns it. */
export interface StartableFlow<Input> {
  readonly name: string;
  /** Schema that checks the input of each start. */
  readonly input?: StandardSchema<Input, unknown> | undefined;
  /** In a contract: the version of the flow for which its inputs are made. Default: any. */
  readonly version?: number | undefined;
}

/**
 * Transaction of the service's database. Its events, starts and messages leave the database
 * only if the transaction commits, and then certainly. The function must not call other systems:
 * it may run again after a conflict, and its locks stop other transactions.
 */
export interface Transaction<Db = unknown> extends Sql {
  /**
   * This transaction as an object of your ORM. Needs the option `orm` of `postgres`.
   *
   * @example
   * await tx.db.insert(orders).values(order);
   */
  readonly db: Db;
  /** Publishes an event after the commit. Invalid data makes the transaction fail. */
  publish<Input>(event: EventType<Input, unknown>, data: NoInfer<Input>): void;
  /**
   * Starts a run of a flow after the commit, unless a run with this id exists. If that run has
   * another input, `onError` gets ERR_IDEMPOTENCY_MISMATCH.
   */
  start<Input>(flow: StartableFlow<Input>, id: string, input: NoInfer<Input>): void;
  /**
   * Sends a message to a run after the commit. If the run has finished, `onError` gets
   * ERR_RUN_FINISHED.
   */
  send(flow: StartableFlow<unknown>, id: string, message: string, data?: unknown): void;
  /**
   * Removes a key, or all keys, from a cache of the service after the commit. This process does so
   * before the transaction resolves. The other instances follow within milliseconds, also if this
   * process dies.
   *
   * @example
   * await tx.query('update product set price = $2 where id = $1', [id, price]);
   * tx.invalidate(products, id);
   */
  invalidate(cache: Cache<unknown>, key?: string): void;
}

export interface RunTransactionOptions extends IsolationOptions {
  /** The transaction fails with ERR_SHARD_LOST if another instance has claimed the shard. */
  readonly shard?: Shard | undefined;
  /**
   * Idempotency key. The transaction takes effect once. A repetition returns the stored result,
   * which is JSON, and does not call the function.
   */
  readonly key?: string | undefined;
}

/** Runs transactions for the parts of a service: steps of flows, and event handlers. */
export type RunTransaction = <T>(
  work: (tx: Transaction) => T | Promise<T>,
  options: RunTransactionOptions,
) => Promise<T>;

/** Number of runs that may start. */
export interface StartCapacity {
  /** Lower bound of the room, known without a call to the cluster. */
  readonly knownRoom: number;
  room(): Promise<number>;
  /** Runs start. Negative for runs that have not started after all. */
  take(count: number): void;
  /** Whether the run exists, so that another start has no effect. */
  exists(run: { readonly flow: string; readonly id: string }): Promise<boolean>;
  /** Error for a run that cannot start. */
  refusal(): KvorumError;
}

/**
 * Starts a run or delivers a message from the outbox. `id` is unique for the item and the same in a
 * repetition, which has no further effect. If the cluster refuses the item itself, for example
 * because the run has finished, the error is reported and the item is dropped. After any other
 * error, the item is repeated. `firstSentAt`: present if the cluster may have had the item before,
 * since this time in milliseconds since 1970.
 */
export type PerformFlowItem = (item: FlowItem, id: string, firstSentAt?: number) => Promise<void>;

/**
 * Effect of a start or message if its run is in the usual state, which `if` checks. Otherwise the
 * item needs `PerformFlowItem`.
 */
export interface FlowItemWrite {
  readonly if: readonly Guard[];
  readonly then: readonly [PutOperation, PutOperation];
}

export interface FlowItems {
  readonly perform: PerformFlowItem;
  /** Absent: each item takes a commit of its own. */
  readonly write?: (item: FlowItem, id: string, firstSentAt?: number) => FlowItemWrite;
}
