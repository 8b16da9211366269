/**
 * Tests clients with the rights of a principal: by an access token at the peer port, and embedded.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest';

import { connect, type Client } from '../../src/client/index.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { accessOf, type NodeAccess } from '../../src/api/access.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';

const SECRET = 'correct horse battery';

const directory = suiteDirectory();
let node: EmbeddedNode;
let access: NodeAccess;

beforeAll(async () => {
  const auditLog = join(directory, 'audit.log');
  node = await startNode({ dataDir: directory, secret: SECRET, auditLog });
  access = accessOf(node)!;
  await access.apply({ enforce: true, principals: { orders: { write: ['orders/'] }, root: { roles: ['admin'] } } });
});

afterAll(() => node.close());

function clientWith(token: string, options: { readonly secret?: string } = {}): Client {
  const [address] = node.cluster().members[0]!.addresses;
  const client = connect(`kvorum://${address}`, { token, timeout: '5s', ...options });
  onTestFinished(() => client.close());
  return client;
}

test('a client with an access token may do as much as its principal', async () => {
  const { token } = await access.createToken('orders');
  const client = clientWith(token);
  await client.put('orders/1', 'a');
  expect(await client.get('orders/1')).toMatchObject({ value: 'a' });
  const refused = (permission: string) => ({
    code: 'ERR_FORBIDDEN',
    details: { principal: 'orders', permission },
  });
  await expect(client.put('stock/1', 'a')).rejects.toMatchObject(refused('write'));
  await expect(client.get('stock/1')).rejects.toMatchObject(refused('read'));
  await expect(client.lock('stock/1')).rejects.toMatchObject(refused('write'));
  await expect(client.watch({ prefix: '' }).next()).rejects.toMatchObject(refused('read'));
  await (await client.lock('orders/1')).release();
  const lines = (): string => readFileSync(join(directory, 'audit.log'), 'utf8');
  await vi.waitFor(() => expect(lines()).toMatch(/"call":"put".*may not write stock\/1.*"principal":"orders"/u));
  // A client with both has the secret.
  await clientWith(token, { secret: SECRET }).put('stock/1', 'a');
});

test('after a revocation every call and every new connection is refused', async () => {
  const { token, id } = await access.createToken('orders');
  const client = clientWith(token);
  const watch = client.watch({ prefix: 'orders/' });
  await watch.ready();
  await client.put('orders/2', 'a');
  expect((await watch.next()).value).toMatchObject({ events: [{ key: 'orders/2' }] });
  await access.revoke(id);
  const revoked = { code: 'ERR_FORBIDDEN', message: expect.stringContaining('was revoked') };
  const next = watch.next();
  await expect(client.put('orders/2', 'b')).rejects.toMatchObject(revoked);
  await node.put('orders/2', 'c');
  await expect(next).rejects.toMatchObject(revoked);
  await expect(clientWith(token).get('orders/2')).rejects.toMatchObject(revoked);
});

test('a token that expires while its client is connected ends its calls', async () => {
  const { token } = await access.createToken('orders', { ttlMs: 1500 });
  const client = clientWith(token);
  await client.put('orders/3', 'a');
  const get = async (): Promise<unknown> => await client.get('orders/3').catch((error: unknown) => error);
  const expired = { code: 'ERR_FORBIDDEN', message: expect.stringContaining('has expired') };
  await vi.waitFor(async () => expect(await get()).toMatchObject(expired), { timeout: 10_000 });
  await expect(clientWith(token).get('orders/3')).rejects.toMatchObject({ code: 'ERR_UNAUTHENTICATED' });
});

test('texts that are no access token are refused with advice', async () => {
  const { token } = await access.createToken('orders');
  await expect(clientWith(token.slice(0, -9)).get('a')).rejects.toMatchObject({
    code: 'ERR_CONFIG',
    message: expect.stringContaining('was truncated'),
  });
  const changed = token.slice(0, -9) + 'A'.repeat(9);
  await expect(clientWith(changed).get('a')).rejects.toMatchObject({ code: 'ERR_UNAUTHENTICATED' });
  expect(() => clientWith('an HTTP token')).toThrow(/need the secret of the cluster or an access token/u);
});

test('an embedded client with `as` may do as much as its principal', async () => {
  const client = node.client({ as: 'orders' });
  await client.put('orders/4', 'a');
  expect(await client.get('orders/4')).toMatchObject({ value: 'a' });
  const refused = { code: 'ERR_FORBIDDEN', details: { principal: 'orders' } };
  await expect(client.put('stock/4', 'a')).rejects.toMatchObject(refused);
  await expect(client.lock('stock/4')).rejects.toMatchObject(refused);
  await expect(client.list({ prefix: '' })).rejects.toMatchObject(refused);
  await expect(client.watch({ prefix: 'stock/' }).next()).rejects.toMatchObject(refused);
  const lock = await client.lock('orders/4');
  expect(await node.leases.list()).toContainEqual(expect.objectContaining({ locks: ['orders/4'] }));
  await lock.release();
  const watch = client.watch({ prefix: 'orders/' });
  await watch.ready();
  await node.put('orders/4', 'b');
  expect((await watch.next()).value).toMatchObject({ events: [{ value: 'b' }] });
  await client.close();
  await node.client().put('stock/4', 'a');
  for (const as of ['', 'a b', null as unknown as string]) expect(() => node.client({ as })).toThrow(/no name of/u);
});
