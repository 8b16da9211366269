/** Tests the ways in which clients log in, and what they can do once their token has expired. */
import { Etcd3 } from 'etcd3';
import { expect, onTestFinished, test } from 'vitest';

import { accessOf } from '../../../src/api/access.ts';
import { createAccessToken, parseAccessToken } from '../../../src/transport/handshake/access-token.ts';
import type { Message } from '../compare/grpc-client.ts';
import { enableAuth, logIn, must, SECRET, serveNode } from './served-node.ts';

const INVALID_TOKEN = 'etcdserver: invalid auth token';

/** Returns the token as it would be after its end. */
function expired(token: string): string {
  return createAccessToken(SECRET, { ...parseAccessToken(token)!.claims, expiresMs: 1 });
}

test('Patroni logs in at the gateway; its expired token only renews leases and lists members', async () => {
  const { node, url, client } = await serveNode({ secret: SECRET });
  await enableAuth(client);
  const post = async (path: string, body: Message, authorization?: string): Promise<Message> => {
    const headers = authorization === undefined ? {} : { authorization };
    const response = await fetch(`${url}/v3/${path}`, { method: 'POST', body: JSON.stringify(body), headers });
    return (await response.json()) as Message;
  };
  const key = { key: btoa('shop/leader') };
  expect(await post('cluster/member/list', {})).toHaveProperty('members');
  expect(await post('kv/range', key)).toMatchObject({ error: 'etcdserver: user name is empty' });
  const token = (await post('auth/authenticate', { name: 'alice', password: 'planted-alice' }))['token'] as string;
  const { ID } = await post('lease/grant', { TTL: 30 }, token);
  expect(await post('kv/put', { ...key, lease: ID }, token)).toHaveProperty('header');

  const old = expired(token);
  expect(await post('lease/keepalive', { ID }, old)).toMatchObject({ result: { TTL: '30' } });
  expect(await post('cluster/member/list', {}, old)).toHaveProperty('members');
  for (const path of ['kv/range', 'kv/put', 'lease/grant', 'lease/revoke', 'lease/timetolive']) {
    expect(await post(path, { ...key, ID }, old)).toMatchObject({ error: INVALID_TOKEN, code: 16 });
  }

  const root = await logIn(client, 'root');
  const renewalError = async (lease: unknown, given: string): Promise<unknown> =>
    (await post('lease/keepalive', { ID: lease }, given))['error']?.message;
  await must(client, 'Lease.LeaseGrant', { ID: 7, TTL: 30 }, root);
  expect(await renewalError(7, old)).toBe('etcdserver: permission denied');
  expect(await renewalError(ID, expired((await accessOf(node)!.createToken('alice')).token))).toBe(INVALID_TOKEN);
  expect(await renewalError(ID, createAccessToken('another secret', parseAccessToken(old)!.claims))).toBe(
    INVALID_TOKEN,
  );
  await must(client, 'Auth.UserChangePassword', { name: 'alice', password: 'next' }, root);
  expect(await renewalError(ID, old)).toBe(INVALID_TOKEN);
});

test('npm etcd3 works with a password, and logs in again after its token has ended', async () => {
  const { url, client } = await serveNode({ secret: SECRET });
  await enableAuth(client);
  const alice = new Etcd3({ hosts: url, auth: { username: 'alice', password: 'planted-alice' } });
  onTestFinished(() => alice.close());
  expect(await alice.lock('shop/lock').do(() => 'held')).toBe('held');
  await expect(alice.put('stock/1').value('1').exec()).rejects.toThrow(/permission denied/u);
  const change = { name: 'alice', password: 'planted-alice' };
  await must(client, 'Auth.UserChangePassword', change, await logIn(client, 'root'));
  await alice.put('shop/1').value('1');
  expect(await alice.get('shop/1')).toBe('1');
});
