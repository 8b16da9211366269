/** Tests instances behind real HTTP servers: answers of the frameworks, and routed calls. */
import type { AddressInfo } from 'node:net';

import fastify from 'fastify';
import type { FastifyInstance, FastifyRequest } from 'fastify';
import { afterEach, expect, test } from 'vitest';

import { REAL_ENVIRONMENT } from '../../../src/base/environment.ts';
import { shardOfKey } from '../../../src/base/key-hash.ts';
import { createClient } from '../../../src/client/client.ts';
import { text } from '../../../src/client/codec.ts';
import type { Client, ShardInstance } from '../../../src/client/index.ts';
import { NotOwnerError, parseOwnerHeader } from '../../../src/client/shards/not-owner.ts';
import { failure } from '../fake-time.ts';
import { FakeTransport } from '../fake-transport.ts';
import { FakeCluster, SHARDS } from './fake-cluster.ts';

const cleanUp: (() => Promise<unknown>)[] = [];

afterEach(async () => {
  while (cleanUp.length > 0) await cleanUp.pop()!();
});

interface Shop {
  readonly cluster: FakeCluster;
  readonly client: Client;
}

function shop(): Shop {
  const node = new FakeTransport('n1', REAL_ENVIRONMENT);
  const cluster = new FakeCluster(REAL_ENVIRONMENT, [node]);
  const client = createClient([node.transport], text, {});
  cleanUp.push(() => client.close());
  return { cluster, client };
}

interface Server {
  readonly instance: ShardInstance;
  readonly address: string;
  readonly app: FastifyInstance;
}

/** A service that counts the payments of each order. */
async function serve(
  { client }: Shop,
  paid: Map<string, number>,
  other: (instance: ShardInstance, request: FastifyRequest) => unknown = () => 'ok',
): Promise<Server> {
  const app = fastify({ forceCloseConnections: true });
  cleanUp.push(() => app.close());
  const ready = Promise.withResolvers<ShardInstance>();
  app.post<{ Params: { id: string } }>('/orders/:id/pay', async ({ params: { id } }) => {
    const instance = await ready.promise;
    return instance.run(id, async ({ token }) => {
      paid.set(id, (paid.get(id) ?? 0) + 1);
      await new Promise((resolve) => setTimeout(resolve, 1));
      return { token };
    });
  });
  app.post('/other', (request) => ready.promise.then((instance) => other(instance, request)));
  await app.listen({ port: 0, host: '127.0.0.1' });
  const address = `127.0.0.1:${(app.server.address() as AddressInfo).port}`;
  const instance = await client.shards('orders').join({ address, onAcquire: () => undefined });
  ready.resolve(instance);
  return { instance, address, app };
}

const pay = (address: string, id: string, signal?: AbortSignal): Promise<Response> =>
  fetch(`http://${address}/orders/${id}/pay`, { method: 'POST', signal: signal ?? null });

test('fastify answers a refusal with status 409 and the header, without code of the user', async () => {
  const made = shop();
  const { cluster } = made;
  const [first, second] = [await serve(made, new Map()), await serve(made, new Map())];
  const shard = shardOfKey('42', SHARDS);
  cluster.grant(shard, second.instance.lease);
  const response = await pay(first.address, '42');
  expect(response.status).toBe(409);
  expect(parseOwnerHeader(response.headers.get('kvorum-owner')!)).toEqual({
    space: 'orders',
    shard,
    version: cluster.version,
    address: second.address,
  });
  expect(await response.json()).toMatchObject({ code: 'ERR_NOT_OWNER', statusCode: 409 });
  expect((await pay(second.address, '42')).status).toBe(200);
});

test('express and koa accept the error: the status is a number, and the headers can be copied', () => {
  const error = new NotOwnerError({ space: 'ünter/1', shard: 3, version: 1_797_703_200_000_123, address: null });
  expect([error.status, error.statusCode]).toEqual([409, 409]);
  expect({ ...error.headers }).toEqual({ 'Kvorum-Owner': 'space=%C3%BCnter%2F1&shard=3&version=1797703200000123' });
});

test('a nested refusal after an effect is no refusal of the whole request', async () => {
  const made = shop();
  const other = Array.from({ length: 100 }, (_, i) => `${i}`).find(
    (key) => shardOfKey(key, SHARDS) !== shardOfKey('42', SHARDS),
  );
  let effects = 0;
  const { instance, address } = await serve(made, new Map(), (self) =>
    self.run('42', () => {
      effects++;
      return self.run(other!, () => 'never');
    }),
  );
  made.cluster.grant(shardOfKey('42', SHARDS), instance.lease);
  const response = await fetch(`http://${address}/other`, { method: 'POST' });
  expect(effects).toBe(1);
  expect(response.status).toBe(409);
  expect(response.headers.has('kvorum-owner')).toBe(false);
});

test('calls find their owner while shards move and an instance leaves, and each order is paid once', async () => {
  const made = shop();
  const { cluster, client } = made;
  const paid = new Map<string, number>();
  const servers = [await serve(made, paid), await serve(made, paid), await serve(made, paid)];
  for (let shard = 0; shard < SHARDS; shard++) cluster.grant(shard, servers[shard % 3]!.instance.lease);
  const orders = client.shards('orders');
  const calls = Array.from({ length: 150 }, async (_, i) => {
    await new Promise((resolve) => setTimeout(resolve, i));
    const response = await orders.route(`${i}`, ({ address, signal }) => pay(address, `${i}`, signal));
    return response.status;
  });
  for (let shard = 0; shard < SHARDS; shard++) {
    if (cluster.owner(shard).lease === servers[2]!.instance.lease) continue;
    cluster.drain(shard, servers[(shard + 1) % 2]!.instance.lease);
    await new Promise((resolve) => setTimeout(resolve, 2));
  }
  await servers[2]!.instance.close();
  for (let shard = 0; shard < SHARDS; shard++) {
    if (cluster.owner(shard).lease === null) cluster.grant(shard, servers[shard % 2]!.instance.lease);
  }
  expect(new Set(await Promise.all(calls))).toEqual(new Set([200]));
  expect(paid.size).toBe(150);
  expect([...paid.values()].every((count) => count === 1)).toBe(true);
});

test('a server that has ended refuses the connection: the call waits for the next owner', async () => {
  const made = shop();
  const { cluster, client } = made;
  const paid = new Map<string, number>();
  const [first, second] = [await serve(made, paid), await serve(made, paid)];
  const shard = shardOfKey('42', SHARDS);
  cluster.grant(shard, first.instance.lease);
  await first.app.close();
  const orders = client.shards('orders');
  const routed = orders.route('42', ({ address, signal }) => pay(address, '42', signal));
  setTimeout(() => cluster.grant(shard, second.instance.lease), 100);
  expect((await routed).status).toBe(200);
  expect(paid.get('42')).toBe(1);
  // `localhost` has two addresses, and both refuse the connection.
  const nobody = cluster.join({ name: 'nobody', address: first.address.replace('127.0.0.1', 'localhost') });
  cluster.grant(shard, nobody);
  const call = orders.route('42', ({ address, signal }) => pay(address, '42', signal), { timeout: 1500 });
  expect(await failure(call)).toMatchObject({ code: 'ERR_NO_OWNER' });
});

test('a connection that breaks under a call: the error reaches the caller, and nothing is sent again', async () => {
  const made = shop();
  let calls = 0;
  const { instance, address } = await serve(made, new Map(), (_, request) => {
    calls++;
    request.raw.destroy();
  });
  made.cluster.grant(shardOfKey('42', SHARDS), instance.lease);
  const routed = made.client.shards('orders').route('42', () => fetch(`http://${address}/other`, { method: 'POST' }));
  expect(await failure(routed)).toBeInstanceOf(TypeError);
  expect(calls).toBe(1);
});
