/**
 * LagWorld generates runs, messages and events for a service without a database. Its instances
 * read at a follower that gets its entries late, and commit and watch at the other members. Watch
 * events come late, commits lose their responses, and instances hand over or crash.
 */
import { createClient } from '../../../src/client/client.ts';
import { bytes, text, type Client } from '../../../src/client/index.ts';
import { service, topic, type FlowFunction, type Service } from '../../../src/kit/index.ts';
import { TopicKeys } from '../../../src/kit/keys.ts';
import { eventsOf, parseEntryKey } from '../../../src/kit/topic/event-entry.ts';
import { Random, simCluster, type SimCluster, type SimNode } from '../../../src/testing/index.ts';
import { ProcessRuntime } from '../../../src/testing/processes/process-runtime.ts';
import { SimTransport } from '../../../src/testing/sim-transport.ts';
import { lag } from '../../client/generated/lag.ts';
import { kitEnvironment } from '../sim.ts';
import { delayEvents, divertLocalReads, loseResponses } from './late-client.ts';

interface Order {
  /** Number of rounds that `continueAsNew` still adds, and of the messages of each round. */
  readonly rounds: number;
  readonly messages: number;
  readonly stepMs: number;
  /** The run first waits for a last message, and so reads the others one by one into a backlog. */
  readonly hasBacklog: boolean;
  /** Number of steps and of messages in the earlier rounds. */
  readonly steps: number;
  readonly taken: number;
}

interface Instance {
  readonly orders: Service;
  readonly runtime: ProcessRuntime;
}

interface Note {
  readonly key: string;
  readonly n: number;
}

const KEYS = ['a', 'b', 'c'];
const DISTURBANCES = ['nothing', 'nothing', 'handoff', 'crash', 'lost responses'] as const;
/** Time in which an event is handled without a disturbance. The relay also looks every 5 s. */
const PROMPT_MS = 1500;
/** Longer than a takeover after a crash, and shorter than the interval of the scans. */
const MAX_RUN_MS = 30_000;
const { noted } = topic('notes', { noted: { type: 'object', required: ['key'] } }, { key: 'key' });

/** Plays one seed, and resolves with its faults. */
export async function playLag(seed: number): Promise<readonly string[]> {
  const cluster = await simCluster({ seed });
  try {
    return await new LagWorld(cluster, seed).play();
  } finally {
    cluster.close();
  }
}

class LagWorld {
  readonly #cluster: SimCluster;
  readonly #random: Random;
  readonly #follower: SimNode;
  /** Odd seeds have the real follower, and even seeds the oldest state that a read allows. */
  readonly #hasRealLag: boolean;
  readonly #faults = new Set<string>();
  /** Id of a run → number of its newest step that has begun, and of its last step. */
  readonly #begun = new Map<string, number>();
  readonly #lastSteps = new Map<string, number>();
  /** Key → number of its events that were accepted, are in the topic, and were handled. */
  readonly #accepted = new Map<string, number>();
  readonly #published = new Map<string, number>();
  readonly #handled = new Map<string, number>();
  #eventDelayMs = 0;
  #lossRate = 0;

  constructor(cluster: SimCluster, seed: number) {
    this.#cluster = cluster;
    this.#random = new Random(seed);
    this.#follower = cluster.nodes.find((node) => node !== cluster.leader)!;
    this.#hasRealLag = seed % 2 === 1;
  }

  async play(): Promise<readonly string[]> {
    const [cluster, random] = [this.#cluster, this.#random];
    let instance = await this.#start();
    const producer = service('orders', { cluster: this.#process().client, environment: kitEnvironment(cluster) });
    await cluster.run(producer.start({ producer: true }));
    void this.#judgeTopic(this.#process().client);
    const left = [...DISTURBANCES];
    for (let round = 0; left.length > 0; round++) {
      const [disturbance] = left.splice(random.between(0, left.length - 1), 1);
      const endLag = lag(cluster, this.#follower, random.pick([20, 100, 300]));
      this.#eventDelayMs = random.pick([0, 50, 400]);
      this.#lossRate = disturbance === 'lost responses' ? 0.3 : 0;
      const work = Promise.all([
        ...Array.from({ length: 12 }, (_, i) => this.#order(producer, `${round}-${i}`)),
        ...KEYS.map((key) => this.#publish(producer, key, 8)),
      ]);
      await cluster.advance(random.between(300, 700));
      if (disturbance === 'handoff' || disturbance === 'crash') {
        const old = instance;
        const closed = disturbance === 'handoff' ? old.orders.close() : Promise.resolve(old.runtime.end());
        instance = await this.#start();
        await cluster.run(closed);
      }
      await cluster.run(work);
      // Before the next owner, which would find a run that has missed its message.
      await this.#awaitRuns();
      endLag();
    }
    [this.#lossRate, this.#eventDelayMs] = [0, 0];
    await cluster.advance('8s');
    lag(cluster, this.#follower, 100);
    for (const key of KEYS) {
      await cluster.run(this.#publish(producer, key, 1));
      await cluster.advance(PROMPT_MS);
      if (this.#handled.get(key) !== this.#accepted.get(key)) this.#faults.add(`events of ${key} are lost or late`);
    }
    return [...this.#faults];
  }

  async #awaitRuns(): Promise<void> {
    const open = (): string[] => [...this.#lastSteps].flatMap(([id, last]) => (this.#begun.get(id) === last ? [] : id));
    const end = this.#cluster.now + MAX_RUN_MS;
    while (open().length > 0 && this.#cluster.now < end) await this.#cluster.advance(500);
    for (const id of open()) this.#faults.add(`${id} hangs`);
  }

  /** Returns a process whose client does not know the follower. */
  #process(): ProcessRuntime {
    const { time, random, nodes } = this.#cluster;
    return new ProcessRuntime({ time, random, nodes: nodes.filter((node) => node !== this.#follower) });
  }

  async #start(): Promise<Instance> {
    const runtime = this.#process();
    const { client, clock } = runtime;
    const { environment } = clock;
    const reader = this.#hasRealLag
      ? createClient([new SimTransport(this.#follower)], text, { environment })
      : 'oldest';
    divertLocalReads(client, reader);
    delayEvents(client, environment, () => this.#eventDelayMs);
    loseResponses(client, () => this.#random.chance(this.#lossRate));
    const onError = (error: unknown): void => {
      if (!/response was lost|no owner/u.test(String(error))) this.#faults.add(String(error));
    };
    const orders = service('orders', { cluster: client, environment, publishes: [{ noted }], onError });
    const work: FlowFunction<Order, void> = async (run, order) => {
      let { steps, taken } = order;
      const step = (): Promise<void> => {
        const number = steps++;
        return run.step(`step ${number}`, async () => {
          // A step begins only after the results before it are stored.
          if (number < (this.#begun.get(run.id) ?? 0)) this.#faults.add(`${run.id} repeats its step ${number}`);
          else this.#begun.set(run.id, number);
          await new Promise<void>((resolve) => void environment.after(order.stepMs, resolve));
        });
      };
      await step();
      if (order.hasBacklog && order.steps === 0) await run.waitFor('last');
      for (let left = order.messages; left > 0; left--) {
        const item = await run.waitFor('item');
        if (item?.data !== taken++) this.#faults.add(`${run.id} gets its messages out of order`);
      }
      await step();
      if (order.rounds > 0) run.continueAsNew({ ...order, rounds: order.rounds - 1, steps, taken });
    };
    // Some runs get their messages while they are queued.
    orders.flow('order', work, { concurrency: 4 });
    orders.on(noted, ({ data }) => {
      const { key, n } = data as unknown as Note;
      // Without a database, a new owner may repeat the last events.
      const handled = this.#handled.get(key) ?? 0;
      if (n > handled) this.#faults.add(`the event ${n} of ${key} overtakes another`);
      this.#handled.set(key, Math.max(handled, n + 1));
    });
    await this.#cluster.run(orders.start());
    return { orders, runtime };
  }

  async #order(producer: Service, id: string): Promise<void> {
    const random = this.#random;
    const [rounds, messages] = [random.pick([0, 0, 2]), random.pick([0, 1, 4, 12])];
    const [stepMs, gapMs, hasBacklog] = [random.pick([0, 20, 150]), random.pick([0, 30, 200]), random.chance(0.5)];
    const order: Order = { rounds, messages, stepMs, hasBacklog, steps: 0, taken: 0 };
    this.#lastSteps.set(id, 2 * rounds + 1);
    await this.#pause(600);
    await producer.startRun({ name: 'order' }, id, order);
    for (let n = 0; n < (rounds + 1) * messages; n++) {
      await this.#pause(gapMs);
      await producer.send({ name: 'order' }, id, 'item', n);
    }
    if (hasBacklog) await producer.send({ name: 'order' }, id, 'last', null);
  }

  async #publish(producer: Service, key: string, count: number): Promise<void> {
    for (let left = count; left > 0; left--) {
      await this.#pause(this.#random.pick([0, 20, 300]));
      const n = this.#accepted.get(key) ?? 0;
      await producer.publish(noted, { key, n });
      this.#accepted.set(key, n + 1);
    }
  }

  /** Each event gets into its topic exactly once, in the order of its key. */
  async #judgeTopic(client: Client): Promise<void> {
    const { allEvents } = new TopicKeys('notes');
    for await (const { events } of client.with(bytes).watch({ prefix: allEvents, filter: 'put' })) {
      for (const entry of events) {
        if (entry.type !== 'put') continue;
        for (const { body } of eventsOf(parseEntryKey(entry.key.slice(allEvents.length)), entry.value)) {
          const { key, n } = (JSON.parse(new TextDecoder().decode(body)) as { readonly data: Note }).data;
          if (n === (this.#published.get(key) ?? 0)) this.#published.set(key, n + 1);
          else this.#faults.add(`the event ${n} of ${key} is published twice or out of order`);
        }
      }
    }
  }

  #pause(maxMs: number): Promise<void> {
    return new Promise((resolve) => void this.#cluster.time.schedule(this.#random.float() * maxMs, resolve));
  }
}
