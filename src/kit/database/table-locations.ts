/**
 * TableLocations knows where the tables of the kit are in PostgreSQL, and which role uses them.
 * Both are read at the start, since the function of a transaction may change its `search_path` and
 * role.
 */
import { KvorumError } from '../../errors.ts';
import { FENCE_TABLE, kitTables, type Table } from './tables.ts';
import type { Sql } from './types.ts';

const NAMES = kitTables('postgres').map(({ name }) => name);
/** A string, or a table of the kit where a statement reads or changes it. */
const USE = new RegExp(String.raw`'[^']*'|\b((?:from|into|join|update|using)\s+)(${NAMES.join('|')})(?![\w.$])`, 'gu');
/** Looks for the tables `$2` behind the prefix `$1`. With an empty one, the search path decides. */
const FIND = `select name, current_setting('role') as role,
  (select relnamespace::regnamespace::text from pg_class where oid = to_regclass($1 || name)) as schema
  from unnest($2::text[]) as name`;

interface FoundRow {
  readonly name: string;
  readonly role: string;
  /** Quoted if necessary. Null if the table is missing. */
  readonly schema: string | null;
}

export class TableLocations {
  /** Role of the pool's sessions. `none` stands for the user who has logged in. */
  role = 'none';
  /** The option `schema`, quoted. */
  readonly #schema: string | undefined;
  /** Schema of each table. Without the option, the tables may be in several schemas of the path. */
  readonly #found = new Map<string, string>();

  constructor(schema: string | undefined) {
    this.#schema = schema === undefined ? undefined : `"${schema.replaceAll('"', '""')}"`;
  }

  /** Returns a statement with the schema before each table of the kit. */
  qualify(text: string): string {
    return text.replaceAll(USE, (match, word?: string, name?: string) => {
      const schema = name === undefined ? undefined : (this.#schema ?? this.#found.get(name));
      return schema === undefined ? match : `${word}${schema}.${name}`;
    });
  }

  /** Notes the schemas of the tables, and returns the missing tables. */
  async find(sql: Sql, tables: readonly Table[]): Promise<readonly Table[]> {
    const missing = new Set<string>();
    for (const { name, role, schema } of await search(sql, this.#schema, tables)) {
      this.role = role;
      if (schema === null) missing.add(name);
      else this.#found.set(name, schema);
    }
    return tables.filter(({ name }) => missing.has(name));
  }

  /** Creates missing tables. `sql` must be a transaction. */
  async create(sql: Sql, missing: readonly Table[]): Promise<void> {
    const schema = this.#schema;
    if (schema !== undefined) {
      await refuseSecondSet(sql, schema, missing);
      // `if not exists` would need the right to create schemas, also for one that exists.
      const { rowCount } = await sql.query('select 1 where to_regnamespace($1) is null', [schema]);
      if (rowCount > 0) await sql.query(`create schema ${schema}`);
      await sql.query(`set local search_path = ${schema}`);
    }
    for (const { statements } of missing) for (const statement of statements) await sql.query(statement);
    await this.find(sql, missing);
  }
}

async function search(sql: Sql, schema: string | undefined, tables: readonly Table[]): Promise<readonly FoundRow[]> {
  const names = tables.map(({ name }) => name);
  return (await sql.query<FoundRow>(FIND, [schema === undefined ? '' : `${schema}.`, names])).rows;
}

/** New tables would lack the outbox and the positions that the service has had so far. */
async function refuseSecondSet(sql: Sql, schema: string, missing: readonly Table[]): Promise<void> {
  const earlier = (await search(sql, undefined, missing)).filter((row) => row.schema !== null);
  // The locks of a program have fences without the kit, and another service may be a release ahead.
  const needed = missing.filter(({ name, isOptional }) => name !== FENCE_TABLE && isOptional !== true);
  if (!earlier.some(({ name }) => needed.some((table) => table.name === name))) return;
  const moves = earlier.map((row) => `alter table ${row.schema}.${row.name} set schema ${schema};`);
  throw new KvorumError(
    'ERR_CONFIG',
    `the tables of the kit are not in the schema ${schema}, but on the search path. Stop the service and move ` +
      `them: create schema if not exists ${schema}; ${moves.join(' ')} If they belong to another service, ` +
      'create new ones in the schema with the statements of `kvorum kit tables`',
    { details: { option: 'schema' } },
  );
}
