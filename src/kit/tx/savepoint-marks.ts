/**
 * SavepointMarks finds the events, starts and messages that a return to a savepoint has undone.
 * They are in memory until the end of the transaction, so the database cannot undo them.
 *
 * Before a statement that may set a savepoint, the number of items is stored in the transaction.
 * A rollback restores that mark. So the database decides which savepoint a name means.
 */
import { PLAIN_QUERY, type Database, type OrmSql, type QueryResult } from '../database/types.ts';

/** These words may also occur in a string or a comment. The mark then stays as it is. */
const SAVEPOINT = /\b(?:savepoint|rollback)\b/iu;
const ROLLBACK = /\brollback\b/iu;

interface MarkStatements {
  readonly write: (count: number) => string;
  readonly read: string;
}

const MARK: Readonly<Record<Database['dialect'], MarkStatements>> = {
  postgres: {
    write: (count) => `set local kvorum.outgoing = ${count}`,
    read: "select current_setting('kvorum.outgoing') as count",
  },
  sqlite: {
    // With a rowid, the mark would change the result of `last_insert_rowid()`.
    write: (count) =>
      'create temp table if not exists kit_outgoing (id int primary key, count int not null) without rowid; ' +
      `replace into temp.kit_outgoing values (1, ${count})`,
    read: 'select count from temp.kit_outgoing',
  },
};

export class SavepointMarks {
  readonly #sql: OrmSql;
  readonly #statements: MarkStatements;
  /** Indexes of the undone items of each rollback: `from` <= index < `to`. */
  readonly #undone: { readonly from: number; readonly to: number }[] = [];
  /** Settles after the last read of the mark. */
  #reading: Promise<void> = Promise.resolve();
  #isUsed = false;

  /** `sql` must run its statements in the order of the calls. */
  constructor(sql: OrmSql, dialect: Database['dialect']) {
    this.#sql = sql;
    this.#statements = MARK[dialect];
  }

  /** Whether the transaction may have a savepoint. */
  get isUsed(): boolean {
    return this.#isUsed;
  }

  /** Runs a statement of the user. `count`: number of items so far, with the undone items. */
  query<Row>(
    text: string,
    values: readonly unknown[] | undefined,
    count: number,
    config: object = PLAIN_QUERY,
  ): Promise<QueryResult<Row>> {
    if (!SAVEPOINT.test(text)) return this.#sql.query<Row>(text, values, config);
    this.#isUsed = true;
    // If a statement for the mark fails, the transaction fails with it or returns to a savepoint.
    this.#sql.query(this.#statements.write(count)).catch(() => undefined);
    const result = this.#sql.query<Row>(text, values, config);
    if (ROLLBACK.test(text)) {
      this.#reading = this.#sql.query<{ readonly count: unknown }>(this.#statements.read).then(
        ({ rows }) => void this.#undone.push({ from: Number(rows[0]!.count), to: count }),
        () => undefined,
      );
    }
    return result;
  }

  /** Returns the items that no rollback has undone. */
  async remaining<T>(items: readonly T[]): Promise<T[]> {
    await this.#reading;
    const isUndone = new Uint8Array(items.length);
    for (const { from, to } of this.#undone) isUndone.fill(1, from, to);
    return items.filter((_, index) => isUndone[index] === 0);
  }
}
