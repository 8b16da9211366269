/**
 * Seeded deploys of a service whose handlers come and go. Instances crash, close and stay away for
 * longer than any time limit of the kit, and the database loses its last second. A second program
 * runs under the same name.
 */
import { Random } from '../../../../src/testing/random.ts';
import type { SimCluster } from '../../../../src/testing/index.ts';
import { copyToReplica } from '../../failover/replica.ts';
import { Books, byOrder } from './books.ts';
import type { Entry, EventName, Instance } from './books.ts';

const ORDERS = ['a', 'b', 'c', 'd', 'e', 'f'];
const NAMES = ['placed', 'paid', 'refunded', 'audited'] as const;
const OPTIONAL = ['paid', 'refunded'] as const;
const FAULTS_PER_DEPLOY = 3;
/** Longer than the pauses between the attempts of an event. */
const SETTLE_MS = 400_000;

export class DeployModel {
  readonly #cluster: SimCluster;
  readonly #random: Random;
  readonly #books: Books;
  /** Handlers of the newest version. */
  #names: readonly EventName[] = ['placed'];
  /** Events that the newest version or the second program has wanted when they were published. */
  readonly #wanted: Entry[] = [];
  /** History of the deploys, for the message of a failure. */
  readonly log: string[] = [];

  constructor(cluster: SimCluster, seed: number) {
    this.#cluster = cluster;
    this.#random = new Random(seed);
    this.#books = new Books(cluster);
  }

  /** Resolves with the events that were lost, repeated or overtaken. */
  async run(deploys: number): Promise<string[]> {
    const books = this.#books;
    let current = await books.start(this.#names, { version: '0' });
    const audit = await books.start(['audited']);
    for (let version = 1; version <= deploys; version++) {
      const before = this.#names;
      const changed = this.#pick(OPTIONAL);
      this.#names = before.includes(changed) ? before.filter((name) => name !== changed) : [...before, changed];
      this.log.push(`deploy ${this.#names.join('+')}`);
      const next = await books.start(this.#names, { version: String(version) });
      const instances = { old: current, next, audit };
      for (let i = 0; i < FAULTS_PER_DEPLOY; i++) await this.#fault(instances);
      await this.#end(current);
      if (before.includes(changed)) await this.#giveUp(changed);
      current = next;
      await this.#publish();
      await this.#wait(() => this.#missing().length === 0);
      if (this.#missing().length > 0) break;
    }
    return this.#problems();
  }

  async #fault(instances: Readonly<Record<string, Instance>>): Promise<void> {
    const cluster = this.#cluster;
    if (this.#random.float() < 0.3) {
      this.log.push('failover');
      await this.#publish();
      const failOver = copyToReplica(cluster, this.#books.database!);
      await this.#publish();
      await cluster.advance(this.#random.float() * 1000);
      await failOver();
      await this.#publish();
      return;
    }
    const [name, instance] = this.#pick(Object.entries(instances));
    const downMs = this.#pick([1000, 10_000, 70_000]);
    this.log.push(`${name} is down for ${downMs} ms`);
    await this.#publish();
    await this.#end(instance);
    await cluster.advance(downMs);
    await this.#publish();
    await cluster.advance(this.#random.float() * 3000);
    await cluster.run(instance.start());
  }

  async #end(instance: Instance): Promise<void> {
    const isKilled = this.#random.float() < 0.6;
    this.log.push(isKilled ? 'kill' : 'close');
    if (isKilled) instance.crash();
    else await this.#books.close(instance);
  }

  /** Drops the events of a removed handler, after the lease of its last instance has ended. */
  async #giveUp(name: EventName): Promise<void> {
    await this.#cluster.advance('11s');
    await this.#books.drop(name);
  }

  async #publish(): Promise<void> {
    const { published } = this.#books;
    for (let i = 0; i < 3; i++) {
      const name = this.#pick(NAMES);
      const first = published.length;
      await this.#books.publish(name, [this.#pick(ORDERS), this.#pick(ORDERS)]);
      if (name === 'audited' || this.#names.includes(name)) this.#wanted.push(...published.slice(first));
      await this.#cluster.advance(this.#random.float() * 20);
    }
  }

  async #wait(isDone: () => boolean): Promise<void> {
    for (let ms = 0; ms < SETTLE_MS && !isDone(); ms += 1000) await this.#cluster.advance(1000);
  }

  #missing(): Entry[] {
    const entered = new Set(this.#books.entries.map(({ n }) => n));
    return this.#wanted.filter(({ n }) => !entered.has(n));
  }

  #problems(): string[] {
    const disorder = Object.entries(byOrder(this.#books.entries))
      .filter(([, numbers]) => numbers.some((n, i) => i > 0 && n <= numbers[i - 1]!))
      .map(([order, numbers]) => `order ${order} has got ${numbers.join()}`);
    return [...this.#missing().map(({ name, order, n }) => `${name} ${n} of order ${order} is missing`), ...disorder];
  }

  #pick<T>(items: readonly T[]): T {
    return items[Math.floor(this.#random.float() * items.length)]!;
  }
}
