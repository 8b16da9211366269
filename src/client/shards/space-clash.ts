/**
 * SpaceClash reports that `service('orders')` and `client.shards('orders')` share one space. Runs
 * and events stall in the shards of a plain instance, and calls fail in those of the service.
 *
 * The shard map does not tell the two kinds apart. But a service stores its declaration when it has
 * joined. A plain instance that finds this key stores a mark, which the service and doctor read.
 */
import { clashKeys, clashMessage } from '../../base/kit-prefix.ts';
import { isTransient } from '../../base/retry.ts';
import { utf8 } from '../../base/utf8.ts';
import { warn } from '../../base/warning.ts';
import { KvorumError, messageOf } from '../../errors.ts';
import type { ClientContext } from '../client-context.ts';
import type { ShardMap } from './messages.ts';

/** Pauses before the looks after a change of the instances. The other side needs time to write. */
const PAUSES_MS = [1000, 2000, 20_000];
/** Size of a space above which the pauses grow, so that the reads of all instances do not. */
const MAX_EAGER_INSTANCES = 10;

interface OwnInstance {
  readonly name: string;
  readonly lease: string;
  readonly signal: AbortSignal;
}

export class SpaceClash {
  readonly #context: ClientContext;
  readonly #instance: OwnInstance;
  readonly #isService: boolean;
  #instances: ShardMap['instances'] = [];
  #looks = 0;
  #cancel: (() => void) | null = null;
  #isReported = false;
  #isStopped = false;

  constructor(context: ClientContext, instance: OwnInstance, isService: boolean) {
    this.#context = context;
    this.#instance = instance;
    this.#isService = isService;
  }

  follow(map: ShardMap | null): void {
    if (map === null || map.instances === this.#instances) return;
    this.#instances = map.instances;
    // Further changes must not postpone the first look.
    if (this.#looks === 0 && this.#cancel !== null) return;
    this.#looks = 0;
    this.#schedule(map.space);
  }

  stop(): void {
    this.#isStopped = true;
    this.#cancel?.();
  }

  #schedule(space: string): void {
    this.#cancel?.();
    this.#cancel = null;
    const [pauseMs, { length }] = [PAUSES_MS[this.#looks], this.#instances];
    // A service without flows and handlers leaves the space to a plain instance.
    if (pauseMs === undefined || (this.#isService && length < 2) || this.#isStopped) return;
    const look = (): void => {
      this.#looks++;
      this.#schedule(space);
      this.#look(space).catch((error: unknown) => this.#failed(space, error));
    };
    this.#cancel = this.#context.caller.environment.after(
      pauseMs * Math.max(1, length / MAX_EAGER_INSTANCES),
      look,
      true,
    );
  }

  async #look(space: string): Promise<void> {
    const { caller } = this.#context;
    const { name, lease, signal } = this.#instance;
    const { declaration, mark } = clashKeys(space);
    const request = { key: this.#isService ? mark : declaration, consistency: 'stale' } as const;
    const { entry } = await caller.run('read', { signal }, (transport, attempt) => transport.get(request, attempt));
    if (entry === null) return;
    if (!this.#isReported) warn(clashMessage(space));
    this.#isReported = true;
    if (this.#isService) return this.stop();
    const put = { key: mark, value: utf8(name), contentType: 'text/plain', lease };
    await caller.run('idempotent', { signal }, (transport, attempt) => transport.put(put, attempt));
  }

  #failed(space: string, error: unknown): void {
    if (KvorumError.is(error) && (isTransient(error) || error.code === 'ERR_LEASE_NOT_FOUND')) return;
    this.stop();
    // A plain instance needs no permission for the keys of services.
    if (KvorumError.is(error, 'ERR_FORBIDDEN')) return;
    warn(`shard space ${space}: cannot check whether a service has the same name: ${messageOf(error)}`);
  }
}
