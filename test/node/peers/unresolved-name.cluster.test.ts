/** Tests the start of a node while the host name in its peer address does not resolve. */
import { lookup } from 'node:dns/promises';
import { beforeEach, expect, test, vi } from 'vitest';
import { startNode } from '../../../src/index.ts';
import { freePorts } from '../../support/processes/ports.ts';
import { testDirectory } from '../../support/temporary-directory.ts';

vi.mock('node:dns/promises', { spy: true });

const listen = 'localhost:0';
let dataDir: string;
let port: number;

beforeEach(async () => {
  dataDir = testDirectory();
  [port = 0] = await freePorts(1);
});

async function get(path: string): Promise<string> {
  const response = await fetch(`http://127.0.0.1:${port}${path}`);
  return `${response.status} ${await response.text()}`;
}

/** On a busy machine, the port opens late. */
async function alive(): Promise<void> {
  await vi.waitFor(async () => expect(await get('/livez')).toMatch(/^200 /u), 20_000);
}

test('the HTTP API answers, and readiness names the reason', async () => {
  const found = Promise.withResolvers<{ address: string; family: number }[]>();
  vi.mocked(lookup).mockReturnValueOnce(found.promise as never);
  const starting = startNode({ dataDir, listen, http: { port } });
  await alive();
  expect(await get('/readyz?verbose')).toMatch(/^503 [^]*joined failed: waiting for the address of its peer port/u);
  expect(await get('/v1/kv/a')).toMatch(/^503 .*ERR_NO_LEADER/u);
  expect(await get('/v1/cluster')).toMatch(/^200 .*"members":\[\]/u);
  found.resolve([{ address: '127.0.0.1', family: 4 }]);
  const node = await starting;
  expect(node.address).toMatch(/^localhost:\d+$/u);
  await node.close();
});

test('an aborted start releases the HTTP port and the data directory', async () => {
  const controller = new AbortController();
  vi.mocked(lookup).mockRejectedValueOnce(new Error('getaddrinfo ENOTFOUND'));
  const starting = startNode({ dataDir, listen, http: { port }, signal: controller.signal });
  await alive();
  controller.abort(new Error('stopped by SIGTERM'));
  await expect(starting).rejects.toThrow('stopped by SIGTERM');
  const node = await startNode({ dataDir, http: { port } });
  await node.close();
});
