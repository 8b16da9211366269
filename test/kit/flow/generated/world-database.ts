/** WorldDatabase is the SQLite file of a world. It can be away, be slow, and go back. */
import type { DatabaseSync } from 'node:sqlite';

import { kitTableStatements, KvorumError } from '../../../../src/kit/index.ts';
import type { Database, KitEnvironment } from '../../../../src/kit/index.ts';
import type { SimCluster } from '../../../../src/testing/index.ts';
import { BOOKS_TABLE } from './flow-code.ts';

/** Connection of one process. */
export interface DatabaseLink {
  /** Time after which a call reaches the database. */
  delayMs: number;
}

const END_COLUMNS = ['service', 'flow', 'id', 'revision', 'state', 'ended_at', 'input', 'details'];
/** Has each row that kit_runs has ever had, whatever `keepRuns` and the faults do. */
const ENDS_TABLE = `create table ends (${END_COLUMNS.join(', ')}); create index ends_of_run on ends (id);
  ${['insert', 'update']
    .map(
      (change) => `create trigger ends_${change} after ${change} on kit_runs begin
  delete from ends where flow = new.flow and id = new.id and revision = new.revision;
  insert into ends values (${END_COLUMNS.map((column) => `new.${column}`).join(', ')}); end;`,
    )
    .join('\n')}`;
/** Rows that go back. `World` knows which transactions of runs can go back with them. */
const BACKED_UP = {
  kit_journals: 'true',
  kit_runs: 'true',
  kit_done: `key like 'taken:%' or key like 'ended:%' or key like 'pulse:%'`,
};

export class WorldDatabase {
  readonly file: DatabaseSync;
  readonly #cluster: SimCluster;
  #awayUntil = 0;
  /** The next transaction is committed, and its answer is lost. */
  #crashesForMs: number | null = null;

  constructor(cluster: SimCluster) {
    this.#cluster = cluster;
    this.file = cluster.database();
    this.file.exec([BOOKS_TABLE, ...kitTableStatements('sqlite'), ENDS_TABLE].join(';\n'));
  }

  /** Returns the option `db` for a process. */
  linked(real: Database, link: DatabaseLink, environment: KitEnvironment): Database {
    const outages = new WeakSet<object>();
    const outage = (): Error => {
      const error = new KvorumError('ERR_UNAVAILABLE', 'the database is away', { outcome: 'unknown' });
      outages.add(error);
      return error;
    };
    const call = async (name: string, make: () => Promise<unknown>): Promise<unknown> => {
      if (link.delayMs > 0) await new Promise<void>((resolve) => void environment.after(link.delayMs, resolve));
      if (this.#cluster.now < this.#awayUntil) throw outage();
      const answer = await make();
      if (name !== 'transaction' || this.#crashesForMs === null) return answer;
      this.leave(this.#crashesForMs);
      this.#crashesForMs = null;
      throw outage();
    };
    return new Proxy(real, {
      get: (_, name) => {
        const value: unknown = Reflect.get(real, name);
        if (name === 'isUnavailable') return (error: object) => outages.has(error) || real.isUnavailable(error);
        if (typeof value !== 'function') return value;
        if (name !== 'query' && name !== 'transaction' && name !== 'claim') return value.bind(real) as unknown;
        return (...args: unknown[]) => call(name, () => value.apply(real, args) as Promise<unknown>);
      },
    });
  }

  leave(ms: number): void {
    this.#awayUntil = this.#cluster.now + ms;
  }

  /**
   * Crashes during the next commit, and starts again after `ms`. The commits of the kit wait for
   * the disk, so only `goBack` loses any. But the service cannot know that, and compares all runs.
   */
  async crash(ms: number): Promise<void> {
    await this.write(`update kit_done set result = 'earlier server' where key like 'pulse:%' and result = 'sqlite'`);
    this.loseAnswer(ms);
  }

  /** Leaves for `ms` between the next commit and its answer. */
  loseAnswer(ms: number): void {
    this.#crashesForMs = ms;
  }

  /** Calls a crash off that has met no commit, and waits until the database answers. */
  async recover(): Promise<void> {
    this.#crashesForMs = null;
    if (this.#cluster.now < this.#awayUntil) await this.#cluster.advance(this.#awayUntil - this.#cluster.now);
  }

  async backUp(): Promise<void> {
    await this.#forTables(
      (table, rows) => `drop table if exists temp.old_${table};
  create temp table old_${table} as select * from ${table} where ${rows}`,
    );
  }

  /** A restart deletes the result of a run, so cluster and database would both lack its end. */
  async goBack(): Promise<void> {
    await this.#forTables((table, rows) => {
      const lost = table === 'kit_runs' ? `state <> 'cancelled'` : rows;
      return `delete from ${table} where ${lost}; insert or ignore into ${table} select * from old_${table}`;
    });
  }

  write(statement: string, ...values: (string | number | null)[]): Promise<void> {
    return this.#whenUnlocked(() => this.file.prepare(statement).run(...values));
  }

  async #forTables(statements: (table: string, rows: string) => string): Promise<void> {
    await this.#whenUnlocked(() => this.file.exec('begin immediate'));
    for (const [table, rows] of Object.entries(BACKED_UP)) this.file.exec(statements(table, rows));
    this.file.exec('commit');
  }

  async #whenUnlocked(write: () => unknown): Promise<void> {
    for (;;) {
      try {
        return void write();
      } catch (error) {
        if (!String(error).includes('locked')) throw error;
        await this.#cluster.advance(1);
      }
    }
  }
}
