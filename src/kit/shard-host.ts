/** Membership in the shard space of the service. Runs the parts of the service on each shard. */
import type { EndOfShard, Shard, ShardInstance } from '../client/index.ts';
import { cellShard } from './cells/cell-shard.ts';
import { SHARDS } from './keys.ts';
import type { ServiceClock } from './service-clock.ts';
import type { KitContext, ServicePart, ShardWork } from './types.ts';

/** Time after which the shards of a killed instance get new owners. */
export const LEASE_TTL = '5s';
/** Longest time that running steps and handlers may take when a shard changes its owner. */
const DRAIN_TIMEOUT = '10s';

export interface ShardHostOptions {
  /** Name of the instance. Default: random. */
  readonly instance?: string | undefined;
  readonly address?: string | undefined;
  readonly version?: string | undefined;
  readonly weight?: number | undefined;
}

export class ShardHost {
  readonly #context: KitContext;
  readonly #parts: readonly ServicePart[];
  readonly #clock: Pick<ServiceClock, 'set'> | undefined;
  #instance: ShardInstance | null = null;
  #onRenewal: () => void = () => undefined;

  /** `clock` gets the times of the cluster, the first before any shard. */
  constructor(context: KitContext, parts: readonly ServicePart[], clock?: Pick<ServiceClock, 'set'>) {
    this.#clock = clock;
    this.#context = context;
    this.#parts = parts;
  }

  /** Null before `join`. */
  get instance(): ShardInstance | null {
    return this.#instance;
  }

  /** Sets the function that is called at each join, and at each renewal of the lease. */
  onRenewal(listener: () => void): void {
    this.#onRenewal = listener;
  }

  async join(options: ShardHostOptions): Promise<ShardInstance> {
    const { cell, client, service } = this.#context;
    const inService = (shard: Shard): Shard => (cell === undefined ? shard : cellShard(shard, cell));
    // Rejects if the space exists with another number of shards.
    this.#instance = await client.shards(service).join({
      ...options,
      shards: SHARDS / (cell?.count ?? 1),
      ttl: LEASE_TTL,
      drainTimeout: DRAIN_TIMEOUT,
      onAcquire: (shard) => this.#acquire(inService(shard)),
      onClock: (reading) => {
        this.#clock?.set(reading);
        this.#onRenewal();
      },
      onError: (error, { step, shard }) =>
        this.#context.report(error, { part: shard === null ? step : `shard ${inService(shard).number}: ${step}` }),
    });
    return this.#instance;
  }

  /** Hands over all shards. */
  async close(): Promise<void> {
    await this.#instance?.close();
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
