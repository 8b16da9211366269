/**
 * TableLocations knows where the tables of the kit are in PostgreSQL, and which role uses them.
 * Both are read at the start, since the function of a transaction may change its `search_path` and
 * role.
 *
 * Invariant: all instances of a service use one set of tables. A second set would lack the outbox
 * and the idempotency keys of the first, so the kit refuses to start if it cannot tell which set is
 * meant. See ADR 0105.
 */
import { KvorumError } from '../../errors.ts';
import { DEFAULT_SCHEMA, FENCE_TABLE, HIDES_TABLES, HIDES_TABLES_MESSAGE } from './tables.ts';
import { guardTables, kitTables, LACKS_GUARD, quotedName, RESERVE_NAME, type Table } from './tables.ts';
import type { Sql } from './types.ts';

const TABLES = kitTables('postgres');
const NAMES = TABLES.map(({ name }) => name);
/** A program's locks have fences without the kit, and another service may be a release ahead. */
const NEEDED = TABLES.flatMap(({ name, isOptional }) => (name === FENCE_TABLE || isOptional ? [] : name));
/** A string, or a table of the kit where a statement reads or changes it. */
const USE = new RegExp(String.raw`'[^']*'|\b((?:from|into|join|update|using)\s+)(${NAMES.join('|')})(?![\w.$])`, 'gu');
const SESSION = `select current_setting('role') as role, current_schema()::text as first,
  to_regtype('kit_outbox') is null and has_schema_privilege(current_schema(), 'create') as free,
  ${HIDES_TABLES} as hiding`;
/**
 * Lists the tables `$1` in the schemas `$2` and on the search path, in the order of that path.
 * Unlike `to_regclass`, it sees what another instance has committed during this transaction.
 */
const FIND = `select relname::text as name, nspname::text as schema,
  nspname = any(current_schemas(false)) as visible, ${LACKS_GUARD} as unguarded
  from pg_class join pg_namespace on pg_namespace.oid = relnamespace
  where relname = any($1::name[]) and (nspname = any($2::name[]) or nspname = any(current_schemas(false)))
  order by array_position(current_schemas(false), nspname)`;

interface Session {
  readonly role: string;
  /** First schema of the search path that exists. */
  readonly first: string | null;
  /** The role could create a table `kit_outbox` on the search path. */
  readonly free: boolean | null;
  /** See `HIDES_TABLES`. */
  readonly hiding: boolean | null;
}

interface FoundTable {
  readonly name: string;
  readonly schema: string;
  /** The schema is on the search path. */
  readonly visible: boolean;
  /** See `LACKS_GUARD`. */
  readonly unguarded: boolean | null;
}

export class TableLocations {
  /** Role of the pool's sessions. `none` stands for the user who has logged in. */
  role = 'none';
  readonly #option: string | undefined;
  /** Schema of all tables. Undefined if they are on the search path, perhaps in several schemas. */
  #schema: string | undefined;
  #found: readonly FoundTable[] = [];
  /** `RESERVE_NAME` has work to do. */
  #needsReservation = false;

  constructor(schema: string | undefined) {
    this.#option = schema;
    this.#schema = schema;
  }

  /** The tables are in the schema `kvorum`, or belong there, although no option says so. */
  get isDefault(): boolean {
    return this.#option === undefined && this.#schema !== undefined;
  }

  /** Returns a statement with the schema before each table of the kit. */
  qualify(text: string): string {
    return text.replaceAll(USE, (match, word?: string, name?: string) => {
      const schema = name === undefined ? undefined : (this.#schema ?? this.#locate(name)?.schema);
      return schema === undefined ? match : `${word}${quotedName(schema)}.${name}`;
    });
  }

  /** Finds the tables. Resolves with false if `create` has work to do. */
  async find(sql: Sql, tables: readonly Table[]): Promise<boolean> {
    const session = (await sql.query<Session>(SESSION)).rows[0]!;
    const schemas = [DEFAULT_SCHEMA, this.#option ?? DEFAULT_SCHEMA];
    this.#found = (await sql.query<FoundTable>(FIND, [NAMES, schemas])).rows;
    this.role = session.role;
    this.#schema = this.#option ?? chosenSchema(this.#found, session);
    this.#needsReservation = this.isDefault && session.first === 'public' && session.free === true;
    const located = tables.map(({ name }) => this.#locate(name));
    return !this.#needsReservation && located.every((table) => table !== undefined && table.unguarded !== true);
  }

  /** Creates missing tables and guards. `sql` must be a transaction that excludes other callers. */
  async create(sql: Sql, tables: readonly Table[]): Promise<void> {
    if (await this.find(sql, tables)) return;
    const missing = tables.filter(({ name }) => this.#locate(name) === undefined);
    if (this.#option !== undefined) refuseSecondSet(this.#found, this.#option, missing);
    if (this.#needsReservation) await sql.query(`do $$ begin ${RESERVE_NAME} end $$`);
    if (this.#schema !== undefined) {
      // `if not exists` would need the right to create schemas, also for one that exists.
      const { rowCount } = await sql.query('select 1 from pg_namespace where nspname = $1', [this.#schema]);
      if (rowCount === 0) await sql.query(`create schema ${quotedName(this.#schema)}`);
      await sql.query(`set local search_path = ${quotedName(this.#schema)}`);
    }
    for (const { statements } of missing) for (const statement of statements) await sql.query(statement);
    if (this.#schema === undefined) await this.find(sql, tables);
    if ((this.#schema ?? this.#locate('kit_outbox')?.schema) === DEFAULT_SCHEMA) {
      await sql.query(`do $$ ${guardTables(tables)} $$`);
    }
  }

  #locate(table: string): FoundTable | undefined {
    const wanted = this.#schema;
    return this.#found.find(({ name, schema, visible }) => name === table && (wanted ? schema === wanted : visible));
  }
}

/** Returns the schema of a service without the option, or undefined for the search path. */
function chosenSchema(found: readonly FoundTable[], { first, hiding }: Session): string | undefined {
  const sets = found.filter(({ name }) => NEEDED.includes(name));
  const onPath = sets.find(({ visible }) => visible);
  if (onPath === undefined) {
    if (hiding === true) throw refusal(HIDES_TABLES_MESSAGE);
    if (first === null || first === 'public' || first === DEFAULT_SCHEMA) return DEFAULT_SCHEMA;
    // Such paths keep tenants or tests apart, which would share the schema `kvorum`.
    throw refusal(
      `the search path begins with the schema ${first}, and has no tables of the kit. Name their schema with the ` +
        `option schema, for example '${first}_kvorum'. Deployments of one service must not share it`,
    );
  }
  // A path that avoids `public` names its set clearly.
  const isAmbiguous = onPath.schema === 'public' && sets.some(({ schema }) => schema === DEFAULT_SCHEMA);
  if (!isAmbiguous) return undefined;
  throw refusal(
    `the schemas public and ${DEFAULT_SCHEMA} both have tables of the kit. Name those of this service with the option ` +
      'schema. If it has used both, stop it, and merge their rows first',
  );
}

function refuseSecondSet(found: readonly FoundTable[], schema: string, missing: readonly Table[]): void {
  const earlier = missing.flatMap((table) => found.find(({ name }) => name === table.name) ?? []);
  if (!earlier.some(({ name }) => NEEDED.includes(name))) return;
  const target = quotedName(schema);
  const statements = [
    `create schema if not exists ${target};`,
    ...(earlier.some(({ visible }) => !visible) ? [`drop domain if exists ${target}.kit_outbox;`] : []),
    ...earlier.map((table) => `alter table ${quotedName(table.schema)}.${table.name} set schema ${target};`),
  ];
  throw refusal(
    `the tables of the kit are not in the schema ${target}, but in ${earlier.at(-1)!.schema}. Stop the service and ` +
      `move them: ${statements.join(' ')} If they belong to another service, create new ones with the statements ` +
      `of \`kvorum kit tables postgres --schema ${schema}\``,
  );
}

function refusal(message: string): KvorumError {
  return new KvorumError('ERR_CONFIG', message, { details: { option: 'schema' } });
}
