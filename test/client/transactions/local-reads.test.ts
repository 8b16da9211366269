/** First attempts of `transact` and `update` read a member's own state, which may be old. */
import { beforeEach, describe, expect, test } from 'vitest';

import { createClient } from '../../../src/client/client.ts';
import { json, type Client, type KeyTransaction, type KvorumError } from '../../../src/client/index.ts';
import type { Attempt } from '../../../src/client/transport/api.ts';
import { forwardingTransport } from '../../../src/client/transport/forwarding-transport.ts';
import { simCluster, type SimCluster } from '../../../src/testing/index.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import { SimTransport } from '../../../src/testing/sim-transport.ts';
import { lag } from '../generated/lag.ts';

const ROUND_TRIP_MS = 20;
const LAG_MS = 150;
const MAX_VALUE_BYTES = 40_000;

let cluster: SimCluster;
let follower: SimNode;
/** A client at the follower, and one at the leader. */
let client: Client<unknown>;
let other: Client<unknown>;
/** Calls of all clients, and the member that gets a call in place of the client's own. */
let requests: string[];
let detour: (call: string) => SimNode | undefined;

beforeEach(async () => {
  const network = { delayMs: () => ROUND_TRIP_MS / 2 };
  cluster = await simCluster({ seed: 1, network, writeMs: () => 0.01, limits: { maxValueBytes: MAX_VALUE_BYTES } });
  follower = cluster.nodes.find((node) => node !== cluster.leader)!;
  [requests, detour] = [[], () => undefined];
  [client, other] = [clientAt(follower), clientAt(cluster.leader!)];
  // The first calls also open a session, ask for the feature level, and get a lease for records.
  for (const [at, each] of [client, client, client, other, other, other].entries())
    await cluster.run(each.transact((tx) => tx.add('first', 1), { once: `first/${at}` }));
  await cluster.advance('1s');
  return () => cluster.close();
});

function clientAt(member: SimNode, Transport = SimTransport): Client<unknown> {
  const transport = forwardingTransport({
    endpoint: member.name,
    servedBy: () => member.name,
    close: () => Promise.resolve(),
    call: (name, forward) => (requests.push(name), forward(new Transport(detour(name) ?? member))),
  });
  const { time } = cluster;
  const environment = { now: () => time.now, random: () => 0.5, after: time.schedule.bind(time) };
  return createClient([transport], json(), { environment });
}

/** Resolves with the value of a call, or with the code or message of its error. */
function outcomeOf(call: Promise<unknown>): Promise<unknown> {
  return cluster.run(call.catch((error: KvorumError) => error.code ?? error.message));
}

async function roundTrips(call: () => Promise<unknown>): Promise<number> {
  const began = cluster.now;
  const ms = await cluster.run(Promise.allSettled([call()]).then(() => cluster.now - began));
  return Number((ms / ROUND_TRIP_MS).toFixed(1));
}

/** Makes a write that the follower has, and then one that it does not have yet. */
async function outdate(old: () => Promise<unknown>, current: () => Promise<unknown>): Promise<void> {
  await cluster.run(old());
  lag(cluster, follower, LAG_MS);
  await cluster.advance('1s');
  await cluster.run(current());
}

const fail = (message: unknown): never => {
  throw new Error(String(message));
};

async function order(tx: KeyTransaction): Promise<void> {
  const left = (await tx.get<number>('stock')) ?? 9;
  const balance = (await tx.get<number>('wallet')) ?? 9;
  tx.put('stock', left - 1);
  tx.put('wallet', balance - 1);
}

describe.each(['leader', 'follower'])('one round trip between members, at the %s', (place) => {
  test.each<[string, (caller: Client<unknown>, n: number) => Promise<unknown>]>([
    ['an order', (caller, n) => caller.transact(order, { once: `order/${n}` })],
    ['a repeated order', (caller) => caller.transact(order, { once: 'first/0' })],
    ['an update', (caller) => caller.update('sum', (sum) => ((sum as number | null) ?? 0) + 1)],
    ['an update that throws', (caller) => caller.update('sum', fail)],
    ['an addition with a bound', (caller) => caller.transact((tx) => tx.add('seats', 1, { max: 9 }))],
    ['a refused addition', (caller) => caller.transact((tx) => tx.add('seats', -1, { min: 0 }))],
    ['a pop', (caller) => caller.transact(async (tx) => tx.delete((await tx.list({ prefix: 'f' }))[0]?.key ?? 'f'))],
    ['two reads', (caller) => caller.transact(async (tx) => [await tx.get('a'), await tx.list({ prefix: 'f' })])],
    ['a function that throws', (caller) => caller.transact((tx) => tx.get('a').then(fail))],
  ])('%s', async (_, call) => {
    const counts: number[] = [];
    for (const n of [1, 2, 3]) counts.push(await roundTrips(() => call(place === 'leader' ? other : client, n)));
    expect(counts).toEqual([1, 1, 1]);
  });
});

describe('an outcome without writes', () => {
  const keys = async (tx: KeyTransaction, limit?: number): Promise<string> =>
    (await tx.list({ prefix: 'p/', limit })).map(({ key, value }) => `${key}=${String(value)}`).join();

  test.each<[string, (tx: KeyTransaction) => Promise<unknown>, () => Promise<unknown>, unknown, unknown]>([
    ['a changed key', (tx) => tx.get('p/b'), () => other.put('p/b', 2), 1, 2],
    ['a deleted key', (tx) => tx.get('p/b'), () => other.delete('p/b'), 1, null],
    ['a new key', (tx) => tx.get('p/c'), () => other.put('p/c', 2), null, 2],
    ['a changed key of a list', keys, () => other.put('p/b', 2), 'p/b=1', 'p/b=2'],
    ['a deleted key of a list', keys, () => other.delete('p/b'), 'p/b=1', ''],
    ['a new key at the end of a list', keys, () => other.put('p/c', 2), 'p/b=1', 'p/b=1,p/c=2'],
    ['a new key before a page', (tx) => keys(tx, 1), () => other.put('p/a', 2), 'p/b=1', 'p/a=2'],
    ['a refused bound', (tx) => tx.add('p/b', -2, { min: 0 }), () => other.put('p/b', 2), false, true],
  ])('does not rest on %s', async (_, read, write, old, current) => {
    await outdate(() => other.put('p/b', 1), write);
    const attempts = (results: unknown[]) => async (tx: KeyTransaction) => results[results.push(await read(tx)) - 1];
    const [returning, throwing] = [[], []];
    const calls = [
      client.transact(attempts(returning)),
      client.transact((tx) => attempts(throwing)(tx).then(fail)).catch((error: Error) => error.message),
    ];
    expect(await cluster.run(Promise.all(calls))).toEqual([current, String(current)]);
    expect([returning[0], throwing[0]]).toEqual([old, old]);
  });

  test('runs once if only other keys have changed', async () => {
    await outdate(
      () => other.put('p/b', 1),
      () => other.put('q', 2),
    );
    let attempts = 0;
    const read = async (tx: KeyTransaction): Promise<unknown> => [++attempts, await tx.get('p/b'), await keys(tx)];
    expect(await outcomeOf(client.transact(read))).toEqual([1, 1, 'p/b=1']);
  });

  test('takes one round trip even if it runs again', async () => {
    let attempts = 0;
    const read = async (tx: KeyTransaction): Promise<void> => {
      attempts++;
      if ((await tx.get('a')) === null) await written;
      await tx.get('b');
    };
    const written = other.put('a', 1);
    // The first round trip is that of the put.
    expect([await roundTrips(() => other.transact(read)), attempts]).toEqual([2, 2]);
  });

  test('is not the stored result of a deleted record', async () => {
    await outdate(
      () => other.transact(() => 'old', { once: 'key' }),
      () => other.delete('once/key'),
    );
    expect(await outcomeOf(client.transact(() => 'new', { once: 'key' }))).toBe('new');
  });

  test('is not the refusal of a list that was too long', async () => {
    const fill = (part: number): Promise<void> =>
      other.transact((tx) =>
        Array.from({ length: 101 }, (_, at) => `p/${part}/${at}`).forEach((key) => tx.put(key, 0)),
      );
    await outdate(
      () => Promise.all(Array.from({ length: 10 }, (_, part) => fill(part))),
      () => other.deleteRange({ prefix: 'p/9/' }),
    );
    expect(await outcomeOf(client.transact(async (tx) => (await tx.list({ prefix: 'p/' })).length))).toBe(909);
  });
});

describe('a refused commit', () => {
  const double = (text: unknown): string => String(text).repeat(2);
  const ways: [string, () => Promise<unknown>][] = [
    ['transact', () => client.transact(async (tx) => tx.put('a', double(await tx.get('a'))))],
    ['update', () => client.update('a', double).then(() => undefined)],
  ];
  const large = (): Promise<unknown> => other.put('a', 'x'.repeat(MAX_VALUE_BYTES * 0.6));

  test.each(ways)('of %s is repeated with the current value', async (_, call) => {
    await outdate(large, () => other.put('a', 'x'));
    expect([await outcomeOf(call()), (await cluster.run(other.get('a')))!.value]).toEqual([undefined, 'xx']);
  });

  test.each(ways)('of %s fails if it rests on the current value', async (_, call) => {
    await outdate(large, () => other.put('b', 'x'));
    expect(await outcomeOf(call())).toBe('ERR_TOO_LARGE');
  });
});

describe('a first attempt', () => {
  const ways: [string, (values: unknown[]) => Promise<unknown>][] = [
    ['transact', (values) => client.transact(async (tx) => tx.put('a', values.push(await tx.get('a'))))],
    ['update', (values) => client.update('a', (value) => values.push(value))],
  ];

  test.each(ways)('of %s reads the writes of its client at a member that lags', async (_, call) => {
    detour = (name) => (name === 'put' ? cluster.leader! : undefined);
    await outdate(
      () => other.put('a', 'old'),
      () => client.put('a', 'own'),
    );
    const values: unknown[] = [];
    await cluster.run(call(values));
    expect(values).toEqual(['own']);
  });

  test.each(ways)('of %s reads nothing at a member without a leader, and so has no effect', async (_, call) => {
    const others = cluster.nodes.filter((node) => node !== follower).map(({ name }) => name);
    cluster.partition([follower.name], others);
    await cluster.advance('5s');
    const values: unknown[] = [];
    const { outcome } = (await cluster.run(call(values).catch((error: unknown) => error))) as KvorumError;
    expect([values, outcome]).toEqual([[], 'none']);
  });

  test('is local again after the cluster has begun with lower revisions', async () => {
    let offset = 1000;
    class Renumbered extends SimTransport {
      override async put(...call: Parameters<SimTransport['put']>) {
        const answer = await super.put(...call);
        return { ...answer, revision: answer.revision + offset };
      }
    }
    const caller = clientAt(follower, Renumbered);
    const update = (): Promise<unknown> => caller.update('a', () => 1);
    await cluster.run(caller.put('a', 0));
    offset = 0;
    expect([await roundTrips(update), await roundTrips(update)]).toEqual([2, 1]);
  });

  test('shares its request with the transactions that begin with it', async () => {
    requests.length = 0;
    await cluster.run(Promise.all(['a', 'b', 'c'].map((key) => client.transact((tx) => tx.get(key)))));
    expect(requests).toEqual(['txn', 'txn']);
  });

  test('needs no confirmation from a member that ignores the option, as one of 0.10.0 does', async () => {
    class Older extends SimTransport {
      override txn(request: Parameters<SimTransport['txn']>[0], attempt: Attempt) {
        return super.txn(request, Object.assign(attempt, { minRevision: undefined }));
      }
    }
    await outdate(
      () => other.put('a', 1),
      () => other.put('a', 2),
    );
    requests.length = 0;
    expect([await outcomeOf(clientAt(follower, Older).transact((tx) => tx.get('a'))), requests]).toEqual([2, ['txn']]);
  });
});

test('a read of an entity stays linearizable', async () => {
  await cluster.run(other.shards('carts').create({ shards: 16, stabilizationTime: 100, maxMovingRatio: 1 }));
  const instance = await cluster.run(client.shards('carts').join({ onError: () => undefined }));
  await cluster.until(() => instance.owned.length === 16, 'all shards are owned');
  await outdate(
    () => other.put('carts/1', 1),
    () => other.put('carts/1', 2),
  );
  expect(await outcomeOf(instance.entities({ prefix: 'carts/' }).get('1'))).toBe(2);
});

test('a text that the kit has found is checked, although the key still exists', async () => {
  await outdate(
    () => other.put('run', 'old'),
    () => other.put('run', 'new'),
  );
  const found = client.transactForKit((tx, attempt) => (tx.put('started', true), attempt.find('run')), {}, 'once/');
  expect(await outcomeOf(found)).toBe('"new"');
});
