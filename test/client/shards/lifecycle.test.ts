/**
 * Three instances under random handoffs, lost messages, partitions, slow functions and restarts. A
 * seed replays a run.
 *
 * Invariants: no two instances pass `guard` for a shard at the same time; each successful
 * `onAcquire` has exactly one end; at most one succeeds for each token; the functions of two
 * ownerships of a shard never overlap in one instance.
 */
import { expect, test } from 'vitest';

import { shardOfKey } from '../../../src/base/key-hash.ts';
import { createClient } from '../../../src/client/client.ts';
import { text } from '../../../src/client/codec.ts';
import type { Client, Shard, ShardInstance } from '../../../src/client/index.ts';
import { KvorumError } from '../../../src/errors.ts';
import { Random } from '../../../src/testing/random.ts';
import { FakeTime } from '../fake-time.ts';
import { FakeTransport } from '../fake-transport.ts';
import type { Method } from '../fake-transport.ts';
import { FakeCluster, SHARDS } from './fake-cluster.ts';

const METHODS = ['shardsJoin', 'shardsSync', 'shardsLeave', 'shardsGet', 'leaseRevoke', 'shardsWatch'] as const;
/** Few shards, so that each changes its owner often. */
const ACTIVE = [0, 1, 2, 3, 4, 5];
const KEYS = ACTIVE.map((shard) => {
  for (let i = 0; ; i++) if (shardOfKey(`${i}`, SHARDS) === shard) return `${i}`;
});

class Service {
  readonly held: Shard[] = [];
  readonly #world: World;
  readonly #tokens = new Set<string>();
  readonly #node: FakeTransport;
  readonly #client: Client;
  /** The current instance, and the shards with running functions. */
  #current: { readonly instance: ShardInstance; readonly working: ReadonlySet<number> } | null = null;
  isCutOff = false;
  starts = 0;
  ends = 0;

  constructor(world: World, name: string) {
    const { time, cluster, random } = world;
    this.#world = world;
    this.#node = new FakeTransport(name, time);
    cluster.serve(this.#node);
    for (const method of METHODS) this.#unreliable(method);
    this.#client = createClient([this.#node.transport], text, {
      environment: { now: time.now, after: time.after, random: () => random.float() },
    });
  }

  /** Delays requests and answers, and loses some. */
  #unreliable(method: Method): void {
    const answer = this.#node.answerOf(method);
    const { random, time } = this.#world;
    const onTheWay = async (): Promise<void> => {
      await new Promise<void>((resolve) =>
        time.after(random.chance(0.05) ? random.between(0, 2000) : random.between(0, 5), resolve),
      );
      if (this.isCutOff || random.chance(0.03))
        throw new KvorumError('ERR_UNAVAILABLE', 'lost', { outcome: 'unknown' });
    };
    this.#node.always(method, async (asked) => {
      await onTheWay();
      const result = await answer(asked);
      await onTheWay();
      return result;
    });
  }

  async #think(): Promise<void> {
    const { random, time } = this.#world;
    await new Promise<void>((resolve) =>
      time.after(random.chance(0.1) ? random.between(0, 4000) : random.between(0, 20), resolve),
    );
  }

  /** Resolves when the service has joined. */
  async start(): Promise<void> {
    const { random } = this.#world;
    // Shards of this instance with running functions.
    const working = new Set<number>();
    const joining = this.#client.shards('orders').join({
      ttl: '2s',
      drainTimeout: '3s',
      onError: () => undefined,
      onAcquire: async (shard) => {
        this.#check(!working.has(shard.number), `two ownerships of ${shard.number} overlap`);
        working.add(shard.number);
        try {
          await this.#think();
          if (random.chance(0.2)) throw new Error('not yet');
        } catch (error) {
          working.delete(shard.number);
          throw error;
        }
        const ownership = `${shard.number} ${shard.token}`;
        this.#check(!this.#tokens.has(ownership), `${ownership} was acquired twice`);
        this.#tokens.add(ownership);
        this.held.push(shard);
        this.starts++;
        let hasEnded = false;
        return async () => {
          this.#check(!hasEnded, `${ownership} ended twice`);
          hasEnded = true;
          await this.#think();
          this.ends++;
          working.delete(shard.number);
          if (random.chance(0.1)) throw new Error('disk full');
        };
      },
    });
    const instance = await joining.catch(() => null);
    this.#current = instance === null ? null : { instance, working };
  }

  /**
   * Records the failure instead of throwing, because the instance catches the errors of its
   * functions.
   */
  #check(isTrue: boolean, otherwise: string): void {
    if (!isTrue) this.#world.violations.push(otherwise);
  }

  /** Returns whether the call ran. */
  async call(key: string): Promise<boolean> {
    let hasRun = false;
    if (this.#current === null) return false;
    const { instance, working } = this.#current;
    const call = async (shard: Shard): Promise<void> => {
      hasRun = true;
      shard.guard();
      this.#check(working.has(shard.number), `a call began before ${shard.number} was acquired`);
      await this.#think();
      this.#check(working.has(shard.number), `${shard.number} ended before its call`);
    };
    await instance.run(key, call).catch((error: unknown) => {
      if (!KvorumError.is(error, 'ERR_NOT_OWNER')) throw error;
      this.#check(!hasRun, 'a call that has run was refused');
    });
    return hasRun;
  }

  async restart(): Promise<void> {
    if (this.#current === null) return;
    const { instance } = this.#current;
    this.#current = null;
    await (this.#world.random.chance(0.3) ? instance.abandon() : instance.close());
    await this.start();
  }

  close(): Promise<void> {
    return this.#client.close();
  }
}

interface World {
  readonly time: FakeTime;
  readonly random: Random;
  readonly cluster: FakeCluster;
  readonly violations: string[];
}

async function run(seed: number): Promise<{ readonly calls: number; readonly handoffs: number }> {
  const time = new FakeTime(seed);
  const random = new Random(seed);
  const cluster = new FakeCluster(time, []);
  const world: World = { time, random, cluster, violations: [] };
  cluster.latencyMs = () => (random.chance(0.1) ? random.between(0, 3000) : random.between(0, 5));
  const services = ['a', 'b', 'c'].map((name) => new Service(world, name));
  cluster.onGrant = (shard) => {
    for (const { held } of services) {
      for (const one of held) if (one.number === shard) expect(() => one.guard()).toThrow(/shard/u);
    }
  };
  const background: Promise<unknown>[] = services.map((service) => service.start());
  let calls = 0;
  const call = async (service: Service, key: string): Promise<void> => {
    if (await service.call(key)) calls++;
  };
  for (let step = 0; step < 150; step++) {
    await time.pass(random.between(1, 300));
    const service = random.pick(services);
    const shard = random.pick(ACTIVE);
    const leases = cluster.leases;
    const { lease } = cluster.owner(shard);
    if (lease === null && leases.length > 0) cluster.grant(shard, random.pick(leases));
    else if (random.chance(0.3))
      cluster.drain(shard, random.chance(0.7) && leases.length > 0 ? random.pick(leases) : null);
    for (let i = 0; i < 3; i++) background.push(call(random.pick(services), random.pick(KEYS)));
    if (random.chance(0.05)) service.isCutOff = !service.isCutOff;
    if (random.chance(0.02)) background.push(service.restart());
    if (random.chance(0.02)) random.pick(services).held.at(-1)?.release();
  }
  for (const service of services) service.isCutOff = false;
  await time.until(Promise.all(background));
  await time.until(Promise.all(services.map((service) => service.close())));
  await time.pass(20_000);
  expect(world.violations).toEqual([]);
  expect(cluster.leases).toEqual([]);
  for (const { starts, ends } of services) expect(ends).toBe(starts);
  expect(time.pending).toBe(0);
  return { calls, handoffs: cluster.ends.length };
}

test('random runs keep the invariants of ownership', async () => {
  const seeds =
    process.env['KVORUM_SEED'] === undefined
      ? Array.from({ length: 15 }, (_, i) => i + 1)
      : [Number(process.env['KVORUM_SEED'])];
  let calls = 0;
  let handoffs = 0;
  for (const seed of seeds) {
    try {
      const done = await run(seed);
      calls += done.calls;
      handoffs += done.handoffs;
    } catch (error) {
      throw new Error(`KVORUM_SEED=${seed}`, { cause: error });
    }
  }
  // Otherwise the runs prove nothing.
  expect(calls / seeds.length).toBeGreaterThan(50);
  expect(handoffs / seeds.length).toBeGreaterThan(20);
});
