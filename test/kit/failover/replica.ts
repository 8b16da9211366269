/** Replica of a SQLite database that lags: a failover to it loses all commits after the copy. */
import type { DatabaseSync } from 'node:sqlite';

import type { SimCluster } from '../../../src/testing/index.ts';

/** Copies all tables. The returned function fails over, while the services keep running. */
export function copyToReplica(cluster: SimCluster, database: DatabaseSync): () => Promise<void> {
  const names = database.prepare("select name from sqlite_schema where type = 'table' order by name").all();
  const tables = names.map(
    ({ name }) => [String(name), database.prepare(`select * from ${String(name)}`).all()] as const,
  );
  const lock = (): boolean => {
    try {
      if (!database.isTransaction) database.exec('begin immediate');
      return true;
    } catch (error) {
      if (!String(error).includes('locked')) throw error;
      return false;
    }
  };
  // The counters of the ids come last, since inserts change them.
  const ordered = tables.toSorted(
    ([one], [other]) => Number(one === 'sqlite_sequence') - Number(other === 'sqlite_sequence'),
  );
  return async () => {
    while (!lock()) await cluster.advance(1);
    for (const [name, rows] of ordered) {
      database.exec(`delete from ${name}`);
      if (rows.length === 0) continue;
      const insert = database.prepare(`insert into ${name} values (${Object.keys(rows[0]!).fill('?').join(', ')})`);
      for (const row of rows) insert.run(...Object.values(row));
    }
    database.exec('commit');
  };
}
