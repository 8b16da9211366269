import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { afterEach, beforeEach, expect, test } from 'vitest';
import * as z from 'zod';

import { sqlite, topic } from '../../../src/kit/index.ts';
import type { Service } from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { testDirectory } from '../../support/temporary-directory.ts';
import { SimProcess } from '../sim-process.ts';
import { Publisher } from './publisher.ts';

const orderEvents = topic('orders', { paid: z.object({ order: z.string(), n: z.int() }) }, { key: 'order' });
const KEYS = ['a', 'b', 'c', 'd', 'e'];

let cluster: SimCluster;
let publisher: Publisher;
let directory: string;
let errors: string[];
const connections: DatabaseSync[] = [];

beforeEach(async () => {
  cluster = await simCluster({ seed: 31 });
  publisher = new Publisher(cluster.client());
  directory = testDirectory();
  errors = [];
});

afterEach(() => {
  cluster.close();
  for (const connection of connections.splice(0)) if (connection.isOpen) connection.close();
});

function connect(): DatabaseSync {
  const connection = new DatabaseSync(path.join(directory, 'billing.db'));
  connections.push(connection);
  connection.exec('pragma journal_mode = wal; create table if not exists effect (order_id text, n int)');
  return connection;
}

interface Instance {
  readonly service: Service;
  /** Ends the process, which rolls back its transaction. */
  kill(): Promise<never>;
}

async function subscribe(before?: (key: string, n: number, instance: Instance) => unknown): Promise<Instance> {
  const process = new SimProcess(cluster);
  const connection = connect();
  let isAlive = true;
  const service = process.service('billing', {
    db: sqlite(connection, { environment: process.environment }),
    onError: (error) => isAlive && errors.push((error as Error).message),
  });
  const instance: Instance = {
    service,
    kill: () => {
      isAlive = false;
      connection.close();
      return process.kill();
    },
  };
  service.on(orderEvents.paid, async ({ key, data }, tx) => {
    await tx.query('insert into effect values ($1, $2)', [key, data.n]);
    await before?.(key, data.n, instance);
  });
  await cluster.run(service.start());
  return instance;
}

const publish = (n: number): Promise<void> =>
  cluster.run(publisher.publish(orderEvents.paid, ...KEYS.map((order) => ({ order, n }))));

function effects(): Record<string, number[]> {
  const rows = connect().prepare('select order_id as id, n from effect order by rowid').all() as {
    id: string;
    n: number;
  }[];
  return Object.fromEntries(KEYS.map((key) => [key, rows.filter(({ id }) => id === key).map(({ n }) => n)]));
}

const expected = (last: number): Record<string, number[]> =>
  Object.fromEntries(KEYS.map((key) => [key, Array.from({ length: last }, (_, i) => i + 1)]));

async function reached(last: number): Promise<void> {
  const connection = connect();
  const count = connection.prepare('select count(*) as count from effect');
  await cluster.until(() => count.get()!['count'] === last * KEYS.length, `event ${last}`, 300_000);
}

test('each event takes effect exactly once and in order when instances crash and hand over', async () => {
  const instances = [await subscribe(), await subscribe()];
  let n = 0;
  for (let round = 0; round < 6; round++) {
    for (let i = 0; i < 8; i++) {
      await publish(++n);
      await cluster.advance(cluster.random.float() * 10);
    }
    const { kill, service } = instances.shift()!;
    if (round % 2 === 0) void kill();
    else await cluster.run(service.close());
    instances.push(await subscribe());
  }
  await reached(n);
  expect(effects()).toEqual(expected(n));
  expect(errors).toEqual([]);
});

test('an event takes effect once if it fails after its writes, or ends its process', async () => {
  let failures = 0;
  let deaths = 0;
  const break_ = async (key: string, n: number, { kill }: Instance): Promise<void> => {
    if (key === 'a' && n === 2 && failures < 2) {
      failures++;
      throw new Error('out of stock');
    }
    if (key === 'b' && n === 3 && deaths === 0) {
      deaths++;
      await kill();
    }
  };
  await subscribe(break_);
  for (let n = 1; n <= 5; n++) await publish(n);
  await cluster.until(() => deaths === 1, 'the process ends');
  await subscribe(break_);
  await reached(5);
  expect(effects()).toEqual(expected(5));
  expect([failures, deaths]).toEqual([2, 1]);
});

test('events cost no commits in the cluster but the report of positions', async () => {
  await subscribe();
  await cluster.advance(10_000);
  const revision = async (): Promise<number> => (await cluster.run(cluster.client().keys({ limit: 1 }))).revision;
  const before = await revision();
  for (let n = 1; n <= 20; n++) await publish(n);
  await reached(20);
  await cluster.advance(6000);
  // 20 for the publisher, and one report in each 5 s.
  expect((await revision()) - before).toBeLessThanOrEqual(22);
});

test('a handler cannot return to the savepoint of the event before it', async () => {
  const process = new SimProcess(cluster);
  const connection = connect();
  const service = process.service('billing', {
    db: sqlite(connection, { environment: process.environment }),
    onError: (error) => errors.push((error as Error).message),
  });
  service.on(orderEvents.paid, async ({ data: { order, n } }, tx) => {
    await tx.query(n === 1 ? 'savepoint gift' : 'rollback to gift');
    await tx.query('insert into effect values ($1, $2)', [order, n]);
  });
  await cluster.run(service.start());
  await cluster.run(publisher.publish(orderEvents.paid, { order: 'a', n: 1 }, { order: 'a', n: 2 }));
  await cluster.until(() => errors.length > 0, 'the failure of the second event');
  expect(errors[0]).toContain('no such savepoint');
  expect(connect().prepare('select n from effect').all()).toEqual([{ n: 1 }]);
});
