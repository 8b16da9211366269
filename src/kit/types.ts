/** Vocabulary of the kit: what its parts have in common. */
import type { Client, ClientEnvironment, Shard, ShardInstance } from '../client/index.ts';
import type { KvorumError } from '../errors.ts';
import type { ActiveTracer } from '../base/tracing.ts';
import type { CellInSet } from './cells/cell-place.ts';
import type { Database } from './database/types.ts';
import type { KitMetrics } from './health/metrics.ts';
import type { ServiceKeys } from './keys.ts';

/** Clock, timers, random numbers and network of the kit. Tests provide their own. */
export interface KitEnvironment extends ClientEnvironment {
  /** Returns the milliseconds since 1970. */
  wallNow(): number;
  /** Sends the requests of HTTP clients without a `fetch` of their own. Default: global `fetch`. */
  readonly fetch?: typeof fetch | undefined;
  /** @internal Gets the flows in place of their service, which runs none. For `checkReplay`. */
  readonly takeFlow?: ((service: string, flow: object) => void) | undefined;
  /** @internal Memory for the runs that only wait. Tests evict runs with a small value. */
  readonly maxIdleBytes?: number | undefined;
  /** @internal Announces a timer for which the user's code waits, so `cluster.skip` stops there. */
  readonly expectWork?: ((delayMs: number) => void) | undefined;
  /** @internal Gets each doubt of a run, in place of the warnings. */
  readonly onDoubt?: ((cause: string, id: string) => void) | undefined;
}

/** Name of the function that failed, and what it worked on. */
export interface KitErrorContext {
  /** For example `flow checkout`, `on orders.paid`, `relay`. */
  readonly part: string;
  /** Key of the event or id of the run, if the error concerns one. */
  readonly key?: string | undefined;
  /** Number of the attempt, if a step or undo has failed and is tried again. */
  readonly attempt?: number | undefined;
  /** Time of its next attempt, in milliseconds since 1970. */
  readonly nextAttemptAt?: number | undefined;
  /** Its idempotency key. */
  readonly idempotencyKey?: string | undefined;
  /** Index of the cell, if the service runs on several cells and the error concerns one. */
  readonly cell?: number | undefined;
}

/** Cell of a service that runs on several cells. */
export interface KitCell extends CellInSet {
  /** Returns the context of the cell that has a key, such as the id of a run. */
  contextOf(key: string): KitContext;
}

/** This instance in the cluster. Its lease changes when it begins or ends to stand by. */
export type KitInstance = Pick<ShardInstance, 'name' | 'lease' | 'isAlive' | 'withdrawal' | 'owned' | 'signal'>;

/**
 * Context that the parts of a service share. On cells, each cell has a context and parts of its
 * own. So no transaction, lease or revision spans two cells, and no queue waits for another cell.
 */
export interface KitContext {
  readonly service: string;
  /** Its `wallNow` is the time of the cluster: see `ServiceClock`. */
  readonly environment: KitEnvironment;
  /** Null for a service without a database. */
  readonly database: Database | null;
  readonly keys: ServiceKeys;
  /** Client of the cluster. Throws ERR_CLOSED before `start` and after `close`. */
  readonly client: Client;
  /** Absent for a service on one cluster. */
  readonly cell?: KitCell | undefined;
  /** This instance in the shard space. Null before it has joined, and in a producer. */
  readonly instance: KitInstance | null;
  /** The client encodes the runs with a codec of the user. See text-client.ts. */
  readonly hasCustomCodec?: boolean | undefined;
  /** Time of the cluster, or null if this process does not know it. Default: `wallNow`. */
  readonly clusterTime?: (() => number | null) | undefined;
  readonly metrics: KitMetrics;
  readonly tracer?: ActiveTracer | undefined;
  /**
   * Resolves with an error if only some of the services of a topic run on cells, so that the relay
   * must not publish it. Otherwise null.
   */
  checkTopic?(topic: string): Promise<KvorumError | null>;
  /** Reports an error that no caller waits for: `onError` of the service. */
  report(error: unknown, context: KitErrorContext): void;
}

/** Part of the context that a start or a message needs. The command line has no more. */
export type RequestContext = Pick<KitContext, 'client' | 'keys' | 'environment' | 'instance' | 'clusterTime'>;

/** Part of a service, for example its flows. Works from `start` to `stop`. */
export interface ServicePart {
  /**
   * Runs before the instance gets shards, and again while the cluster does not answer. Any other
   * error ends `Service.start`. `version`: the option of `Service.start`.
   */
  start?(version: string | undefined): Promise<void>;
  /** Runs when the instance has joined, and can get shards. `Service.start` waits for it. */
  joined?(): Promise<void>;
  /**
   * Starts the work on a shard that this instance owns, after the fence in the database was
   * claimed. Called again after an error.
   */
  acquire?(shard: Shard): Promise<ShardWork>;
  /** Runs before the instance hands over its shards and ends its lease. */
  leave?(): Promise<void>;
  /** Runs after all shards were released. */
  stop?(): Promise<void>;
}

/** Work on one owned shard. */
export interface ShardWork {
  /**
   * Starts nothing new, and resolves when no function of the user runs any more. When
   * `shard.signal` is aborted, another instance may own the shard already.
   */
  stop(): Promise<void>;
}

/** Item that a transaction of the database sends after its commit. `data` and `input` are JSON. */
export type OutgoingItem =
  | {
      readonly type: 'event';
      readonly topic: string;
      readonly event: string;
      /** Events of one key are delivered in order. */
      readonly key: string;
      readonly data: unknown;
      /** See `StoredEvent.latest`. */
      readonly latest?: true | undefined;
    }
  | {
      readonly type: 'start';
      readonly flow: string;
      readonly id: string;
      readonly input: unknown;
      /** Version of the flow in the instance that has made the transaction. */
      readonly startVersion?: number | undefined;
      /** Time of the transaction. Absent if 0.8.0 or earlier has made it. */
      readonly acceptedAt?: number | undefined;
      /** W3C trace context of the transaction. */
      readonly trace?: string | undefined;
      readonly traceState?: string | undefined;
    }
  | {
      readonly type: 'message';
      readonly flow: string;
      readonly id: string;
      readonly message: string;
      readonly data: unknown;
      readonly trace?: string | undefined;
    }
  | {
      readonly type: 'invalidation';
      readonly cache: string;
      /** Null for all keys. */
      readonly keys: readonly string[] | null;
    };

/** Stored event: the value of a key `kit/t/TOPIC/e/SHARD/POSITION`, as JSON. */
export interface StoredEvent {
  readonly event: string;
  readonly key: string;
  readonly data: unknown;
  /** Time at which the event was published, in milliseconds since 1970. */
  readonly at: number;
  /** W3C trace context of the publisher. */
  readonly trace?: string | undefined;
  readonly traceState?: string | undefined;
  /**
   * The topic keeps the newest event of each key. Must be the last property: the relay looks for it
   * at the end of the JSON.
   */
  readonly latest?: true | undefined;
}
