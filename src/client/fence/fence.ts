/**
 * Fences in a SQL database (docs/coordinate/locks.md). The table `kvorum_fence` holds the newest
 * fencing token of each lock and shard. A transaction of an earlier holder is refused.
 */
import { invalid, invalidOption, KvorumError } from '../../errors.ts';
import { connectionOfOrm } from './orm-connection.ts';
import { hasMethod, isInTransaction, isPostgres3, isSqlite, isUnknownSql } from './sql-drivers.ts';
import type { PostgresDatabase, SqliteDatabase } from './sql-drivers.ts';

/**
 * Holder of a fencing token: a shard, a lock or a term as leader. Pass the handle itself, not a
 * copy of its token: `guard()` then refuses a holder whose lease has ended before the database is
 * asked.
 */
export type TokenHolder = (
  | { readonly space: string; readonly number: number }
  | { readonly name: string; readonly space?: never }
) & {
  readonly token: number;
  /** Prefix of the client (`Client.scoped`). The same name in another scope has its own fence. */
  readonly scope?: string;
  guard?(): void;
};

/** A client or transaction of Prisma, Kysely, Knex, Drizzle or Sequelize, on PostgreSQL. */
export type OrmDatabase =
  | { readonly $queryRawUnsafe: unknown }
  | { readonly selectFrom: unknown }
  | { readonly queryBuilder: unknown }
  | { readonly selectDistinctOn: unknown }
  | { readonly getDialect: unknown };

/** Value of the column `shard` for a lock. The column `space` contains the name of the lock. */
const LOCK = -1;

/**
 * Statements of `claimFence` and `checkFence`. Their parameters are space, shard and token; for a
 * lock its name, -1 and its token. A statement that returns no row has refused the token.
 *
 * On PostgreSQL, both functions add a timeout and advisory locks if the database permits that.
 * Without these, a busy or paused holder can delay the claim of its successor without a limit.
 */
export const FENCE_SQL = {
  /** For a migration. */
  table: `create table if not exists kvorum_fence (
  space text not null, shard int not null, token bigint not null, primary key (space, shard))`,
  postgres: {
    claim: `insert into kvorum_fence (space, shard, token) values ($1, $2, $3)
  on conflict (space, shard) do update set token = excluded.token where kvorum_fence.token <= excluded.token
  returning token`,
    // The transaction of a paused holder would block the next claim for ever. The first timeout
    // ends it while the server waits for a statement, the second while the server sends a result.
    check: `select set_config('idle_in_transaction_session_timeout', '5000', true),
    set_config('tcp_user_timeout', '5000', true)
  from kvorum_fence where space = $1 and shard = $2 and token = $3 for share`,
  },
  sqlite: {
    claim: `insert into kvorum_fence (space, shard, token) values (?, ?, ?)
  on conflict (space, shard) do update set token = excluded.token where kvorum_fence.token <= excluded.token
  returning token`,
    check: 'select token from kvorum_fence where space = ? and shard = ? and token = ?',
  },
} as const;

const HASH = "hashtextextended('kvorum ' || space, shard)";

/** These locks exclude nobody. They show a claim whose session this is (postgres-claim.ts). */
export const marksOf = (token: string): string => `pg_try_advisory_xact_lock_shared(~${HASH}),
    pg_try_advisory_xact_lock_shared(${HASH} # ${token})`;

/**
 * Key of the advisory lock with which a claim keeps new checks out (postgres-claim.ts). The type of
 * `row` tells the tables of different schemas apart. The key XOR the hash is negative, so no claim
 * takes the gate for the mark of a token.
 */
export const gateOf = (row: string): string => `~${HASH} # pg_typeof(${row})::bigint`;

/**
 * The server makes the calls in order, and then locks the row. `num_nulls` only combines them,
 * because one column costs less than five, and Prisma cannot read a column of type `void`.
 */
const checkWith = (lock: string): string =>
  FENCE_SQL.postgres.check
    .replace('select ', 'select num_nulls(')
    .replace('\n  from', `,\n    ${marksOf('token')},\n    ${lock}(${gateOf('kvorum_fence')}))\n  from`);

/** The usual check, which waits behind a claim. */
export const GATED_CHECK = checkWith('pg_advisory_xact_lock_shared');
/** The check of a role that may not wait at the gate, or of a transaction that has the row. */
export const MARKED_CHECK = checkWith('pg_try_advisory_xact_lock_shared');
const PERMITTED = `select has_function_privilege('pg_advisory_xact_lock_shared(bigint)', 'execute')::int as gate
  where has_function_privilege('pg_try_advisory_xact_lock_shared(bigint)', 'execute')`;

/**
 * The check that the database permits, by holder or connection. `last`: that of the last claim, or
 * null if the process has found a real server without a claim, and so may ask each connection.
 */
export const CHECKS = { known: new WeakMap<object, string>(), last: FENCE_SQL.postgres.check as string | null };

/** The token with which a holder has claimed its fence, by database. */
export const CLAIMS = new WeakMap<TokenHolder, WeakMap<object, number>>();

export function claimInSqlite(db: SqliteDatabase, holder: TokenHolder): void {
  const values = valuesOf(holder);
  if (isInTransaction(db) === true) throw claimInTransaction();
  if (rowInSqlite(db, FENCE_SQL.sqlite.claim, values) === undefined) throw refusal(holder, newestInSqlite(db, holder));
  noteClaim(db, holder);
}

/**
 * Checks that no newer holder has claimed the fence, and keeps it so until the transaction ends.
 * Call it as the first statement of every transaction, on the connection of the transaction, also
 * when the transaction is repeated. On SQLite, start the transaction with `begin immediate`.
 * On PostgreSQL, `db` may be a transaction of Drizzle, Kysely, Prisma, TypeORM or Knex, and the
 * check waits while the claim of a newer holder does.
 *
 * Throws ERR_LOCK_LOST or ERR_SHARD_LOST if this is not the newest claim: roll back. If the
 * database has lost the claim in a failover, `details.claimed` is null or an older token.
 *
 * @example
 * await connection.query('begin');
 * await checkFence(connection, lock);
 */
export function checkFence(db: SqliteDatabase, holder: TokenHolder): void;
export function checkFence(db: PostgresDatabase | OrmDatabase, holder: TokenHolder): Promise<void>;
export function checkFence(db: object, holder: TokenHolder): void | Promise<void> {
  if (!isSqlite(db)) return checkInPostgres(db, holder);
  const values = valuesOf(holder);
  if (isInTransaction(db) === false) throw checkOutsideTransaction();
  if (rowInSqlite(db, FENCE_SQL.sqlite.check, values) === undefined) throw refusal(holder, newestInSqlite(db, holder));
}

export function connectionOf(db: object): PostgresDatabase {
  // The `query` of Sequelize takes other arguments.
  const isDriver = hasMethod(db, 'unsafe') || (hasMethod(db, 'query') && !hasMethod(db, 'getDialect'));
  return isDriver ? (db as PostgresDatabase) : connectionOfOrm(db);
}

export function noteClaim(db: object, holder: TokenHolder): void {
  CLAIMS.getOrInsert(holder, new WeakMap()).set(db, holder.token);
}

async function checkInPostgres(given: object, holder: TokenHolder): Promise<void> {
  if (isPostgres3(given)) {
    throw invalid(
      'checkFence() cannot protect a transaction of postgres 3, which sends its statements outside of the ' +
        'transaction after a lost connection: use withFence(), or version 4 of the driver',
    );
  }
  const db = connectionOf(given);
  const values = valuesOf(holder);
  handleDisconnect(db);
  let known = CHECKS.known.get(holder) ?? CHECKS.known.get(db);
  if (CHECKS.last === null) known ??= await permittedCheck(db);
  const check = known ?? CHECKS.last ?? FENCE_SQL.postgres.check;
  const result = await send(db, check, values);
  const row = rowOf(result);
  // Checked after the query: a `begin` that the caller did not await has taken effect by now.
  if (isInTransaction(db) === false) throw checkOutsideTransaction();
  if (row === undefined) throw refusal(holder, await newestInPostgres(db, holder));
  if (known !== undefined || check !== FENCE_SQL.postgres.check) return;
  // A mock lacks this column, whose name may be in camel case. Or it is an object literal, and
  // unlike an adapter gives no result of `pg`, which Sequelize passes on after the rows.
  const hasColumn = Object.keys(row as object).some((name) => /^set_?config$/iu.test(name));
  const isLiteral = db === given && Object.getPrototypeOf(db) === Object.prototype;
  if (!hasColumn || (isLiteral && ![result].flat().some((part) => hasMethod(part, 'addFields')))) return;
  if ((await permittedCheck(db)) === check) return;
  // Another process has claimed. Later checks ask first, because the plain check passes the gate.
  if (CHECKS.last === check) CHECKS.last = null;
  // This transaction has the row, for which a claim may wait while it holds the gate.
  await rowInPostgres(db, MARKED_CHECK, values);
}

/** Asks the server, because a refused statement would abort the caller's transaction. */
async function permittedCheck(db: PostgresDatabase): Promise<string> {
  const unlessUnknown = (error: Error): unknown => (isUnknownSql(error) ? undefined : Promise.reject(error));
  const row = (await rowInPostgres(db, PERMITTED, []).catch(unlessUnknown)) as { readonly gate: unknown } | undefined;
  let check: string = FENCE_SQL.postgres.check;
  if (row !== undefined) check = Number(row.gate) === 1 ? GATED_CHECK : MARKED_CHECK;
  CHECKS.known.set(db, check);
  return check;
}

/**
 * The server may close the connection, even while the check waits. `pg` emits that as an error,
 * which ends the process if nobody listens. With a listener, a statement fails instead.
 */
function handleDisconnect(db: object): void {
  const emitter = db as { listenerCount?(event: string): number; on(event: string, listener: () => void): unknown };
  if (emitter.listenerCount?.('error') === 0) emitter.on('error', () => undefined);
}

/** Throws if the handle knows that its time is over. */
export function valuesOf(holder: TokenHolder): [string, number, number] {
  holder.guard?.();
  const { token } = holder;
  if (!Number.isSafeInteger(token)) {
    throw invalid(`the fencing token must be an integer, not ${String(token)}`);
  }
  return [...keyOf(holder), token];
}

function keyOf(holder: TokenHolder): [string, number] {
  const { scope = '' } = holder;
  return holder.space === undefined ? [scope + holder.name, LOCK] : [scope + holder.space, holder.number];
}

export async function rowInPostgres(db: PostgresDatabase, text: string, values: unknown[]): Promise<unknown> {
  return rowOf(await send(db, text, values));
}

function send(db: PostgresDatabase, text: string, values: unknown[]): PromiseLike<unknown> {
  return 'unsafe' in db ? db.unsafe(text, values as never[]) : db.query(text, values);
}

function rowOf(result: unknown): unknown {
  // Sequelize resolves with `[rows, metadata]`.
  const isPair = Array.isArray(result) && result.length === 2 && Array.isArray(result[0]);
  return onlyRow(isPair ? result[0] : ((result as { readonly rows?: unknown } | null)?.rows ?? result));
}

function rowInSqlite(db: SqliteDatabase, text: string, values: unknown[]): unknown {
  const statement = db.prepare(text);
  return onlyRow(hasMethod(statement, 'all') ? statement.all(...values) : statement);
}

/** Returns undefined for no row. Throws for any other shape, which could hide a refusal. */
function onlyRow(rows: unknown): unknown {
  if (Array.isArray(rows)) {
    const [row] = rows as unknown[];
    const wrapsRows = Array.isArray(row) ? row.length === 0 : Object.values(row ?? {}).some(Array.isArray);
    if (rows.length === 0 || (rows.length === 1 && Boolean(row) && !wrapsRows)) return row;
  }
  const shape = Array.isArray(rows)
    ? `a list of ${rows.length} other things`
    : (rows?.constructor?.name ?? typeof rows);
  throw invalidOption(
    'db',
    `must give a list of at most one row, on SQLite without a promise or callback, but gave ${shape}. ` +
      'A mock must give one row for kvorum_fence',
  );
}

function newestInSqlite(db: SqliteDatabase, holder: TokenHolder): unknown {
  return rowInSqlite(db, 'select token from kvorum_fence where space = ? and shard = ?', keyOf(holder));
}

export function newestInPostgres(db: PostgresDatabase, holder: TokenHolder): Promise<unknown> {
  return rowInPostgres(db, 'select token from kvorum_fence where space = $1 and shard = $2', keyOf(holder));
}

export function nameOf(holder: TokenHolder): string {
  if (holder.space === undefined) return `lock ${JSON.stringify(holder.name)}`;
  return `shard ${holder.number} of ${JSON.stringify(holder.space)}`;
}

/** `row`: that of the newest claim, if there is one. PostgreSQL drivers give a bigint as text. */
export function refusal(holder: TokenHolder, row: unknown): KvorumError {
  const { token } = holder;
  const claimed = row === undefined ? null : Number((row as { readonly token: unknown }).token);
  const what = nameOf(holder);
  const code = holder.space === undefined ? 'ERR_LOCK_LOST' : 'ERR_SHARD_LOST';
  const reason =
    claimed !== null && claimed > token
      ? `${what} was lost: token ${claimed} has claimed its fence, this is token ${token}. ` +
        'If this happens to every holder, the database is a copy from another cluster: empty its table kvorum_fence'
      : `the database has no claim of ${what} with token ${token}: call claimFence() after acquiring; ` +
        'if that was done, the database has lost the claim: release and acquire again';
  return new KvorumError(code, reason, { details: { token, claimed } });
}

export function claimInTransaction(): KvorumError {
  return invalid(
    'claimFence() needs a connection without an open transaction: the claim must be committed before the first read',
  );
}

function checkOutsideTransaction(): KvorumError {
  return invalid('checkFence() needs the connection of an open transaction, not a pool: call it after `begin`');
}
