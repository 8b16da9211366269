/**
 * Table kit_journals: the copies of the journals of open runs, a row for each key. A row has the
 * number of the stamp under which it was written, so late and repeated statements change nothing.
 */
import type { Database, Sql } from '../../database/types.ts';
import { shardOf } from '../../keys.ts';
import { takenKey } from '../../tx/done.ts';
import type { RunName } from '../record/describe-run.ts';
import type { Stamp } from './stamp.ts';

/** Key below that of the run → value. */
export type Parts = ReadonlyMap<string, string>;

/** Changes to the copies of one id. */
export interface CopyChange extends RunName {
  /** Null if the change writes no row. */
  readonly written: { readonly stamp: Stamp; readonly parts: Parts } | null;
  /** Copies to delete. */
  readonly dropped: readonly string[];
  /** Ids of messages that no later round or run may get again. */
  readonly taken: readonly string[];
}

export interface StoredCopy extends RunName, Stamp {
  /** Number of the entries of the journal. */
  readonly entries: number;
}

type Row = readonly (string | number)[];

/** One of the changes of a commit. `columns`: types of PostgreSQL. */
interface Statement {
  readonly columns: readonly string[];
  /** `rows` is a query with the columns c1, c2 and so on. `$1` is the service. */
  readonly text: (rows: string) => string;
}

const WRITE: Statement = {
  columns: ['int', 'text', 'text', 'text', 'text', 'bigint', 'text'],
  text: (rows) => `insert into kit_journals (service, shard, flow, id, copy, part, number, value)
  select $1, c1, c2, c3, c4, c5, c6, c7 from ${rows} where true on conflict (service, shard, flow, id, copy, part)
  do update set number = excluded.number, value = excluded.value where kit_journals.number < excluded.number`,
};
const DROP: Statement = {
  columns: ['int', 'text', 'text', 'text'],
  text: (rows) =>
    `delete from kit_journals where service = $1 and (shard, flow, id, copy) in (select c1, c2, c3, c4 from ${rows})`,
};
const MARK: Statement = {
  columns: ['text', 'bigint'],
  text: (rows) =>
    `insert into kit_done (service, key, at) select $1, c1, c2 from ${rows} where true on conflict do nothing`,
};
const DROP_ENDED: Statement = {
  columns: ['int', 'text', 'text', 'bigint'],
  text: (rows) => `delete from kit_journals where service = $1 and (shard, flow, id, copy) in (
  select shard, flow, id, copy from ${rows} cross join kit_journals
  where service = $1 and shard = c1 and flow = c2 and id = c3
  group by shard, flow, id, copy having max(number) <= max(c4))`,
};

/** Makes the changes in one commit. `at`: time of the marks of taken messages. */
export async function changeCopies(
  database: Database,
  sql: Sql,
  service: string,
  changes: readonly CopyChange[],
  at: number,
): Promise<void> {
  const [writes, drops, marks]: [Row[], Row[], Row[]] = [[], [], []];
  for (const change of changes) {
    const { written, dropped, taken } = change;
    const key = keyOf(change);
    for (const [part, value] of written?.parts ?? [])
      writes.push([...key, written!.stamp.copy, part, written!.stamp.number, value]);
    for (const copy of dropped) drops.push([...key, copy]);
    for (const id of taken) marks.push([takenKey(service, change, id).key, at]);
  }
  await execute(database, sql, service, [
    [WRITE, writes],
    [DROP, drops],
    [MARK, marks],
  ]);
}

/** Deletes the copies that these runs have left, for example at an instance of an older version. */
export async function dropEnded(
  database: Database,
  service: string,
  runs: readonly (RunName & { readonly endedAt: number })[],
): Promise<void> {
  await execute(database, database, service, [[DROP_ENDED, runs.map((run) => [...keyOf(run), run.endedAt])]]);
}

async function execute(
  database: Database,
  sql: Sql,
  service: string,
  all: readonly (readonly [Statement, readonly Row[]])[],
): Promise<void> {
  const statements = all.filter(([, rows]) => rows.length > 0);
  if (statements.length === 0) return;
  if (database.dialect === 'sqlite') {
    return await database.transaction(async (tx) => {
      for (const [{ columns, text }, rows] of statements) {
        const one = text(`(select ${columns.map((_, i) => `$${i + 2} as c${i + 1}`).join(', ')})`);
        for (const row of rows) await tx.query(one, [service, ...row]);
      }
    });
  }
  const values: unknown[] = [service];
  const texts = statements.map(([{ columns, text }, rows], index) => {
    const arrays = columns.map((type, i) => `$${values.push(rows.map((row) => row[i]))}::${type}[]`);
    return `s${index} as (${text(`unnest(${arrays.join(', ')}) as r (${columns.map((_, i) => `c${i + 1}`).join(', ')})`)})`;
  });
  // A copy must outlast the cluster, not a crash of the database in the same second.
  await sql.query(`with ${texts.join(', ')} select set_config('synchronous_commit', 'off', true)`, values);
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
