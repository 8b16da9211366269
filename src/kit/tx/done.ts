/** Table kit_done: results of transactions by idempotency key. */
import { createHash } from 'node:crypto';

import type { Sql } from '../database/types.ts';
import { OutgoingTransaction } from './outgoing.ts';

/** Longer keys are stored as their hash, since indexes of PostgreSQL are limited to 2,700 bytes. */
const MAX_KEY_BYTES = 512;
/** Keys that one statement looks for. */
const MAX_KEYS = 100;

/**
 * Time of a row that was stored before the instance knew the time of the cluster. The clock of a
 * machine that has just booted may be months behind. The cleaner dates the row.
 */
export const UNDATED = Number.MAX_SAFE_INTEGER;

/**
 * Kind of a key: of a request, of a step, or of an event in the cluster's outbox. Keys that clients
 * choose must not meet the others. `settled` marks a step whose row has the result of an operator.
 * `taken` marks a message that a past round or run has got. `ended` is the tombstone of a row of
 * kit_runs. `request` has the hash of `once.request`. For `pulse`, see database-losses.ts.
 */
export type DoneKind = 'tx' | 'request' | 'run' | 'outbox' | 'settled' | 'taken' | 'ended' | 'pulse';

export interface DoneKey {
  readonly service: string;
  readonly key: string;
}

export function doneKey(service: string, kind: DoneKind, key: string): DoneKey {
  const isLong = Buffer.byteLength(key) > MAX_KEY_BYTES;
  const stored = isLong ? `#${createHash('sha256').update(key).digest('base64url')}` : `:${key}`;
  return { service, key: kind + stored };
}

interface RunId {
  readonly flow: string;
  readonly id: string;
}

export function takenKey(service: string, { flow, id }: RunId, message: string): DoneKey {
  return doneKey(service, 'taken', JSON.stringify([flow, id, message]));
}

/** Returns the messages that have a mark. `message`: the id of one. */
export async function takenAmong<Message extends RunId & { readonly message: string }>(
  sql: Sql,
  service: string,
  messages: readonly Message[],
): Promise<readonly Message[]> {
  const keys = messages.map((each) => takenKey(service, each, each.message).key);
  const found = await storedAmong(sql, service, keys);
  return messages.filter((_, i) => found.has(keys[i]!));
}

/** Returns the keys that have a row. */
export async function storedAmong(sql: Sql, service: string, keys: readonly string[]): Promise<ReadonlySet<string>> {
  const found = new Set<string>();
  for (let first = 0; first < keys.length; first += MAX_KEYS) {
    const page = keys.slice(first, first + MAX_KEYS);
    const { rows } = await sql.query<{ readonly key: string }>(
      `select key from kit_done where service = $1 and key in (${page.map((_, i) => `$${i + 2}`).join(', ')})`,
      [service, ...page],
    );
    for (const { key } of rows) found.add(key);
  }
  return found;
}

/**
 * Inserts the row of a key, which waits for an open transaction with the same key. Returns null if
 * the key is new, and otherwise the stored result: undefined or a JSON value.
 */
export async function insertDone(
  tx: Sql,
  { service, key }: DoneKey,
  at: number,
): Promise<{ readonly result: unknown } | null> {
  const sql = OutgoingTransaction.ownSql(tx);
  const { rowCount } = await sql.query(
    'insert into kit_done (service, key, at) values ($1, $2, $3) on conflict do nothing',
    [service, key, at],
  );
  if (rowCount === 1) return null;
  const { rows } = await sql.query<{ readonly result: string | null }>(
    'select result from kit_done where service = $1 and key = $2',
    [service, key],
  );
  const text = rows[0]?.result ?? null;
  return { result: text === null ? undefined : (JSON.parse(text) as unknown) };
}

/** Returns the row of a committed transaction, or null. Unlike a select, waits for an open one. */
export async function findDone(tx: Sql, done: DoneKey): Promise<{ readonly result: unknown } | null> {
  const sql = OutgoingTransaction.ownSql(tx);
  const row = await insertDone(sql, done, UNDATED);
  if (row === null) await sql.query('delete from kit_done where service = $1 and key = $2', [done.service, done.key]);
  return row;
}

/** Whether a transaction with this key was committed. See `findDone`. */
export async function isDone(sql: Sql, done: DoneKey): Promise<boolean> {
  return (await findDone(sql, done)) !== null;
}

/** Stores the result, as JSON, in the transaction that has inserted the row. */
export async function storeResult(sql: Sql, { service, key }: DoneKey, result: string): Promise<void> {
  await sql.query('update kit_done set result = $3 where service = $1 and key = $2', [service, key, result]);
}

/** Gives a time to up to `limit` rows that have none. Returns their number. */
export async function dateDone(sql: Sql, service: string, now: number, limit: number): Promise<number> {
  const { rowCount } = await sql.query(
    `update kit_done set at = $2 where service = $1 and key in (
  select key from kit_done where service = $1 and at = $3 limit $4)`,
    [service, now, UNDATED, limit],
  );
  return rowCount;
}

/** Deletes up to `limit` rows that were stored before a time. Returns their number. */
export async function deleteDone(sql: Sql, service: string, before: number, limit: number): Promise<number> {
  const { rowCount } = await sql.query(
    `delete from kit_done where service = $1 and key in (
  select key from kit_done where service = $1 and at < $2 order by at limit $3)`,
    [service, before, limit],
  );
  return rowCount;
}
