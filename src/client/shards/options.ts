/** Options of shard spaces, and their validation. */
import type { Duration } from '../../base/duration-option.ts';
import { invalidOption } from '../../errors.ts';
import type { CallOptions } from '../options.ts';
import type { CheckTiming } from '../services/check.ts';
import type { ClockReading } from './messages.ts';
import type { EndOfShard, ReportError, Shard } from './shard.ts';

/**
 * Health check of an instance in a shard space. `run`, `http` and `tcp` are as in `HealthCheck`.
 *
 * A failing instance withdraws when more than half of all instances, or the other one of two, have
 * been healthy while it has failed without a break: for twice the sum of `interval` and `timeout`,
 * and at least 10 s. From its third failure within five minutes on, it waits for a minute. It
 * returns when its check has passed for 10 s.
 *
 * With or without a check, an instance also fails if `onAcquire` or `worker` throws for more than
 * half of its shards and for at least two, or for more than eight shards in a row. To find that
 * out, an instance that has given up two shards for their errors exchanges up to nine working ones.
 *
 * Give a check if the work needs more than `onAcquire` does, may hang, or needs seconds to fail.
 * Also give one if workers use the database less often than every 8 s. An instance counts as
 * healthy until most of its workers have thrown. If they throw one after the other, their instance
 * waits that much longer for the other instances, up to a minute. But if they poll in step, the
 * first instance to notice a common outage takes the sleeping instances for healthy, and withdraws.
 * After errors of these functions, only a trial shows that an instance has recovered, so the three
 * shards of the trial move even while all instances fail. Its back-off is then at most 30 s.
 * Otherwise it begins at 10 s, and doubles up to 5 min. An instance on trial has the version `on
 * trial`.
 *
 * If no other instance is left, a withdrawn instance returns at once. Failing and withdrawn
 * instances register in the service `SPACE.failing`, which the command line, the console and the
 * metrics read. An instance that uses the HTTP API itself does not, and counts as healthy.
 */
export type ShardCheck = (
  | { readonly run: (signal: AbortSignal) => Promise<unknown> }
  | { readonly http: string }
  | { readonly tcp: true | string }
) &
  Omit<CheckTiming, 'failures'>;

interface JoinSettings extends Omit<CallOptions, 'once'> {
  /** Address for `route` and `forward`, such as `10.0.0.7:8080` or `https://shop-1:8443`. */
  readonly address?: string | undefined;
  /**
   * Name of the instance. A process that returns under its name gets most of its shards again.
   * Default: random.
   */
  readonly instance?: string | undefined;
  /**
   * Application version, for example a commit hash. While versions are mixed, balancing waits for a
   * minute, and freed shards go to the version that joined last. So in a rolling update or a
   * rollback, most shards move only once.
   */
  readonly version?: string | undefined;
  /** Share of the shards, relative to the other instances: 1 to 1,000. Default 1. */
  readonly weight?: number | undefined;
  /**
   * TTL of the instance's lease: 1 s to 24 h. If the process dies, its shards are granted again
   * after this time. Default '5s'.
   */
  readonly ttl?: Duration | undefined;
  /** Longest time for the release of a shard. Default: that of the space. */
  readonly drainTimeout?: Duration | undefined;
  /**
   * Longest time for which a handoff waits for the open event streams and WebSockets of `forward`,
   * before it closes them. Give the time of your longest streamed response, or 0 if all your
   * streams are subscriptions. The wait is part of `drainTimeout`. New requests wait for the next
   * owner meanwhile, so keep it well below the `timeout` of clients that use `route`.
   *
   * Default: 0 for a WebSocket and the stream of a GET, and half of the client's `timeout` for
   * other streams. If `onAcquire` has returned a function, at most half of `drainTimeout`.
   */
  readonly waitForStreams?: Duration | undefined;
  /** Number of shards of a new space: a power of two from 16 to 16,384. Default 256. */
  readonly shards?: number | undefined;
  /**
   * Checks what the work needs, such as its database. If the check keeps failing while most
   * instances are healthy, this instance withdraws. Default: only errors of your functions count.
   */
  readonly check?: ShardCheck | undefined;
  /**
   * Called when a function of yours fails, when the instance withdraws or cannot, and when a join
   * after a loss fails. Default: a process warning, and only one a minute for an error that
   * repeats or that many shards have.
   */
  readonly onError?: ReportError | undefined;
  /**
   * Makes the calls of `instance.run` for the same key take turns, for work that awaits while it
   * needs its key alone. Up to 1,000 calls wait for a key, each for the `timeout` of the client. So
   * do not nest them. Entities need no such turns, and take none. Default false.
   */
  readonly oneAtATime?: boolean | undefined;
  /**
   * Secret of at least 16 characters that all instances share. With it, the owner of a request sees
   * the same `request.socket.remoteAddress` and `X-Forwarded-For` after `forward` as the first
   * instance did, so any setting for trusted proxies finds the same caller. It applies to a hop
   * between two instances that have it. Default: the owner sees the first instance as a proxy.
   */
  readonly forwardSecret?: string | undefined;
  /** @internal The instance belongs to a service of the kit. */
  readonly isService?: boolean | undefined;
  /** @internal Gets the times of the cluster: before the first shard, and at each renewal. */
  readonly onClock?: ((reading: ClockReading) => void) | undefined;
}

interface AcquireShards {
  /**
   * Starts the work on a shard, after this instance has become its only owner. Returns the function
   * that ends the work. If it throws, it is called again, with back-off. After a minute of errors
   * the shard is released. If most shards fail, the instance withdraws.
   *
   * It is called for up to 32 shards at a time. A call that takes longer than a second no longer
   * holds back the next shard. No call begins while the renewal of the lease is late, so an
   * instance with little CPU takes its shards more slowly.
   */
  readonly onAcquire: (shard: Shard) => EndOfShard | void | Promise<EndOfShard | void>;
  readonly worker?: undefined;
}

interface WorkOnShards {
  /**
   * Runs for as long as this instance owns the shard, and returns soon after `shard.draining` has
   * aborted. If it ends early, it is called again, with back-off. After a minute of errors the
   * shard is released. If most shards fail, the instance withdraws.
   */
  readonly worker: (shard: Shard) => unknown;
  readonly onAcquire?: undefined;
}

/** An instance with entities needs no function for its shards. */
interface ServeKeys {
  readonly onAcquire?: undefined;
  readonly worker?: undefined;
}

/** Options of `space.join`: the settings of the instance, and the code that works on its shards. */
export type ShardJoinOptions = JoinSettings & (AcquireShards | WorkOnShards | ServeKeys);

/** Settings of a space. An absent setting has its default, or stays as it is. */
export interface ShardSpaceOptions {
  /** Longest time for the release of a shard. Default '10s'. */
  readonly drainTimeout?: Duration | undefined;
  /** Time that an instance must be in the space before it gets shards. Default '3s'. */
  readonly stabilizationTime?: Duration | undefined;
  /** Largest part of the shards that balancing drains at a time, up to 1. Default 0.1. */
  readonly maxMovingRatio?: number | undefined;
}

/**
 * Validates a text that becomes a segment of a URL path. `.` and `..` have a meaning of their own
 * there.
 */
export function checkText(option: string, text: unknown): string {
  if (typeof text !== 'string' || /^\.{0,2}$/u.test(text))
    throw invalidOption(option, 'must be a string other than "", "." and ".."');
  return text;
}
