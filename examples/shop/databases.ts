/** Databases of the shop, one for each service: SQLite files, or databases of a PostgreSQL server. */
import { join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { setTimeout as sleep } from 'node:timers/promises';

import pg from 'pg';

import { postgres, sqlite } from '../../src/kit/index.ts'; // in a project of your own: 'kvorum/kit'
import type { Database } from '../../src/kit/index.ts';

/** Connections of a process. Six processes together stay below the 100 of a default server. */
const CONNECTIONS = 12;
/** A server that does not answer at all counts as lost. */
const QUERY_TIMEOUT_MS = 30_000;
/** Longest time without a database in which the shop waits to read it. */
const READ_TIMEOUT_MS = 60_000;
/** Lock for creating tables: `create table if not exists` fails if two callers create one. */
const CREATE_LOCK = 1;

export interface OpenDatabase {
  readonly db: Database;
  /** Creates tables that do not exist. */
  readonly create: (tables: string) => Promise<void>;
  readonly close: () => Promise<void>;
}

/** `location`: URL of a PostgreSQL database, or path of a SQLite file. `options`: of `pg`. */
export function openDatabase(location: string, options?: string): OpenDatabase {
  if (isPostgres(location)) {
    const pool = new pg.Pool({
      connectionString: location,
      options,
      max: CONNECTIONS,
      query_timeout: QUERY_TIMEOUT_MS,
    });
    const db = postgres(pool);
    return {
      db,
      // Statements of one text are one transaction.
      create: async (tables) => void (await db.query(`select pg_advisory_xact_lock(${CREATE_LOCK}); ${tables}`)),
      close: async () => await pool.end(),
    };
  }
  const connection = new DatabaseSync(location);
  const db = sqlite(connection);
  return {
    db,
    create: async (tables) => void (await db.query(tables)),
    close: async () => connection.close(),
  };
}

export function isPostgres(location: string): boolean {
  return /^postgres(?:ql)?:\/\//iu.test(location);
}

/** All databases of a shop. */
export class ShopDatabases {
  readonly #folder: string;
  readonly #server: string | null;
  /** Part of the names of its PostgreSQL databases, so that no other database is touched. */
  readonly #prefix = `shop_${Date.now().toString(36)}`;
  readonly #open = new Map<string, OpenDatabase>();

  /** `server`: URL of a PostgreSQL server, whose user may create databases. Null: SQLite. */
  constructor(folder: string, server: string | null) {
    this.#folder = folder;
    this.#server = server;
  }

  /** Creates the database of a service, unless it exists, and resolves with its location. */
  async create(service: string): Promise<string> {
    const location = this.#locationOf(service);
    if (!this.#open.has(service)) {
      // The scenarios also read the kit's tables, which are in the schema `kvorum`.
      this.#open.set(service, openDatabase(location, '-c search_path=public,kvorum'));
      if (this.#server !== null) await this.#administer(`create database ${this.#nameOf(service)}`);
    }
    return location;
  }

  /** Runs a statement in the database of a service. Waits while the database is down. */
  async query<Row>(service: string, statement: string, values: readonly unknown[] = []): Promise<readonly Row[]> {
    const database = this.#open.get(service);
    if (database === undefined) throw new Error(`${service} has no database`);
    const deadline = performance.now() + READ_TIMEOUT_MS;
    for (;;) {
      try {
        return (await database.db.query<Row>(statement, values)).rows;
      } catch (error) {
        if (!database.db.isUnavailable(error) || performance.now() > deadline) throw error;
      }
      await sleep(100);
    }
  }

  /** `keep`: leaves the databases of a PostgreSQL server there. */
  async close({ keep }: { readonly keep: boolean }): Promise<void> {
    const services = [...this.#open.keys()];
    await Promise.all([...this.#open.values()].map(({ close }) => close()));
    this.#open.clear();
    if (this.#server === null || keep) return;
    for (const service of services) {
      await this.#administer(`drop database if exists ${this.#nameOf(service)} with (force)`);
    }
  }

  #nameOf(service: string): string {
    return `${this.#prefix}_${service}`;
  }

  #locationOf(service: string): string {
    if (this.#server === null) return join(this.#folder, `${service}.db`);
    const url = new URL(this.#server);
    url.pathname = this.#nameOf(service);
    return url.href;
  }

  async #administer(statement: string): Promise<void> {
    const client = new pg.Client({ connectionString: this.#server ?? '' });
    await client.connect();
    try {
      await client.query(statement);
    } finally {
      await client.end();
    }
  }
}
