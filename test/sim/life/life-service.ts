/** LifeService is a client with a lock, a watch, a picker and shards, which is never restarted. */
import assert from 'node:assert/strict';
import type { KvorumNode } from '../../../src/api/kvorum-node.ts';
import { createClient, type Client } from '../../../src/client/client.ts';
import { text } from '../../../src/client/codec.ts';
import type { Lock, Picker } from '../../../src/client/index.ts';
import type { Attempt } from '../../../src/client/transport/api.ts';
import { KvorumError, messageOf } from '../../../src/errors.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import { SimTransport } from '../../../src/testing/sim-transport.ts';
import type { LifeWorld } from './life-world.ts';

const LOCK = 'orders/payout';
const KEY = 'orders/last';
const SHARDS = 16;

/** Reaches any node that runs on a machine, except that of a drill. */
class MachineTransport extends SimTransport {
  readonly #isHidden: () => boolean;

  constructor(world: LifeWorld, machine: SimNode) {
    super(machine);
    this.#isHidden = () => world.drill === machine;
  }

  protected override on<T>(attempt: Attempt, action: (node: KvorumNode) => Promise<T>): Promise<T> {
    return this.#isHidden() ? Promise.reject(new KvorumError('ERR_CLOSED', 'no route')) : super.on(attempt, action);
  }
}

export class LifeService {
  readonly #world: LifeWorld;
  readonly #client: Client;
  readonly #picker: Picker;
  /** Shard → its last token. */
  readonly #tokens = new Map<number, number>();
  /** Shard → the cluster at the time of its grant, while this service owns it. */
  readonly #owned = new Map<number, string>();
  #held: { readonly lock: Lock; readonly clusterId: string } | null = null;
  #watched: string | undefined;
  #checks = 0;

  constructor(world: LifeWorld) {
    const { time } = world.cluster;
    const random = world.random.fork();
    const transports = world.machines.map((machine) => new MachineTransport(world, machine));
    this.#world = world;
    this.#client = createClient(transports, text, {
      timeout: '20s',
      environment: { now: () => time.now, random: () => random.float(), after: (ms, task) => time.schedule(ms, task) },
    });
    this.#picker = this.#client.services.pick('payments');
  }

  async start(): Promise<void> {
    const { cluster, faults } = this.#world;
    this.#watch().catch((error: unknown) => faults.add(`the watch has ended: ${messageOf(error)}`));
    const joining = this.#client.shards('orders').join({
      instance: 'orders-1',
      shards: SHARDS,
      onAcquire: ({ number, token }) => {
        if (token <= (this.#tokens.get(number) ?? 0)) faults.add(`the token of shard ${number} has not grown`);
        this.#tokens.set(number, token);
        this.#owned.set(number, this.#world.clusterId);
        return () => void this.#owned.delete(number);
      },
    });
    await cluster.run(joining);
  }

  /** Throws unless keys, the lock, the watch, the picker and the shards work. */
  async check(): Promise<void> {
    const [world, client] = [this.#world, this.#client];
    const { cluster, clusterId } = world;
    if (this.#held?.clusterId === clusterId)
      assert.equal((await cluster.run(client.get(KEY)))?.value, String(this.#checks), 'a write is lost');
    const value = String(++this.#checks);
    await cluster.run(client.put(KEY, value));
    await world.until(() => this.#watched === value, 'the watch has the last write');
    await this.#checkLock();

    const address = `payments${value}:80`;
    const registration = await cluster.run(client.services.register('payments', { address, instance: value }));
    await world.until(
      async () =>
        (await cluster.run(this.#picker.use((instance) => Promise.resolve(instance.address)).catch(messageOf))) ===
        address,
      'the picker finds the new instance',
    );
    await cluster.run(registration.close());
    await world.until(
      () => [...this.#owned.values()].filter((id) => id === clusterId).length === SHARDS,
      'the service owns all shards',
    );
  }

  async #checkLock(): Promise<void> {
    const world = this.#world;
    const { cluster, clusterId } = world;
    const held = this.#held;
    if (held?.clusterId === clusterId) {
      assert(!held.lock.signal.aborted, 'the lock was lost without a restore');
      for (const member of world.members) {
        const acquiring = world.call(member, (node) => node.locks.acquire(LOCK, { ttlMs: 5000 }));
        await assert.rejects(acquiring, { code: 'ERR_LOCK_HELD' });
      }
      await cluster.run(held.lock.release());
    } else if (held !== null) await world.until(() => held.lock.signal.aborted, 'the holder has learnt of the restore');
    const lock = await cluster.run(this.#client.lock(LOCK, { ttl: '45s' }));
    assert(lock.token > (held?.lock.token ?? 0), 'the token of the lock has not grown');
    this.#held = { lock, clusterId };
  }

  async #watch(): Promise<void> {
    for await (const batch of this.#client.watch({ prefix: KEY, resync: true })) {
      const entries = batch.resync ? batch.entries : batch.events.filter((event) => event.type === 'put');
      this.#watched = entries.at(-1)?.value;
    }
  }
}
