/** Tables of the kit in the database of a service. */
import { FENCE_SQL } from '../../client/index.ts';
import { invalidOption } from '../../errors.ts';
import { checkOptions } from '../options.ts';
import type { Database } from './types.ts';

export interface Table {
  readonly name: string;
  /** The service works without the table. Migrations of earlier releases lack it. */
  readonly isOptional?: true;
  readonly statements: readonly string[];
}

export const FENCE_TABLE = 'kvorum_fence';
/** Schema of new tables on PostgreSQL. Tools such as `drizzle-kit push` drop those in `public`. */
export const DEFAULT_SCHEMA = 'kvorum';

/**
 * SQL condition: the schema `kvorum` would come first on the default search path, `"$user",
 * public`. A `create table if not exists orders` would then hide `public.orders` by an empty table.
 */
export const HIDES_TABLES = `current_user = '${DEFAULT_SCHEMA}' and current_schema() = 'public'
    and strpos(current_setting('search_path'), '$user') > 0`;
export const HIDES_TABLES_MESSAGE =
  `the user ${DEFAULT_SCHEMA} has the schema of its name on its search path, so tables in that schema would hide ` +
  'those in public. Name another schema for the tables of the kit with the option schema, for example kvorum_kit';

/**
 * PL/pgSQL that makes the start of 0.10.0 fail, which would create a second set of tables on the
 * search path. No table can have the name of a type, and the tools that drop unknown tables leave
 * a domain alone.
 */
export const RESERVE_NAME = `if current_schema() = 'public' and to_regtype('kit_outbox') is null
    and has_schema_privilege(current_schema(), 'create') then
  create domain kit_outbox as text;
  comment on domain kit_outbox is 'Keeps Kvorum from creating tables here. They are in the schema ${DEFAULT_SCHEMA}.';
end if;`;

/** SQL condition on a row of `pg_class`: `guardTables` would give this table a guard. */
export const LACKS_GUARD = `relkind = 'r' and relnamespace = to_regnamespace('${DEFAULT_SCHEMA}')
    and has_schema_privilege(relnamespace, 'create')
    and not exists (select from pg_type where typnamespace = relnamespace and typname = relname || '_guard')`;

/**
 * Returns PL/pgSQL that gives each table in the schema `kvorum` a guard: a domain that depends on
 * the table, so that `drop table` fails without `cascade`. `push` of drizzle-kit 1.0 sends that
 * statement for the unknown tables of all schemas.
 */
export function guardTables(tables: readonly Table[]): string {
  return `declare unguarded text;
begin
for unguarded in select relname from pg_class
    where relname in (${tables.map(({ name }) => `'${name}'`).join(', ')})
    and ${LACKS_GUARD} loop
  execute format('create domain ${DEFAULT_SCHEMA}.%I as ${DEFAULT_SCHEMA}.%I', unguarded || '_guard', unguarded);
end loop;
end;`;
}

/**
 * Column `id` of kit_outbox. It must count up by one sequence, since events are published in the
 * order of their ids.
 */
const ID = {
  postgres: 'bigint generated always as identity primary key',
  sqlite: 'integer primary key autoincrement',
} as const;

/**
 * Tables with their indexes. Every service that uses the database has its own rows. Statements name
 * them without a schema, after `from`, `into`, `join`, `update` or `using`: see `TableLocations`.
 */
export function kitTables(dialect: Database['dialect']): readonly Table[] {
  return [
    { name: FENCE_TABLE, statements: [FENCE_SQL.table] },
    {
      // position: 0 for a new row. topic: null for a start or a message. at: in milliseconds.
      // service: empty for a start that waits, with its messages. See held-starts.ts.
      name: 'kit_outbox',
      statements: [
        `create table if not exists kit_outbox (
  id ${ID[dialect]},
  service text not null, position bigint not null default 0, topic text, shard int not null,
  body text not null, at bigint not null)`,
        'create index if not exists kit_outbox_position on kit_outbox (service, position, id)',
      ],
    },
    {
      name: 'kit_done',
      statements: [
        `create table if not exists kit_done (
  service text not null, key text not null, result text, at bigint not null, primary key (service, key))`,
        'create index if not exists kit_done_at on kit_done (service, at)',
      ],
    },
    {
      // starts: owners that have begun the next event and have not finished it.
      name: 'kit_position',
      statements: [
        `create table if not exists kit_position (
  service text not null, topic text not null, shard int not null, position bigint not null,
  starts int not null default 0, primary key (service, topic, shard))`,
      ],
    },
    {
      // Subscribers of the topics that the service publishes. position: where they began.
      name: 'kit_subscriber',
      statements: [
        `create table if not exists kit_subscriber (
  service text not null, topic text not null, subscriber text not null, position bigint not null,
  primary key (service, topic, subscriber))`,
      ],
    },
    {
      // body: the event. due: time of the next attempt; null for a dead event.
      name: 'kit_parked',
      statements: [
        `create table if not exists kit_parked (
  service text not null, topic text not null, shard int not null, position bigint not null,
  key text not null, body text not null, attempts int not null, due bigint, error text,
  primary key (service, topic, shard, position))`,
      ],
    },
    {
      // Times in milliseconds. input, result, error, steps, details: JSON. See runs-table.ts.
      name: 'kit_runs',
      isOptional: true,
      statements: [
        `create table if not exists kit_runs (
  service text not null, flow text not null, id text not null, revision bigint not null, token bigint not null,
  state text not null, started_at bigint, ended_at bigint not null, input text, result text, error text,
  steps text not null, version text, trace text, details text not null,
  primary key (service, flow, id, revision))`,
        'create index if not exists kit_runs_ended_at on kit_runs (service, ended_at)',
      ],
    },
    {
      // tag: NAME=VALUE. position: see run-pages.ts. It must sort by its bytes.
      name: 'kit_run_tags',
      isOptional: true,
      statements: [
        `create table if not exists kit_run_tags (
  service text not null, tag text not null, position text${dialect === 'postgres' ? ' collate "C"' : ''} not null,
  ended_at bigint not null, primary key (service, tag, position))`,
        'create index if not exists kit_run_tags_ended_at on kit_run_tags (service, ended_at)',
        // Here, since a start creates only the indexes of missing tables.
        `create index if not exists kit_runs_failed on kit_runs (service, coalesce(started_at, 0))
  where state = 'failed'`,
      ],
    },
    {
      // part: key below that of the run. number: of its commit. See copies-table.ts.
      name: 'kit_journals',
      isOptional: true,
      statements: [
        `create table if not exists kit_journals (
  service text not null, shard int not null, flow text not null, id text not null, copy text not null,
  part text not null, number bigint not null, value text not null,
  primary key (service, shard, flow, id, copy, part))`,
      ],
    },
  ];
}

/**
 * Statements that create the missing tables of the kit, for a migration. `service.start()` creates
 * them itself, if its database user may do so.
 *
 * For PostgreSQL, this is one `do` block. Give it the `schema` that `postgres` gets. By default, it
 * uses the schema `kvorum`, unless the search path has the kit's tables already, or begins with
 * another schema than `public`.
 *
 * @example
 * for (const statement of kitTableStatements('postgres')) await pool.query(statement);
 */
export function kitTableStatements(
  dialect: Database['dialect'],
  options: { readonly schema?: string | undefined } = {},
): readonly string[] {
  checkOptions('kitTableStatements', options, { schema: true });
  const { schema } = options;
  const tables = kitTables(dialect);
  const statements = tables.flatMap((table) => table.statements);
  if (dialect === 'sqlite') {
    if (schema !== undefined) throw invalidOption('schema', 'exists only on PostgreSQL: leave it out');
    return statements;
  }
  const choice =
    schema === undefined
      ? `if to_regclass('kit_outbox') is null and coalesce(current_schema(), 'public') = 'public' then
if ${HIDES_TABLES} then
  raise '${HIDES_TABLES_MESSAGE}';
end if;
${RESERVE_NAME}
${entering(DEFAULT_SCHEMA)}
end if;`
      : entering(checkSchema(schema));
  const block = `do $kvorum$
declare former_path text := current_setting('search_path');
begin
${choice}
${statements.join(';\n')};
if current_schema() = '${DEFAULT_SCHEMA}' then
${guardTables(tables)}
end if;
perform set_config('search_path', former_path, true);
end $kvorum$`;
  return [block];
}

/** Returns PL/pgSQL that creates a schema, and makes it the search path. */
function entering(schema: string): string {
  const name = quotedName(schema);
  // `if not exists` would need the right to create schemas, also for one that exists.
  return `if to_regnamespace('${name.replaceAll("'", "''")}') is null then create schema ${name}; end if;
set local search_path = ${name};`;
}

export function checkSchema(schema: unknown): string {
  if (typeof schema === 'string' && schema !== '') return schema;
  throw invalidOption('schema', `must be the name of a schema, such as 'kvorum', not ${JSON.stringify(schema)}`);
}

export function quotedName(name: string): string {
  return `"${name.replaceAll('"', '""')}"`;
}
