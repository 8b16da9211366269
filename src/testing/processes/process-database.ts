/** SQLite files of simulated processes. They survive the end of a process, as on a real disk. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { DatabaseSync, type StatementSync } from 'node:sqlite';

import { FENCE_SQL } from '../../client/fence/fence.ts';
import { KvorumError } from '../../errors.ts';
import type { SqliteConnection } from '../../kit/database/sqlite-statement.ts';
import type { sqlite as openSqlite } from '../../kit/database/sqlite.ts';
import type { Database } from '../../kit/database/types.ts';
import type { ProcessRuntime } from './process-runtime.ts';

/** SQLite files of a simulated cluster, with the connections of the test. */
export class DatabaseFiles {
  readonly #connections: DatabaseSync[] = [];
  #directory: string | null = null;

  open(): DatabaseSync {
    this.#directory ??= mkdtempSync(join(tmpdir(), 'kvorum-sim-'));
    const connection = new DatabaseSync(join(this.#directory, `${this.#connections.length + 1}.db`));
    this.#connections.push(connection);
    return connection;
  }

  /** Deletes the files. */
  close(): void {
    for (const connection of this.#connections) if (connection.isOpen) connection.close();
    this.#connections.length = 0;
    if (this.#directory !== null) rmSync(this.#directory, { recursive: true, force: true });
    this.#directory = null;
  }
}

/** Returns the path of a database, or throws ERR_INVALID_ARGUMENT if it is in memory. */
export function fileOf(connection: DatabaseSync): string {
  const file = connection.location();
  if (file !== null && file !== '') return file;
  throw new KvorumError('ERR_INVALID_ARGUMENT', 'db must be a file, since a database in memory ends with its process', {
    details: { option: 'db' },
  });
}

/**
 * Opens the file as the database of a service. The connection is closed with the process, which
 * rolls back its transaction. `onCommit`: called after each transaction that has changed something.
 */
export function openDatabase(
  file: string,
  runtime: ProcessRuntime,
  sqlite: typeof openSqlite,
  onCommit: () => void,
): Database {
  const connection = new DatabaseSync(file);
  runtime.onEnd(() => connection.close());
  const observed = new ObservedConnection(connection, onCommit);
  const database = sqlite(observed, { environment: runtime.clock.environment });
  // The end of a process loses no writes that the system has accepted.
  connection.exec('pragma synchronous = off');
  const received = async <T>(result: Promise<T>): Promise<T> => {
    const settled = result.finally(() => {
      if (!runtime.hasEnded) observed.reportCommit();
    });
    return await runtime.receive(settled);
  };
  return {
    dialect: 'sqlite',
    createTables: () => received(database.createTables()),
    query: (text, values) => received(database.query(text, values)),
    transaction: (work, options) => received(database.transaction(work, options)),
    claim: (shard) => received(database.claim(shard)),
    isUnavailable: (error) => database.isUnavailable(error),
  };
}

/**
 * A connection that reports its commits. The claims of all shards would be 256 crash points that
 * are alike, so only the first claim counts as a change.
 */
class ObservedConnection implements SqliteConnection {
  readonly #db: SqliteConnection;
  readonly #changes: StatementSync;
  readonly #onCommit: () => void;
  #claims = 0;
  #reportedRows = 0;

  constructor(db: DatabaseSync, onCommit: () => void) {
    this.#db = db;
    this.#changes = db.prepare('select total_changes() as count');
    this.#onCommit = onCommit;
  }

  get isTransaction(): boolean {
    return this.#db.isTransaction;
  }

  exec(text: string): void {
    // The next transaction may begin before the caller of the last one has its answer.
    this.reportCommit();
    this.#db.exec(text);
  }

  prepare(text: string): ReturnType<SqliteConnection['prepare']> {
    const statement = this.#db.prepare(text);
    if (text !== FENCE_SQL.sqlite.claim) return statement;
    const all = statement.all.bind(statement);
    statement.all = (...values) => {
      const rows = all(...values);
      this.#claims += rows.length;
      return rows;
    };
    return statement;
  }

  /** Calls `onCommit` if rows have changed since its last call, and no transaction is open. */
  reportCommit(): void {
    if (this.isTransaction) return;
    const rows = Number(this.#changes.get()!['count']) - Math.max(0, this.#claims - 1);
    if (rows !== this.#reportedRows) this.#onCommit();
    this.#reportedRows = rows;
  }
}
