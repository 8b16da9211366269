/** Tests how callers find the owner of a key, and repeat calls only if they had no effect. */
import { expect, test } from 'vitest';

import { shardOfKey } from '../../../src/base/key-hash.ts';
import type { RouteTarget } from '../../../src/client/index.ts';
import { NotOwnerError, ownerHeader } from '../../../src/client/shards/not-owner.ts';
import type { OwnerHint } from '../../../src/client/shards/not-owner.ts';
import { KvorumError } from '../../../src/errors.ts';
import { failure, settle } from '../fake-time.ts';
import { fails } from '../fake-transport.ts';
import { sharding, SHARDS } from './fake-cluster.ts';

type Made = ReturnType<typeof sharding>;

const SHARD = shardOfKey('42', SHARDS);

/** Two instances; the first one owns the shard of the key 42. */
async function shop(): Promise<Made & { readonly first: string; readonly second: string }> {
  const made = sharding();
  const [first, second] = ['10.0.0.1:80', '10.0.0.2:80'].map((address) =>
    made.cluster.join({ name: address, address }),
  );
  made.cluster.grant(SHARD, first!);
  return { ...made, first: first!, second: second! };
}

const hint = (version: number, more: Partial<OwnerHint> = {}): OwnerHint => ({
  space: 'orders',
  shard: SHARD,
  version,
  address: null,
  ...more,
});

const system = (code: string, more: object = {}): Error => Object.assign(new Error(code), { code, ...more });

test('the owner of a key is read from the local copy of the map, which one stream updates', async () => {
  const { client, time, node, cluster, first, second } = await shop();
  const orders = client.shards('orders');
  expect(await time.until(orders.owner('42'))).toEqual({
    shard: SHARD,
    instance: '10.0.0.1:80',
    lease: first,
    address: '10.0.0.1:80',
    token: cluster.owner(SHARD).token,
  });
  expect(await orders.shardOf('42')).toBe(SHARD);
  cluster.grant(SHARD, second);
  await settle();
  expect(await client.shards('orders').owner('42')).toMatchObject({ instance: '10.0.0.2:80' });
  expect(node.of('shardsWatch')).toHaveLength(1);
  expect(node.asked).toHaveLength(1);
});

test('the stream closes after a while without a use of the map, and opens again', async () => {
  const { client, time, node, cluster } = await shop();
  const orders = client.shards('orders');
  await time.until(orders.owner('42'));
  await time.pass(50_000);
  await orders.owner('42');
  await time.pass(50_000);
  expect(cluster.streams[0]!.closed).toBe(false);
  await time.pass(10_001);
  expect(cluster.streams[0]!.closed).toBe(true);
  expect(time.pending).toBe(0);
  await time.until(orders.owner('42'));
  expect(node.of('shardsWatch')).toHaveLength(2);
});

test('without an owner: ERR_NO_OWNER when the time is over; without a space: ERR_NOT_FOUND', async () => {
  const { client, time, cluster, first } = await shop();
  const orders = client.shards('orders');
  cluster.end(first);
  const started = time.now();
  expect(await failure(time.until(orders.owner('42', { timeout: '2s' })))).toMatchObject({
    code: 'ERR_NO_OWNER',
    details: { space: 'orders', shard: SHARD },
  });
  expect(time.now()).toBe(started + 2000);
  cluster.tell({ ...cluster.map, shards: 0, version: 0, instances: [], owners: [], since: null, left: [] });
  const missing = { code: 'ERR_NOT_FOUND' };
  expect(await failure(time.until(orders.owner('42')))).toMatchObject(missing);
  expect(await failure(time.until(orders.shardOf('42')))).toMatchObject(missing);
  expect(await failure(time.until(orders.route('42', () => 'never')))).toMatchObject(missing);
});

test('a permanent error of the cluster is thrown at once, any other when the time is over', async () => {
  const { client, time, node } = await shop();
  node.always('shardsWatch', fails('ERR_UNAUTHENTICATED'));
  const started = time.now();
  expect(await failure(time.until(client.shards('orders').owner('42')))).toMatchObject({ code: 'ERR_UNAUTHENTICATED' });
  expect(time.now()).toBe(started);
  node.always('shardsWatch', fails('ERR_UNAVAILABLE'));
  expect(await failure(time.until(client.shards('other').owner('42')))).toMatchObject({ retryable: true });
  expect(time.now()).toBe(started + 10_000);
});

test('route calls the owner with its address, token and a signal, and returns the result of the call', async () => {
  const { client, time, cluster } = await shop();
  const targets: RouteTarget[] = [];
  const call = (target: RouteTarget): string => `paid ${targets.push(target)}`;
  expect(await time.until(client.shards('orders').route('42', call))).toBe('paid 1');
  const token = cluster.owner(SHARD).token!;
  expect(targets).toMatchObject([{ shard: SHARD, instance: '10.0.0.1:80', address: '10.0.0.1:80', token }]);
  expect(targets[0]!.signal.aborted).toBe(false);
  expect(time.pending).toBe(1); // Timer that closes the map's stream.
});

/** Each of these refuses the first call, because the shard has moved. */
const REFUSALS: Readonly<Record<string, (version: number) => unknown>> = {
  'a Response': (version) => new Response('', { status: 409, headers: { 'Kvorum-Owner': ownerHeader(hint(version)) } }),
  'an answer of node:http or undici': (version) => ({ headers: { 'kvorum-owner': ownerHeader(hint(version)) } }),
  'ERR_NOT_OWNER of a direct call': (version) => new NotOwnerError(hint(version)),
  'an error with a Response (ky)': (version) =>
    Object.assign(new Error('409'), {
      response: new Response('', { headers: { 'Kvorum-Owner': ownerHeader(hint(version)) } }),
    }),
  'an error with a response (axios, got)': (version) =>
    Object.assign(new Error('409'), { response: { headers: { 'kvorum-owner': ownerHeader(hint(version)) } } }),
};

for (const [name, refusal] of Object.entries(REFUSALS)) {
  test(`a refusal is followed to the version that it names: ${name}`, async () => {
    const { client, time, cluster, second } = await shop();
    const calls: string[] = [];
    const version = cluster.version + 1;
    const routed = client.shards('orders').route('42', ({ address }) => {
      calls.push(address);
      if (address === '10.0.0.2:80') return 'paid';
      const refused = refusal(version);
      if (refused instanceof Error) throw refused;
      return refused;
    });
    await time.pass(400);
    expect(calls).toEqual(['10.0.0.1:80']);
    cluster.grant(SHARD, second);
    expect(await time.until(routed)).toBe('paid');
    expect(calls).toEqual(['10.0.0.1:80', '10.0.0.2:80']);
  });
}

test('a map that does not arrive by the stream is read', async () => {
  const { client, time, node, cluster, second } = await shop();
  const orders = client.shards('orders');
  await time.until(orders.owner('42'));
  cluster.isMute = true;
  cluster.grant(SHARD, second);
  const started = time.now();
  const call = ({ address }: RouteTarget): string => {
    if (address === '10.0.0.1:80') throw new NotOwnerError(hint(cluster.version));
    return 'paid';
  };
  expect(await time.until(orders.route('42', call))).toBe('paid');
  expect(node.of('shardsGet')).toHaveLength(1);
  expect(time.now() - started).toBe(500);
});

test('an owner that keeps refusing is asked again with back-off, until the time is over', async () => {
  const { client, time, cluster } = await shop();
  let calls = 0;
  const routed = client.shards('orders').route('42', () => {
    calls++;
    throw new NotOwnerError(hint(cluster.version));
  });
  expect(await failure(time.until(routed))).toMatchObject({ code: 'ERR_NO_OWNER', outcome: 'none' });
  expect(calls).toBeGreaterThan(10);
  expect(calls).toBeLessThan(60);
});

const refused = { syscall: 'connect', address: '10.0.0.1', port: 80 };
const UNREACHED: Readonly<Record<string, Error>> = {
  refused: system('ECONNREFUSED', refused),
  'fetch failed': new TypeError('fetch failed', { cause: system('ECONNREFUSED', refused) }),
  'no such name': system('ENOTFOUND', { syscall: 'getaddrinfo', hostname: '10.0.0.1' }),
  'no route': system('EHOSTUNREACH', refused),
  'connect time-out of undici': new TypeError('fetch failed', { cause: system('UND_ERR_CONNECT_TIMEOUT') }),
  'connect time-out of the system': system('ETIMEDOUT', refused),
  'all addresses': new AggregateError([system('ECONNREFUSED', refused), system('ENETUNREACH', refused)]),
};

for (const [name, error] of Object.entries(UNREACHED)) {
  test(`a call that made no connection is repeated: ${name}`, async () => {
    const { client, time } = await shop();
    let calls = 0;
    const routed = client.shards('orders').route('42', () => {
      if (++calls === 1) throw error;
      return calls;
    });
    expect(await time.until(routed)).toBe(2);
  });
}

const FINAL: Readonly<Record<string, unknown>> = {
  'the connection broke': new TypeError('fetch failed', { cause: system('ECONNRESET', { syscall: 'read' }) }),
  'the response is late': system('ETIMEDOUT'),
  'no route any more': system('EHOSTUNREACH', { syscall: 'read' }),
  'one address was reached': new AggregateError([system('ECONNREFUSED', refused), system('ECONNRESET')]),
  'the refused connection was to another port': system('ECONNREFUSED', { ...refused, port: 5432 }),
  'the refused connection was to another host': system('ECONNREFUSED', { ...refused, address: '10.0.0.9' }),
  'a call of a client failed': new KvorumError('ERR_UNAVAILABLE', 'no node', { cause: system('ECONNREFUSED') }),
  'an error of the application': new Error('card declined'),
  'no error at all': 'text',
  'a refusal for another shard': new NotOwnerError(hint(1, { shard: SHARD + 1 })),
  'a refusal for another space': new NotOwnerError(hint(1, { space: 'payments' })),
};

for (const [name, error] of Object.entries(FINAL)) {
  test(`a call that may have had an effect is not repeated: ${name}`, async () => {
    const { client, time } = await shop();
    let calls = 0;
    const routed = client.shards('orders').route('42', () => {
      calls++;
      throw error;
    });
    const thrown = await failure(time.until(routed));
    expect(calls).toBe(1);
    // If a server answers with this error, it must not look like a refusal either.
    if (error instanceof NotOwnerError) expect(thrown).toMatchObject({ code: 'ERR_NOT_OWNER', outcome: 'unknown' });
    else expect(thrown).toBe(error);
    expect(thrown).not.toHaveProperty('headers');
  });
}

test('a status 409 without the header is an answer of the application', async () => {
  const { client, time } = await shop();
  const response = new Response('', { status: 409 });
  expect(await time.until(client.shards('orders').route('42', () => response))).toBe(response);
});

test('route waits while the shard drains or has no owner', async () => {
  const { client, time, cluster, first, second } = await shop();
  cluster.drain(SHARD, second);
  const routed = client.shards('orders').route('42', ({ address }) => address);
  await time.pass(3000);
  cluster.end(first);
  expect(await time.until(routed)).toBe('10.0.0.2:80');
});

test('a call that takes too long: ERR_TIMEOUT, outcome unknown, and its signal aborts', async () => {
  const { client, time } = await shop();
  const signals: AbortSignal[] = [];
  const call = ({ signal }: RouteTarget): Promise<never> => {
    signals.push(signal);
    return new Promise(() => undefined);
  };
  const routed = client.shards('orders').route('42', call, { timeout: '3s' });
  expect(await failure(time.until(routed))).toMatchObject({ code: 'ERR_TIMEOUT', outcome: 'unknown' });
  expect(signals[0]!.aborted).toBe(true);
});

test('the signal of the caller ends the call and the wait', async () => {
  const { client, time, cluster, first } = await shop();
  const controller = new AbortController();
  const { signal } = controller;
  const reason = new Error('the user has left');
  const hanging = failure(client.shards('orders').route('42', () => new Promise(() => undefined), { signal }));
  await settle();
  cluster.end(first);
  await settle();
  const waiting = failure(client.shards('orders').route('42', () => 'never', { signal }));
  await settle();
  controller.abort(reason);
  expect(await Promise.all([hanging, waiting])).toEqual([reason, reason]);
  expect(await failure(client.shards('orders').route('42', () => 'never', { signal }))).toBe(reason);
  expect(time.pending).toBe(1);
});

test('an instance without an address cannot be called', async () => {
  const { client, time, cluster } = await shop();
  cluster.grant(SHARD, cluster.join({ name: 'worker-1' }));
  expect(await failure(time.until(client.shards('orders').route('42', () => 'never')))).toMatchObject({
    code: 'ERR_NO_OWNER',
    message: expect.stringContaining('without an address') as string,
  });
});
