/** Tests `kvorum del --in-parts`, with a node in this process. */
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest';

import { put } from '../../src/client/index.ts';
import { StoreAndClusterRequests } from '../../src/client/transport/store-and-cluster-requests.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';
import { inProcess, type Ended } from '../support/in-process-cli.ts';

const directory = suiteDirectory();
let node: EmbeddedNode;

const run = (...args: string[]): Promise<Ended> =>
  inProcess(args, { KVORUM_ENDPOINTS: node.url!, KVORUM_TIMEOUT: '30s', XDG_CACHE_HOME: directory });
const count = (prefix: string): Promise<number> => node.client().count({ prefix });
const undo = ({ stderr }: Ended): Promise<Ended> =>
  run(.../^to undo: kvorum (.*)$/mu.exec(stderr)![1]!.split(' '), '--yes');

async function fill(prefix: string): Promise<void> {
  for (let group = 0; group < 21; group++) {
    await node.client().txn({ then: Array.from({ length: 100 }, (_, at) => put(`${prefix}${group}/${at}`, 'v')) });
  }
}

beforeAll(async () => {
  node = await startNode({ dataDir: `${directory}/n1`, http: { port: 0 } });
});
afterAll(() => node.close());

test('the printed command undoes all parts', async () => {
  await fill('a/');
  const ended = await run('del', '--prefix', 'a/', '--in-parts');
  expect(ended).toMatchObject({ code: 0, stdout: 'deleted 2100\n' });
  expect(await count('a/')).toBe(0);
  await undo(ended);
  expect(await count('a/')).toBe(2100);
});

test('an interrupted deletion prints its count, and the command that undoes it', async () => {
  await fill('b/');
  const others = process.listeners('SIGTERM');
  // oxlint-disable-next-line typescript/unbound-method -- it is called with its `this`
  const { txn } = StoreAndClusterRequests.prototype;
  const spy = vi.spyOn(StoreAndClusterRequests.prototype, 'txn').mockImplementationOnce(txn);
  onTestFinished(() => spy.mockRestore());
  spy.mockImplementationOnce(() => {
    process.listeners('SIGTERM').find((listener) => !others.includes(listener))!('SIGTERM');
    return new Promise(() => {});
  });
  const ended = await run('del', '--prefix', 'b/', '--in-parts');
  expect(ended).toMatchObject({ code: 143, stdout: '' });
  expect(ended.stderr).toContain('at least 1000 keys were deleted');
  expect(await count('b/')).toBe(1100);
  await undo(ended);
  expect(await count('b/')).toBe(2100);
});

test('a binary prefix, --once and JSON work', async () => {
  const args = ['del', '--prefix', '_w', '--key-encoding', 'base64url', '--in-parts', '--once', 'job', '-o', 'json'];
  const { revision } = await node.put(Uint8Array.of(0xff, 1), 'v');
  const first = await run(...args);
  expect(JSON.parse(first.stdout)).toEqual({ revision: revision + 1, deleted: 1, startRevision: revision });
  expect(first.stderr).toBe('');
  await node.put(Uint8Array.of(0xff, 1), 'v');
  expect(JSON.parse((await run(...args)).stdout)).toMatchObject({ deleted: 0 });
});

test('only --all deletes all keys', async () => {
  await node.put('c', 'v');
  for (const args of [['--prefix', ''], ['c'], []]) expect((await run('del', ...args, '--in-parts')).code).toBe(2);
  expect(await count('c')).toBe(1);
  expect((await run('del', '--all', '--in-parts')).stderr).toMatch(/^to undo: kvorum undo --all --revision/u);
  expect(await count('')).toBe(0);
});
