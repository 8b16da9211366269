/** Tests `kvorum snapshot save --stale` on two learners whose only voter is gone. */
import path from 'node:path';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';

import type { SnapshotSource } from '../../src/api/snapshot.ts';
import { startNode, type EmbeddedNode, type NodeOptions } from '../../src/index.ts';
import { Metrics } from '../../src/node/health/metrics-text.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';
import { inProcess, type Ended } from '../support/in-process-cli.ts';

const directory = suiteDirectory();
const file = path.join(directory, 'survivor.kvorum');
const nodes: EmbeddedNode[] = [];
let lagging: EmbeddedNode;
let newest: EmbeddedNode;

async function start(name: string, options: NodeOptions = {}): Promise<EmbeddedNode> {
  const dataDir = path.join(directory, name);
  nodes.push(await startNode({ name, dataDir, secret: 'a secret of this test', http: { port: 0 }, ...options }));
  return nodes.at(-1)!;
}

const save = (from: readonly EmbeddedNode[], ...args: string[]): Promise<Ended> =>
  inProcess(['snapshot', 'save', ...args, '--endpoints', from.map(({ url }) => url).join()]);

beforeAll(async () => {
  const voter = await start('lost');
  const learner = { join: [voter.address], role: 'learner' } as const;
  [lagging, newest] = await Promise.all([start('lagging', learner), start('newest', learner)]);
  await voter.put('order', 'open');
  await lagging.get('order');
  await lagging.close();
  await voter.put('order', 'paid');
  await newest.get('order');
  await voter.close();
  lagging = await start('lagging', learner);
});
afterAll(() => Promise.all(nodes.map((node) => node.close())));

test('without a leader, the newest survivor is saved, with a warning and without a confirmation', async () => {
  expect((await save([newest], file, '--timeout', '200ms')).code).toBe(5);
  const { code, stderr } = await save([lagging, newest], '--stale', file);
  expect(stderr).toMatch(/newest is at index \d+, lagging is at index \d+; not reached: lost\n/);
  expect(stderr).toContain('this is the state of newest: it may lack acknowledged writes');
  expect(code).toBe(0);
  expect((await inProcess(['snapshot', 'get', file, 'order'])).stdout).toContain('paid');
  for (const { url } of [lagging, newest])
    expect(new Metrics(await (await fetch(`${url}/metrics`)).text()).max('kvorum_last_backup_seconds')).toBe(0);
});

test('if the newest survivor is busy, no older state is saved in its place', async () => {
  for (let count = 0; count < 4; count++) {
    const snapshot = await (newest as unknown as SnapshotSource).snapshot({ consistency: 'stale' });
    onTestFinished(() => snapshot.close());
  }
  const { code, stderr } = await save([lagging, newest], '--stale', file);
  expect(stderr).toMatch(/the newest state was not saved.*ERR_OVERLOADED/s);
  expect(code).not.toBe(0);
});

test('a stale snapshot cannot become the newest backup of a folder', async () => {
  const refusal = { code: 2, stderr: expect.stringContaining('--stale needs the name of a file') };
  expect(await save([newest], '--stale', directory)).toMatchObject(refusal);
});

test('the states of two clusters are not compared', async () => {
  const { code, stderr } = await save([newest, await start('other')], '--stale', file);
  expect(stderr).toContain('name members of one cluster');
  expect(code).not.toBe(0);
});
