/**
 * FleetCustomer is another service, which calls a fleet through a load balancer and never restarts.
 * This service may notice nothing but an outage, even if the fleet scales to zero.
 */
import assert from 'node:assert/strict';
import { createClient } from '../../../src/client/client.ts';
import { text } from '../../../src/client/codec.ts';
import type { Client, Lock } from '../../../src/client/index.ts';
import { forwardingTransport } from '../../../src/client/transport/forwarding-transport.ts';
import { KvorumError, messageOf } from '../../../src/errors.ts';
import { service } from '../../../src/kit/index.ts';
import { SimTransport } from '../../../src/testing/sim-transport.ts';
import { kitEnvironment } from '../../kit/sim.ts';
import type { FleetWorld } from './fleet-world.ts';
import { isReady } from './life-world.ts';

const STEP_EVERY_MS = 3000;
/** Longer than any outage of a history. */
const TTL = '30m';

export class FleetCustomer {
  readonly faults = new Set<string>();
  readonly #world: FleetWorld;
  readonly #client: Client;
  readonly #rival: Client;
  /** Keys that were written with a TTL or a lease, and acknowledged. */
  readonly #kept: string[] = [];
  readonly #watched = new Set<string>();
  /** Finished run → its result. */
  readonly #results = new Map<string, number>();
  #charges = 0;
  #lastToken = 0;
  readonly #counted = { acknowledged: 0, attempted: 0 };
  #isEnding = false;
  #finish = (): Promise<void> => Promise.resolve();

  constructor(world: FleetWorld) {
    this.#world = world;
    this.#client = connectTo(world);
    this.#rival = connectTo(world);
  }

  async start(): Promise<void> {
    const [client, { cluster }] = [this.#client, this.#world];
    const [lock, lease] = [await client.lock('payouts', { ttl: TTL }), await client.lease({ ttl: TTL })];
    for (const [what, { signal }] of Object.entries({ lock, lease }))
      signal.addEventListener('abort', () => this.faults.add(`an outside client has lost its ${what}`));
    await this.#watch();
    const owner = await client.shards('carts').join({ instance: 'customer', shards: 16, ttl: TTL });
    while (owner.owned.length < 16) await new Promise<void>((resolve) => cluster.time.schedule(100, resolve));
    const carts = owner.entities<number>({ prefix: 'carts/' });
    const onError = (error: unknown): void => this.#world.log(`  the shop reports: ${messageOf(error)}`);
    const shop = service('shop', { cluster: connectTo(this.#world), environment: kitEnvironment(cluster), onError });
    const checkout = shop.flow('checkout', (run) => run.step('charge', () => ++this.#charges));
    await shop.start();
    const pay = (id: string): Promise<number> => shop.execute(checkout, id, {});
    const count = (): Promise<number | undefined> =>
      owner.run('cart', () => carts.update('cart', (items) => (items ?? 0) + 1));
    const steps = [
      (key: string) => client.put(key, 'x', { ttl: '1d' }).then(() => this.#kept.push(key)),
      (key: string) => client.put(key, 'x', { lease: lease.id }).then(() => this.#kept.push(key)),
      () => this.#tryLock(lock),
      () => client.withLock('turns', { ttl: '5s' }, ({ token }) => this.#takeToken(token)),
      (key: string) => pay(key).then((result) => this.#results.set(key, result)),
      () => (this.#counted.attempted++, count()).then(() => this.#counted.acknowledged++),
    ];
    const loops = steps.map((step, at) => this.#repeat(at, step));
    this.#finish = async () => {
      await Promise.all(loops.filter((_, at) => at !== 4));
      const items = (await count())! - 1;
      const { acknowledged, attempted } = this.#counted;
      assert(items >= acknowledged && items <= attempted, `an entity has ${items} of ${acknowledged} updates`);
      for (const [id, result] of this.#results) assert.equal(await pay(id), result, `the finished run ${id} ran again`);
      await this.#tryLock(lock);
    };
  }

  /** Ends the calls, and checks that the fleet has kept everything. */
  async check(): Promise<void> {
    const { cluster } = this.#world;
    this.#isEnding = true;
    await cluster.run(this.#finish());
    const stored = new Set<string>();
    const list = async (): Promise<void> => {
      for await (const { key } of this.#client.entries({ prefix: 'kept/' })) stored.add(key);
    };
    await cluster.run(list());
    assert(this.#kept.length > 0 && this.#results.size > 0, 'the outside client has done nothing');
    assert.deepEqual(
      this.#kept.filter((key) => !stored.has(key)),
      [],
      'keys with a TTL or a lease are lost',
    );
    await this.#world.until(() => this.#watched.size === stored.size, 'the watch has delivered each write');
  }

  async #repeat(kind: number, step: (key: string) => Promise<unknown>): Promise<void> {
    const { time } = this.#world.cluster;
    const random = this.#world.random.fork();
    for (let count = 0; !this.#isEnding; count++) {
      await step(`kept/${kind}-${count}`).catch((error: unknown) => {
        if (!KvorumError.is(error) || !OUTAGE.has(error.code))
          this.faults.add(`a call has failed: ${messageOf(error)}`);
      });
      await new Promise<void>((resolve) => time.schedule(2 * STEP_EVERY_MS * random.float(), resolve));
    }
  }

  async #watch(): Promise<void> {
    const watch = this.#client.watch({ prefix: 'kept/' });
    await watch.ready();
    const read = async (): Promise<void> => {
      for await (const { events } of watch)
        for (const { key, type } of events) {
          if (type !== 'put' || this.#watched.has(key)) this.faults.add(`a watch has delivered a wrong ${type}`);
          this.#watched.add(key);
        }
    };
    read().catch((error: unknown) => this.faults.add(`a watch has failed: ${messageOf(error)}`));
  }

  async #tryLock({ name }: Lock): Promise<void> {
    const second = await this.#rival
      .lock(name, { ttl: '5s' })
      .catch((error: unknown) => (KvorumError.is(error, 'ERR_LOCK_HELD') ? null : Promise.reject(error as Error)));
    if (second !== null) this.faults.add('two clients hold one lock');
  }

  #takeToken(token: number): void {
    if (token <= this.#lastToken) this.faults.add('a fencing token has gone back');
    this.#lastToken = token;
  }
}

/** Errors of a call during an outage. The short lock may expire then, or still be held. */
const OUTAGE: ReadonlySet<string> = new Set([
  'ERR_UNAVAILABLE',
  'ERR_NO_LEADER',
  'ERR_TIMEOUT',
  'ERR_CLOSED',
  'ERR_LOCK_HELD',
  'ERR_LOCK_LOST',
]);

function connectTo(world: FleetWorld): Client {
  const { time } = world.cluster;
  const random = world.random.fork();
  const balancer = forwardingTransport({
    endpoint: 'sim:balancer',
    servedBy: () => null,
    close: () => Promise.resolve(),
    call: async (_, forward) => {
      const ready = world.instances.filter(isReady);
      if (ready.length === 0) throw new KvorumError('ERR_UNAVAILABLE', 'no instance is ready', { outcome: 'none' });
      return await forward(new SimTransport(random.pick(ready)));
    },
  });
  return createClient([balancer], text, {
    environment: { now: () => time.now, random: () => random.float(), after: (ms, task) => time.schedule(ms, task) },
  });
}
