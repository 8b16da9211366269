/** A service with a database, whose effects go into a ledger: once for each idempotency key. */
import { onTestFinished } from 'vitest';

import { put } from '../../../src/client/index.ts';
import type { Entry } from '../../../src/client/index.ts';
import { repairRun } from '../../../src/kit/flow/repair/repair-calls.ts';
import type { Repair } from '../../../src/kit/flow/stored/repair-request.ts';
import { service, sqlite } from '../../../src/kit/index.ts';
import type { Database, Flow, RunDescription, Service, ServiceOptions, StepAttempt } from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster, SimProcess } from '../../../src/testing/index.ts';
import { kitEnvironment } from '../sim.ts';

/** Declares the flow `checkout`, and perhaps more. */
export type Code = (orders: Service) => Flow<number, unknown>;

interface Parts {
  readonly orders: Service;
  readonly flow: Flow<number, unknown>;
}

export const ID = '42';

export class LedgerWorld {
  readonly cluster: SimCluster;
  readonly reports: string[] = [];
  readonly doubts = new Set<string>();
  /** Gets each call of the database, and may answer in its place. */
  intercept: (statement: unknown, values?: unknown) => Promise<never> | null = () => null;
  readonly outage = new Error('the database is down');
  readonly #ledger = new Map<string, string>();
  readonly #db: ReturnType<SimCluster['database']>;
  #app: SimProcess<Parts> | null = null;
  #link = { delayMs: 0 };
  #backups = 0;

  private constructor(cluster: SimCluster) {
    this.cluster = cluster;
    this.#db = cluster.database();
  }

  /** The cluster ends with the test. */
  static async create(): Promise<LedgerWorld> {
    const cluster = await simCluster({ seed: 7, nodes: 1 });
    onTestFinished(() => cluster.close());
    return new LedgerWorld(cluster);
  }

  get effects(): string[] {
    return [...this.#ledger.values()];
  }

  get now(): number {
    return kitEnvironment(this.cluster).wallNow();
  }

  /** Returns the function of a step or undo. */
  readonly effect =
    (what: string) =>
    ({ key }: StepAttempt): void =>
      void this.#ledger.set(key, what);

  readonly delay = (ms: number): Promise<void> =>
    new Promise((resolve) => void this.cluster.time.schedule(ms, resolve));

  async up(
    code: Code,
    options: Pick<ServiceOptions, 'keepRuns' | 'db'> & {
      readonly maxIdleBytes?: number | undefined;
    } = {},
  ): Promise<void> {
    const link = (this.#link = { delayMs: 0 });
    this.#app = await this.cluster.startProcess(
      async (given) => {
        const onError = (error: unknown): void => void this.reports.push(String(error));
        const { maxIdleBytes, ...others } = options;
        const environment = {
          ...given.environment!,
          maxIdleBytes,
          onDoubt: (cause: string) => void this.doubts.add(cause),
        };
        const orders = service('orders', {
          ...given,
          db: this.#intercepted(given.db!, link),
          environment,
          ...others,
          onError,
        });
        const flow = code(orders);
        await orders.start();
        return { orders, flow };
      },
      { db: this.#db },
    );
    // A new instance gets its shards after a while.
    await this.cluster.advance('3s');
  }

  async down(): Promise<void> {
    await this.call(({ orders }) => orders.close());
    this.crash();
  }

  crash(): void {
    this.#app!.crash();
  }

  /** The newest instance loses the cluster, and its statements take this time from now on. */
  cutOff(delayMs: number): void {
    this.#app!.disconnect();
    this.slowDown(delayMs);
  }

  slowDown(delayMs: number): void {
    this.#link.delayMs = delayMs;
  }

  jumpClock(ms: number): void {
    this.#app!.jumpClock(ms);
  }

  exec(statement: string): void {
    this.#db.exec(statement);
  }

  /** Returns the database for a part of the kit that the test runs by itself. */
  openDatabase(): Database {
    return sqlite(this.#db, { environment: kitEnvironment(this.cluster) });
  }

  rows(table: string): readonly Record<string, unknown>[] {
    return this.#db.prepare(`select * from ${table}`).all();
  }

  /** Returns the function that takes the tables back to their present rows. */
  backUp(tables: readonly string[] = ['kit_journals', 'kit_runs', 'kit_done']): () => void {
    const old = `old${++this.#backups}`;
    for (const table of tables) this.#db.exec(`create temp table ${old}_${table} as select * from ${table}`);
    return () => {
      for (const table of tables)
        this.#db.exec(`delete from ${table}; insert into ${table} select * from ${old}_${table}`);
    };
  }

  call<T>(work: (parts: Parts) => Promise<T>): Promise<T> {
    return this.#app!.run(work);
  }

  /** Starts runs in a transaction, with the input 1, and lets a second pass. */
  async start(ids: readonly string[] = [ID]): Promise<void> {
    await this.call(({ orders, flow }) => orders.tx((tx) => ids.forEach((id) => tx.start(flow, id, 1))));
    await this.cluster.advance('1s');
  }

  /** Sends the order a message, so that its owner replays it. */
  async wake(): Promise<void> {
    await this.call(({ orders, flow }) => orders.send(flow, ID, 'wake'));
  }

  async cancel(): Promise<void> {
    await this.repair({ action: 'cancel' });
  }

  async repair(repair: Repair, waitMs = 0): Promise<void> {
    const settings = { author: 'ada', waitMs, environment: kitEnvironment(this.cluster) };
    const run = { service: 'orders', flow: 'checkout', id: ID };
    await this.cluster.run(repairRun(this.cluster.client(), run, repair, settings));
  }

  async order(): Promise<RunDescription> {
    return (await this.call(({ orders, flow }) => orders.run(flow, ID)))!;
  }

  /** A restore ends all leases, so the keys with a lease are left out. */
  async snapshot(): Promise<readonly Entry[]> {
    const { entries } = await this.cluster.run(this.cluster.client().list({ prefix: 'kit/', limit: 1000 }));
    return entries.filter(({ lease }) => lease === null);
  }

  /** Leaves the service down. */
  async restore(snapshot: readonly Entry[]): Promise<void> {
    await this.down();
    await this.replaceKeys(snapshot);
  }

  async replaceKeys(snapshot: readonly Entry[]): Promise<void> {
    const client = this.cluster.client();
    await this.cluster.run(client.deleteRange({ prefix: 'kit/' }));
    // In the order of their commits, which tells the keys that are newer than a stamp.
    for (const revision of new Set(snapshot.map(({ modRevision }) => modRevision).toSorted((a, b) => a - b))) {
      const entries = snapshot.filter(({ modRevision }) => modRevision === revision);
      const then = entries.map(({ key, value, contentType }) =>
        put(key, value, { contentType: contentType ?? undefined }),
      );
      await this.cluster.run(client.txn({ then }));
    }
  }

  #intercepted(real: Database, link: { readonly delayMs: number }): Database {
    return new Proxy(real, {
      get: (_, name) => {
        const value: unknown = Reflect.get(real, name);
        if (name === 'isUnavailable') return (error: unknown) => error === this.outage || real.isUnavailable(error);
        if (typeof value !== 'function') return value;
        const isCall = name === 'query' || name === 'transaction' || name === 'claim';
        const call = (...args: unknown[]): unknown =>
          (isCall && this.intercept(args[0], args[1])) || value.apply(real, args);
        return (...args: unknown[]): unknown =>
          isCall && link.delayMs > 0 ? this.delay(link.delayMs).then(() => call(...args)) : call(...args);
      },
    });
  }
}
