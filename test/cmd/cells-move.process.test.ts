/** The bundled `kvorum cells move` moves a service with PostgreSQL, under an access policy. */
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import pg from 'pg';
import { expect, onTestFinished, test, vi } from 'vitest';
import { z } from 'zod';

import { accessOf } from '../../src/api/access.ts';
import { initCells } from '../../src/client/cells/init-cells.ts';
import { connect, connectCells } from '../../src/client/index.ts';
import { startNode } from '../../src/index.ts';
import { postgres, service, topic } from '../../src/kit/index.ts';
import type { Database } from '../../src/kit/index.ts';
import { PostgresServer } from '../support/processes/postgres.ts';
import { needs } from '../support/needs.ts';
import { builtCommand } from '../support/processes/built-command.ts';
import { testDirectory } from '../support/temporary-directory.ts';

const IDS = ['1', '2', '3', '4'];
const PATIENCE = { timeout: 120_000, interval: 50 };
const CLIENT = { timeout: '60s', attemptTimeout: '20s' } as const;
const events = topic('orders', { paid: z.object({ order: z.string(), n: z.number() }) }, { key: 'order' });
/** As in docs/reference/cell-moves-and-hashing.md and docs/workflows/running-a-service.md. */
const PRINCIPALS = {
  orders: { write: ['orders', 'kit/s/orders/', 'kit/t/orders/'] },
  mover: { write: [''], roles: ['operate'] },
} as const;

interface GuardedSet {
  readonly urls: readonly string[];
  /** One line for each cell. */
  readonly tokens: Readonly<Record<keyof typeof PRINCIPALS, string>>;
}

async function startSet(count: number): Promise<GuardedSet> {
  const nodes = [];
  for (let index = 0; index < count; index++) {
    const dataDir = testDirectory();
    const node = await startNode({ dataDir, secret: 'correct horse battery', http: { port: 0 } });
    onTestFinished(() => node.close());
    await vi.waitUntil(() => node.readiness().ready, PATIENCE);
    nodes.push(node);
  }
  const urls = nodes.map((node) => node.url!);
  const clients = urls.map((url) => connect(url, CLIENT));
  if (count > 1) await initCells(clients);
  await Promise.all(clients.map((client) => client.close()));
  const accesses = nodes.map((node) => accessOf(node)!);
  for (const access of accesses) await access.apply({ enforce: true, principals: PRINCIPALS });
  const tokensOf = async (name: string): Promise<string> =>
    (await Promise.all(accesses.map((access) => access.createToken(name)))).map(({ token }) => token).join('\n');
  return { urls, tokens: { orders: await tokensOf('orders'), mover: await tokensOf('mover') } };
}

async function startWorker({ urls, tokens }: GuardedSet, db: Database) {
  const options = { ...CLIENT, token: tokens.orders };
  const cluster = urls.length === 1 ? connect(urls, options) : await connectCells(urls.join(';'), options);
  onTestFinished(() => cluster.close());
  const orders = service('orders', { cluster, db, publishes: [events] });
  onTestFinished(() => orders.close());
  const checkout = orders.flow('checkout', async (run) => (await run.waitFor('packed', { timeout: '14d' }))?.data);
  orders.on(events.paid, ({ data }, tx) => tx.query('insert into paid (id, n) values ($1, $2)', [data.order, data.n]));
  await orders.start();
  return { orders, checkout };
}

test(
  'open runs and unpublished rows move to two cells and back',
  { ...needs('postgres'), timeout: 300_000 },
  async () => {
    const command = await builtCommand();
    const server = await PostgresServer.start();
    onTestFinished(() => server.stop());
    const pool = new pg.Pool({ connectionString: server.url });
    onTestFinished(() => pool.end());
    const db = postgres(pool);
    await db.query('create table paid (at serial, id text, n int)');
    const paid = async () => (await db.query('select id, n from paid order by id, at')).rows;
    const move = async (from: GuardedSet, to: GuardedSet, principal: keyof typeof PRINCIPALS) => {
      const sets = ['--from', from.urls.join(';'), '--to', to.urls.join(';')];
      const args = [command, 'cells', 'move', ...sets, '--database', `orders=${server.url}`, '--wait', '1m'];
      const token = `${from.tokens[principal]}\n${to.tokens[principal]}`;
      const env = { ...process.env, KVORUM_HTTP_TOKEN: token, KVORUM_TIMEOUT: '60s' };
      return await promisify(execFile)(process.execPath, args, { env, cwd: import.meta.dirname });
    };
    let from = await startSet(1);
    let worker = await startWorker(from, db);
    let count = 0;
    const pay = async (): Promise<void> => {
      const { orders, checkout } = worker;
      const n = ++count;
      await orders.tx((tx) => {
        tx.start(checkout, `run-${n}`, undefined);
        for (const order of IDS) tx.publish(events.paid, { order, n });
      });
    };
    const untilPaid = () => vi.waitUntil(async () => (await paid()).length >= count * IDS.length, PATIENCE);
    for (const cells of [2, 1]) {
      await pay();
      await untilPaid();
      await worker.orders.close();
      await pay();
      const to = await startSet(cells);
      if (cells === 2) await expect(move(from, to, 'orders')).rejects.toThrow(/orders may not read/u);
      await move(from, to, 'mover');
      await pay();
      worker = await startWorker(to, db);
      from = to;
    }
    await untilPaid();
    const numbers = Array.from({ length: count }, (_, i) => i + 1);
    const { orders, checkout } = worker;
    for (const n of numbers) {
      await vi.waitUntil(() => orders.run(checkout, `run-${n}`), PATIENCE);
      await orders.send(checkout, `run-${n}`, 'packed', n);
      expect(await orders.execute(checkout, `run-${n}`, undefined)).toBe(n);
    }
    expect(await paid()).toEqual(IDS.flatMap((id) => numbers.map((n) => ({ id, n }))));
  },
);
