/**
 * Table kit_runs: one row for each finished run of a service, and later its tombstone. The table
 * kit_run_tags has a row for each tag of such a run.
 */
import { createHash } from 'node:crypto';

import type { Database, Sql } from '../../database/types.ts';
import { sortable } from '../../keys.ts';
import { doneKey, storedAmong } from '../../tx/done.ts';
import type { CallingRun, FinishedRun, ParentLink, RunName, RunWrite } from '../stored/records.ts';
import { termOf } from '../stored/run-labels.ts';
import { positionOf } from './run-pages.ts';
import { describeFinishedRun, labelsOf } from './describe-run.ts';
import { executeForRows, textForRow, textForRows, type Row, type RowStatement } from './row-statements.ts';
import type { RunDescription, RunState, StepDescription } from '../stored/run-description.ts';
import { undoneStepsOf } from './undo-progress.ts';

export interface RunRow extends RunName {
  /** Revision at which the run was started. An id that runs again gets another row. */
  readonly revision: number;
  /** Fencing token of the owner. See `ON_CONFLICT`. */
  readonly token: number;
  readonly record: FinishedRun;
  /** See `originOf`. Absent in the deferred rows of older versions. */
  readonly origin?: string | undefined;
  /** See `RunRecord`. */
  readonly caller?: CallingRun | undefined;
  /** Number of the last stamp of the run. */
  readonly stamp?: number | undefined;
}

/** Fields of a run's record that its description lacks. */
interface RecordDetails extends Pick<
  FinishedRun,
  'run' | 'lost' | 'messageIds' | 'isResultDeleted' | 'lastWrite' | 'parent' | 'isIrreversible'
> {
  readonly origin?: string | undefined;
  /** See `FinishedRun`. */
  readonly askedVersion?: number | undefined;
  /** The result is null, and not undefined. */
  readonly isResultNull?: true;
  readonly stamp?: number | undefined;
  /** Parent of the run, or else `RunRecord.caller`. */
  readonly caller?: CallingRun | undefined;
  /** Only in a tombstone: the highest number of results that the last round may have had. */
  readonly results?: number;
}

export interface EndedRow {
  readonly revision: number;
  readonly description: RunDescription;
  /** Absent if an older version has stored the row. */
  readonly record: RecordDetails | undefined;
}

/** Row of a run whose steps have written with `service.transact`. */
export interface WrittenRow extends RunName {
  readonly run: string;
  readonly origin: string;
  readonly parent: ParentLink | undefined;
  readonly startedAt: number;
  /** Number of the last stamp of the run. */
  readonly stamp: number;
  readonly lastWrite: RunWrite;
}

/** PostgreSQL's drivers give a bigint as text. */
interface StoredRow {
  readonly revision: number | string;
  readonly state: RunState;
  readonly started_at: number | string | null;
  readonly ended_at: number | string;
  readonly input: string | null;
  readonly result: string | null;
  readonly error: string | null;
  readonly steps: string;
  readonly version: string | null;
  readonly trace: string | null;
  readonly details: string;
}

type RowDetails = Partial<
  Pick<
    RunDescription,
    | 'isInputShortened'
    | 'omittedSteps'
    | 'undoneSteps'
    | 'unusedSteps'
    | 'unreadMessages'
    | 'lastingSteps'
    | 'repairs'
    | 'parent'
    | 'tags'
    | 'progress'
  >
> & { readonly record?: RecordDetails };

const KEY = ['service', 'flow', 'id', 'revision'];
const VALUES = [
  'token',
  'state',
  'started_at',
  'ended_at',
  'input',
  'result',
  'error',
  'steps',
  'version',
  'trace',
  'details',
];
const COLUMNS = [...KEY, ...VALUES];
/**
 * A late statement of an earlier owner must not replace the row. A later owner stores a row only if
 * it has found none: see recorded-end.ts.
 */
const ON_CONFLICT = `on conflict (${KEY.join(', ')})
  do update set ${VALUES.map((column) => `${column} = excluded.${column}`).join(', ')}
  where (kit_runs.token, kit_runs.ended_at) <= (excluded.token, excluded.ended_at)`;
const INSERT_ONE = insertText(1);
const SELECT = `select revision, ${VALUES.join(', ')} from kit_runs where service = $1 and flow = $2 and id = $3`;
/** With `+ 0`, SQLite uses the primary key. With kit_runs_ended_at, it would read all rows. */
const NEWEST = 'order by ended_at + 0 desc, revision desc';
const DELETE: RowStatement = {
  columns: ['text', 'text', 'bigint'],
  text: (rows) =>
    `delete from kit_runs where service = $1 and (flow, id, revision) in (select c1, c2, c3 from ${rows})`,
};
const INSERT_TAGS: RowStatement = {
  columns: ['text', 'text', 'bigint'],
  text: (
    rows,
  ) => `insert into kit_run_tags (service, tag, position, ended_at) select $1, c1, c2, c3 from ${rows} where true
  on conflict (service, tag, position) do update set ended_at = excluded.ended_at
  where kit_run_tags.ended_at < excluded.ended_at`,
};
const BURY: RowStatement = {
  columns: ['text', 'text', 'bigint'],
  text: (rows) =>
    `insert into kit_done (service, key, result, at) select $1, c1, c2, c3 from ${rows} where true on conflict do nothing`,
};
/** Takes the place of the error in a tombstone. */
const DELETED_ERROR = { name: 'Error', message: 'the run has failed, and its error was deleted after keepRuns' };

/** Values of the fields that a row leaves out. */
const EMPTY_STEP = {
  startedAt: null,
  endedAt: null,
  attempts: 0,
  result: null,
  isResultShortened: false,
  error: null,
  due: null,
  undo: null,
} as const;

/** Limits the wait for a lock of PostgreSQL, at the price of three more round trips. */
export function withLockTimeout<T>(
  database: Database,
  ms: number | undefined,
  work: (sql: Sql) => Promise<T>,
): Promise<T> {
  if (ms === undefined || database.dialect !== 'postgres') return work(database);
  return database.transaction((sql) => sql.query(`set local lock_timeout = ${ms}`).then(() => work(sql)));
}

/** Stores rows in one commit. A repetition has no further effect. */
export async function insertRuns(
  database: Database,
  service: string,
  rows: readonly RunRow[],
  lockTimeoutMs?: number,
): Promise<void> {
  // PostgreSQL refuses a statement that changes a row twice.
  const unique = new Map(rows.map((row) => [JSON.stringify([row.flow, row.id, row.revision]), row]));
  const values = [...unique.values()].map((row) => valuesOf(service, row));
  const tags = tagRows([...unique.values()]);
  if (database.dialect === 'postgres') {
    const all = values.flat();
    const first = tags.length === 0 ? '' : `with tags as (${textForRows(INSERT_TAGS, tags, all)}) `;
    await withLockTimeout(database, lockTimeoutMs, (sql) => sql.query(first + insertText(values.length), all));
    return;
  }
  // One prepared statement, and a commit that other transactions share.
  await database.transaction(async (sql) => {
    for (const each of values) await sql.query(INSERT_ONE, each);
    for (const each of tags) await sql.query(textForRow(INSERT_TAGS), [withoutNul(service), ...each]);
  });
}

/** Returns the rows for kit_run_tags, each key once. */
function tagRows(rows: readonly RunRow[]): readonly Row[] {
  const all = rows.flatMap(({ flow, id, record: { tags = {}, started = null, at } }) =>
    Object.entries(tags).map((tag) => [withoutNul(termOf(...tag)), positionOf({ flow, id, startedAt: started }), at]),
  );
  return [...new Map(all.map((row) => [`${row[1]} ${row[0]}`, row])).values()];
}

/**
 * Deletes up to `limit` tags of runs that have ended before a time, and resolves with their number.
 * It does not follow the rows of kit_runs, since an instance of 0.10.0 deletes those alone.
 */
export async function deleteOldTags(sql: Sql, service: string, before: number, limit: number): Promise<number> {
  const { rowCount } = await sql.query(
    `delete from kit_run_tags where service = $1 and (tag, position) in
  (select tag, position from kit_run_tags where service = $1 and ended_at < $2 order by ended_at limit $3)`,
    [withoutNul(service), before, limit],
  );
  return rowCount;
}

/** Returns the run of this id that has ended last. Null if it has no row. */
export async function selectRun(sql: Sql, service: string, { flow, id }: RunName): Promise<RunDescription | null> {
  const { rows } = await sql.query<StoredRow>(`${SELECT} ${NEWEST} limit 1`, [service, flow, id].map(withoutNul));
  return rows.length === 0 ? null : endedRow({ flow, id }, rows[0]!).description;
}

/** Returns each row that these ids have: the index of its id in `names`, and its revision. */
export async function selectRevisions(
  sql: Sql,
  dialect: Database['dialect'],
  service: string,
  names: readonly RunName[],
): Promise<readonly (readonly [index: number, revision: number])[]> {
  const rows = await selectOfIds<Pick<StoredRow, 'revision'>>(sql, dialect, service, names, 'revision');
  return rows.map(({ place, revision }) => [Number(place), Number(revision)]);
}

/** Returns the run that has ended last for each of these ids, without input, result and steps. */
export async function selectNewest(
  database: Database,
  service: string,
  names: readonly RunName[],
): Promise<RunDescription[]> {
  const columns = 'revision, state, started_at, ended_at, error, details';
  const rows = await selectOfIds<StoredRow>(database, database.dialect, service, names, columns, NEWEST);
  const newest = new Map(rows.toReversed().map((row) => [Number(row.place), row]));
  return Array.from(newest, ([index, row]) => endedRow(names[index]!, { ...row, steps: '[]' }).description);
}

/** Returns columns of each row that these ids have. `place`: index of its id in `names`. */
async function selectOfIds<Columns>(
  sql: Sql,
  dialect: Database['dialect'],
  service: string,
  names: readonly RunName[],
  columns: string,
  order = '',
): Promise<readonly (Columns & { readonly place: number | string })[]> {
  const wanted = JSON.stringify(names.map(({ flow, id }, index) => [withoutNul(flow), withoutNul(id), index]));
  const ofId = 'kit_runs where service = $1 and kit_runs.flow = (value->>0) and kit_runs.id = (value->>1)';
  // Both forms look each id up in the primary key, whatever the planner knows of the table.
  const from =
    dialect === 'postgres'
      ? `json_array_elements($2::json), lateral (select ${columns} from ${ofId} offset 0) as found`
      : `json_each($2) cross join ${ofId}`;
  const text = `select value->>2 as place, ${columns} from ${from} ${order}`;
  return (await sql.query<Columns & { readonly place: number | string }>(text, [withoutNul(service), wanted])).rows;
}

/** Returns the rows and tombstones of an id, the run that has ended last first. */
export async function selectRows(
  sql: Sql,
  service: string,
  { flow, id }: RunName,
  limit: number,
): Promise<readonly EndedRow[]> {
  const range = [0, Number.MAX_SAFE_INTEGER].map((revision) => tombstoneKey(service, { flow, id }, revision));
  // One statement, since a row may become a tombstone meanwhile.
  const { rows } = await sql.query<StoredRow>(
    `select * from (${SELECT}
  union all select 0, 0, '', null, at, null, null, null, '', null, null, result from kit_done
  where service = $1 and key between $4 and $5) as ends ${NEWEST} limit ${limit}`,
    [...[service, flow, id].map(withoutNul), ...range],
  );
  return rows.map((row) =>
    endedRow({ flow, id }, row.steps === '' ? { ...row, ...(JSON.parse(row.details) as Partial<StoredRow>) } : row),
  );
}

function endedRow({ flow, id }: RunName, row: StoredRow): EndedRow {
  const { record, ...details } = JSON.parse(row.details) as RowDetails;
  const { state, version, trace } = row;
  const [input, result, error] = [row.input, row.result, row.error].map((text): unknown => JSON.parse(text ?? 'null'));
  const steps = (JSON.parse(row.steps) as StepDescription[]).map((step) => ({ ...EMPTY_STEP, ...step }));
  const description = {
    ...describeFinishedRun({ flow, id }, { run: '', at: Number(row.ended_at) }),
    state,
    input,
    result,
    error: error as RunDescription['error'],
    steps,
    version,
    trace,
    startedAt: row.started_at === null ? null : Number(row.started_at),
    ...details,
  };
  // A row of 0.10.0 also counts the undos that were settled by hand.
  const undoneSteps = undoneStepsOf(steps, description.repairs);
  return { revision: Number(row.revision), description: { ...description, undoneSteps }, record };
}

/**
 * Returns up to `limit` rows of runs that have ended before a time, the oldest first. They have no
 * input or error, and `true` in place of a result.
 */
export async function selectOldRows(
  sql: Sql,
  service: string,
  before: number,
  limit: number,
  offset = 0,
): Promise<readonly EndedRow[]> {
  const { rows } = await sql.query<RunName & StoredRow>(
    `select flow, id, revision, state, started_at, ended_at, steps, details,
    case when result is not null then 'true' end as result from kit_runs
  where service = $1 and ended_at < $2 order by ended_at limit $3 offset $4`,
    [withoutNul(service), before, limit, offset],
  );
  return rows.map((row) => endedRow(row, row));
}

/**
 * Returns the rows with a write among the last `limit` runs that have ended since a time, the
 * oldest first. `isComplete`: no more runs have ended since then.
 */
export async function selectWrittenRows(
  sql: Sql,
  service: string,
  since: number,
  limit: number,
): Promise<{ readonly rows: readonly WrittenRow[]; readonly isComplete: boolean }> {
  const range = 'from kit_runs where service = $1 and ended_at > $2';
  const {
    rows: [cut],
  } = await sql.query<Pick<StoredRow, 'ended_at'>>(
    `select ended_at ${range} order by ended_at desc limit 1 offset ${limit}`,
    [withoutNul(service), since],
  );
  const found = await sql.query<RunName & StoredRow>(
    `select flow, id, started_at, ended_at, details ${range} and details like '%"lastWrite":%' order by ended_at`,
    [withoutNul(service), Number(cut?.ended_at ?? since)],
  );
  const rows = found.rows.flatMap(({ flow, id, details, started_at: startedAt, ended_at: endedAt }) => {
    const { record } = JSON.parse(details) as RowDetails;
    if (record?.lastWrite === undefined) return [];
    // A row that copy-again.ts has stored has no stamp.
    const { run, origin = run, parent, lastWrite, stamp = Number(endedAt) } = record;
    return { flow, id, run, origin, parent, lastWrite, stamp, startedAt: Number(startedAt ?? endedAt) };
  });
  return { rows, isComplete: cut === undefined };
}

/** Returns the rows that have no tombstone. */
export async function withoutBuried(sql: Sql, service: string, rows: readonly RunRow[]): Promise<readonly RunRow[]> {
  const keys = rows.map((row) => tombstoneKey(service, row, row.revision));
  const buried = await storedAmong(sql, withoutNul(service), keys);
  return rows.filter((_, i) => !buried.has(keys[i]!));
}

/** Deletes rows, and stores the tombstones of some of them in the same commit. */
export async function deleteRuns(
  database: Database,
  service: string,
  rows: readonly EndedRow[],
  buried: readonly EndedRow[],
): Promise<void> {
  const tombstones = buried.map((row) => [
    tombstoneKey(service, row.description, row.revision),
    JSON.stringify(tombstoneOf(row)),
    row.description.endedAt!,
  ]);
  await executeForRows(database, database, withoutNul(service), [
    [DELETE, rows.map(({ description: { flow, id }, revision }) => [flow, id, revision])],
    [BURY, tombstones],
  ]);
}

/**
 * Has a hash, since an id may be personal data. Letters and digits sort alike in all collations.
 */
function tombstoneKey(service: string, { flow, id }: RunName, revision: number): string {
  const hash = createHash('sha256').update(JSON.stringify([flow, id].map(withoutNul)));
  return doneKey(service, 'ended', `${hash.digest('hex').slice(0, 32)}x${sortable(revision)}`).key;
}

/** Keeps what recorded-end.ts needs to know the run again. */
function tombstoneOf({ revision, description, record }: EndedRow): Partial<StoredRow> {
  const { state, startedAt, steps, omittedSteps } = description;
  const results = steps.filter((step) => step.state !== 'abandoned').length + omittedSteps;
  const hadResult = description.result !== null || record?.isResultNull === true || record?.lost !== undefined;
  // The key of `once` may be personal data.
  const write = record?.lastWrite && { lastWrite: { ...record.lastWrite, once: undefined } };
  const details: RowDetails = {
    isInputShortened: true,
    omittedSteps: steps.length + omittedSteps,
    record: {
      run: record?.run ?? '',
      origin: record?.origin,
      results,
      ...write,
      ...(hadResult && { isResultDeleted: true }),
    },
  };
  const error = state === 'finished' ? null : JSON.stringify(DELETED_ERROR);
  return { revision, state, started_at: startedAt, error, steps: '[]', details: JSON.stringify(details) };
}

/**
 * Tells why a statement would fail again. `table`: its table is missing, or closed to the role.
 * `row`: the database refuses a value. Null for all other errors.
 */
export function refusalOf(error: unknown): 'table' | 'row' | null {
  const { code, errcode } = (error ?? {}) as { readonly code?: unknown; readonly errcode?: unknown };
  // SQLite: an error in the statement; a value that is too large, or violates a constraint.
  if (typeof errcode === 'number') return errcode === 1 ? 'table' : [18, 19].includes(errcode & 0xff) ? 'row' : null;
  // SQLSTATE: access rules; data, constraints and limits.
  const kind = typeof code === 'string' ? code.slice(0, 2) : '';
  return kind === '42' ? 'table' : ['22', '23', '54'].includes(kind) ? 'row' : null;
}

function insertText(count: number): string {
  const rows = Array.from({ length: count }, (_, row) => COLUMNS.map((__, i) => `$${row * COLUMNS.length + i + 1}`));
  return `insert into kit_runs (${COLUMNS.join(', ')}) values ${rows.map((row) => `(${row.join(', ')})`).join(', ')}
  ${ON_CONFLICT}`;
}

/** In the order of `COLUMNS`. */
function valuesOf(service: string, row: RunRow): readonly unknown[] {
  const run = describeFinishedRun(row, row.record);
  const { isInputShortened, omittedSteps, undoneSteps, unusedSteps, repairs } = run;
  const { lost, result, messageIds, parent, lastWrite, isIrreversible } = row.record;
  const record: RecordDetails = {
    run: row.record.run,
    origin: row.origin,
    askedVersion: row.record.askedVersion,
    stamp: row.stamp,
    caller: parent === undefined ? row.caller : { flow: parent.flow, id: parent.id, run: parent.run },
    ...(lost && { lost }),
    ...(isIrreversible && { isIrreversible }),
    ...(messageIds && { messageIds }),
    // With these, a restored cluster can get the run back: see find-lost-writes.ts.
    ...(lastWrite && { lastWrite, ...(parent && { parent }) }),
    ...(result === null && { isResultNull: true }),
  };
  const details: RowDetails = {
    isInputShortened,
    omittedSteps,
    undoneSteps,
    unusedSteps,
    repairs,
    record,
    ...labelsOf(run),
    ...(run.unreadMessages !== undefined && { unreadMessages: run.unreadMessages }),
    ...(run.lastingSteps !== undefined && { lastingSteps: run.lastingSteps }),
    ...(run.parent !== undefined && { parent: run.parent }),
  };
  const steps = run.steps.map((step) =>
    Object.fromEntries(Object.entries(step).filter(([field, value]) => value !== Reflect.get(EMPTY_STEP, field))),
  );
  return [
    ...[service, row.flow, row.id].map(withoutNul),
    row.revision,
    row.token,
    run.state,
    run.startedAt,
    run.endedAt,
    ...[run.input, run.result, run.error, steps].map((value) => (value === null ? null : JSON.stringify(value))),
    ...[run.version, run.trace].map((text) => (text === null ? null : withoutNul(text))),
    JSON.stringify(details),
  ];
}

/** PostgreSQL has no NUL in a text. The replacement is the symbol for it. */
export function withoutNul(text: string): string {
  return text.replaceAll('\0', '␀');
}
