/** Executes statements for many rows in one commit: on PostgreSQL, with one round trip. */
import type { Database, Sql } from '../../database/types.ts';

export type Row = readonly (string | number)[];

export interface RowStatement {
  /** Types of PostgreSQL. */
  readonly columns: readonly string[];
  /** `rows` is a query with the columns c1, c2 and so on. `$1` is the service. */
  readonly text: (rows: string) => string;
}

/** Resolves with the number of rows that the first statement has changed. */
export async function executeForRows(
  database: Database,
  sql: Sql,
  service: string,
  all: readonly (readonly [RowStatement, readonly Row[]])[],
): Promise<number> {
  const statements = all.filter(([, rows]) => rows.length > 0);
  if (statements.length === 0) return 0;
  const isCounted = statements[0] === all[0];
  if (database.dialect === 'sqlite') {
    return await database.transaction(async (tx) => {
      let changed = 0;
      for (const [index, [statement, rows]] of statements.entries()) {
        const one = textForRow(statement);
        for (const row of rows) {
          const { rowCount } = await tx.query(one, [service, ...row]);
          if (isCounted && index === 0) changed += rowCount;
        }
      }
      return changed;
    });
  }
  const values: unknown[] = [service];
  const texts = statements.map(([statement, rows]) => textForRows(statement, rows, values));
  const others = texts.slice(1).map((text, index) => `s${index} as (${text})`);
  const { rowCount } = await sql.query(`${others.length === 0 ? '' : `with ${others.join(', ')} `}${texts[0]}`, values);
  return isCounted ? rowCount : 0;
}

/** Returns the statement for SQLite. Its parameters are the service and one row. */
export function textForRow({ columns, text }: RowStatement): string {
  return text(`(select ${columns.map((_, i) => `$${i + 2} as c${i + 1}`).join(', ')})`);
}

/** Returns the statement for PostgreSQL, and adds its parameters to `values`. */
export function textForRows({ columns, text }: RowStatement, rows: readonly Row[], values: unknown[]): string {
  const arrays = columns.map((type, i) => `$${values.push(rows.map((row) => row[i]))}::${type}[]`);
  return text(`unnest(${arrays.join(', ')}) as r (${columns.map((_, i) => `c${i + 1}`).join(', ')})`);
}
