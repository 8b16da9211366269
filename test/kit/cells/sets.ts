/** Several sets of cells in one simulation, and a shop with open work that moves between them. */
import type { DatabaseSync } from 'node:sqlite';
import { assert } from 'vitest';
import { z } from 'zod';

import { Cells } from '../../../src/client/cells/cells.ts';
import { initCells } from '../../../src/client/cells/init-cells.ts';
import type { Client } from '../../../src/client/index.ts';
import { service } from '../../../src/kit/index.ts';
import type { Database, Flow, Run, Service, ServiceOptions, Setting } from '../../../src/kit/index.ts';
import { abortMove, moveSet } from '../../../src/kit/move/set-move.ts';
import type { MoveOptions } from '../../../src/kit/move/set-move.ts';
import { SimCluster } from '../../../src/testing/index.ts';
import type { SimProcess } from '../../../src/testing/index.ts';
import { clientOf, orderEvents } from './shop.ts';

/** Indexes of the simulated clusters that form a set. */
export type CellSet = readonly number[];

interface Services {
  readonly orders: Service;
  readonly billing: Service;
  /** Has no database. */
  readonly search: Service;
  readonly checkout: Flow<null, readonly unknown[]>;
  readonly vat: Setting<number>;
}

/** The command has died at a write. */
export class Killed extends Error {}

/** Whether a call only checks that the command still has the move. */
export function isCheck(name: string, [transaction]: readonly unknown[]): boolean {
  return name === 'txn' && (transaction as { readonly then: readonly unknown[] }).then.length === 0;
}

/** Ends a command when its write number `at` has taken effect, before it gets the answer. */
export class KillSwitch {
  writes = 0;
  readonly #at: number;

  constructor(at = Infinity) {
    this.#at = at;
  }

  /** Performs a write. `name` is that of its method, such as `txn` or `counter.add`. */
  protected async write(name: string, args: readonly unknown[], perform: () => unknown): Promise<unknown> {
    if (isCheck(name, args) && this.writes < this.#at) return await perform();
    const number = ++this.writes;
    if (number > this.#at) throw new Killed();
    const result = await perform();
    if (number === this.#at) throw new Killed();
    return result;
  }

  /** Returns a client or database whose writes count. */
  on<T extends object>(target: T, owner = ''): T {
    const get = (_: T, name: string | symbol): unknown => {
      const member: unknown = Reflect.get(target, name);
      if (typeof member !== 'function') return member;
      const call = (...args: unknown[]): unknown => Reflect.apply(member, target, args);
      if (['with', 'shards', 'counter'].includes(String(name)))
        return (...args: unknown[]) => this.on(call(...args) as T, name === 'with' ? '' : `${String(name)}.`);
      if (!['txn', 'put', 'delete', 'create', 'add', 'transaction'].includes(String(name))) return call;
      return (...args: unknown[]) => this.write(owner + String(name), args, () => call(...args));
    };
    return new Proxy(target, { get });
  }
}

/** Hands the writes of a command to a function, which may delay them. */
export class WriteHook extends KillSwitch {
  readonly #hook: (name: string, perform: () => unknown, args: readonly unknown[]) => unknown;

  constructor(hook: (name: string, perform: () => unknown, args: readonly unknown[]) => unknown) {
    super();
    this.#hook = hook;
  }

  protected override async write(name: string, args: readonly unknown[], perform: () => unknown): Promise<unknown> {
    if (!isCheck(name, args)) this.writes++;
    return await this.#hook(name, perform, args);
  }
}

export class MovingShop {
  readonly cluster: SimCluster;
  readonly sets: readonly CellSet[];
  /** One file for orders and billing: each service has its own rows. */
  readonly db: DatabaseSync;
  /** Effects in their order, by kind and order, such as `billed 7` → `[1, 2]`. */
  readonly effects = new Map<string, unknown[]>();
  /** Billing cannot process the events of these orders. */
  readonly unbillable = new Set<string>();
  /** Number of events by order. */
  readonly #published = new Map<string, number>();
  /** Orders that have got all their notes. */
  readonly #noted = new Set<string>();
  #operator: SimProcess<ServiceOptions> | null = null;

  private constructor(sizes: readonly number[]) {
    let next = 0;
    this.sets = sizes.map((size) => Array.from({ length: size }, () => next++));
    this.cluster = new SimCluster({ seed: 43, nodes: 1, cells: next });
    this.db = this.cluster.database();
  }

  /** Each set is younger than the sets before it. */
  static async open(...sizes: readonly number[]): Promise<MovingShop> {
    const shop = new MovingShop(sizes);
    const { cluster } = shop;
    // Tokens begin at the clock only from 2026 on.
    for (const node of cluster.nodes) node.jumpClock(3 * 365 * 86_400_000);
    for (const set of shop.sets) {
      for (const index of set) await cluster.cell(index).start();
      const clients = set.map((index) => cluster.cell(index).client());
      for (const client of clients) await cluster.run(client.lease().then((lease) => lease.close()));
      if (set.length > 1) await cluster.run(initCells(clients));
      await cluster.advance('1s');
    }
    return shop;
  }

  #note(kind: string, order: string, value: unknown = null): void {
    const name = `${kind} ${order}`;
    this.effects.set(name, [...(this.effects.get(name) ?? []), value]);
  }

  #create(given: ServiceOptions, set: CellSet): Services {
    const clients = set.map((index) => clientOf(given, index));
    const options = { ...given, cluster: clients.length === 1 ? clients[0] : new Cells('set', clients) };
    const orders = service('orders', { ...options, publishes: [orderEvents] });
    const vat = orders.setting('vat', z.number(), 19);
    const checkout = orders.flow('checkout', async (run: Run<null>) => {
      await run.step('charge', () => this.#note('charge', run.id));
      await run.waitFor('packed', { timeout: '14d' });
      const notes = [await run.waitFor('note'), await run.waitFor('note'), await run.waitFor('note')];
      await run.step('ship', () => this.#note('ship', run.id, [vat.value, ...notes.map((note) => note?.data)]));
      return notes;
    });
    const billing = service('billing', options);
    billing.on(orderEvents.paid, ({ data: { order, n } }) => {
      if (this.unbillable.has(order)) throw new Error('no address');
      this.#note('billed', order, n);
    });
    const search = service('search', { ...options, db: undefined });
    search.on(orderEvents.paid, ({ data }) => this.#note('indexed', data.order, data.n));
    return { orders, billing, search, checkout, vat };
  }

  async start(set: CellSet): Promise<SimProcess<Services>> {
    const main = async (given: ServiceOptions): Promise<Services> => {
      const services = this.#create(given, set);
      await Promise.all([services.billing.start(), services.search.start(), services.orders.start()]);
      return services;
    };
    const app = await this.cluster.startProcess(main, { db: this.db });
    await this.cluster.advance('4s');
    return app;
  }

  /** The process can still use `tx`. */
  async stop(app: SimProcess<Services>): Promise<void> {
    await app.run(({ orders, billing, search }) => Promise.all([orders.close(), billing.close(), search.close()]));
  }

  /** Returns the services whose start would pass the mark, or their join, in all cells of a set. */
  async openServices(set: CellSet): Promise<string[]> {
    const isOpen = async (client: Client, name: string): Promise<boolean> => {
      const space = (await client.shardSpaces()).find((each) => each.space === name);
      return (
        (await client.get(`kit/s/${name}/moved`)) === null && [undefined, 256 / set.length].includes(space?.shards)
      );
    };
    return await this.operate(async (given) => {
      const open: string[] = [];
      for (const name of ['billing', 'orders', 'search']) {
        const cells = await Promise.all(set.map((index) => isOpen(clientOf(given, index), name)));
        if (cells.includes(true)) open.push(name);
      }
      return open;
    });
  }

  /** Accepts an order with `tx`, or adds an event to it. */
  async order(app: SimProcess<Services>, ...ids: readonly string[]): Promise<void> {
    for (const order of ids) {
      const n = (this.#published.get(order) ?? 0) + 1;
      this.#published.set(order, n);
      await app.run(({ orders, checkout }) =>
        orders.tx((tx) => {
          if (n === 1) tx.start(checkout, order, null);
          if (n === 1) tx.send(checkout, order, 'note', 'first');
          tx.publish(orderEvents.paid, { order, n });
        }),
      );
    }
  }

  /** The ids of these messages are random, so only their revisions have the order. */
  async sendNotes(app: SimProcess<Services>, ...ids: readonly string[]): Promise<void> {
    for (const id of ids) {
      for (const note of ['second', 'third']) await app.run((own) => own.orders.send(own.checkout, id, 'note', note));
      this.#noted.add(id);
    }
  }

  /** Packs all orders, and expects each effect once and in its order. */
  async expectAllOnce(app: SimProcess<Services>, vat = 19): Promise<void> {
    const ids = [...this.#published.keys()];
    this.unbillable.clear();
    await this.cluster.until(() => ids.every((id) => this.effects.has(`charge ${id}`)), 'all are charged');
    await this.sendNotes(app, ...ids.filter((id) => !this.#noted.has(id)));
    for (const id of ids) await app.run(({ orders, checkout }) => orders.send(checkout, id, 'packed'));
    const expected = new Map<string, unknown[]>();
    for (const [id, count] of this.#published) {
      const events = Array.from({ length: count }, (_, i) => i + 1);
      expected.set(`charge ${id}`, [null]).set(`ship ${id}`, [[vat, 'first', 'second', 'third']]);
      expected.set(`billed ${id}`, events).set(`indexed ${id}`, events);
    }
    const isComplete = (): boolean =>
      [...expected].every(([name, all]) => this.effects.get(name)?.length === all.length);
    for (let seconds = 0; seconds < 90 && !isComplete(); seconds++) await this.cluster.advance('1s');
    await this.cluster.advance('1s');
    assert.deepEqual(this.effects, expected);
    assert.deepEqual(
      app.errors.filter((error) => !String(error).includes('no address')),
      [],
    );
  }

  /** Runs a function in a process with clients of all clusters, and with the database. */
  async operate<T>(work: (given: ServiceOptions) => Promise<T>): Promise<T> {
    this.#operator ??= await this.cluster.startProcess((given) => Promise.resolve(given), { db: this.db });
    return await this.#operator.run(work);
  }

  move(
    from: CellSet,
    to: CellSet,
    more: Partial<MoveOptions> = {},
    kill = new KillSwitch(),
  ): ReturnType<typeof moveSet> {
    return this.operate((given) => moveSet({ ...this.moveOptions(given, from, to, kill), ...more }));
  }

  moveOptions(given: ServiceOptions, from: CellSet, to: CellSet, kill = new KillSwitch()): MoveOptions {
    const database = kill.on(given.db as Database);
    return {
      from: from.map((index) => kill.on(clientOf(given, index))),
      to: to.map((index) => kill.on(clientOf(given, index))),
      databases: new Map(Object.entries({ orders: database, billing: database, search: null })),
      toText: `clusters ${to.join()}`,
      names: null,
      waitMs: 0,
      environment: given.environment!,
      onEvent: () => undefined,
    };
  }

  abort(from: CellSet, to: CellSet, kill = new KillSwitch()): Promise<number | null> {
    const countersOf = () => Promise.resolve(new Map<string, number>());
    return this.operate((given) => abortMove({ ...this.moveOptions(given, from, to, kill), countersOf }));
  }
}
