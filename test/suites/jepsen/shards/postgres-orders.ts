/** Orders in PostgreSQL. */
import pg from 'pg';

import { checkFence, claimFence } from '../../../../src/client/index.ts';
import {
  LOG_CLAIM,
  LOG_COLUMNS,
  LOG_WRITE,
  logValues,
  ORDER_TABLES,
  READ_LOG,
  UncertainWrite,
  type OrderStore,
  type OrderStoreOptions,
  type OrderWrite,
  type ShardHolder,
  type StoredOrders,
} from './order-store.ts';

const TABLES = `${ORDER_TABLES}
create table log (position bigserial primary key, ${LOG_COLUMNS});
create function log_claim() returns trigger language plpgsql as $$ begin ${LOG_CLAIM} return null; end $$;
create trigger log_claim after insert or update on kvorum_fence for each row execute function log_claim();
`;
/** Of one worker. The server takes 200, and a fleet may have 18 workers for a moment. */
const MAX_CONNECTIONS = 8;

/** PostgreSQL drivers give a bigint as text. */
const number = (value: unknown): number => Number(value);

export class PostgresOrders implements OrderStore {
  readonly #pool: pg.Pool;
  readonly #options: OrderStoreOptions;

  constructor(url: string, options: OrderStoreOptions) {
    this.#pool = new pg.Pool({ connectionString: url, max: MAX_CONNECTIONS });
    // The server has closed an idle connection.
    this.#pool.on('error', () => undefined);
    this.#options = options;
  }

  async claim(holder: ShardHolder): Promise<void> {
    await claimFence(this.#pool, holder);
  }

  async load(shard: number): Promise<ReadonlyMap<string, number>> {
    const { rows } = await this.#pool.query<OrderRow>('select name, balance from orders where shard = $1', [shard]);
    return new Map(rows.map(({ name, balance }) => [name, number(balance)]));
  }

  async reload(name: string): Promise<number> {
    // The lock waits for a commit that is under way on a broken connection.
    const { rows } = await this.#pool.query<OrderRow>('select balance from orders where name = $1 for update', [name]);
    return number(rows[0]?.balance);
  }

  async write(holder: ShardHolder, write: OrderWrite): Promise<void> {
    const { isFenced, worker } = this.#options;
    const connection = await this.#pool.connect();
    let isCommitting = false;
    try {
      await connection.query('begin');
      if (isFenced) await checkFence(connection, holder);
      await connection.query(`${LOG_WRITE} ($1, $2, $3, $4, $5, $6, $7)`, logValues(worker, holder, write));
      await connection.query('update orders set balance = $1 where name = $2', [write.balance, write.name]);
      isCommitting = true;
      await connection.query('commit');
      connection.release();
    } catch (error) {
      if (isCommitting) {
        connection.release(true);
        throw new UncertainWrite('the commit was not answered', { cause: error });
      }
      await connection.query('rollback').then(
        () => connection.release(),
        () => connection.release(true),
      );
      throw error;
    }
  }

  async close(): Promise<void> {
    await this.#pool.end();
  }
}

interface OrderRow {
  readonly name: string;
  readonly balance: string;
}

/** `orders`: names and shards. */
export async function createPostgresOrders(url: string, orders: readonly (readonly [string, number])[]): Promise<void> {
  await withClient(url, async (client) => {
    await client.query(TABLES);
    await client.query('insert into orders select *, 0 from unnest($1::text[], $2::int[])', [
      orders.map(([name]) => name),
      orders.map(([, shard]) => shard),
    ]);
  });
}

export async function readPostgresOrders(url: string): Promise<StoredOrders> {
  return await withClient(url, async (client) => {
    const log = await client.query<Record<'position' | 'shard' | 'token' | 'amount' | 'balance', unknown>>(READ_LOG);
    const orders = await client.query<OrderRow>('select name, balance from orders');
    return {
      database: 'PostgreSQL',
      log: log.rows.map((row) => ({
        ...(row as unknown as StoredOrders['log'][number]),
        position: number(row.position),
        token: number(row.token),
        balance: row.balance === null ? null : number(row.balance),
      })),
      balances: new Map(orders.rows.map(({ name, balance }) => [name, number(balance)])),
    };
  });
}

async function withClient<T>(url: string, work: (client: pg.Client) => Promise<T>): Promise<T> {
  const client = new pg.Client({ connectionString: url });
  await client.connect();
  try {
    return await work(client);
  } finally {
    await client.end();
  }
}
