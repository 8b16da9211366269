/** Tests `kvorum cells move` over sockets, with clusters of one node each. */
import { writeFile } from 'node:fs/promises';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { expect, onTestFinished, test, vi } from 'vitest';

import { connect, connectCells } from '../../src/client/index.ts';
import { startNode } from '../../src/index.ts';
import { service, sqlite } from '../../src/kit/index.ts';
import type { Service, ServiceOptions } from '../../src/kit/index.ts';
import { assertMatchesSample, sampleOf } from '../support/pages.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { inProcess, type Ended } from '../support/in-process-cli.ts';

const checkout = { name: 'checkout' };
const cells = (...args: string[]): Promise<Ended> => inProcess(['cells', ...args], { KVORUM_TIMEOUT: '30s' });

async function startCluster(dataDir: string): Promise<string> {
  const node = await startNode({ dataDir, secret: 'correct horse battery', http: { port: 0 } });
  onTestFinished(() => node.close());
  await vi.waitUntil(() => node.readiness().ready, { timeout: 30_000 });
  return node.url!;
}

/** The tests on simulated time have workers. Their 256 shards would crowd this process. */
async function startProducer(options: ServiceOptions): Promise<Service> {
  const orders = service('orders', options);
  onTestFinished(() => orders.close());
  await orders.start({ producer: true });
  return orders;
}

test('a service, keys and counters move from one cluster to two cells, after a move that was given up', async () => {
  const directory = testDirectory();
  const [file, names] = [path.join(directory, 'orders.db'), path.join(directory, 'names.mjs')];
  await writeFile(names, "export default (key) => key.split('/')[1] ?? null;");
  const connection = new DatabaseSync(file);
  onTestFinished(() => connection.close());
  // Each sync would block the nodes, which share this process.
  connection.exec('pragma synchronous = off');
  const db = sqlite(connection);
  const from = await startCluster(path.join(directory, 'old'));
  const client = connect(from);
  onTestFinished(() => client.close());
  await Promise.all([client.put('carts/42', 'open'), client.put('config', ''), client.counter('visits/42').add(7)]);
  const old = await startProducer({ cluster: from, db });
  await old.startRun(checkout, '42', null);
  await old.tx((tx) => tx.send(checkout, '42', 'packed'));
  const instance = await client.shards('orders').join({ shards: 256, ttl: '1m', onAcquire: () => undefined });
  const to = (await Promise.all(['a', 'b'].map((name) => startCluster(path.join(directory, name))))).join(';');
  await cells('init', to);
  const move = (...args: string[]): Promise<Ended> => cells('move', '--from', from, '--to', to, ...args);
  const complete = ['--database', `orders=${file}`, '--names', names];

  for (const [args, code, message] of [
    [[], 2, 'name the database of orders with --database orders=URL'],
    [['--database', 'postgres://me:secret@db/orders?a=b'], 2, '--database needs SERVICE=URL'],
    [['--database', `orders=${file}.missing`], 2, 'neither a postgres:// URL nor an existing SQLite file'],
    [complete, 4, 'in use by 1 instance of orders. Stop them'],
  ] as const) {
    const { code: actual, stderr } = await move(...args);
    expect([actual, stderr]).toEqual([code, expect.stringContaining(message)]);
  }
  expect((await move('--abort')).stdout).toBe('gave the move up: the old set is open. The new set is empty\n');

  const moving = move(...complete, '--wait', '10m');
  // `inProcess` has replaced `console.error`.
  const printed = (): string => vi.mocked(console.error).mock.calls.join('\n');
  await vi.waitUntil(() => printed().includes('stop now'), { timeout: 60_000 });
  const untilStop = printed();
  await instance.close();
  const { stdout, stderr } = await moving;
  const sample = sampleOf('docs/reference/cell-moves-and-hashing.md', '$ kvorum cells move');
  assertMatchesSample(untilStop, sample, /\d+(?= keys)|\d+ instances?/gu);
  expect(stderr).toContain('decided the move');
  expect(stdout).toMatch(/^moved \d+ keys and 1 counter to 2 cells\nonly the old set has 1 key outside of the kit/u);
  expect(stdout).toContain(`start orders with:\n\nexport KVORUM_CELLS='${to}'\n`);
  await expect(old.startRun(checkout, '43', null)).rejects.toThrow(`orders has moved to ${to}`);

  const set = await connectCells(to);
  onTestFinished(() => set.close());
  expect((await set.of('42').get('carts/42'))?.value).toBe('open');
  expect(await set.of('42').counter('visits/42').get()).toBe(7);
  const moved = await startProducer({ cluster: set, db });
  expect(await moved.run(checkout, '42')).toMatchObject({ id: '42', endedAt: null });
  expect(connection.prepare('select service from kit_outbox').get()?.['service']).toMatch(/^orders#[01]\/2$/u);
});
