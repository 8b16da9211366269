/**
 * Membership in the shard space of the service. Runs the parts of the service on each shard.
 *
 * An instance without flows and handlers has shards only while no other kind of instance runs: the
 * outbox still needs a relay then. Otherwise it is a standby, and has its lease and the time of the
 * cluster from a space without work.
 */
import { MAX_SPACE_BYTES } from '../api/limits.ts';
import { Backoff } from '../base/backoff.ts';
import { pause } from '../base/environment.ts';
import { randomId } from '../base/random-id.ts';
import type { EndOfShard, Shard, ShardCheck, ShardInstance } from '../client/index.ts';
import { inBackground } from './background-context.ts';
import { isOutage, keepTrying } from './keep-trying.ts';
import { cellShard } from './cells/cell-shard.ts';
import { SHARDS, STANDBY_NAME, STANDBY_SPACE } from './keys.ts';
import { instancesOf } from './names/known-names.ts';
import type { ServiceClock } from './service-clock.ts';
import { ofShard } from './shard-report.ts';
import type { KitContext, KitInstance, ServicePart, ShardWork } from './types.ts';

/** Time after which the shards of a killed instance get new owners. */
export const LEASE_TTL = '5s';
/** Longest time that running steps and handlers may take when a shard changes its owner. */
export const DRAIN_TIMEOUT = '10s';
/** The smallest size of a space. These shards have no work. */
const STANDBY_SHARDS = 16;

export interface ShardHostOptions {
  /** Name of the instance. Default: random. */
  readonly instance?: string | undefined;
  readonly address?: string | undefined;
  readonly version?: string | undefined;
  readonly weight?: number | undefined;
  /** Check of the database. A standby has no work to give away, and does not run it. */
  readonly check?: ShardCheck | undefined;
}

/** The clock of the service, and whether the instance has a flow or a handler. */
export interface ShardHostHooks extends Pick<ServiceClock, 'set'> {
  hasWork(): boolean;
}

/** Place of the instance in the shard space of the service, or in its space for standbys. */
interface Membership {
  readonly instance: ShardInstance;
  readonly isStandby: boolean;
}

export class ShardHost {
  readonly #context: KitContext;
  readonly #parts: readonly ServicePart[];
  readonly #hooks: ShardHostHooks | undefined;
  readonly #closed = new AbortController();
  readonly #onRenewal: (() => void)[] = [];
  #membership: Membership | null = null;
  #instance: KitInstance | null = null;
  /** The shard space has an instance with flows or handlers. Known only to an instance without. */
  #hasWorker = false;
  /** Ends the wait of `#move`. */
  #wake: () => void = () => undefined;
  #running: Promise<unknown> = Promise.resolve();

  /** `hooks.set` gets the times of the cluster, the first before any shard. */
  constructor(context: KitContext, parts: readonly ServicePart[], hooks?: ShardHostHooks) {
    this.#hooks = hooks;
    this.#context = context;
    this.#parts = parts;
  }

  /** Null before `join`. */
  get instance(): KitInstance | null {
    return this.#instance;
  }

  /** Adds a function that is called at each join, and at each renewal of the lease. */
  onRenewal(listener: () => void): void {
    this.#onRenewal.push(listener);
  }

  async join(given: ShardHostOptions): Promise<KitInstance> {
    const { client, environment, service } = this.#context;
    const mayStandBy =
      this.#hooks?.hasWork() === false && Buffer.byteLength(service + STANDBY_SPACE) <= MAX_SPACE_BYTES;
    const options = mayStandBy
      ? { ...given, instance: STANDBY_NAME + (given.instance ?? randomId(environment)) }
      : given;
    if (mayStandBy) this.#hasWorker = hasWorker((await instancesOf(client, service)) ?? []);
    await this.#enter(options);
    const membership = (): Membership => this.#membership!;
    this.#instance = {
      name: membership().instance.name,
      get lease() {
        return membership().instance.lease;
      },
      get isAlive() {
        return membership().instance.isAlive;
      },
      get withdrawal() {
        return membership().instance.withdrawal;
      },
      get signal() {
        return membership().instance.signal;
      },
      get owned() {
        return membership().isStandby ? [] : membership().instance.owned;
      },
    };
    if (mayStandBy) this.#running = Promise.all([this.#watchWorkers(), this.#move(options)]);
    return this.#instance;
  }

  /** A flow was declared, perhaps after the start. */
  workAdded(): void {
    this.#wake();
  }

  /** Hands over all shards. */
  async close(): Promise<void> {
    this.#closed.abort();
    this.#wake();
    await this.#running;
    await this.#membership?.instance.close();
  }

  get #mustStandBy(): boolean {
    return this.#hasWorker && !this.#hooks!.hasWork();
  }

  /** Joins the space in which the instance belongs now. */
  async #enter(options: ShardHostOptions, signal?: AbortSignal): Promise<void> {
    const { cell, client, service } = this.#context;
    const isStandby = this.#mustStandBy;
    const inService = (shard: Shard): Shard => (cell === undefined ? shard : cellShard(shard, cell));
    // Rejects if the space exists with another number of shards.
    const instance = await client.shards(isStandby ? service + STANDBY_SPACE : service).join({
      ...options,
      signal,
      check: isStandby ? undefined : options.check,
      shards: isStandby ? STANDBY_SHARDS : SHARDS / (cell?.count ?? 1),
      ttl: LEASE_TTL,
      drainTimeout: DRAIN_TIMEOUT,
      onAcquire: (shard) => (isStandby ? () => undefined : inBackground(() => this.#acquire(inService(shard)))),
      isService: true,
      onClock: (reading) => {
        this.#hooks?.set(reading);
        for (const listener of this.#onRenewal) listener();
      },
      onError: (error, { step, shard }) => {
        if (shard === null) this.#context.report(error, { part: step });
        else ofShard(this.#context).report(error, { part: `shard ${inService(shard).number}: ${step}` });
      },
    });
    this.#membership = { instance, isStandby };
  }

  /** Never rejects. */
  async #watchWorkers(): Promise<void> {
    const { client, service } = this.#context;
    const { signal } = this.#closed;
    await keepTrying(this.#context, { part: 'standby', signal, isExpected: isOutage }, async (backoff) => {
      try {
        for await (const { instances } of client.shards(service).watch({ signal })) {
          this.#hasWorker = hasWorker(instances);
          this.#wake();
          backoff.reset();
        }
      } catch (error) {
        if (!this.#membership!.instance.signal.aborted) throw error;
      }
      // The instance or the client of the service was closed.
      return true;
    });
  }

  /** Moves the instance between the two spaces as workers come and go. Never rejects. */
  async #move(options: ShardHostOptions): Promise<void> {
    const { environment } = this.#context;
    const { signal } = this.#closed;
    const backoff = new Backoff(environment);
    while (!signal.aborted && !this.#membership!.instance.signal.aborted) {
      const { instance, isStandby } = this.#membership!;
      if (isStandby === this.#mustStandBy) {
        await new Promise<void>((resolve) => (this.#wake = resolve));
        continue;
      }
      try {
        // First, so that the registration and the settings always have a lease.
        await this.#enter(options, signal);
        for (const listener of this.#onRenewal) listener();
        await instance.close();
        backoff.reset();
      } catch (error) {
        this.#report(error);
        await pause(environment, backoff.next(), signal);
      }
    }
  }

  #report(error: unknown): void {
    const isExpected = this.#closed.signal.aborted || isOutage(error);
    if (!isExpected) this.#context.report(error, { part: 'standby' });
  }

  async #acquire(shard: Shard): Promise<EndOfShard> {
    await this.#context.database?.claim(shard);
    const works: ShardWork[] = [];
    const end = async (): Promise<void> => {
      const results = await Promise.allSettled(works.map((work) => work.stop()));
      for (const result of results) if (result.status === 'rejected') throw result.reason;
    };
    try {
      for (const part of this.#parts) if (part.acquire !== undefined) works.push(await part.acquire(shard));
    } catch (error) {
      await end();
      throw error;
    }
    return end;
  }
}

function hasWorker(instances: readonly { readonly name: string }[]): boolean {
  return instances.some(({ name }) => !name.startsWith(STANDBY_NAME));
}
