/**
 * The database of a service notes that the service runs on cells. Its outbox and fences then have
 * other names, so an instance on one cluster would work beside the instances on cells.
 */
import { KvorumError } from '../../errors.ts';
import type { Sql } from '../database/types.ts';
import type { KitContext } from '../types.ts';
import { nameInCell } from './cell-place.ts';
import { FENCE_SCOPE } from './cell-shard.ts';

/** Rows of the outbox that the cluster lacks. $1: the service, $2: the published position. */
const UNPUBLISHED = 'service = $1 and (position <= 0 or position > $2)';
/** Starts that wait for room: see held-starts.ts. */
const HELD = "service = '' and topic = $1";

/**
 * Value of the column `service` in the row of kit_position that has the number of cells. The number
 * is negative if the service has left a set of cells. Producers of that set may still add rows.
 */
export function layoutName(service: string): string {
  return `${service}#cells`;
}

/** Returns the number of cells that the database has noted, with its sign; 1 without a note. */
export async function storedLayout(sql: Sql, service: string): Promise<number> {
  const { rows } = await sql.query<{ readonly position: unknown }>(
    'select position from kit_position where service = $1',
    [layoutName(service)],
  );
  return Number(rows[0]?.position ?? 1);
}

/**
 * Resolves with false if the database has yet to move to the cells. Rejects with ERR_CONFIG if it
 * belongs to other cells than those of the instance, or if the instance has one cluster.
 */
export async function checkDatabaseLayout({ cell, database, service }: KitContext): Promise<boolean> {
  if (database === null) return true;
  const stored = Math.abs(await storedLayout(database, service));
  const count = cell?.count ?? 1;
  if (stored === count || stored === 1) return stored === count;
  const message =
    `the database of ${service} belongs to ${stored} cells, but this instance has ` +
    `${count === 1 ? 'one cluster' : `${count} cells`}: pass those cells in the option \`cluster\`, or change ` +
    'their number with `kvorum cells move`';
  throw new KvorumError('ERR_CONFIG', message, { details: { option: 'cluster' } });
}

/** Whether the service has used the database with one cluster. */
export async function hasClusterRows(sql: Sql, service: string): Promise<boolean> {
  const { rowCount } = await sql.query(
    `select 1 where exists (select 1 from kvorum_fence where space = $1 and shard >= 0)
  or exists (select 1 from kit_outbox where service = $1) or exists (select 1 from kit_position where service = $1)`,
    [service],
  );
  return rowCount > 0;
}

/** Counts the events, starts and messages that the single cluster has not got. */
export async function countUnpublished(sql: Sql, service: string, published: number): Promise<number> {
  const { rows } = await sql.query<{ readonly count: unknown }>(
    `select count(*) as count from kit_outbox where (${UNPUBLISHED}) or (${HELD})`,
    [service, published],
  );
  return Number(rows[0]!.count);
}

/**
 * Notes the number of cells, and gives the rows after `published` to the relays of the cells.
 * Closes the fences of the single cluster, so that none of its owners commits again.
 */
export async function moveDatabase({ cell, database, service }: KitContext, published: number): Promise<void> {
  const { count } = cell!;
  await database?.transaction(async (sql) => {
    const { rowCount } = await sql.query(
      `insert into kit_position (service, topic, shard, position) values ($1, '', 0, $2)
  on conflict (service, topic, shard) do update set position = kit_position.position * excluded.position
  where abs(kit_position.position) = 1`,
      [layoutName(service), count],
    );
    // Another instance was first.
    if (rowCount === 0) return;
    // Tokens of an earlier set may be above those of these cells.
    await sql.query('delete from kvorum_fence where space = $1', [FENCE_SCOPE + service]);
    await sql.query('update kvorum_fence set token = $2 where space = $1 and shard >= 0', [
      service,
      Number.MAX_SAFE_INTEGER,
    ]);
    for (let index = 0; index < count; index++) {
      const ofCell = `shard % ${count} = ${index}`;
      const name = nameInCell(service, { index, count });
      // An earlier set of as many cells has published these rows.
      await sql.query('delete from kit_outbox where service = $1 and position > 0', [name]);
      await sql.query('delete from kit_position where service = $1', [name]);
      await sql.query(`update kit_outbox set service = $3, position = 0 where ${UNPUBLISHED} and ${ofCell}`, [
        service,
        published,
        name,
      ]);
      await sql.query(`update kit_outbox set topic = $2 where ${HELD} and ${ofCell}`, [service, name]);
    }
  });
}
