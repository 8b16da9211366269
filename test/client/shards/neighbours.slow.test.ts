/** Shards beside their callers: routes inside of calls, and services of the kit. */
import { beforeEach, expect, test, vi } from 'vitest';

import { KvorumError } from '../../../src/client/index.ts';
import type { NotOwnerError } from '../../../src/client/shards/not-owner.ts';
import { NonRetryableError, service } from '../../../src/kit/index.ts';
import { simCluster, type SimCluster } from '../../../src/testing/index.ts';

let cluster: SimCluster;
beforeEach(async () => {
  cluster = await simCluster({ seed: 1, nodes: 1 });
  return () => cluster.close();
});

const sleep = (ms: number): Promise<void> => new Promise((resolve) => void cluster.time.schedule(ms, resolve));

function collectWarnings(): string[] {
  const warnings: string[] = [];
  vi.spyOn(process, 'emitWarning').mockImplementation((text) => void warnings.push(String(text)));
  return warnings;
}

test.for([{ keys: ['a', 'a'] }, { keys: ['a', 'b'] }])(
  'transfers between $keys that wait for each other in a drain end, and keep their shards',
  async ({ keys }) => {
    const space = cluster.client().shards('accounts');
    const instance = await cluster.run(space.join({ address: 'a', shards: 16 }));
    await cluster.advance('2s');
    const credit = (to: string): Promise<string> => space.route(to, () => instance.run(to, () => 'credited'));
    const transfers = keys.map((from, at) =>
      instance.run(from, async (shard) => {
        await sleep(50);
        const result = await credit(keys[1 - at]!).catch(({ code }: KvorumError) => code);
        shard.guard();
        return result;
      }),
    );
    for (const shard of instance.owned) shard.release();
    const outside = credit('a');
    const began = cluster.now;
    expect(await cluster.run(Promise.all(transfers), 9000)).toContain('ERR_NO_OWNER');
    expect(cluster.now - began).toBeGreaterThan(7500);
    expect(await cluster.run(outside)).toBe('credited');
  },
);

test.for([
  { to: 'a', isAwaited: false },
  { to: 'b', isAwaited: true },
])('a route arrives after a slow drain that does not wait for it (awaited: $isAwaited)', async ({ to, isAwaited }) => {
  const space = cluster.client().shards('accounts');
  const instance = await cluster.run(space.join({ address: 'a', shards: 16 }));
  await cluster.advance('2s');
  const { promise: credited, resolve } = Promise.withResolvers<string>();
  void instance.run(to, () => sleep(6000));
  void instance.run('a', async () => {
    await sleep(50);
    resolve(space.route(to, () => instance.run(to, () => 'credited')));
    await (isAwaited ? credited : sleep(1500));
  });
  for (const shard of instance.owned) shard.release();
  expect(await cluster.run(credited)).toBe('credited');
});

test.for([
  { space: 'orders', reports: 3 },
  { space: 'carts', reports: 0 },
])(
  'a plain instance in the space $space beside the service orders causes $reports warnings',
  async ({ space, reports }) => {
    const warnings = collectWarnings();
    await cluster.run(cluster.client().shards(space).join());
    for (const _ of [1, 2])
      await cluster.startProcess((options) => {
        const orders = service('orders', options);
        orders.flow('checkout', () => null);
        return orders.start();
      });
    await cluster.advance('4s');
    expect(warnings.filter((text) => text.includes('use the same shard space'))).toHaveLength(reports);
  },
);

test('only a wildcard as address causes a warning', async () => {
  const warnings = collectWarnings();
  for (const address of ['127.0.0.1:80', '[::1]:80', '0.0.0.0:80', 'http://[::]:80', ':::80']) {
    await cluster.run(cluster.client().shards('carts').join({ address }));
  }
  expect(warnings.map((text) => text.split(' ')[3])).toEqual(['0.0.0.0:80', 'http://[::]:80', ':::80']);
});

test('httpClient follows a refusal to the owner, but only if that is registered', async () => {
  const client = cluster.client();
  const space = client.shards('carts');
  const called: string[] = [];
  const addresses = ['a.example', 'b.example', 'c.example', 'd.example'];
  for (const address of addresses) {
    const instance = await cluster.run(space.join({ address, shards: 16 }));
    cluster.serve(address, () => {
      called.push(address);
      const refuse = ({ statusCode: status, headers }: NotOwnerError): Response =>
        new Response(null, { status, headers });
      return instance.run('42', () => Response.json('paid')).catch(refuse);
    });
  }
  await cluster.advance('10s');
  const owner = (await cluster.run(space.owner('42'))).address!;
  for (const address of addresses)
    if (address !== owner) await cluster.run(client.services.register('carts', { address }));
  const app = await cluster.startProcess(async (options) => {
    const payments = service('payments', options);
    await payments.start();
    return payments.httpClient('carts');
  });
  await expect(app.run((carts) => carts.post('/42', {}, { idempotencyKey: 'k' }))).rejects.toMatchObject({
    code: 'ERR_NOT_OWNER',
    outcome: 'none',
  });
  expect(called.length).toBeGreaterThan(3);
  expect(called.splice(0)).not.toContain(owner);
  await cluster.run(client.services.register('carts', { address: owner }));
  await cluster.advance('1s');
  for (let left = 8; left > 0; left--) {
    expect(await app.run((carts) => carts.post('/42', {}, { idempotencyKey: 'k' }))).toMatchObject({ body: 'paid' });
    expect(called.splice(0).length).toBeLessThanOrEqual(2);
  }
  const outcomes: unknown[] = [];
  for (let i = 0; i < 20; i++) {
    outcomes.push(await app.run((carts) => carts.post('/42')).catch((error: unknown) => error));
    expect(called.splice(0), 'a POST without a key is sent once').toHaveLength(1);
  }
  expect(outcomes).toContainEqual(expect.objectContaining({ code: 'ERR_NOT_OWNER' }));
});

test.for([
  { host: 'a', owner: 'b', isFinal: true },
  { host: 'a', owner: 'a', isFinal: false },
  { host: 'balancer', owner: 'b', isFinal: false },
])('with the fixed url of $host, a refusal that names $owner is final: $isFinal', async ({ host, owner, isFinal }) => {
  await cluster.run(cluster.client().shards('accounts').join({ address: 'a.example', shards: 16 }));
  let calls = 0;
  const headers = { 'Kvorum-Owner': `space=accounts&shard=3&version=1&address=${owner}.example` };
  cluster.serve(`${host}.example`, () => new Response(null, ++calls < 6 ? { status: 409, headers } : {}));
  const app = await cluster.startProcess(async (options) => {
    const payments = service('payments', options);
    await payments.start();
    return payments.httpClient('accounts', { url: `http://${host}.example` });
  });
  const result = await app.run((accounts) => accounts.get('/42').catch((thrown: unknown) => thrown));
  expect([NonRetryableError.is(result), KvorumError.is(result), calls]).toEqual([isFinal, isFinal, isFinal ? 1 : 6]);
  const cause = { code: 'ERR_HTTP_RESPONSE', details: { status: 409 } };
  expect(result).toMatchObject(isFinal ? { code: 'ERR_NOT_OWNER', details: { shard: 3 }, cause } : { status: 200 });
});

test('httpClient stops at a handler that needs two owners', async () => {
  let calls = 0;
  cluster.serve('a.example', () => {
    const headers = { 'Kvorum-Owner': `space=accounts&shard=${calls++ % 2}&version=1` };
    return new Response(null, { status: 409, headers });
  });
  const app = await cluster.startProcess(async (options) => {
    const payments = service('payments', options);
    await payments.start();
    return payments.httpClient('accounts', { url: 'http://a.example' });
  });
  const transfer = (idempotencyKey?: string): Promise<unknown> =>
    app.run((accounts) => accounts.post('/transfers', {}, { idempotencyKey }));
  await expect(transfer('t1')).rejects.toThrow('may be half done');
  expect(calls).toBe(2);
  // Without a key, the handler could not recognize its first half.
  await expect(transfer()).rejects.toMatchObject({ code: 'ERR_NOT_OWNER' });
  expect(calls).toBe(3);
});
