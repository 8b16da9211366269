/** Fleet is the clients of a plan at their work: calls, leases, watches and shards. */
import type { ShardInstance } from '../../../src/client/shards/instance.ts';
import type { Shard } from '../../../src/client/shards/shard.ts';
import { KvorumError } from '../../../src/errors.ts';
import type { Random } from '../../../src/testing/random.ts';
import type { VirtualTime } from '../../../src/testing/virtual-time.ts';
import { ClientHost, type Server } from './client-host.ts';
import type { TroublePlan } from './trouble-plan.ts';

/** Time limit of an attempt: the client's default. */
const ATTEMPT_MS = 3000;
const FLAG = 'flag';

/** Counts that only grow. */
export interface Tally {
  requests: number;
  /** Successful calls, and the sum of their times. */
  calls: number;
  callMs: number;
  failedCalls: number;
  /** Writes without a number that ended as `unknown` although they had time left. */
  abandonedWrites: number;
  lostLeases: number;
  /** Grants of a shard to another instance than its last owner. */
  movedShards: number;
  /** Errors that the instances have reported, apart from those of their checks. */
  shardErrors: number;
}

export class Fleet {
  readonly hosts: readonly ClientHost[];
  /** By the position of their hosts. An instance is absent until it has joined. */
  readonly instances = new Map<number, ShardInstance>();
  /** Result of the check of an instance. The trouble replaces it. */
  check: (instance: number) => Promise<void> = () => Promise.resolve();
  readonly #plan: TroublePlan;
  readonly #time: VirtualTime;
  readonly #random: Random;
  readonly #hasReactions: boolean;
  readonly #tally: Omit<Tally, 'requests'> = {
    calls: 0,
    callMs: 0,
    failedCalls: 0,
    abandonedWrites: 0,
    lostLeases: 0,
    movedShards: 0,
    shardErrors: 0,
  };
  readonly #owners = new Map<number, number>();
  /** Shards whose `onAcquire` has returned, and whose work has not ended. */
  readonly #working = new Set<Shard>();
  #notifiedWatches = 0;
  /** First error of a loop that must never end. */
  failure: unknown = null;

  constructor(plan: TroublePlan, time: VirtualTime, random: Random, servers: readonly Server[], hasReactions: boolean) {
    this.#plan = plan;
    this.#time = time;
    this.#random = random;
    this.#hasReactions = hasReactions;
    this.hosts = Array.from({ length: plan.clients }, () => new ClientHost(time, random.fork(), servers, hasReactions));
  }

  get tally(): Tally {
    return { ...this.#tally, requests: this.hosts.reduce((sum, { requests }) => sum + requests, 0) };
  }

  get workingShards(): number {
    return Array.from(this.#working).filter(({ signal }) => !signal.aborted).length;
  }

  /** Starts the clients, spread over `withinMs`. Their instances start with `join`. */
  start(withinMs: number): void {
    const { callers, watches } = this.#plan;
    for (const [at, host] of this.hosts.entries()) {
      const later = (loop: () => Promise<void>): void =>
        this.#keep(host.sleep(withinMs * this.#random.float()).then(loop));
      later(() => this.#holdLease(host));
      for (let i = 0; i < watches; i++) later(() => this.#watch(host));
      for (let i = 0; i < callers; i++) later(() => this.#call(host, `orders/${at}/${i}`));
    }
  }

  join(at: number): void {
    this.#keep(this.#join(at));
  }

  /** Changes the watched key. The returned function counts the watches without the change. */
  async notifyWatches(): Promise<() => number> {
    await this.hosts[0]!.client.put(FLAG, 'changed');
    return () => this.#plan.clients * this.#plan.watches - this.#notifiedWatches;
  }

  #keep(loop: Promise<void>): void {
    loop.catch((error: unknown) => void (this.failure ??= error));
  }

  async #call(host: ClientHost, key: string): Promise<void> {
    const { client } = host;
    const tally = this.#tally;
    for (let part = this.#random.float(); ; part = 0.5 + this.#random.float()) {
      await host.sleep(part * this.#plan.restMs);
      const kind = this.#random.pick(['read', 'read', 'numbered', 'unnumbered'] as const);
      const began = this.#time.now;
      try {
        if (kind === 'read') await client.get(key);
        else await client.put(key, 'paid', kind === 'numbered' ? {} : { once: false });
        tally.calls++;
        tally.callMs += this.#time.now - began;
      } catch (error) {
        if (!KvorumError.is(error)) throw error;
        tally.failedCalls++;
        if (error.outcome === 'unknown' && this.#time.now - began < ATTEMPT_MS) tally.abandonedWrites++;
      }
    }
  }

  async #holdLease(host: ClientHost): Promise<void> {
    for (;;) {
      const { signal } = await this.#persist(host, () => host.client.lease({ ttl: this.#plan.ttlMs }));
      signal.throwIfAborted();
      await new Promise((resolve) => signal.addEventListener('abort', resolve));
      this.#tally.lostLeases++;
    }
  }

  async #watch({ client }: ClientHost): Promise<void> {
    for await (const { events } of client.watch({ key: FLAG })) this.#notifiedWatches += events.length;
    throw new Error('a watch has ended');
  }

  async #join(at: number): Promise<void> {
    const host = this.hosts[at]!;
    const onAcquire = async (shard: Shard): Promise<() => void> => {
      if ((this.#owners.get(shard.number) ?? at) !== at) this.#tally.movedShards++;
      this.#owners.set(shard.number, at);
      await host.client.get(`shards/${shard.number}`, { signal: shard.signal });
      this.#working.add(shard);
      return () => void this.#working.delete(shard);
    };
    const join = (): Promise<ShardInstance> =>
      host.client.shards('orders').join({
        instance: `i${at}`,
        shards: this.#plan.shards,
        ttl: this.#plan.ttlMs,
        onAcquire,
        onError: (_, { shard }) => void (shard !== null && this.#tally.shardErrors++),
        check: this.#hasReactions ? { run: () => this.check(at) } : undefined,
      });
    this.instances.set(at, await this.#persist(host, join));
  }

  /** Repeats a call after a second, as a service does that cannot work without its result. */
  async #persist<T>(host: ClientHost, call: () => Promise<T>): Promise<T> {
    for (;;) {
      try {
        return await call();
      } catch (error) {
        if (!KvorumError.is(error)) throw error;
        await host.sleep(1000);
      }
    }
  }
}
