/** Service registry of the client. */
import type { Duration } from '../../base/duration-option.ts';
import type { Consistency } from '../transport/api.ts';
import type { ClientContext } from '../client-context.ts';
import { runOptions } from '../calls/run-options.ts';
import type { CallOptions } from '../options.ts';
import { Subscription } from '../calls/subscription.ts';
import { CALL, checkCalls, OBSERVE, type OptionNames } from '../calls/unknown-options.ts';
import type { HealthCheck } from './check.ts';
import { checkName, instanceKey, type ServiceView } from './instance.ts';
import { Picker, type EjectionOptions, type PickOptions } from './picker.ts';
import { RegistrationHandle, type Registration, type RegisterOptions } from './registration.ts';
import { listServices, type ServiceSummary } from './service-catalog.ts';
import { listInstances, watchInstances } from './instance-list.ts';

/** Options of `services.list`. */
export interface ServiceListOptions extends Omit<CallOptions, 'once'> {
  /**
   * `linearizable` (default), or `stale`: the state of the responding node, without asking the
   * leader.
   */
  readonly consistency?: Consistency | undefined;
  /** Lists passing instances only. Default false. */
  readonly passing?: boolean | undefined;
}

/** Options of `services.watch`. */
export interface ServiceWatchOptions {
  /** Ends the iteration. */
  readonly signal?: AbortSignal | undefined;
  /** Delivers passing instances only. Default true. */
  readonly passing?: boolean | undefined;
  /**
   * Reconnects if a connection has been silent for this long. Nodes send something every 10 s.
   * Default '25s'.
   */
  readonly idleTimeout?: Duration | undefined;
}

/**
 * Service registry. An instance registers under a lease, so it disappears when its process dies.
 * Clients of a service list or watch its instances, or let a picker choose one.
 *
 * An instance is the key `_kvorum/services/NAME/INSTANCE` with a JSON value, so a `list` or `watch`
 * of all keys shows it. Closing the client deregisters its instances at once, before it waits for
 * shards.
 *
 * @example
 * const me = await client.services.register('payments', {
 *   address: '10.0.0.7:8080',
 *   check: { http: '/healthz' },
 * });
 * for await (const { instances } of client.services.watch('payments', { signal })) …
 */
export class Services {
  readonly #context: ClientContext;

  /** @internal */
  constructor(context: ClientContext) {
    this.#context = context;
  }

  /**
   * Registers an instance of a service. Resolves with the registration, which the client keeps
   * until it is closed. If its lease is lost, because the cluster was unreachable for long, the
   * client registers the instance again. Rejects with ERR_INVALID_ARGUMENT (`details.option`),
   * ERR_QUOTA, ERR_LEASE_NOT_FOUND if a lease of yours has ended, and as every write.
   */
  async register(name: string, options: RegisterOptions): Promise<Registration> {
    // The caller may reuse its object meanwhile.
    const given = { ...options };
    const handle = new RegistrationHandle(this.#context, name, given);
    await handle.begin(given);
    return handle;
  }

  /** Lists the instances of a service. The list is empty if none is registered. */
  async list(name: string, options: ServiceListOptions = {}): Promise<ServiceView> {
    const cache = await listInstances(this.#context, name, runOptions(options), options.consistency);
    return cache.view(options.passing ?? false);
  }

  /** Lists the services that have at least one instance, with the number of their instances. */
  async names(options: Omit<ServiceListOptions, 'passing'> = {}): Promise<readonly ServiceSummary[]> {
    return listServices(this.#context, runOptions(options), options.consistency);
  }

  /**
   * Watches the passing instances of a service. The iteration gives all of them first, and again
   * after each change of an instance. If a node fails, the watch continues at another node without
   * a gap. Changes that occur while nobody reads are merged into the last.
   */
  watch(name: string, { signal, passing = true, idleTimeout }: ServiceWatchOptions = {}): Subscription<ServiceView> {
    checkName('name', name);
    const context = this.#context;
    return new Subscription(context, signal, async function* views(ended) {
      let last = '';
      for await (const cache of watchInstances(context, name, ended, idleTimeout)) {
        const view = cache.view(passing);
        const shown = JSON.stringify(view.instances);
        if (shown === last) continue;
        last = shown;
        yield view;
      }
      return undefined;
    });
  }

  /**
   * Removes an instance from the registry, whichever process registered it. Resolves with false if
   * there was none. If its process still runs, it notices the removal within its `ttl`, and does
   * not register again.
   */
  async deregister(name: string, instance: string, options: CallOptions = {}): Promise<boolean> {
    checkName('name', name);
    checkName('instance', instance);
    const key = instanceKey(name, instance);
    const { deleted } = await this.#context.run('write', options, (transport, attempt) =>
      transport.delete({ key }, attempt),
    );
    return deleted > 0;
  }

  /**
   * Returns a picker, which chooses an instance for each request. It starts to watch the service at
   * once; `close` ends that.
   */
  pick(name: string, options: PickOptions = {}): Picker {
    return new Picker(this.#context, name, options);
  }
}

const CHECK: OptionNames<HealthCheck> = { http: 1, tcp: 1, run: 1, ttl: 1, interval: 1, timeout: 1, failures: 1 };
const EJECTION: OptionNames<EjectionOptions> = {
  consecutiveFailures: 1,
  failureRatio: 1,
  minRequests: 1,
  time: 1,
  maxTime: 1,
};

checkCalls(Services.prototype, {
  register: [
    1,
    {
      ...CALL,
      address: 1,
      instance: 1,
      version: 1,
      weight: 1,
      metadata: 1,
      node: 1,
      ttl: 1,
      lease: 1,
      check: CHECK,
      checker: 1,
    },
  ],
  list: [1, { ...CALL, consistency: 1, passing: 1 }],
  names: [0, { ...CALL, consistency: 1 }],
  watch: [1, { ...OBSERVE, passing: 1 }, 'sync'],
  deregister: [2, CALL],
  pick: [1, { signal: 1, decay: 1, failureCost: 1, ejection: EJECTION, healthOf: 1 }, 'sync'],
});
