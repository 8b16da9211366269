/** The service `books` in simulated processes, each with some of the handlers of one topic. */
import type { DatabaseSync } from 'node:sqlite';

import { service, topic } from '../../../../src/kit/index.ts';
import type { Service } from '../../../../src/kit/index.ts';
import { dropEvents, listParked } from '../../../../src/kit/topic/inspection.ts';
import type { SimCluster, SimProcess } from '../../../../src/testing/index.ts';
import { Publisher } from '../publisher.ts';

const schema = { type: 'object', required: ['order', 'n'] } as const;
export const orderEvents = topic(
  'orders',
  { placed: schema, paid: schema, refunded: schema, audited: schema },
  { key: 'order' },
);

export type EventName = 'placed' | 'paid' | 'refunded' | 'audited';
export type Instance = SimProcess<Service>;

/** Event with its number among all published events. */
export interface Entry {
  readonly name: EventName;
  readonly order: string;
  readonly n: number;
}

export interface ProgramOptions {
  readonly version?: string | undefined;
  /** Runs before an event is entered. */
  readonly before?: (entry: Entry) => unknown;
}

export class Books {
  /** Null: the service has none. */
  readonly database: DatabaseSync | null;
  readonly published: Entry[] = [];
  readonly #cluster: SimCluster;
  readonly #publisher: Publisher;
  readonly #instances: Instance[] = [];
  /** Entries of a service without a database. */
  readonly #entries: Entry[] = [];

  constructor(cluster: SimCluster, hasDatabase = true) {
    this.#cluster = cluster;
    this.#publisher = new Publisher(cluster.client());
    this.database = hasDatabase ? cluster.database() : null;
    this.database?.exec('create table entries (id integer primary key, name text, "order" text, n int)');
  }

  /** Processed events, in their order. */
  get entries(): Entry[] {
    const rows = this.database?.prepare('select name, "order", n from entries order by id').all();
    return rows?.map((row) => ({ ...row }) as unknown as Entry) ?? this.#entries;
  }

  /** Messages that all instances have reported. */
  get reports(): string[] {
    return this.#instances.flatMap(({ errors }) => errors.map((error) => (error as Error).message));
  }

  async start(names: readonly EventName[], { version, before }: ProgramOptions = {}): Promise<Instance> {
    const instance = await this.#cluster.startProcess(
      async (options) => {
        const books = service('books', options);
        for (const name of names) {
          books.on(orderEvents[name], async ({ data }, tx) => {
            const entry = { name, ...(data as Omit<Entry, 'name'>) };
            await before?.(entry);
            if (this.database === null) this.#entries.push(entry);
            else await tx.query('insert into entries values (null, $1, $2, $3)', [name, entry.order, entry.n]);
          });
        }
        await books.start({ version });
        return books;
      },
      { db: this.database ?? undefined },
    );
    this.#instances.push(instance);
    return instance;
  }

  /** Ends a process as SIGTERM does. */
  async close(instance: Instance): Promise<void> {
    await instance.run((books) => books.close());
    instance.crash();
  }

  /** Publishes an event of each order. */
  async publish(name: EventName, orders: readonly string[]): Promise<void> {
    const data = orders.map((order, i) => ({ order, n: this.published.length + i }));
    this.published.push(...data.map((each) => ({ name, ...each })));
    await this.#cluster.run(this.#publisher.publish(orderEvents[name], ...data));
  }

  async parkedKeys(): Promise<number> {
    return (await this.#cluster.run(listParked(this.#cluster.client(), 'books'))).length;
  }

  /** `kvorum kit drop books orders --event NAME`. */
  async drop(event: EventName): Promise<void> {
    await this.#cluster.run(dropEvents(this.#cluster.client(), { service: 'books', topic: 'orders', event }, 600_000));
  }
}

/** Returns the numbers of the events of each order. */
export function byOrder(entries: readonly Entry[]): Record<string, number[]> {
  const orders: Record<string, number[]> = {};
  for (const { order, n } of entries) (orders[order] ??= []).push(n);
  return orders;
}
