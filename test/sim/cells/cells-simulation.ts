/**
 * CellsSimulation runs instances of two services on two cells, while cells and instances fail. It
 * checks that:
 *
 * - no two instances work on a run at the same time, unless the first has been told to stop;
 * - each key of a shard is in the cell of that shard;
 * - each accepted order and event takes effect exactly once, the events of a key in their order;
 * - while one cell is away, orders of the other cell finish.
 */
import type { DatabaseSync } from 'node:sqlite';

import { cellOfKey, cellOfShard } from '../../../src/kit/cells/cell-place.ts';
import { service, topic } from '../../../src/kit/index.ts';
import type { Flow, Service, ServiceOptions } from '../../../src/kit/index.ts';
import { Random, simCluster } from '../../../src/testing/index.ts';
import type { SimCluster, SimProcess } from '../../../src/testing/index.ts';

const CELLS = 2;
const INSTANCES = 3;
const ROUNDS = 4;
const CELL_FAULTS = ['cell away', 'cell restart', 'leader lost', 'leader cut off', 'none'] as const;
const ACCOUNTS = 8;
/** Interval between two orders. */
const ORDER_MS = 400;
/** Time for a lease to end, a new instance to get shards, and an order to finish. */
const RECOVERY_MS = 45_000;
/** Keys of the kit with the number of their shard. */
const SHARD_KEY = /^kit\/(?:s\/[^/]+\/(?:f|w|d|p)|t\/[^/]+\/(?:e|c\/[^/]+))\/(\d+)/u;

const ledger = topic('ledger', { booked: { type: 'object', required: ['account'] } as const }, { key: 'account' });

interface App {
  readonly orders: Service;
  readonly checkout: Flow<string, void>;
}

export class CellsFailure extends Error {}

export interface CellsReport {
  readonly virtualMs: number;
  /** Accepted orders. */
  readonly ok: number;
  readonly faults: Record<string, number>;
  readonly marks: Record<string, number>;
  readonly quietMs: number;
}

export class CellsSimulation {
  readonly #seed: number;
  readonly #write: ((line: string) => void) | null;
  readonly #random: Random;
  readonly #processes: SimProcess<App>[] = [];
  /** Attempts of the step that run, by the id of the order. */
  readonly #attempts = new Map<string, { readonly instance: number; readonly signal: AbortSignal }>();
  readonly #accepted: string[] = [];
  readonly #violations: string[] = [];
  readonly #faults: Record<string, number> = {};
  readonly #marks: Record<string, number> = {};
  #cluster!: SimCluster;
  #db!: DatabaseSync;
  #nextOrder = 0;
  #openCalls = 0;

  /** `write` gets a line for each fault. */
  constructor(seed: number, write: ((line: string) => void) | null = null) {
    this.#seed = seed;
    this.#write = write;
    this.#random = new Random(seed);
  }

  /** Rejects with a `CellsFailure`. */
  async run(): Promise<CellsReport> {
    const cluster = await simCluster({ seed: this.#seed, cells: CELLS });
    this.#cluster = cluster;
    try {
      await this.#begin();
      const outage = this.#random.between(0, ROUNDS - 1);
      for (let round = 0; round < ROUNDS; round++) {
        await this.#round(round === outage ? 'cell away' : this.#random.pick(CELL_FAULTS));
      }
      const faultsEnd = cluster.now;
      await this.#finish();
      const [faults, marks] = [this.#faults, this.#marks];
      return { virtualMs: cluster.now, ok: this.#accepted.length, faults, marks, quietMs: cluster.now - faultsEnd };
    } catch (cause) {
      const [reason = (cause as Error).message] = this.#violations;
      throw new CellsFailure(`seed ${this.#seed}, ${Math.round(cluster.now)} ms: ${reason}`, { cause });
    } finally {
      cluster.close();
    }
  }

  async #begin(): Promise<void> {
    this.#db = this.#cluster.database();
    this.#db.exec(`create table paid (id text); create table booked (account text, number int);
      create table account (name text primary key, last int)`);
    for (let instance = 0; instance < INSTANCES; instance++) {
      const main = (options: ServiceOptions): Promise<App> => this.#main(instance, options);
      this.#processes.push(await this.#cluster.startProcess(main, { db: this.#db }));
    }
  }

  async #main(instance: number, options: ServiceOptions): Promise<App> {
    const orders = service('orders', { ...options, publishes: [ledger] });
    const checkout = orders.flow('checkout', async (run, account: string) => {
      await run.step('reserve', async ({ signal }) => {
        const other = this.#attempts.get(run.id);
        if (other?.signal.aborted === false) {
          this.#violations.push(`the instances ${other.instance} and ${instance} both work on ${run.id}`);
        }
        const attempt = { instance, signal };
        this.#attempts.set(run.id, attempt);
        await new Promise<void>((resolve) => void options.environment!.after(600, resolve));
        if (this.#attempts.get(run.id) === attempt) this.#attempts.delete(run.id);
      });
      await run.sleep(200, { name: 'pause' });
      await run.tx('pay', async (tx) => {
        await tx.query('insert into paid values ($1)', [run.id]);
        const { rows } = await tx.query<{ readonly last: number }>(
          'insert into account values ($1, 1) on conflict (name) do update set last = last + 1 returning last',
          [account],
        );
        tx.publish(ledger.booked, { account, number: rows[0]!.last });
      });
    });
    const books = service('books', options);
    books.on(ledger.booked, async ({ key, data }, tx) => {
      await tx.query('insert into booked values ($1, $2)', [key, (data as { readonly number?: number }).number]);
    });
    await books.start();
    await orders.start();
    return { orders, checkout };
  }

  async #round(fault: (typeof CELL_FAULTS)[number]): Promise<void> {
    const cluster = this.#cluster;
    const cell = cluster.cell(this.#random.between(0, CELLS - 1));
    const alsoFails = this.#random.pick(['instance killed', 'instance cut off', 'instance closed', 'none'] as const);
    const instance = this.#random.between(0, INSTANCES - 1);
    this.#write?.(`${Math.round(cluster.now)} ms: cell ${cell.index}: ${fault}; instance ${instance}: ${alsoFails}`);
    for (const kind of [fault, alsoFails]) if (kind !== 'none') this.#faults[kind] = (this.#faults[kind] ?? 0) + 1;
    await this.#load(1500);
    const leader = cell.leader ?? cell.nodes[0]!;
    const others = cell.nodes.filter((node) => node !== leader).map(({ name }) => name);
    if (fault === 'leader lost') leader.crash();
    else if (fault === 'leader cut off') cluster.partition([leader.name], others);
    else if (fault !== 'none') cell.crash();
    if (fault === 'cell restart') await cell.start();
    await this.#disturb(instance, alsoFails);
    await this.#load(this.#random.between(1000, 8000));
    if (fault === 'cell away') await this.#checkProgress((cell.index + 1) % CELLS);
    this.#processes[instance]!.reconnect();
    cluster.heal();
    await cell.start();
    await this.#checkPlaces();
  }

  async #disturb(instance: number, fault: string): Promise<void> {
    const process = this.#processes[instance]!;
    if (fault === 'none' || process.state !== 'running') return;
    if (fault === 'instance cut off') {
      process.disconnect();
      return;
    }
    if (fault === 'instance closed') await process.run(({ orders }) => orders.close());
    process.crash();
    for (const [id, attempt] of this.#attempts) if (attempt.instance === instance) this.#attempts.delete(id);
    process.startAfter(this.#random.between(100, 3000));
  }

  async #load(durationMs: number): Promise<void> {
    for (let ms = 0; ms < durationMs; ms += ORDER_MS) {
      this.#order(`order-${this.#nextOrder++}`, this.#random.pick(this.#processes));
      await this.#cluster.advance(ORDER_MS);
    }
  }

  /** Starts a run through the outbox or directly. Repeats the call until it is accepted. */
  #order(id: string, process: SimProcess<App>): void {
    const account = `account-${this.#random.between(1, ACCOUNTS)}`;
    const isDirect = this.#random.chance(0.5);
    const call = (): void => {
      const started = process.call(({ orders, checkout }) =>
        isDirect
          ? orders.startRun(checkout, id, account)
          : orders.tx((tx) => tx.start(checkout, id, account), { once: id }),
      );
      started.then(
        () => {
          this.#accepted.push(id);
          this.#openCalls--;
        },
        () => this.#cluster.time.schedule(1000, call),
      );
    };
    this.#openCalls++;
    call();
  }

  /** Orders at each instance that can reach the cell, also at an instance that is starting. */
  async #checkProgress(cell: number): Promise<void> {
    for (const process of this.#processes) process.reconnect();
    const ids = this.#processes.map((process) => {
      let id = '';
      do id = `order-${this.#nextOrder++}`;
      while (cellOfKey(id, CELLS) !== cell);
      this.#order(id, process);
      return id;
    });
    const paid = this.#db.prepare('select 1 from paid where id = ?');
    await this.#poll(() => ids.every((id) => paid.get(id) !== undefined), `cell ${cell} works without the other cell`);
    this.#marks['progress in an outage'] = (this.#marks['progress in an outage'] ?? 0) + 1;
  }

  async #checkPlaces(): Promise<void> {
    for (const cell of this.#cluster.cells) {
      const client = cell.client();
      const check = async (): Promise<void> => {
        for await (const { key } of client.entries({ prefix: 'kit/' })) {
          const [, shard] = SHARD_KEY.exec(key) ?? [];
          if (shard === undefined || cellOfShard(Number(shard), CELLS) === cell.index) continue;
          throw new Error(`cell ${cell.index} has the key ${key} of another cell`);
        }
        await client.close();
      };
      await this.#cluster.run(check());
    }
    if (this.#violations.length > 0) throw new Error(this.#violations[0]);
  }

  async #finish(): Promise<void> {
    const db = this.#db;
    const count = (table: string): number => Number(db.prepare(`select count(*) as n from ${table}`).get()!['n']);
    const isDone = (): boolean => this.#openCalls === 0 && count('booked') >= this.#accepted.length;
    await this.#poll(isDone, 'all orders are booked');
    // Time for a second effect.
    await this.#cluster.advance(2000);
    const paid = db.prepare('select id from paid').all();
    const ids = paid.map(({ id }) => String(id)).toSorted();
    if (ids.join() !== this.#accepted.toSorted().join()) {
      throw new Error(`${this.#accepted.length} orders were accepted, but ${ids.length} paid`);
    }
    const last = new Map<unknown, number>();
    for (const { account, number } of db.prepare('select * from booked order by rowid').all()) {
      const expected = (last.get(account) ?? 0) + 1;
      if (number !== expected)
        throw new Error(`${String(account)} got event ${String(number)} in place of ${expected}`);
      last.set(account, expected);
    }
    await this.#checkPlaces();
  }

  /** Like `cluster.until`, for a condition that is too expensive for each event. */
  async #poll(condition: () => boolean, what: string): Promise<void> {
    for (let ms = 0; !condition(); ms += 250) {
      if (ms > RECOVERY_MS) throw new Error(`not within ${RECOVERY_MS} ms: ${what}`);
      await this.#cluster.advance(250);
    }
  }
}
