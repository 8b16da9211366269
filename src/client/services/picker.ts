/**
 * Pickers: choose an instance for each request, from the registered instances and from the results
 * of earlier requests.
 */
import { durationMs, type Duration } from '../../base/duration-option.ts';
import { isTransient } from '../../base/retry.ts';
import { invalidOption, KvorumError } from '../../errors.ts';
import type { ClientContext } from '../client-context.ts';
import type { Health, Host } from '../transport/host.ts';
import { awaitsToken } from '../calls/late-token.ts';
import { Subscription } from '../calls/subscription.ts';
import { Balancer, BALANCER_DEFAULTS, type BalancerOptions } from './balancer.ts';
import { checkName, type ServiceInstance } from './instance.ts';
import { watchInstances } from './instance-list.ts';
import { isPassing, type InstanceCache } from './instance-cache.ts';
import { standIn } from './stand-in.ts';

/** Time for which a new picker waits for the registry alone. */
const WAIT_MS = 1000;

/**
 * Health of the process behind an instance, for example by gossip: a hint that arrives earlier than
 * the end of a lease. Null: unknown.
 */
export type HealthHint = Health | null;

/** When a picker stops choosing an instance whose requests fail, and for how long. */
export interface EjectionOptions {
  /** Ejects an instance after this many failures in a row. Default 5. */
  readonly consecutiveFailures?: number | undefined;
  /**
   * Ejects an instance if this ratio of its recent requests failed, of at least `minRequests`.
   * Default 0.5.
   */
  readonly failureRatio?: number | undefined;
  /** Number of recent requests from which `failureRatio` applies. Default 20. */
  readonly minRequests?: number | undefined;
  /**
   * Duration of the first ejection. The second one takes twice as long, the third three times, and
   * so on. Default '10s'.
   */
  readonly time?: Duration | undefined;
  /**
   * Longest duration of an ejection. An instance that was not ejected for this long starts again
   * with `time`. Default '5m'.
   */
  readonly maxTime?: Duration | undefined;
}

/** Options of `services.pick`. */
export interface PickOptions {
  /** Closes the picker. */
  readonly signal?: AbortSignal | undefined;
  /**
   * Time constant of the moving averages of latencies and failures: a result of this age counts
   * 1/e. Default '10s'.
   */
  readonly decay?: Duration | undefined;
  /** Latency that a failed request counts as. Default '1s'. */
  readonly failureCost?: Duration | undefined;
  /**
   * When failing instances are ejected. At most half of the instances are ejected at the same time.
   */
  readonly ejection?: EjectionOptions | undefined;
  /**
   * Health of the process behind an instance, read for each choice. The picker avoids instances
   * that are not alive while others remain, so a wrong hint never leaves the caller without an
   * instance.
   *
   * Default for the client of a node or agent (`node.client()`): health by gossip of the node or
   * agent that the instance names (`node`). Default for a client over the network: no hints. Leases
   * and health checks alone then decide, as they do with `() => null`.
   */
  readonly healthOf?: ((instance: ServiceInstance) => HealthHint) | undefined;
}

/**
 * Picks instances of a service: the less loaded one of two random passing instances. Load combines
 * pending requests and recent latency. Instances that keep failing are ejected for a while.
 *
 * @example
 * const picker = client.services.pick('payments');
 * const answer = await picker.use(({ address }) =>
 *   fetch(`http://${address}/charge`, { method: 'POST' }),
 * );
 * await picker.close();
 */
export class Picker implements AsyncDisposable {
  readonly name: string;
  readonly #context: ClientContext;
  readonly #balancer: Balancer;
  readonly #avoid: ((instance: ServiceInstance) => boolean) | undefined;
  readonly #watch: Subscription<InstanceCache>;
  readonly #following: Promise<void>;
  #cache: InstanceCache | null = null;
  #passing: readonly ServiceInstance[] = [];
  /** Result of the current attempt to read the instances. Replaced after each failed attempt. */
  #ready = handled(Promise.withResolvers<this>());
  #failure: KvorumError | null = null;

  /** @internal Use `client.services.pick`. */
  constructor(context: ClientContext, name: string, options: PickOptions) {
    checkName('name', name);
    const { environment } = context.caller;
    const { healthOf = context.host === null ? undefined : byGossip(context.host), signal } = options;
    this.name = name;
    this.#context = context;
    this.#balancer = new Balancer(() => environment.random(), balancerOptions(options));
    this.#avoid = healthOf === undefined ? undefined : (instance) => !isAlive(healthOf(instance));
    this.#watch = new Subscription(context, signal, (ended) => this.#follow(ended));
    this.#following = this.#run();
  }

  /**
   * Resolves once the instances are known. Rejects if they could not be read within the timeout of
   * a call; the picker continues to try. Rejects with ERR_CLOSED after the end.
   *
   * If the registry has not answered after a second, the picker begins with a stale read. If its
   * agent reaches no member, and no policy is enforced, it begins with the providers of the DHT.
   * Such instances have no lease, and their revisions are 0.
   */
  ready(): Promise<this> {
    return this.#ready.promise;
  }

  /** Passing instances of the registry, including ejected ones. */
  get instances(): readonly ServiceInstance[] {
    return this.#passing;
  }

  /** Revision of the last known change; 0 before `ready`. */
  get revision(): number {
    return this.#cache?.revision ?? 0;
  }

  /** Ids of the instances that are ejected now. */
  get setAside(): readonly string[] {
    return this.#balancer.ejected(this.#context.now());
  }

  /**
   * Returns the instance for the next request. Report the result by `succeeded`, `failed` or
   * `released`: until then, the request counts as pending.
   *
   * Throws ERR_NO_INSTANCE if none is registered, ERR_NO_HEALTHY_INSTANCE (`details.instances`) if
   * none is passing, ERR_UNAVAILABLE before the instances are known (see `ready`), and ERR_CLOSED
   * after the end.
   */
  next(): ServiceInstance {
    if (this.#failure !== null) throw this.#failure;
    const chosen = this.#balancer.next(this.#context.now(), this.#avoid);
    if (chosen !== null) return chosen;
    const service = `service ${JSON.stringify(this.name)}`;
    if (this.#cache === null) {
      throw new KvorumError('ERR_UNAVAILABLE', `the instances of ${service} have not been read yet: wait for ready()`);
    }
    const instances = this.#cache.instances.length;
    if (instances === 0) throw new KvorumError('ERR_NO_INSTANCE', `${service} has no instance`);
    throw new KvorumError('ERR_NO_HEALTHY_INSTANCE', `none of the ${instances} instances of ${service} is passing`, {
      details: { instances },
    });
  }

  /** Reports a successful request, which took `ms` milliseconds. */
  succeeded(instance: ServiceInstance, ms: number): void {
    this.#balancer.succeeded(instance, ms || 0, this.#context.now());
  }

  /**
   * Reports a failure that is the fault of the instance: another one might have succeeded. With the
   * duration `ms`, late time-outs do not count as failures in a row.
   */
  failed(instance: ServiceInstance, ms?: number): void {
    this.#balancer.failed(instance, this.#context.now(), ms);
  }

  /**
   * Reports the end of a request that says nothing about the instance: the caller gave up, for
   * example.
   */
  released(instance: ServiceInstance): void {
    this.#balancer.released(instance);
  }

  /**
   * Runs `request` with an instance, and reports its latency or failure. Resolves with the result
   * of `request`, or rejects with its error; nothing is retried. `isFailure` selects the errors
   * that are the fault of the instance. Default: all. A `Response` with a status of 500 or more
   * counts as a failure too, and is returned.
   */
  async use<T>(
    request: (instance: ServiceInstance) => T | Promise<T>,
    { isFailure = () => true }: { readonly isFailure?: (error: unknown) => boolean } = {},
  ): Promise<T> {
    if (this.#cache === null) await this.ready();
    const instance = this.next();
    const began = this.#context.now();
    try {
      const result = await request(instance);
      if (isServerError(result)) this.failed(instance, this.#context.now() - began);
      else this.succeeded(instance, this.#context.now() - began);
      return result;
    } catch (error) {
      if (isFailure(error)) this.failed(instance, this.#context.now() - began);
      else this.released(instance);
      throw error;
    }
  }

  /** Closes the picker. May be repeated. */
  async close(): Promise<void> {
    this.#end(new KvorumError('ERR_CLOSED', `the picker of service ${JSON.stringify(this.name)} was closed`));
    await this.#watch.close();
    await this.#following;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #run(): Promise<void> {
    const controller = new AbortController();
    const { signal } = controller;
    this.#context.caller
      .pause(WAIT_MS, signal)
      .then(() => standIn(this.#context, this.name, signal, (cache) => this.#update(cache)))
      // The registry has answered, or the picker has ended. `ready` reports all other trouble.
      .catch(() => undefined);
    try {
      for await (const cache of this.#watch) {
        controller.abort();
        this.#update(cache);
      }
      this.#end(new KvorumError('ERR_CLOSED', `the picker of service ${JSON.stringify(this.name)} has ended`));
    } catch (error) {
      const cause = error as Error;
      this.#end(KvorumError.is(cause) ? cause : new KvorumError('ERR_INTERNAL', cause.message, { cause }));
    }
    controller.abort();
  }

  /**
   * Yields the registered instances, and reconnects without a time limit. The picker uses the last
   * known instances in the meantime.
   */
  async *#follow(ended: AbortSignal): AsyncGenerator<InstanceCache, undefined> {
    const { caller } = this.#context;
    const backoff = this.#context.newBackoff();
    let last: KvorumError | null = null;
    for (;;) {
      try {
        for await (const cache of watchInstances(this.#context, this.name, ended)) {
          backoff.reset();
          last = null;
          yield cache;
        }
        return undefined;
      } catch (error) {
        if (ended.aborted || caller.closing !== null) return undefined;
        if (!KvorumError.is(error)) throw error;
        if (!isTransient(error) && !awaitsToken(caller, `the picker of ${this.name}`, error, last)) throw error;
        last = error;
        this.#ready.reject(error);
        if (this.#cache === null) this.#ready = handled(Promise.withResolvers<this>());
      }
      try {
        await caller.pause(backoff.next(), ended);
      } catch {
        // The picker or the client was closed.
        return undefined;
      }
    }
  }

  #update(cache: InstanceCache): void {
    this.#cache = cache;
    this.#passing = cache.instances.filter(isPassing);
    this.#balancer.update(this.#passing, this.#context.now());
    this.#ready.resolve(this);
  }

  #end(error: KvorumError): void {
    if (this.#failure !== null) return;
    this.#failure = error;
    this.#ready.reject(error);
    this.#ready = handled(Promise.withResolvers<this>());
    this.#ready.reject(error);
  }
}

/** The tag also fits the `Response` of other realms and packages, and does not load `fetch`. */
function isServerError(result: unknown): boolean {
  return Object.prototype.toString.call(result) === '[object Response]' && (result as Response).status >= 500;
}

function byGossip(host: Host): (instance: ServiceInstance) => HealthHint {
  return ({ node }) => (node === null ? null : host.healthOf(node));
}

function isAlive(hint: HealthHint): boolean {
  return hint === null || hint === 'alive';
}

/** Prevents an unhandled rejection if nobody calls `ready`. */
function handled<T>(resolvers: PromiseWithResolvers<T>): PromiseWithResolvers<T> {
  resolvers.promise.catch(() => undefined);
  return resolvers;
}

function balancerOptions({ decay, failureCost, ejection = {} }: PickOptions): BalancerOptions {
  const { decayMs, failureMs, consecutiveFailures, failureRatio, minRequests, ejectionMs, maxEjectionMs } =
    BALANCER_DEFAULTS;
  const made = {
    decayMs: durationMs('decay', decay ?? decayMs),
    failureMs: durationMs('failureCost', failureCost ?? failureMs),
    consecutiveFailures: ejection.consecutiveFailures ?? consecutiveFailures,
    failureRatio: ejection.failureRatio ?? failureRatio,
    minRequests: ejection.minRequests ?? minRequests,
    ejectionMs: durationMs('ejection.time', ejection.time ?? ejectionMs),
    maxEjectionMs: durationMs('ejection.maxTime', ejection.maxTime ?? maxEjectionMs),
  };
  if (made.decayMs < 1) throw invalidOption('decay', 'must be at least 1 ms');
  for (const name of ['consecutiveFailures', 'minRequests'] as const) {
    if (!Number.isSafeInteger(made[name]) || made[name] < 1)
      throw invalidOption(`ejection.${name}`, 'must be at least 1');
  }
  if (!(made.failureRatio > 0 && made.failureRatio <= 1))
    throw invalidOption('ejection.failureRatio', 'must be above 0, at most 1');
  return made;
}
