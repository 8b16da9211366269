/** Tests the option `undo` of `run.tx`. */
import type { DatabaseSync } from 'node:sqlite';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';

import { NonRetryableError } from '../../../../../src/kit/index.ts';
import type { Run, Transaction } from '../../../../../src/kit/index.ts';
import { simCluster } from '../../../../../src/testing/index.ts';
import type { SimCluster } from '../../../../../src/testing/index.ts';
import { crashAtPoints } from '../../../../support/crash-points.ts';
import { outcomeOf, restart, startFlow } from '../../flow-app.ts';
import type { FlowApp } from '../../flow-app.ts';

function books(cluster: SimCluster): { readonly db: DatabaseSync; readonly booked: () => unknown[] } {
  const db = cluster.database();
  db.exec(`create table books (what text);
    create table parent (id int primary key);
    create table child (parent int references parent deferrable initially deferred)`);
  const rows = db.prepare('select what from books order by rowid');
  return { db, booked: () => rows.all().map(({ what }) => what) };
}

const book = (what: string) => (tx: Transaction) => tx.query('insert into books values ($1)', [what]);
const RELEASE = { undo: book('release') };

test('transactions and their undos take effect once and in order, wherever the process crashes', async () => {
  await crashAtPoints(async (cluster) => {
    const { db, booked } = books(cluster);
    const refused = async (tx: Transaction): Promise<never> => {
      await book('ship')(tx);
      throw new NonRetryableError('no courier');
    };
    const work = async (run: Run): Promise<void> => {
      await run.tx('reserve', book('reserve'), RELEASE);
      await run.tx('charge', book('charge'), { undo: book('refund') });
      await run.tx('ship', refused, { undo: book('recall') });
    };
    const app = await startFlow(cluster, work, { db });
    expect(await cluster.run(outcomeOf(app, '1'))).toMatchObject({ message: 'no courier' });
    expect(booked()).toEqual(['reserve', 'charge', 'refund', 'release']);
    expect(await app.run(({ orders, flow }) => orders.run(flow, '1'))).toMatchObject({
      undoneSteps: ['charge', 'reserve'],
    });
  });
});

describe('a transaction with an undo', () => {
  let cluster: SimCluster;
  let db: DatabaseSync;
  let booked: () => unknown[];

  beforeEach(async () => {
    cluster = await simCluster({ seed: 54, nodes: 1 });
    ({ db, booked } = books(cluster));
  });

  afterEach(() => cluster.close());

  const stateOf = async (app: FlowApp): Promise<unknown> =>
    (await app.run(({ orders, flow }) => orders.run(flow, '1')))?.state;

  test('is not undone if the database has refused its commit', async () => {
    const orphan = (tx: Transaction): Promise<unknown> => tx.query('insert into child values (1)');
    const app = await startFlow(cluster, (run) => run.tx('reserve', orphan, RELEASE), { db });
    expect(await cluster.run(outcomeOf(app, '1'), 600_000)).toMatchObject({ message: 'FOREIGN KEY constraint failed' });
    expect(booked()).toEqual([]);
  });

  test('is not undone if a failover of the database has lost its commit', async () => {
    const work = async (run: Run): Promise<void> => {
      await run.tx('reserve', book('reserve'), RELEASE);
      db.exec('delete from books; delete from kit_done');
      throw new Error('not packed');
    };
    const app = await startFlow(cluster, work, { db });
    expect(await cluster.run(outcomeOf(app, '1'))).toMatchObject({ message: 'not packed' });
    expect(booked()).toEqual([]);
    expect(app.errors).toContainEqual(
      expect.objectContaining({ code: 'ERR_COMMIT_LOST', details: { step: 'reserve' } }),
    );
  });

  test('holds its run if there is no room for its result, and is undone after a cancel', async () => {
    const large = (tx: Transaction): Promise<string> => book('reserve')(tx).then(() => 'x'.repeat(1_100_000));
    const app = await startFlow(cluster, (run) => run.tx('reserve', large, RELEASE), { db });
    const outcome = outcomeOf(app, '1');
    await cluster.advance('5s');
    expect([await stateOf(app), booked()]).toEqual(['held', ['reserve']]);
    await app.run(({ orders, flow }) => orders.cancel(flow, '1'));
    await cluster.run(outcome);
    expect(booked()).toEqual(['reserve', 'release']);
  });

  test('is undone after its row of kit_done has expired, and a failed undo leaves nothing', async () => {
    let failures = 2;
    const undo = async (tx: Transaction): Promise<void> => {
      await book('release')(tx);
      if (failures-- > 0) throw new NonRetryableError('locked');
    };
    const work = async (run: Run): Promise<void> => {
      await run.tx('reserve', book('reserve'), { undo });
      await run.sleep('31d');
      db.exec('delete from kit_done');
      throw new Error('not packed');
    };
    const outcome = outcomeOf(await startFlow(cluster, work, { db }), '1');
    await cluster.advance('5s');
    await cluster.jumpClocks('31d');
    await cluster.run(outcome);
    expect(booked()).toEqual(['reserve', 'release']);
  });

  test('holds its run after a rename, and is undone once with was', async () => {
    let first = (run: Run): Promise<unknown> => run.tx('reserve', book('reserve'), RELEASE);
    const work = async (run: Run): Promise<void> => {
      await first(run);
      await run.waitFor('packed');
      throw new Error('broken');
    };
    const app = await startFlow(cluster, work, { db });
    const outcome = outcomeOf(app, '1');
    await cluster.advance('2s');
    first = (run) => run.tx('hold', book('reserve'), RELEASE);
    await restart(cluster, app);
    await app.run(({ orders, flow }) => orders.send(flow, '1', 'packed'));
    await cluster.advance('20s');
    expect([await stateOf(app), booked()]).toEqual(['held', ['reserve']]);
    first = (run) => run.tx('hold', book('reserve'), { ...RELEASE, was: 'reserve' });
    await restart(cluster, app);
    await cluster.run(outcome);
    expect([await stateOf(app), booked()]).toEqual(['failed', ['reserve', 'release']]);
  });

  test('holds its run if the undo is no function', async () => {
    const app = await startFlow(cluster, (run) => run.tx('reserve', book('reserve'), { undo: 'x' as never }), { db });
    await app.run(({ orders, flow }) => orders.startRun(flow, '1', null));
    await cluster.advance('5s');
    expect(await app.run(({ orders, flow }) => orders.run(flow, '1'))).toMatchObject({
      state: 'held',
      stop: { kind: 'mistake', problem: 'undo of reserve must be a function' },
    });
    expect(booked()).toEqual([]);
  });
});
