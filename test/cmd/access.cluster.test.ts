/** Tests access tokens in the command line: made without a leader, and used at a peer port. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';

import { expect, onTestFinished, test } from 'vitest';

import { accessOf } from '../../src/api/access.ts';
import { parseAccessToken, verifyAccessToken } from '../../src/transport/handshake/access-token.ts';
import { startNode } from '../../src/index.ts';
import { FakeNode } from './fake-node.ts';
import { inProcess } from './in-process.ts';

const SECRET = 'correct horse battery';
const NOBODY = 'http://127.0.0.1:1';

function secretFile(text: string): string {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'kvorum-token-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  writeFileSync(path.join(directory, 'secret'), text, { mode: 0o600 });
  return path.join(directory, 'secret');
}

test.each([
  ['a secret', `\ufeff${SECRET}\r\n`],
  ['a list of secrets', `# kvorum secrets\n${SECRET}\nthe former secret of it\n`],
])('a token is made from a file with %s, without a node', async (_, text) => {
  const args = ['access', 'token', 'root', '--secret-file', secretFile(text), '--cluster', '77', '--endpoints', NOBODY];
  const { code, stdout, stderr } = await inProcess([...args, '--ttl', '1h']);
  expect({ code, stderr }).toMatchObject({ code: 0, stderr: expect.stringContaining('of root expires at') });
  const { claims } = verifyAccessToken(stdout.trim(), [SECRET])!;
  expect(claims).toMatchObject({ clusterId: '77', name: 'root', id: expect.stringMatching(/^[0-9a-f]{16}$/u) });
  expect(claims.expiresMs - Date.now()).toBeLessThanOrEqual(3_600_000);
  expect(claims.expiresMs - Date.now()).toBeGreaterThan(3_500_000);
});

test('the id of the cluster is that of a node that answers', async () => {
  const node = await FakeNode.start();
  onTestFinished(async () => await node.close());
  node.failure = ({ path: asked }, response) => {
    if (asked !== '/v1/cluster') return false;
    response.end(JSON.stringify({ clusterId: '88', leader: null }));
    return true;
  };
  const args = ['access', 'token', 'root', '--secret-file', secretFile(SECRET), '--endpoints', node.url];
  expect(parseAccessToken((await inProcess(args)).stdout.trim())?.claims.clusterId).toBe('88');
});

test.each([
  [['root', '--cluster', '77'], /--cluster needs --secret-file/u],
  [['root', '--secret-file', 'FILE'], /pass it as --cluster/u],
  [['root', '--secret-file', 'FILE', '--cluster', 'mine'], /is no cluster id/u],
  [['a b', '--secret-file', 'FILE', '--cluster', '77'], /is no name of a principal/u],
  [['root', '--secret-file', '/missing', '--cluster', '77'], /no such file/u],
  [['root', '--secret-file', 'SHORT', '--cluster', '77'], /at least 16 bytes/u],
])('%j is refused', async (given, message) => {
  const files: Readonly<Record<string, string>> = { FILE: secretFile(SECRET), SHORT: secretFile('short') };
  const args = given.map((word) => files[word] ?? word);
  const { code, stdout, stderr } = await inProcess(['access', 'token', ...args, '--endpoints', NOBODY]);
  expect(code).not.toBe(0);
  expect(stdout).toBe('');
  expect(stderr).toMatch(message);
});

test('commands that hold or watch something use a peer port with an access token', async () => {
  const secret = secretFile(SECRET);
  const node = await startNode({ dataDir: path.join(path.dirname(secret), 'data'), secret: SECRET });
  onTestFinished(async () => await node.close());
  await accessOf(node)!.apply({ enforce: true, principals: { orders: { write: ['orders/'] } } });
  const { token } = await accessOf(node)!.createToken('orders');
  const options = ['--endpoints', `kvorum://${node.cluster().members[0]!.addresses[0]}`];
  options.push('--http-token-file', secretFile(token));
  const held = await inProcess(['lock', 'orders/1', ...options, '--', 'true']);
  expect(held).toMatchObject({ code: 0, stderr: '' });
  const refused = await inProcess(['lock', 'stock/1', ...options, '--', 'true']);
  expect(refused.stderr).toMatch(/orders may not write stock\/1/u);
});

test('other commands name the HTTP API that they need', async () => {
  const { code, stderr } = await inProcess(['get', 'orders/1', '--endpoints', 'kvorum://127.0.0.1:7201']);
  expect({ code, stderr }).toEqual({ code: 2, stderr: expect.stringMatching(/needs the HTTP API: write http/u) });
});
