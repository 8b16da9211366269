/**
 * Tests how etcd's Auth service works together with the other APIs and tools of a node. The
 * comparison with etcd has its answers.
 */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { expect, test } from 'vitest';

import { accessOf } from '../../../src/api/access.ts';
import { auditOf } from '../../../src/api/audit.ts';
import { parseAccessToken } from '../../../src/transport/handshake/access-token.ts';
import { inProcess } from '../../support/in-process-cli.ts';
import { testDirectory } from '../../support/temporary-directory.ts';
import type { Message } from '../compare/grpc-client.ts';
import { enableAuth, logIn, must, SECRET, serveNode } from './served-node.ts';

const AUTH_FAILED = { error: { code: 3, text: 'etcdserver: authentication failed, invalid user ID or password' } };

async function send(url: string, token: string | null, init: RequestInit = {}): Promise<[number, string]> {
  const headers = { 'content-type': 'application/json', ...(token !== null && { authorization: `Bearer ${token}` }) };
  const response = await fetch(url, { ...init, headers });
  return [response.status, await response.text()];
}

test('a token for a password lasts an hour, holds for the HTTP API, and can be revoked', async () => {
  const auditLog = path.join(testDirectory(), 'audit.log');
  const { node, url, client } = await serveNode({ secret: SECRET, auditLog });
  await enableAuth(client);
  const before = accessOf(node)!.now()!;
  const token = await logIn(client, 'alice');
  const { id, expiresMs } = parseAccessToken(token)!.claims;
  expect(expiresMs - 3_600_000).toBeGreaterThanOrEqual(Math.floor(before));
  expect(expiresMs - 3_600_000).toBeLessThanOrEqual(Math.ceil(accessOf(node)!.now()!));
  const put = (key: string) => send(`${url}/v1/kv/${key}`, token, { method: 'PUT', body: '1' });
  expect((await put('shop/1'))[0]).toBe(200);
  expect(await put('stock/1')).toEqual([403, expect.stringContaining('it may write as the key role shop allows')]);
  await accessOf(node)!.revoke(id);
  expect(await put('shop/1')).toEqual([403, expect.stringContaining('was revoked')]);

  expect(await client.call('Auth.Authenticate', { name: 'alice', password: 'planted-wrong' })).toEqual(AUTH_FAILED);
  await auditOf(node)!.flushed();
  const text = readFileSync(auditLog, 'utf8');
  expect(text).not.toMatch(/planted|scrypt|kva1/u);
  const lines = text.trim().split('\n');
  expect(lines.map((line) => JSON.parse(line) as unknown)).toEqual(
    expect.arrayContaining([
      expect.objectContaining({ call: 'access.edit', change: 'UserGrantRole', name: 'alice', role: 'shop' }),
      expect.objectContaining({ call: 'access.logIn', outcome: 'ok', name: 'alice', id }),
      expect.objectContaining({ call: 'access.logIn', outcome: 'ERR_FORBIDDEN', name: 'alice' }),
    ]),
  );
});

test('`kvorum access` shows no hash and keeps passwords, and only an admin can read the hashes', async () => {
  const { url, client } = await serveNode({ secret: SECRET });
  await enableAuth(client);
  const [root, alice] = [await logIn(client, 'root'), await logIn(client, 'alice')];
  const environment = { KVORUM_ENDPOINTS: url, KVORUM_HTTP_TOKEN: root };
  const shown = await inProcess(['access', 'show', '-o', 'json'], environment);
  expect(shown.stdout + (await send(`${url}/v1/access/me`, alice))[1]).not.toMatch(/scrypt|password/u);
  expect((await inProcess(['access', 'check', 'alice', 'write', 'shop/1'], environment)).stdout).toBe('allowed\n');
  const { policy } = JSON.parse(shown.stdout) as Message;
  const counting = JSON.stringify({ ...policy, enforce: false });
  expect(await inProcess(['access', 'apply', '-'], environment, [], counting)).toMatchObject({ code: 0 });
  expect((await must(client, 'Auth.UserGet', { name: 'alice' }, alice))['roles']).toEqual(['shop']);
  await logIn(client, 'alice');

  // Refusals are only counted now, except for those that guard hashes and the policy.
  await must(client, 'KV.Put', { key: 'stock/1' });
  const getStep = JSON.stringify({ then: [{ get: { key: '_kvorum/access' } }] });
  for (const token of [null, alice]) {
    for (const target of ['kv/_kvorum/access', 'watch?key=_kvorum/access&from=1', 'snapshot']) {
      expect([target, (await send(`${url}/v1/${target}`, token))[0]]).toEqual([target, 403]);
    }
    expect((await send(`${url}/v1/txn`, token, { method: 'POST', body: getStep }))[0]).toBe(403);
  }
  expect(JSON.stringify(await must(client, 'KV.Range', { key: '\0', range_end: '\0' }))).not.toMatch(/scrypt/u);
  const grant = await client.call('Auth.UserGrantRole', { user: 'alice', role: 'root' });
  expect(grant).toEqual({ error: { code: 3, text: 'etcdserver: user name is empty' } });

  const withoutAlice = JSON.stringify({ principals: { root: { roles: ['admin'] } } });
  for (const next of [withoutAlice, counting]) await inProcess(['access', 'apply', '-'], environment, [], next);
  expect(await client.call('Auth.Authenticate', { name: 'alice', password: 'planted-alice' })).toEqual(AUTH_FAILED);
});

test('open watches of both APIs get no event after their permission was revoked', async () => {
  const { url, client } = await serveNode({ secret: SECRET });
  await enableAuth(client);
  const [root, token] = [await logIn(client, 'root'), await logIn(client, 'alice')];
  const watch = client.stream('Watch.Watch', { metadata: { token } });
  watch.send({ create_request: { key: 'shop/1' } });
  expect(await watch.next()).toMatchObject({ created: true });
  const events = await fetch(`${url}/v1/watch?key=shop/1`, { headers: { authorization: `Bearer ${token}` } });
  expect(events.status).toBe(200);
  await must(client, 'Auth.UserRevokeRole', { name: 'alice', role: 'shop' }, root);
  await must(client, 'KV.Put', { key: 'shop/1', value: 'hidden' }, root);
  const last = await watch.next();
  expect(last).toMatchObject({ canceled: true, cancel_reason: expect.stringContaining('permission denied') });
  expect(last).not.toHaveProperty('events');
  const text = await events.text();
  expect(text).toMatch(/ERR_FORBIDDEN/u);
  expect(text).not.toMatch(/hidden/u);
  watch.cancel();
});

test('a change of its own password succeeds for root, and its stream is told to log in again', async () => {
  const { client } = await serveNode({ secret: SECRET });
  await enableAuth(client);
  const token = await logIn(client, 'root');
  const watch = client.stream('Watch.Watch', { metadata: { token } });
  watch.send({ create_request: { key: 'a' } });
  expect(await watch.next()).toMatchObject({ created: true });
  await must(client, 'Auth.UserChangePassword', { name: 'root', password: 'next' }, token);
  await must(client, 'KV.Put', { key: 'a' }, await logIn(client, 'root', 'next'));
  expect(await watch.next()).toEqual({ error: { code: 14, text: expect.stringContaining('of root was revoked') } });
});

test('an access token is the password of its own principal only, and the last admin stays', async () => {
  const { node, client } = await serveNode({ secret: SECRET });
  const access = accessOf(node)!;
  await access.apply({ enforce: true, principals: { ops: { roles: ['admin'] }, orders: { write: ['orders/'] } } });
  const { token, id } = await access.createToken('orders');
  await must(client, 'KV.Put', { key: 'orders/1' }, await logIn(client, 'orders', token));
  expect(await client.call('Auth.Authenticate', { name: 'ops', password: token })).toEqual(AUTH_FAILED);
  await access.revoke(id);
  expect(await client.call('Auth.Authenticate', { name: 'orders', password: token })).toEqual(AUTH_FAILED);

  const asOps = { metadata: { token: (await access.createToken('ops')).token } };
  const refused = { error: { code: 3, text: 'etcdserver: invalid auth management' } };
  expect(await client.call('Auth.UserDelete', { name: 'ops' }, asOps)).toEqual(refused);
  expect(await client.call('Auth.UserRevokeRole', { name: 'ops', role: 'root' }, asOps)).toEqual(refused);
  const anonymous = await client.call('Auth.UserAdd', { name: 'anonymous', options: { no_password: true } }, asOps);
  expect(anonymous['error'].text).toMatch(/stands for callers without a token/u);
  expect((await client.call('Auth.RoleGrantPermission', { name: 'r' }, asOps))['error'].code).toBe(3);
});

test('the HTTP token is the password of any name', async () => {
  const { client } = await serveNode({}, 'the-token-of-the-operator');
  await must(client, 'KV.Put', { key: 'a' }, await logIn(client, 'any', 'the-token-of-the-operator'));
  expect(await client.call('Auth.Authenticate', { name: 'any', password: 'another' })).toEqual(AUTH_FAILED);
});

test('without a secret, `auth enable` says so and the store stays usable', async () => {
  const { client } = await serveNode();
  await expect(enableAuth(client)).rejects.toThrow(/AuthEnable failed: .*"code":9.*--secret-file/u);
  await must(client, 'KV.Put', { key: 'a' });
});
