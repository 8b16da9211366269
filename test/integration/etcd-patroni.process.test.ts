/** Patroni keeps PostgreSQL available with Kvorum as its etcd. */
import { setTimeout as sleep } from 'node:timers/promises';

import pg from 'pg';
import { expect, onTestFinished, test } from 'vitest';

import { PatroniCluster } from '../etcd/patroni/patroni-cluster.ts';
import { needs, program } from '../support/needs.ts';
import { Cluster } from '../support/processes/node-cluster.ts';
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
