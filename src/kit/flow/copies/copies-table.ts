/**
 * Table kit_journals: the copies of the journals of open runs, a row for each key. A row has the
 * number of the stamp under which it was written, so late and repeated statements change nothing.
 *
 * A commit is added only to a copy that has the commit before it. So a database that loses its last
 * commits has an older state of a journal, and never one with a hole.
 */
import type { Database, Sql } from '../../database/types.ts';
import { shardOf } from '../../keys.ts';
import { takenKey } from '../../tx/done.ts';
import { executeForRows, type Row, type RowStatement } from '../record/row-statements.ts';
import type { RunName } from '../stored/records.ts';
import type { CopiedCommit, Parts, VersionStamp } from '../stored/version-stamp.ts';

/** Changes to the copies of one id. */
export interface CopyChange extends RunName {
  /** Null if the change writes no row. */
  readonly written: CopiedCommit | null;
  /** Copies to delete. */
  readonly dropped: readonly string[];
  /** Ids of messages that no later round or run may get again. */
  readonly taken: readonly string[];
}

export interface StoredCopy extends RunName, VersionStamp {
  /** Number of the entries of the journal. */
  readonly entries: number;
}

const WRITE: RowStatement = {
  columns: ['int', 'text', 'text', 'text', 'text', 'bigint', 'text', 'text', 'bigint'],
  text: (rows) => `insert into kit_journals (service, shard, flow, id, copy, part, number, value)
  select $1, c1, c2, c3, c4, c5, c6, c7 from ${rows} where c9 = 0 or c9 <= (select number from kit_journals
    where service = $1 and shard = c1 and flow = c2 and id = c3 and copy = c4 and part = c8)
  on conflict (service, shard, flow, id, copy, part)
  do update set number = excluded.number, value = excluded.value where kit_journals.number <= excluded.number`,
};
const DROP: RowStatement = {
  columns: ['int', 'text', 'text', 'text'],
  text: (rows) =>
    `delete from kit_journals where service = $1 and (shard, flow, id, copy) in (select c1, c2, c3, c4 from ${rows})`,
};
const MARK: RowStatement = {
  columns: ['text', 'bigint'],
  text: (rows) =>
    `insert into kit_done (service, key, at) select $1, c1, c2 from ${rows} where true on conflict do nothing`,
};
const DROP_ENDED: RowStatement = {
  columns: ['int', 'text', 'text', 'bigint'],
  text: (rows) => `delete from kit_journals where service = $1 and (shard, flow, id, copy) in (
  select shard, flow, id, copy from ${rows} cross join kit_journals
  where service = $1 and shard = c1 and flow = c2 and id = c3
  group by shard, flow, id, copy having max(number) <= max(c4))`,
};

/**
 * Makes the changes in one commit, which waits for the disk. `at`: time of the marks of taken
 * messages. Resolves with false if a row was left out.
 */
export async function changeCopies(
  database: Database,
  sql: Sql,
  service: string,
  changes: readonly CopyChange[],
  at: number,
): Promise<boolean> {
  const [writes, drops, marks]: [Row[], Row[], Row[]] = [[], [], []];
  for (const change of changes) {
    const { written, dropped, taken } = change;
    const key = keyOf(change);
    const after = [written?.after?.part ?? '', written?.after?.number ?? 0];
    for (const [part, value] of written?.parts ?? [])
      writes.push([...key, written!.stamp.copy, part, written!.stamp.number, value, ...after]);
    for (const copy of dropped) drops.push([...key, copy]);
    for (const id of taken) marks.push([takenKey(service, change, id).key, at]);
  }
  const count = await executeForRows(database, sql, service, [
    [WRITE, writes],
    [DROP, drops],
    [MARK, marks],
  ]);
  return count === writes.length;
}

/** Deletes the copies that these runs have left. `number`: at least that of their last stamps. */
export async function dropEnded(
  database: Database,
  service: string,
  runs: readonly (RunName & { readonly number: number })[],
): Promise<void> {
  await executeForRows(database, database, service, [[DROP_ENDED, runs.map((run) => [...keyOf(run), run.number])]]);
}

export async function hasCopies(sql: Sql, service: string): Promise<boolean> {
  return (await sql.query('select 1 from kit_journals where service = $1 limit 1', [service])).rows.length > 0;
}

/** Returns the copies of a shard or of an id, the newest first. */
export async function selectCopies(sql: Sql, service: string, of: number | RunName): Promise<readonly StoredCopy[]> {
  const isShard = typeof of === 'number';
  const { rows } = await sql.query<
    Record<'flow' | 'id' | 'copy', string> & Record<'newest' | 'entries', number | string>
  >(
    `select flow, id, copy, max(number) as newest, count(case when part like 's/%' then 1 end) as entries
  from kit_journals where service = $1 and shard = $2${isShard ? '' : ' and flow = $3 and id = $4'}
  group by flow, id, copy order by newest desc, flow, id`,
    [service, ...(isShard ? [of] : keyOf(of))],
  );
  return rows.map(({ flow, id, copy, newest, entries }) => ({
    flow: unescaped(flow),
    id: unescaped(id),
    copy,
    number: Number(newest),
    entries: Number(entries),
  }));
}

export async function selectParts(sql: Sql, service: string, stored: StoredCopy): Promise<Parts> {
  const { rows } = await sql.query<Record<'part' | 'value', string>>(
    `select part, value from kit_journals where service = $1 and shard = $2 and flow = $3 and id = $4 and copy = $5
  order by number, part`,
    [service, ...keyOf(stored), stored.copy],
  );
  return new Map(rows.map(({ part, value }) => [part, value]));
}

/** PostgreSQL has no NUL in a text, so names have the escapes of JSON. */
function keyOf({ flow, id }: RunName): Row {
  return [shardOf(id), JSON.stringify(flow).slice(1, -1), JSON.stringify(id).slice(1, -1)];
}

function unescaped(text: string): string {
  return JSON.parse(`"${text}"`) as string;
}
