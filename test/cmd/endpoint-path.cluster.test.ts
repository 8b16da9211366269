/** Tests endpoints with a path that is not that of the HTTP API, with a node in this process. */
import { afterAll, beforeAll, expect, test } from 'vitest';

import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';
import { inProcess } from '../support/in-process-cli.ts';

let node: EmbeddedNode;
const directory = suiteDirectory();

beforeAll(async () => {
  node = await startNode({ dataDir: directory, http: { port: 0 } });
});
afterAll(() => node.close());

test.each([
  [['get', 'k'], 2],
  [['del', 'k'], 2],
  [['lock', '--inspect', 'k'], 2],
  [['lock', 'k', '--', 'true'], 2],
  [['watch', 'k'], 2],
  [['status'], 5],
])('%j names the endpoint, and does not report a missing key', async (args, expected) => {
  const { code, stderr } = await inProcess([...args.slice(0, 1), '--endpoints', `${node.url}/v1`, ...args.slice(1)]);
  expect([code, stderr]).toEqual([
    expected,
    expect.stringContaining(`${node.url}/v1 of --endpoints is not the HTTP API of a node: leave out /v1`),
  ]);
});

test('a missing key is still a missing key', async () => {
  const { code, stderr } = await inProcess(['get', 'k', '--endpoints', `${node.url}/`]);
  expect([code, stderr]).toEqual([3, expect.stringContaining('ERR_KEY_NOT_FOUND')]);
});
