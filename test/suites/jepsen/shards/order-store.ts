/**
 * Database of the order service: orders with a balance, and a log of all writes and claims.
 *
 * A trigger logs each claim of a fence while the claim holds the lock of the fence. A write takes
 * its position in the log after the check of the fence. So if the fence works, the positions of a
 * shard are in the order of its owners.
 */
import { FENCE_SQL, type TokenHolder } from '../../../../src/client/index.ts';
import type { LogRow } from './records.ts';

export type ShardHolder = Extract<TokenHolder, { readonly number: number }>;

export interface OrderWrite {
  readonly name: string;
  readonly amount: number;
  readonly balance: number;
  /** Id of the call that asked for the write, if any. */
  readonly call: string | null;
}

export interface OrderStore {
  claim(holder: ShardHolder): Promise<void>;
  /** Balances of the orders of a shard, by name. */
  load(shard: number): Promise<ReadonlyMap<string, number>>;
  /** Balance after every write under way has ended. */
  reload(name: string): Promise<number>;
  /** One transaction. Rejects UncertainWrite if the write may have been committed. */
  write(holder: ShardHolder, write: OrderWrite): Promise<void>;
}

export interface OrderStoreOptions {
  /** Name of the worker process. */
  readonly worker: string;
  /** False is a seeded defect: transactions do not check the fence. */
  readonly isFenced: boolean;
}

/** With PostgreSQL, SQLite has a quarter of the shards: it takes one write at a time. */
export function isInSqlite(shard: number): boolean {
  return shard % 4 === 0;
}

/** All that is in a database at the end of a run. */
export interface StoredOrders {
  readonly database: string;
  /** In the order of their positions. */
  readonly log: readonly LogRow[];
  readonly balances: ReadonlyMap<string, number>;
}

/** The connection broke during the commit. */
export class UncertainWrite extends Error {
  override readonly name = 'UncertainWrite';
}

export const ORDER_TABLES = `
${FENCE_SQL.table};
create table orders (name text primary key, shard int not null, balance bigint not null);
create index orders_of_shard on orders (shard);
`;
export const LOG_COLUMNS =
  'shard int not null, token bigint not null, worker text, name text, amount int, balance bigint, call text';
export const LOG_CLAIM = 'insert into log (shard, token) values (new.shard, new.token);';
/** A log without a unique index on `call`: a call with two effects has to show as two rows. */
export const LOG_WRITE = 'insert into log (shard, token, worker, name, amount, balance, call) values';
export const READ_LOG = 'select position, shard, token, worker, name, amount, balance, call from log order by position';

/** Values of `LOG_WRITE`. */
export function logValues(
  worker: string,
  { number, token }: ShardHolder,
  { name, amount, balance, call }: OrderWrite,
): [number, number, string, string, number, number, string | null] {
  return [number, token, worker, name, amount, balance, call];
}
