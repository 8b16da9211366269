/** Tests on simulated time when a sender calls an owner whose shard is draining. */
import { expect, onTestFinished, test, vi } from 'vitest';

import { shardOfKey } from '../../../src/base/key-hash.ts';
import { utf8 } from '../../../src/base/utf8.ts';
import { createClient, type Client } from '../../../src/client/client.ts';
import { text } from '../../../src/client/codec.ts';
import { noticeKey } from '../../../src/client/shards/drain/admission-notice.ts';
import { ADMITTED_HEADER, OWNER_HEADER } from '../../../src/client/shards/not-owner.ts';
import * as fc from '../../support/property.ts';
import { IS_THOROUGH } from '../../support/seed.ts';
import { fails } from '../fake-transport.ts';
import { sharding, SHARDS } from './fake-cluster.ts';
import { owner, SHARD, type Plan } from './forwarding-owner.ts';

type Owner = Awaited<ReturnType<typeof owner>>;

const ADMITTED = { headers: { [ADMITTED_HEADER]: '1' } };
const REFUSED = { headers: { [OWNER_HEADER]: `space=orders&shard=${SHARD}&version=0` } };

/** Routes a call. Resolves with the addresses that it was sent to, and its error code, if any. */
async function route(client: Client, key: string, respond: (address: string) => unknown): Promise<string[]> {
  const calls: string[] = [];
  await client
    .shards('orders')
    .route(key, ({ address }) => (calls.push(address), respond(address)))
    .catch((error: { code: string }) => calls.push(error.code));
  return calls;
}

/** Resolves with the response of the owner to a request. */
async function ask({ send, time }: Owner, plan: Plan): Promise<unknown> {
  const sent = send(plan);
  while (sent.outcome === 'running') await new Promise<void>((resolve) => time.after(1, resolve));
  return {
    headers: {
      [OWNER_HEADER]: sent.response.getHeader(OWNER_HEADER),
      ...(sent.outcome !== 'refused' && ADMITTED.headers),
    },
  };
}

/** Returns a function by which another client sends a request for the key 42. */
async function senderTo(made: Owner): Promise<() => Promise<string[]>> {
  const client = createClient([made.node.transport], text, { environment: made.time });
  const send = (): Promise<string[]> =>
    route(client, '42', (address) => (address === 'owner:80' ? ask(made, { ms: 0, method: 'PUT' }) : ADMITTED));
  await made.time.until(send());
  return send;
}

/** Sends a request every 200 ms until the shard has moved. Resolves with the calls of each. */
async function sendInDrain({ time, shard }: Owner, send: () => Promise<string[]>): Promise<string[]> {
  const sent: Promise<string[]>[] = [];
  while (!shard.signal.aborted) {
    sent.push(send());
    await time.pass(200);
  }
  return (await time.until(Promise.all(sent))).map((calls) => calls.join());
}

test.for([
  { what: 'an ordinary request', plan: { ms: 4000 }, endMs: null, waitMs: undefined },
  { what: 'the end of its work', plan: { ms: 0 }, endMs: 4000, waitMs: undefined },
  { what: 'a stream, with waitForStreams', plan: { ms: Infinity, kind: 'events' }, endMs: null, waitMs: 4000 },
  { what: 'an abandoned request, with waitForStreams', plan: { ms: 4000, hangsUpMs: 0 }, endMs: null, waitMs: 0 },
] as const)('no request goes to a draining owner that waits for $what', async ({ plan, endMs, waitMs }) => {
  const made = await owner(10_000, endMs, true, waitMs);
  const send = await senderTo(made);
  made.send(plan);
  await made.time.pass(0);
  made.rebalance();
  await made.time.pass(0);
  const sent = await sendInDrain(made, send);
  expect([sent.length > 15, new Set(sent)]).toEqual([true, new Set(['next:80'])]);
  expect([made.node.of('put').length, made.node.of('get').length < 15]).toEqual([1, true]);
});

test('whatever the drain waits for, no request times out, and none goes to the draining owner twice', async () => {
  const cases = fc.record({
    drainMs: fc.constantFrom(2000, 10_000, 15_000, 30_000, 60_000),
    kind: fc.constantFrom('plain', 'events'),
    method: fc.constantFrom('GET', 'POST'),
    hangsUpMs: fc.integer({ min: 0, max: 400 }),
    isAbandoned: fc.boolean(),
  });
  const property = fc.property(cases, async ({ drainMs, kind, method, hangsUpMs, isAbandoned }) => {
    const made = await owner(drainMs);
    const send = await senderTo(made);
    made.send({ ms: Infinity, kind, method, hangsUpMs: isAbandoned || kind === 'plain' ? hangsUpMs : null });
    await made.time.pass(0);
    made.rebalance();
    await made.time.pass(0);
    const others = (await sendInDrain(made, send)).filter((calls) => !/^(owner:80|(owner:80,)?next:80)$/u.test(calls));
    expect([others, made.errors, made.isInGoodOrder()]).toEqual([[], [], true]);
  });
  await fc.assert(property, { numRuns: IS_THOROUGH ? 200 : 15 });
});

test('a drain of 30 s still waits for the stream of a POST for nearly all that time', async () => {
  const { send, rebalance, time } = await owner(30_000);
  const stream = send({ ms: 29_000, kind: 'events' });
  await time.pass(0);
  rebalance();
  await time.pass(29_000);
  expect(stream.outcome).toBe('served');
});

test('a short drain writes no notice', async () => {
  const { send, rebalance, time, node } = await owner();
  send({ ms: 200 });
  await time.pass(0);
  rebalance();
  await time.pass(5000);
  expect(node.of('put')).toEqual([]);
});

test('an owner that may not write its notice warns once, and tries once for each drain', async () => {
  const warn = vi.spyOn(process, 'emitWarning').mockReturnValue();
  onTestFinished(() => warn.mockRestore());
  const { send, rebalance, time, node, cluster, instance } = await owner();
  node.always('put', fails('ERR_FORBIDDEN'));
  cluster.grant(shardOfKey('43', SHARDS), instance.lease);
  await time.pass(1);
  for (const key of ['42', '43']) send({ ms: 8000, key });
  await time.pass(0);
  rebalance();
  await time.pass(3000);
  cluster.drain(shardOfKey('43', SHARDS));
  await time.pass(3000);
  expect(node.of('put')).toHaveLength(2);
  expect(warn.mock.calls.map(([message]) => message)).toEqual([expect.stringContaining('orders.draining')]);
});

/** A sender that knows of `forward`, and a draining owner `a:80` that runs in no client. */
async function foreignOwner() {
  const made = sharding();
  const { client, time, cluster } = made;
  const [first, second] = ['a:80', 'b:80'].map((address) => cluster.join({ name: address, address }));
  cluster.grant(SHARD, first!);
  await time.until(route(client, '42', () => ADMITTED));
  cluster.drain(SHARD, second);
  await time.pass(0);
  time.after(5000, () => cluster.grant(SHARD, second!));
  const send = (): Promise<string[]> =>
    time.until(route(client, '42', (address) => (address === 'a:80' ? REFUSED : ADMITTED)));
  return { ...made, lease: first!, send };
}

test('an owner that has refused a request despite its notice does not get it again', async () => {
  const { cluster, lease, send } = await foreignOwner();
  cluster.keys.set(noticeKey('orders', lease), { value: utf8(`[${SHARD}]`), lease });
  expect(await send()).toEqual(['a:80', 'b:80']);
});

test.for([false, true])(
  'an owner of 0.9.0 is called until it serves (notices are forbidden: %s)',
  async (isForbidden) => {
    const { client, node, time } = await foreignOwner();
    if (isForbidden) node.always('get', fails('ERR_FORBIDDEN'));
    const admitsAt = time.now() + 2000;
    const calls = await time.until(route(client, '42', () => (time.now() < admitsAt ? REFUSED : ADMITTED)));
    expect([calls.length > 1, new Set(calls)]).toEqual([true, new Set(['a:80'])]);
  },
);

test.for([
  { hasRead: false, address: 'b:80' },
  { hasRead: true, address: 'a:80' },
])('in an outage, a sender follows the last notice (it has read one: $hasRead)', async ({ hasRead, address }) => {
  const { client, cluster, node, time, lease } = await foreignOwner();
  const send = (): Promise<string[]> => time.until(route(client, '42', () => ADMITTED));
  cluster.keys.set(noticeKey('orders', lease), { value: utf8(`[${SHARD}]`), lease });
  if (hasRead) await send();
  node.always('get', fails('ERR_UNAVAILABLE'));
  await time.pass(1000);
  expect(await send()).toEqual([address]);
});

test('an owner whose notice has ended with its lease gets no request, even if the map is late', async () => {
  const { cluster, time, lease, send } = await foreignOwner();
  cluster.keys.set(noticeKey('orders', lease), { value: utf8('[]'), lease });
  cluster.latencyMs = () => 2000;
  time.after(2000, () => cluster.end(lease));
  expect(await send()).toEqual(['b:80']);
});

test.for([
  { keys: ['42', '43'], afterMs: 100 },
  { keys: ['42', '43'], afterMs: 4900 },
  { keys: ['42', '42'], afterMs: 100 },
])('transfers between $keys that a drain admits after $afterMs ms get their credits', async ({ keys, afterMs }) => {
  const made = await owner();
  const { client, send, time, cluster, instance } = made;
  cluster.grant(shardOfKey('43', SHARDS), instance.lease);
  await time.pass(1);
  for (const key of keys) send({ ms: Infinity, kind: 'events', key });
  await time.pass(0);
  const closed = instance.close();
  await time.pass(afterMs);
  const credits: string[][] = [];
  const transfers = keys.map((key, at) => {
    const to = keys[1 - at]!;
    const work = async (): Promise<void> => {
      await new Promise<void>((resolve) => time.after(300, resolve));
      credits.push(await route(client, to, () => ask(made, { ms: 500, key: to })));
    };
    return send({ ms: 0, key, work });
  });
  await time.pass(400);
  const other = send({ ms: 0 });
  await time.until(closed);
  expect(credits).toEqual([['owner:80'], ['owner:80']]);
  expect([...transfers, other].map(({ outcome }) => outcome)).toEqual(['served', 'served', 'refused']);
  expect([made.errors, made.isInGoodOrder()]).toEqual([[], true]);
});

test('the call of a request that ran before the drain waits for the next owner', async () => {
  const made = await owner();
  const { client, send, time, rebalance } = made;
  send({ ms: 3000 });
  await time.pass(0);
  rebalance();
  await time.pass(0);
  expect(await time.until(route(client, '42', () => ADMITTED))).toEqual(['next:80']);
});

test('calls that an instance keeps routing to itself do not keep its drain from ending', async () => {
  const made = await owner(30_000);
  const { client, send, time, rebalance, shard } = made;
  send({ ms: Infinity, kind: 'events' });
  await time.pass(0);
  rebalance();
  await time.pass(100);
  const began = time.now();
  send({ ms: 300 });
  while (!shard.signal.aborted) {
    void route(client, '42', (address) => (address === 'owner:80' ? ask(made, { ms: 500 }) : ADMITTED));
    await time.pass(100);
  }
  expect(time.now() - began).toBeLessThan(5100);
});
