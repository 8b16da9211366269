/** Tests access control in the command line: the first policy, and tokens made with the secret. */
import { writeFileSync } from 'node:fs';
import path from 'node:path';

import { expect, onTestFinished, test } from 'vitest';

import { accessOf } from '../../src/api/access.ts';
import { createAccessToken, parseAccessToken, verifyAccessToken } from '../../src/transport/handshake/access-token.ts';
import { startNode } from '../../src/index.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { FakeNode } from './fake-node.ts';
import { inProcess } from '../support/in-process-cli.ts';

const SECRET = 'correct horse battery';
const NOBODY = 'http://127.0.0.1:1';

function secretFile(text: string): string {
  const directory = testDirectory();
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

test('the id of the cluster and the time are those of a node that answers', async () => {
  const node = await FakeNode.start();
  onTestFinished(async () => await node.close());
  node.failure = ({ path: asked }, response) => {
    if (asked !== '/v1/cluster') return false;
    response.setHeader('date', 'Sat, 01 Jan 2000 00:00:00 GMT');
    response.end(JSON.stringify({ clusterId: '88', leader: null }));
    return true;
  };
  const args = ['access', 'token', 'root', '--secret-file', secretFile(SECRET), '--endpoints', node.url];
  const { stdout } = await inProcess([...args, '--ttl', '1d']);
  expect(parseAccessToken(stdout.trim())?.claims).toMatchObject({ clusterId: '88', expiresMs: Date.UTC(2000, 0, 2) });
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

const ADMIN = { roles: ['admin'] };

/** Starts a node with a secret and without a policy. */
async function startWithSecret(host = '127.0.0.1') {
  const secret = secretFile(SECRET);
  const node = await startNode({
    dataDir: path.join(path.dirname(secret), 'data'),
    secret: SECRET,
    http: { host, port: 0 },
  });
  onTestFinished(async () => await node.close());
  const run = (...args: string[]) => inProcess([...args, '--endpoints', node.url!]);
  const apply = (principals: object, ...options: string[]) =>
    run('access', 'apply', secretFile(JSON.stringify({ enforce: true, principals })), ...options);
  return { secret, run, apply, access: accessOf(node)!, policy: () => accessOf(node)!.policy() };
}

test('the cluster secret applies the first policy, and replaces it', async () => {
  const { secret, apply, policy } = await startWithSecret();
  const wrongSecret = ['--secret-file', secretFile('the secret of another cluster')];
  expect((await apply({ root: ADMIN })).stderr).toContain('kvorum access apply FILE --secret-file SECRET');
  expect((await apply({ root: ADMIN }, ...wrongSecret)).stderr).toMatch(/check that .* has its secret/u);
  expect((await apply({ orders: {} }, '--secret-file', secret)).stderr).toContain('needs an admin in the policy');
  expect(policy()).toBeNull();

  expect(await apply({ root: ADMIN }, '--secret-file', secret)).toMatchObject({ code: 0, stderr: '' });
  expect((await apply({ root: ADMIN }, ...wrongSecret)).stderr).toMatch(/check that .* has its secret/u);
  expect((await apply({ ann: ADMIN }, '--secret-file', secret)).stderr).toContain('keep one of its admins');
  expect(await apply({ ann: ADMIN, root: ADMIN }, '--secret-file', secret)).toMatchObject({ code: 0, stderr: '' });
  expect(policy()).toEqual({ enforce: true, principals: { ann: ADMIN, root: ADMIN } });
});

test.each([
  ['a refused token', createAccessToken('the secret before', { clusterId: '1', name: 'root', id: '1', expiresMs: 1 })],
  ['nothing, as the shell has emptied it', ''],
])('the secret makes a token and applies a policy while the token file has %s', async (_, text) => {
  const { secret, apply, run } = await startWithSecret();
  await apply({ root: ADMIN }, '--secret-file', secret);
  const files = ['--secret-file', secret, '--http-token-file', secretFile(text)];
  const { stdout } = await run('access', 'token', 'root', ...files);
  expect(verifyAccessToken(stdout.trim(), [SECRET])?.claims.name).toBe('root');
  expect(await apply({ root: ADMIN, ann: ADMIN }, ...files)).toMatchObject({ code: 0, stderr: '' });
});

test('a token begins at the time of the cluster, even if the clock of the asked machine differs', async () => {
  const { secret, run, access } = await startWithSecret();
  access.now = () => Date.UTC(2040, 0, 1);
  const { stdout } = await run('access', 'token', 'root', '--secret-file', secret, '--ttl', '1d');
  expect(parseAccessToken(stdout.trim())?.claims.expiresMs).toBe(Date.UTC(2040, 0, 2));
});

test('beyond loopback, the secret applies the first policy, and makes a token at the time of the cluster', async () => {
  const { secret, run, apply, access } = await startWithSecret('0.0.0.0');
  expect((await run('put', 'a', '1')).stderr).toContain('KVORUM_HTTP_OPEN');
  expect(await apply({ root: ADMIN }, '--secret-file', secret)).toMatchObject({ code: 0, stderr: '' });
  access.now = () => Date.UTC(2040, 0, 1);
  const { stdout } = await run('access', 'token', 'root', '--secret-file', secret, '--ttl', '1d');
  expect(parseAccessToken(stdout.trim())?.claims.expiresMs).toBe(Date.UTC(2040, 0, 2));
  expect(await run('put', 'a', '1', '--http-token-file', secretFile(stdout))).toMatchObject({ code: 0 });
});

test('a token that was made with the secret applies the first policy', async () => {
  const { secret, run, apply } = await startWithSecret();
  const { stdout } = await run('access', 'token', 'root', '--secret-file', secret);
  const token = ['--http-token-file', secretFile(stdout)];
  expect((await run('access', 'show', ...token)).stdout).toContain('There is no access policy');
  expect((await run('put', 'a', '1', ...token)).stderr).toContain('apply the first policy');
  expect(await apply({ root: ADMIN }, ...token)).toMatchObject({ code: 0, stderr: '' });
  expect(await run('put', 'a', '1', ...token)).toMatchObject({ code: 0, stderr: '' });
});

test('a policy and a transaction may have comments, and are refused with a key twice', async () => {
  const { secret, run, policy } = await startWithSecret();
  const transaction = secretFile('{"then":[{"put":{"key":"a","value":"1"},"put":{"key":"b","value":"1"}}]}');
  expect(await run('txn', transaction)).toMatchObject({ code: 2, stderr: expect.stringContaining('"put" is twice') });
  const apply = (rules: string) =>
    run(
      'access',
      'apply',
      secretFile(`{"principals":{"root":{"roles":["admin"]},\n${rules}}}`),
      '--secret-file',
      secret,
    );
  const twice = await apply('"orders":{"read":["a"]},"orders":{"write":["b"]}');
  expect(twice).toMatchObject({ code: 2, stderr: expect.stringContaining('line 2, column 25: the key "orders"') });
  await apply('// for the stock report\n"orders":{"read":["a",]},');
  expect(policy()?.principals).toEqual({ root: ADMIN, orders: { read: ['a'] } });
});

test('other commands name the HTTP API that they need', async () => {
  const { code, stderr } = await inProcess(['get', 'orders/1', '--endpoints', 'kvorum://127.0.0.1:7201']);
  expect({ code, stderr }).toEqual({ code: 2, stderr: expect.stringMatching(/needs the HTTP API: write http/u) });
});
