/** Finds the owner of a key and sends calls to it. */
import { Backoff } from '../../base/backoff.ts';
import { reasonOf } from '../../base/environment.ts';
import { shardOfKey } from '../../base/key-hash.ts';
import { checkFunction, KvorumError } from '../../errors.ts';
import type { ClientContext } from '../client-context.ts';
import { runOptions } from '../calls/run-options.ts';
import type { CallOptions } from '../options.ts';
import { blocksDrain } from './enclosing-call.ts';
import { MapFeed } from './map-feed.ts';
import type { ShardMap } from './messages.ts';
import { isNotConnected, refusalInError, refusalInResult } from './no-effect.ts';
import { afterEffect } from './not-owner.ts';
import { checkKey } from './runtime-options.ts';

export type LookupOptions = Omit<CallOptions, 'once'>;

/** The instance that owns a shard. */
export interface ShardOwner {
  readonly shard: number;
  /** Name of the owner. */
  readonly instance: string;
  /** Lease of the owner. */
  readonly lease: string;
  /** Address for callers. Null if the instance has joined without one. */
  readonly address: string | null;
  /** Fencing token of the ownership. */
  readonly token: number;
}

/** Owner of the shard, as a routed call gets it. */
export interface RouteTarget extends Omit<ShardOwner, 'lease'> {
  readonly address: string;
  /** Aborts with the signal of the caller, and when the time is over. */
  readonly signal: AbortSignal;
}

/** Delays between calls to the same owner, after a refusal or a failed connection. */
export const ROUTE_BACKOFF = { baseMs: 50, maxMs: 1000 };
/** Time in which the map stream should deliver a known version. Otherwise its node lags. */
const LAG_MS = 500;

/** Interval at which a waiting call looks whether it blocks the drain of its caller. */
const DRAIN_LOOK_MS = 250;

/** Remaining time below which the owner is not called again. */
const MIN_CALL_MS = 10;

/** One look-up or call, with its time limit. */
export class Lookup {
  readonly feed: MapFeed;
  readonly key: string;
  readonly timeoutMs: number;
  readonly signal: AbortSignal | undefined;
  readonly #context: ClientContext;
  readonly #deadline: number;

  constructor(context: ClientContext, space: string, key: string, options: LookupOptions) {
    const { timeoutMs = context.caller.options.timeoutMs, signal } = runOptions(options);
    this.key = checkKey(key);
    this.feed = MapFeed.of(context, space);
    this.timeoutMs = timeoutMs;
    this.signal = signal;
    this.#context = context;
    this.#deadline = context.now() + timeoutMs;
  }

  get leftMs(): number {
    return Math.max(0, this.#deadline - this.#context.now());
  }

  /** Resolves with null when the time is over, or after `limitMs`. */
  until<T>(find: (map: ShardMap) => T | null, limitMs = Infinity): Promise<T | null> {
    return this.feed.until(find, { timeoutMs: Math.min(limitMs, this.leftMs), signal: this.signal });
  }

  /** Finds the owner of the key's shard. `isReady`: only one that accepts calls. */
  async owner(isReady: boolean, cause?: unknown): Promise<ShardOwner> {
    const owner = await this.until((map) => this.#ownerIn(map, isReady));
    if (owner !== null) return owner;
    throw this.noOwner(cause);
  }

  /** Like `owner(true)`, but gives up if the wait may be a deadlock: see enclosing-call.ts. */
  async ownerForCall(cause: unknown): Promise<ShardOwner> {
    while (this.leftMs > DRAIN_LOOK_MS) {
      const { map, space } = this.feed;
      const shard = shardOfKey(this.key, map?.shards ?? 1);
      // The map does not show the drain that `shard.release()` has begun.
      const isDraining = map?.owners[shard]?.draining === true || KvorumError.is(cause, 'ERR_NOT_OWNER');
      if (isDraining && blocksDrain(this.#context.root, this.timeoutMs - this.leftMs)) {
        const message = `shard ${shard} of ${JSON.stringify(space)} is being handed over, and a handoff waits for this caller`;
        throw new KvorumError('ERR_NO_OWNER', `${message}: end the call, and try again`, {
          cause,
          details: { space, shard },
        });
      }
      const owner = await this.until((each) => this.#ownerIn(each, true), DRAIN_LOOK_MS);
      if (owner !== null) return owner;
    }
    return this.owner(true, cause);
  }

  async shard(): Promise<number> {
    const shard = await this.until((map) => (map.shards === 0 ? null : shardOfKey(this.key, map.shards)));
    if (shard !== null) return shard;
    throw this.noOwner();
  }

  #ownerIn({ shards, owners }: ShardMap, isReady: boolean): ShardOwner | null {
    if (shards === 0) return null;
    const shard = shardOfKey(this.key, shards);
    const { lease = null, token = null, draining = false } = owners[shard] ?? {};
    const instance = lease === null ? undefined : this.feed.instance(lease);
    if (lease === null || token === null || instance === undefined || (isReady && draining)) return null;
    return { shard, instance: instance.name, lease, address: instance.address, token };
  }

  /** Whether the map shows that the shard is being handed off. */
  get isDraining(): boolean {
    const { map } = this.feed;
    return map !== null && this.#ownerIn(map, true) === null && this.#ownerIn(map, false) !== null;
  }

  noOwner(cause?: unknown): KvorumError {
    const { map, space, error } = this.feed;
    if (map === null) return error;
    const name = JSON.stringify(space);
    if (map.shards === 0) return new KvorumError('ERR_NOT_FOUND', `shard space ${name} does not exist`);
    const shard = shardOfKey(this.key, map.shards);
    const what = `shard ${shard} of ${name}`;
    const message = cause === undefined ? `${what} has no owner` : `no owner of ${what} accepted the call`;
    const details = { space, shard };
    return new KvorumError('ERR_NO_OWNER', `${message} (tried for ${this.timeoutMs} ms)`, { cause, details });
  }
}

export async function findShard(
  context: ClientContext,
  space: string,
  key: string,
  options: LookupOptions,
): Promise<number> {
  return new Lookup(context, space, key, options).shard();
}

/** Implements `ShardSpace.owner`. */
export async function findOwner(
  context: ClientContext,
  space: string,
  key: string,
  options: LookupOptions,
): Promise<ShardOwner> {
  return new Lookup(context, space, key, options).owner(false);
}

export async function routeCall<T>(
  context: ClientContext,
  space: string,
  key: string,
  call: (target: RouteTarget) => T | Promise<T>,
  options: LookupOptions,
): Promise<T> {
  checkFunction('call', call);
  const lookup = new Lookup(context, space, key, options);
  const { environment } = context.caller;
  const { signal, timeoutMs } = lookup;
  const controller = new AbortController();
  const aborted = Promise.withResolvers<never>();
  // Prevents an unhandled rejection between two calls.
  aborted.promise.catch(() => undefined);
  const abort = (reason: Error): void => {
    controller.abort(reason);
    aborted.reject(reason);
  };
  const onAbort = (): void => abort(reasonOf(signal!));
  signal?.addEventListener('abort', onAbort, { once: true });
  const cancel = environment.after(timeoutMs, () => {
    abort(new KvorumError('ERR_TIMEOUT', `the call took longer than ${timeoutMs} ms`, { outcome: 'unknown' }));
  });
  const attempt = async (target: RouteTarget): Promise<T> => call(target);
  const backoff = new Backoff(environment, ROUTE_BACKOFF);
  let cause: unknown;
  try {
    for (;;) {
      const { lease: _, address, ...owner } = await lookup.ownerForCall(cause);
      if (address === null) throw withoutAddress(space, owner.instance);
      const to = { space, shard: owner.shard, address };
      let version = 0;
      try {
        const result = await Promise.race([attempt({ ...owner, address, signal: controller.signal }), aborted.promise]);
        const refusal = refusalInResult(result, to);
        if (refusal === null) return result;
        discard(result);
        ({ version } = refusal);
        cause = new KvorumError('ERR_NOT_OWNER', `instance ${owner.instance} has refused the call`);
      } catch (error) {
        const refusal = refusalInError(error, to);
        if (controller.signal.aborted || (refusal === null && !isNotConnected(error, to))) throw afterEffect(error);
        version = refusal?.version ?? 0;
        cause = error;
      }
      await nextOwner(lookup, owner, version, backoff.next());
      if (lookup.leftMs < MIN_CALL_MS) throw lookup.noOwner(cause);
    }
  } finally {
    cancel();
    signal?.removeEventListener('abort', onAbort);
  }
}

/**
 * Waits for the version that the refusal named, and then for another ownership or the end of the
 * backoff.
 */
export async function nextOwner(
  lookup: Lookup,
  { shard, token }: { readonly shard: number; readonly token: number },
  version: number,
  delayMs: number,
): Promise<void> {
  const isKnown = (map: ShardMap): true | null => (map.version >= version ? true : null);
  if ((await lookup.until(isKnown, LAG_MS)) === null) {
    lookup.feed.refresh();
    await lookup.until(isKnown);
  }
  await lookup.until((map) => (map.owners[shard]?.token === token ? null : true), delayMs);
}

export function withoutAddress(space: string, instance: string): KvorumError {
  const what = `instance ${JSON.stringify(instance)} of shard space ${JSON.stringify(space)}`;
  return new KvorumError('ERR_NO_OWNER', `${what} has joined without an address, so calls cannot be routed to it`);
}

/** Discards the body of a refusal, which would otherwise occupy the connection. */
function discard(response: unknown): void {
  const { body } = response as { readonly body?: unknown };
  for (const stream of [body, response]) {
    if (typeof stream !== 'object' || stream === null) continue;
    if ('cancel' in stream && typeof stream.cancel === 'function') {
      Promise.resolve(stream.cancel()).catch(() => undefined);
      return;
    }
    if ('resume' in stream && typeof stream.resume === 'function') {
      stream.resume();
      return;
    }
  }
}
