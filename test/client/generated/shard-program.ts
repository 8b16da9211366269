/** A program that works on shards with the public client, and the record of its work. */
import { pause, sleep } from '../../../src/base/environment.ts';
import type { ClientEnvironment } from '../../../src/base/environment.ts';
import { createClient } from '../../../src/client/client.ts';
import { text } from '../../../src/client/codec.ts';
import type { Client, Shard, ShardInstance, ShardJoinOptions } from '../../../src/client/index.ts';
import type { Stream } from '../../../src/client/transport/api.ts';
import { forwardingTransport } from '../../../src/client/transport/forwarding-transport.ts';
import { KvorumError } from '../../../src/errors.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { SimTransport } from '../../../src/testing/sim-transport.ts';

export const SPACE = 'orders';
const NO_DATABASE = new Error('no database');

/** What the programs of one space share. */
export class ShardWorld {
  readonly cluster: SimCluster;
  readonly shards: number;
  /** Shards whose work throws in every instance. */
  readonly poisoned = new Set<number>();
  /** By shard: the program whose function is at work. */
  readonly working = new Map<number, ShardProgram>();
  readonly overlaps: string[] = [];
  /** Ownerships that have begun, except those of poisoned shards. */
  readonly grants = new Set<string>();

  constructor(cluster: SimCluster, shards: number) {
    this.cluster = cluster;
    this.shards = shards;
  }

  /** Shards that could be served, and are not. */
  get unserved(): readonly number[] {
    const all = Array.from({ length: this.shards }, (_, shard) => shard);
    return all.filter((shard) => !this.poisoned.has(shard) && this.working.get(shard)?.isServing !== true);
  }
}

export interface ProgramStyle {
  readonly hasWorker?: boolean;
  readonly hasCheck?: boolean;
  /** Time that the work on a shard needs to begin, to fail and to end. */
  readonly slowMs?: number;
  readonly ttlMs?: number;
}

export class ShardProgram {
  readonly name: string;
  readonly client: Client;
  readonly errors: unknown[] = [];
  instance: ShardInstance | null = null;
  /** The link to the cluster is cut. */
  isCut = false;
  readonly #world: ShardWorld;
  readonly #style: ProgramStyle;
  readonly #environment: ClientEnvironment;
  /** Aborted while the database of the program is away. */
  #database = new AbortController();

  constructor(world: ShardWorld, name: string, style: ProgramStyle = {}) {
    const { time, nodes } = world.cluster;
    const random = world.cluster.random.fork();
    this.name = name;
    this.#world = world;
    this.#style = style;
    this.#environment = {
      now: () => time.now,
      random: () => random.float(),
      after: (delayMs, task) => time.schedule(delayMs, task),
    };
    const transports = nodes.map((node) => {
      const real = new SimTransport(node);
      return forwardingTransport({
        endpoint: real.endpoint,
        close: () => real.close(),
        servedBy: () => null,
        call: async (call, forward) => {
          const answer = await this.#overLink(() => forward(real));
          if (call !== 'shardsWatch') return answer;
          const stream = answer as Stream<unknown>;
          return { next: () => this.#overLink(() => stream.next()), close: () => stream.close() };
        },
      });
    });
    this.client = createClient(transports, text, { environment: this.#environment });
  }

  get isBroken(): boolean {
    return this.#database.signal.aborted;
  }

  set isBroken(isBroken: boolean) {
    if (isBroken) this.#database.abort();
    else if (this.isBroken) this.#database = new AbortController();
  }

  /** False for a program that needs its database only to load a shard. */
  get noticesOutage(): boolean {
    return this.#style.hasWorker === true || this.#style.hasCheck === true;
  }

  get isServing(): boolean {
    return !this.isBroken || !this.noticesOutage;
  }

  async join(options: Pick<ShardJoinOptions, 'address' | 'version'> = {}): Promise<ShardInstance> {
    const { hasWorker = false, hasCheck = false } = this.#style;
    this.instance = await this.client.shards(SPACE).join({
      ...options,
      instance: this.name,
      shards: this.#world.shards,
      ttl: this.#style.ttlMs,
      onError: (error) => void this.errors.push(error),
      ...(hasCheck && { check: { run: () => this.#query() } }),
      ...(hasWorker ? { worker: (shard) => this.#work(shard) } : { onAcquire: (shard) => this.#begin(shard) }),
    });
    return this.instance;
  }

  async #overLink<T>(send: () => Promise<T>): Promise<T> {
    if (this.isCut) throw new KvorumError('ERR_UNAVAILABLE', 'the link is cut');
    const answer = await send();
    if (this.isCut) throw new KvorumError('ERR_UNAVAILABLE', 'the link broke', { outcome: 'unknown' });
    return answer;
  }

  async #query(): Promise<void> {
    await sleep(this.#environment, this.#style.slowMs ?? 0);
    if (this.isBroken) throw NO_DATABASE;
  }

  /** Returns the function that ends the work. The work also ends with the signal of the shard. */
  async #begin(shard: Shard): Promise<() => Promise<void>> {
    const { working, overlaps, poisoned, grants, cluster } = this.#world;
    const { number, token } = shard;
    if (!poisoned.has(number)) grants.add(`${number} ${token}`);
    await this.#query();
    if (poisoned.has(number)) throw new Error(`shard ${number} has a bad row`);
    shard.guard();
    const other = working.get(number);
    if (other !== undefined) overlaps.push(`${this.name} and ${other.name} work on shard ${number} at ${cluster.now}`);
    working.set(number, this);
    let isAtWork = true;
    const stop = (): void => {
      if (isAtWork) working.delete(number);
      isAtWork = false;
      shard.signal.removeEventListener('abort', stop);
    };
    shard.signal.addEventListener('abort', stop);
    return async () => {
      await pause(this.#environment, this.#style.slowMs ?? 0, shard.signal);
      stop();
    };
  }

  async #work(shard: Shard): Promise<void> {
    const end = await this.#begin(shard);
    const stopped = AbortSignal.any([shard.draining, this.#database.signal]);
    if (!stopped.aborted) await new Promise((resolve) => stopped.addEventListener('abort', resolve));
    await end();
    if (!shard.draining.aborted) throw NO_DATABASE;
  }
}
