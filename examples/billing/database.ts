/** The database in which Kvorum keeps a second record of each run. The example has no tables. */
import { DatabaseSync } from 'node:sqlite';

import { postgres, sqlite, type Database } from '../../src/kit/index.ts';

/** `url`: that of PostgreSQL, or the path of a SQLite file. */
export async function openDatabase(url: string): Promise<Database> {
  if (!/^postgres(?:ql)?:/u.test(url)) return sqlite(new DatabaseSync(url));
  const { default: pg } = await import('pg');
  const pool = new pg.Pool({ connectionString: url, query_timeout: 30_000 });
  return postgres(pool.on('error', (error) => console.error(error.message)));
}
