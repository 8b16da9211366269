import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { setImmediate as turn } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';

import { service, sqlite } from '../../../src/kit/index.ts';
import { Transactions } from '../../../src/kit/tx/transactions.ts';
import { simCluster } from '../../../src/testing/index.ts';
import { VirtualTime } from '../../../src/testing/virtual-time.ts';
import { testDirectory } from '../../support/temporary-directory.ts';
import { kitEnvironment, simService } from '../sim.ts';
import { contextWithDatabase } from './context.ts';
import { transactionSuite } from './transaction-suite.ts';

describe('SQLite', () => {
  let directory: string;
  const connections: DatabaseSync[] = [];

  beforeEach(() => {
    directory = testDirectory();
  });

  afterEach(() => {
    for (const connection of connections.splice(0)) connection.close();
  });

  transactionSuite({
    open: (cluster) => {
      const connection = new DatabaseSync(path.join(directory, 'stock.db'));
      connections.push(connection);
      return Promise.resolve(sqlite(connection, { environment: kitEnvironment(cluster) }));
    },
    settle: (cluster, promise) => cluster.run(promise),
  });
});

test('a transaction includes what a function without await publishes, and refuses it after the end', async () => {
  const connection = new DatabaseSync(':memory:');
  // In real time: the transaction waits for settled promises.
  const database = sqlite(connection);
  await database.createTables();
  const context = await contextWithDatabase(new VirtualTime());
  const transactions = new Transactions({ ...context, database }, () => undefined);
  const late: Promise<unknown>[] = [];
  await transactions.tx((tx) => {
    const pack = async (id: string): Promise<void> => {
      await tx.query('select 1');
      tx.start({ name: 'pack' }, id, null);
    };
    for (const id of ['a', 'b']) void pack(id);
    const start = turn().then(() => tx.start({ name: 'pack' }, 'c', null));
    late.push(start.catch((error: unknown) => error));
  });
  expect(await late[0]).toMatchObject({ code: 'ERR_CLOSED' });
  expect(connection.prepare('select id from kit_outbox').all()).toHaveLength(2);
  connection.close();
});

test('a transaction refuses to start what is no flow of its service', async () => {
  const time = new VirtualTime();
  const transactions = new Transactions(await contextWithDatabase(time), () => undefined);
  const other = service('accounting').flow('pay', () => 1);
  const start = (flow: unknown): Promise<void> => time.settle(transactions.tx((tx) => tx.start(flow as never, '1', 1)));
  await expect(start('pay')).rejects.toThrow(
    'flow must be what orders.flow(…) has returned, or a contract { name }, not "pay"',
  );
  await expect(start(() => 1)).rejects.toThrow('not a function');
  await expect(start(other)).rejects.toThrow('pay is a flow of accounting, and orders cannot run it');
});

test('a service without a database, and one that has not started, refuse a transaction', async () => {
  await expect(service('orders').tx(() => 1)).rejects.toMatchObject({ code: 'ERR_CLOSED' });
  const cluster = await simCluster({ seed: 9 });
  const orders = simService(cluster, 'orders');
  await cluster.run(orders.start());
  await expect(cluster.run(orders.tx(() => 1))).rejects.toThrow('pass the option `db`');
  await cluster.run(orders.close());
  cluster.close();
});
