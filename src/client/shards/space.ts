/** Shard spaces of the client. */
import type { ClientTransport } from '../transport/api.ts';
import type { ClientContext } from '../client-context.ts';
import { runOptions } from '../calls/run-options.ts';
import type { CallOptions } from '../options.ts';
import { Subscription } from '../calls/subscription.ts';
import { CALL, checkCalls } from '../calls/unknown-options.ts';
import type { ShardInstance } from './instance.ts';
import type { ShardMap, ShardSpaceInfo, ShardSpaceSettings } from './messages.ts';
import { checkText, type ShardJoinOptions, type ShardSpaceOptions } from './options.ts';
import { findOwner, findShard, routeCall, type LookupOptions, type RouteTarget, type ShardOwner } from './routing.ts';
import { settingsOf } from './runtime-options.ts';
import { createSpace, deleteSpace, followMap, joinSpace, moveShard } from './runtime.ts';

/** Options of `space.watch`. */
export interface ShardWatchOptions {
  /** Ends the iteration. */
  readonly signal?: AbortSignal | undefined;
}

/**
 * A shard space. It divides the work of a service among its instances. Each key belongs to a shard,
 * and each shard has exactly one owner, with a fencing token.
 *
 * @example
 * const space = client.shards('carts');
 *
 * // In each instance of the service:
 * const instance = await space.join({ address: '10.0.0.7:8080' });
 * const carts = instance.entities<string[]>({ prefix: 'carts/' });
 * app.post('/carts/:id/:item', ({ params: { id, item } }) =>
 *   carts.update(id, (cart) => [...(cart ?? []), item]),
 * );
 *
 * // In a caller of the service:
 * await space.route('42', ({ address, signal }) =>
 *   fetch(`http://${address}/carts/42/cup`, { method: 'POST', signal }),
 * );
 */
export class ShardSpace {
  readonly name: string;
  readonly #context: ClientContext;

  /** @internal Use `client.shards`. */
  constructor(context: ClientContext, name: string) {
    this.#context = context;
    this.name = checkText('name', name);
  }

  /**
   * Joins the space as an instance, and creates the space if it does not exist. Resolves when the
   * instance has joined; it gets its shards later. Rejects with ERR_INVALID_ARGUMENT
   * (`details.option`), ERR_SHARD_LIMIT, and as every write.
   *
   * @example
   * const instance = await client.shards('payments').join({
   *   worker: async (shard) => {
   *     while (!shard.draining.aborted) await settleNextPayment(shard.number, shard.token);
   *   },
   * });
   * process.once('SIGTERM', () => instance.close());
   */
  async join(options: ShardJoinOptions = {}): Promise<ShardInstance> {
    return joinSpace(this.#context, this.name, options);
  }

  /**
   * Calls the owner of the key, and waits while the shard has no owner or changes it. Resolves with
   * the result of `call`. Repeats `call` only if it had no effect: the instance refused it
   * (`ShardInstance.run`), or no connection was made. So `call` should make one request, and
   * nothing else.
   *
   * Rejects with the error of `call`. When the time is over, rejects with ERR_NO_OWNER, with
   * ERR_NOT_FOUND if the space does not exist, or with ERR_TIMEOUT (outcome `unknown`) if the call
   * was still running.
   *
   * Inside of `instance.run`, a route may wait for a handoff that waits for its own caller. It then
   * rejects with ERR_NO_OWNER while the caller still has its shard, after four fifths of the drain
   * timeout. So does a route in a request of `forward`.
   *
   * An owner behind `forward` may announce that it serves requests during a long handoff. A route
   * calls such an owner once, if this client uses `forward` in the space, or if an earlier `call`
   * has resolved with a response from behind `forward`. Otherwise it waits for the next owner.
   *
   * @example
   * const response = await client.shards('orders').route(id, ({ address, signal }) =>
   *   fetch(`http://${address}/orders/${id}/pay`, { method: 'POST', signal }),
   * );
   */
  async route<T>(key: string, call: (target: RouteTarget) => T | Promise<T>, options: LookupOptions = {}): Promise<T> {
    return routeCall(this.#context, this.name, key, call, options);
  }

  /**
   * Looks up the owner of a key in the local copy of the shard map, and waits while the shard has
   * no owner. Rejects with ERR_NO_OWNER or ERR_NOT_FOUND when the time is over.
   */
  async owner(key: string, options: LookupOptions = {}): Promise<ShardOwner> {
    return findOwner(this.#context, this.name, key, options);
  }

  /**
   * Resolves with the shard number of a key. Rejects with ERR_NOT_FOUND if the space does not exist
   * when the time is over.
   */
  async shardOf(key: string, options: LookupOptions = {}): Promise<number> {
    return findShard(this.#context, this.name, key, options);
  }

  /**
   * Watches the shard map. The iteration gives the whole map first, and again after each change;
   * changes in quick succession are merged into the last. A space that does not exist has 0 shards.
   *
   * @example
   * for await (const { instances, owners } of client.shards('orders').watch({ signal })) …
   */
  watch({ signal }: ShardWatchOptions = {}): Subscription<ShardMap> {
    return new Subscription(this.#context, signal, (ended) => followMap(this.#context, this.name, ended));
  }

  /** Reads the current shard map. Rejects with ERR_NOT_FOUND. */
  get(options: LookupOptions = {}): Promise<ShardMap> {
    return this.#context.caller.run('read', runOptions(options), (transport, attempt) =>
      transport.shardsGet(this.name, attempt),
    );
  }

  /**
   * Creates the space. If it exists with the same number of shards, changes its settings and
   * resolves with false. Rejects with ERR_INVALID_ARGUMENT if it has another number of shards.
   */
  async create(
    options: ShardSpaceOptions & CallOptions & { readonly shards?: number | undefined } = {},
  ): Promise<boolean> {
    return createSpace(this.#context, this.name, options);
  }

  /** Changes settings. Rejects with ERR_NOT_FOUND. */
  async configure(options: ShardSpaceOptions & CallOptions): Promise<void> {
    await this.#configure(settingsOf(options), options);
  }

  /**
   * Deletes the space. Resolves with false if it did not exist. Rejects with ERR_SHARDS_IN_USE if
   * it has instances.
   */
  async delete(options: CallOptions = {}): Promise<boolean> {
    return deleteSpace(this.#context, this.name, options);
  }

  /**
   * Moves a shard to the instance with this name or lease. It stays there until the instance leaves
   * or the shard is moved again. Rejects with ERR_NOT_FOUND.
   */
  async move(shard: number, to: string, options: CallOptions = {}): Promise<void> {
    await moveShard(this.#context, { space: this.name, shard, to }, options);
  }

  /** Stops balancing. Unowned shards are assigned all the same. */
  pause(options: CallOptions = {}): Promise<void> {
    return this.#configure({ paused: true }, options);
  }

  /** Continues balancing. */
  resume(options: CallOptions = {}): Promise<void> {
    return this.#configure({ paused: false }, options);
  }

  #configure(settings: Partial<ShardSpaceSettings>, options: CallOptions): Promise<void> {
    const request = { space: this.name, ...settings };
    return this.#context.run('write', options, (transport, attempt) => transport.shardsConfigure(request, attempt));
  }
}

const SETTINGS = { ...CALL, drainTimeout: 1, stabilizationTime: 1, maxMovingRatio: 1 } as const;

checkCalls(ShardSpace.prototype, {
  join: [
    0,
    {
      ...CALL,
      address: 1,
      instance: 1,
      version: 1,
      weight: 1,
      ttl: 1,
      drainTimeout: 1,
      shards: 1,
      check: 1,
      onAcquire: 1,
      worker: 1,
      onError: 1,
      oneAtATime: 1,
      forwardSecret: 1,
      waitForStreams: 1,
      isService: 1,
      onClock: 1,
    },
  ],
  route: [2, CALL],
  owner: [1, CALL],
  shardOf: [1, CALL],
  watch: [0, { signal: 1 }, 'sync'],
  get: [0, CALL],
  create: [0, { ...SETTINGS, shards: 1 }],
  configure: [0, SETTINGS],
  delete: [0, CALL],
  move: [2, CALL],
  pause: [0, CALL],
  resume: [0, CALL],
});

/** Lists the shard spaces, ordered by name. */
export function listSpaces(context: ClientContext, options: LookupOptions): Promise<readonly ShardSpaceInfo[]> {
  return context.caller.run('read', runOptions(options), (transport: ClientTransport, attempt) =>
    transport.shardsList(attempt),
  );
}
