/** Patroni keeps PostgreSQL available with Kvorum as its etcd. */
import { setTimeout as sleep } from 'node:timers/promises';

import pg from 'pg';
import { expect, onTestFinished, test } from 'vitest';
import { parse } from 'yaml';

import { startNode } from '../../src/index.ts';
import { PatroniCluster } from '../etcd/patroni/patroni-cluster.ts';
import { needs, program } from '../support/needs.ts';
import { readPage } from '../support/pages.ts';
import { Cluster } from '../support/processes/node-cluster.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { until } from '../../src/lab/until.ts';

test(
  'a standby has all rows after the primary is killed, alone and together with the leader of Kvorum',
  { ...needs(program('patroni'), 'postgres'), timeout: 400_000 },
  async () => {
    const cluster = await Cluster.start();
    const patroni = new PatroniCluster();
    const pool = new pg.Pool({ connectionString: await patroni.listen(), max: 1 });
    pool.on('error', () => undefined); // an idle connection to a killed primary
    let isOver = false;
    onTestFinished(async () => {
      isOver = true;
      await patroni.stop();
      await pool.end();
    });
    await patroni.start(
      cluster.nodes.map(({ url }) => url),
      cluster.directory,
    );
    await until(async () => await pool.query('create table if not exists rows (id int)'), { what: 'a table' });

    const committed: number[] = [];
    const writing = (async () => {
      for (let id = 1; !isOver; id++) {
        // An insert fails while there is no primary.
        await pool.query('insert into rows values ($1)', [id]).then(
          () => committed.push(id),
          () => sleep(500),
        );
        await sleep(20);
      }
    })();
    const moreCommits = async (): Promise<void> => {
      const count = committed.length + 20;
      await until(() => committed.length >= count, { what: '20 more commits' });
    };

    for (const killsLeader of [false, true]) {
      await moreCommits();
      const primary = await patroni.healthyPrimary();
      const leader = await cluster.leader();
      await Promise.all([patroni.failOver(primary), killsLeader ? leader.kill('SIGKILL') : null]);
    }
    await moreCommits();
    isOver = true;
    await writing;
    const { rows } = await until(async () => await pool.query<{ id: number }>('select id from rows'), { what: 'rows' });
    const stored = new Set(rows.map(({ id }) => id));
    expect(committed.filter((id) => !stored.has(id))).toEqual([]);
  },
);

test(
  'with the settings of the manual, Patroni elects a primary at a node beyond loopback',
  { ...needs(program('patroni'), 'postgres'), timeout: 400_000 },
  async () => {
    const sample = /## Patroni\n.*?```yaml\n(.*?)```/su.exec(readPage('docs/reference/etcd.md'))![1]!;
    const token = 'the-token-of-the-operator';
    const { etcd3 } = parse(sample.replace('THE-HTTP-TOKEN', token)) as { etcd3: object };
    const node = await startNode({ dataDir: testDirectory(), http: { host: '0.0.0.0', port: 0, token } });
    onTestFinished(() => node.close());
    const patroni = new PatroniCluster();
    onTestFinished(() => patroni.stop());
    await patroni.start([node.url!], testDirectory(), etcd3);
    const { entry } = await node.get('/service/postgres/leader');
    expect(Buffer.from(entry!.value).toString()).toBe((await patroni.healthyPrimary()).name);
  },
);
