/** Tests flows together with transactions of the service's database. */
import { DatabaseSync } from 'node:sqlite';
import { expect, test } from 'vitest';

import { sqlite } from '../../../../../src/kit/index.ts';
import { simCluster } from '../../../../../src/testing/index.ts';
import { SimProcess } from '../../../sim-process.ts';
import { kitEnvironment, simService } from '../../../sim.ts';

test('a transaction starts a run, whose own transaction takes effect once', async () => {
  const cluster = await simCluster({ seed: 12, nodes: 1 });
  const database = new DatabaseSync(':memory:');
  database.exec('create table orders (id text primary key, state text)');
  const orders = simService(cluster, 'orders', {
    db: sqlite(database, { environment: kitEnvironment(cluster) }),
  });
  const checkout = orders.flow('checkout', async (run, id: string) => {
    const before = await run.tx('confirm', async (tx) => {
      const { rows } = await tx.query<{ state: string }>('select state from orders where id = $1', [id]);
      await tx.query(`update orders set state = 'paid' where id = $1`, [id]);
      return rows[0]?.state;
    });
    const gift = await run.waitFor('gift');
    return [before, gift?.data];
  });
  await cluster.run(orders.start());
  await cluster.advance(5000);
  await cluster.run(
    orders.tx(async (tx) => {
      await tx.query(`insert into orders values ('7', 'new')`);
      tx.start(checkout, '7', '7');
      tx.send(checkout, '7', 'gift', 'a card');
    }),
  );
  expect(await cluster.run(orders.execute(checkout, '7', '7'))).toEqual(['new', 'a card']);
  expect(database.prepare('select state from orders').get()).toEqual({ state: 'paid' });
  await cluster.run(orders.close());
  database.close();
  cluster.close();
});

test('the results that a transaction uses are stored before it', async () => {
  const cluster = await simCluster({ seed: 13, nodes: 1 });
  const database = new DatabaseSync(':memory:');
  database.exec('create table orders (number text)');
  const sent: string[] = [];
  const node = cluster.nodes[0]!;
  let hasDied = false;
  const create = () => {
    const process = new SimProcess(cluster);
    const { environment } = process;
    const orders = process.service('orders', { db: sqlite(database, { environment }) });
    const order = orders.flow('order', async (run) => {
      const number = await run.step('number', () => String(environment.random()));
      await run.tx('insert', async (tx) => {
        // From here on, the process cannot write its journal.
        if (!hasDied) node.crash();
        await tx.query('insert into orders values ($1)', [number]);
      });
      if (!hasDied) {
        hasDied = true;
        await process.kill();
      }
      await run.step('send', () => void sent.push(number));
    });
    return { orders, order };
  };
  const first = create();
  await cluster.run(first.orders.start());
  await cluster.advance(5000);
  void first.orders.startRun(first.order, '7', undefined);
  await cluster.until(() => hasDied, 'the process dies after the transaction');
  await cluster.run(node.start());
  const second = create();
  await cluster.run(second.orders.start());
  await cluster.run(second.orders.execute(second.order, '7', undefined));
  expect(database.prepare('select number from orders').all()).toEqual(sent.map((number) => ({ number })));
  await cluster.run(second.orders.close());
  database.close();
  cluster.close();
});
