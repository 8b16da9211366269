/** Orders in SQLite, in one file that all workers write to. */
import { setTimeout as delay } from 'node:timers/promises';
import { DatabaseSync } from 'node:sqlite';

import { checkFence, claimFence } from '../../../../src/client/index.ts';
import {
  LOG_CLAIM,
  LOG_COLUMNS,
  LOG_WRITE,
  logValues,
  ORDER_TABLES,
  READ_LOG,
  type OrderStore,
  type OrderStoreOptions,
  type OrderWrite,
  type ShardHolder,
  type StoredOrders,
} from './order-store.ts';

const TABLES = `
pragma journal_mode = wal;
${ORDER_TABLES}
create table log (position integer primary key autoincrement, ${LOG_COLUMNS});
create trigger log_first_claim after insert on kvorum_fence begin ${LOG_CLAIM} end;
create trigger log_claim after update on kvorum_fence begin ${LOG_CLAIM} end;
`;
/**
 * A wait for another writer would block the event loop, and the lease of the instance would end. So
 * statements are repeated instead. A worker that is paused in a transaction blocks all others.
 */
const MAX_ATTEMPTS = 100;
const RETRY_MS = 10;
/** SQLITE_BUSY. */
const BUSY = 5;

export class SqliteOrders implements OrderStore {
  readonly #database: DatabaseSync;
  readonly #options: OrderStoreOptions;

  private constructor(database: DatabaseSync, options: OrderStoreOptions) {
    this.#database = database;
    this.#options = options;
  }

  static async open(file: string, options: OrderStoreOptions): Promise<SqliteOrders> {
    const database = new DatabaseSync(file, { timeout: 0 });
    // A crash of the machine is not part of the run. The statement reads the schema, so it finds
    // the file locked while another worker opens or recovers it.
    await whenFree(() => database.exec('pragma synchronous = off'), Infinity);
    return new SqliteOrders(database, options);
  }

  async claim(holder: ShardHolder): Promise<void> {
    await whenFree(() => claimFence(this.#database, holder));
  }

  async load(shard: number): Promise<ReadonlyMap<string, number>> {
    const rows = await whenFree(() =>
      this.#database.prepare('select name, balance from orders where shard = ?').all(shard),
    );
    return new Map(rows.map(({ name, balance }) => [String(name), Number(balance)]));
  }

  async reload(name: string): Promise<number> {
    const row = await whenFree(() => this.#database.prepare('select balance from orders where name = ?').get(name));
    return Number(row?.['balance']);
  }

  async write(holder: ShardHolder, write: OrderWrite): Promise<void> {
    await whenFree(() => this.#write(holder, write));
  }

  /** Without an `await`: other writes of this process use the same connection. */
  #write(holder: ShardHolder, write: OrderWrite): void {
    const database = this.#database;
    database.exec('begin immediate');
    try {
      if (this.#options.isFenced) checkFence(database, holder);
      database.prepare(`${LOG_WRITE} (?, ?, ?, ?, ?, ?, ?)`).run(...logValues(this.#options.worker, holder, write));
      database.prepare('update orders set balance = ? where name = ?').run(write.balance, write.name);
      database.exec('commit');
    } catch (error) {
      database.exec('rollback');
      throw error;
    }
  }
}

async function whenFree<T>(statement: () => T, maxAttempts = MAX_ATTEMPTS): Promise<T> {
  for (let attempt = 1; ; attempt++) {
    try {
      return statement();
    } catch (error) {
      if ((error as { errcode?: unknown }).errcode !== BUSY || attempt === maxAttempts) throw error;
    }
    await delay(RETRY_MS);
  }
}

/** `orders`: names and shards. */
export function createSqliteOrders(file: string, orders: readonly (readonly [string, number])[]): void {
  const database = new DatabaseSync(file);
  database.exec(`${TABLES} begin`);
  const insert = database.prepare('insert into orders values (?, ?, 0)');
  for (const [name, shard] of orders) insert.run(name, shard);
  database.exec('commit');
  database.close();
}

export function readSqliteOrders(file: string): StoredOrders {
  const database = new DatabaseSync(file, { readOnly: true });
  const log = database.prepare(READ_LOG).all() as unknown as StoredOrders['log'];
  const orders = database.prepare('select name, balance from orders').all();
  database.close();
  return {
    database: 'SQLite',
    log,
    balances: new Map(orders.map(({ name, balance }) => [String(name), Number(balance)])),
  };
}
