import { expect, test, vi } from 'vitest';

import { Renewals } from '../../../src/node/api/renewals.ts';
import { HandlerClient, startCluster, until } from './handler-client.ts';

test('a lease gets at least 2 s, and lives as long as it is renewed', async () => {
  const cluster = await startCluster();
  const client = new HandlerClient(cluster);
  expect(await client.call('LeaseGrant', { ID: -1n, TTL: 0 })).toMatchObject({ ID: -1n, TTL: 2 });
  await client.put('a', '', -1n);
  const stream = client.stream('LeaseKeepAlive');
  for (let second = 0; second < 5; second++) {
    stream.write({ ID: -1n });
    await cluster.advance('1s');
  }
  expect(await client.keys()).toEqual(['a']);
  await cluster.advance('3s');
  stream.write({ ID: -1n });
  expect(await client.keys()).toEqual([]);
  await until(cluster, () => stream.responses.length === 6, 'the last answer');
  expect(stream.responses.map(({ TTL }) => TTL)).toEqual([2, 2, 2, 2, 2, 0]);
  expect(await client.call('LeaseTimeToLive', { ID: -1n })).toMatchObject({ TTL: -1 });
});

test('3,000 renewals of a stream share a few commits, and are answered in order', async () => {
  const cluster = await startCluster({ writeMs: () => 10 });
  const client = new HandlerClient(cluster);
  await client.call('LeaseGrant', { ID: 5n, TTL: 60 });
  const stream = client.stream('LeaseKeepAlive');
  const ids = Array.from({ length: 3000 }, (_, at) => BigInt(at % 7));
  for (const ID of ids) stream.write({ ID });
  // One commit for each renewal would take 30 s of simulated time.
  await until(cluster, () => stream.responses.length === ids.length, 'all answers', 1000);
  expect(stream.responses.map(({ ID, TTL }) => [ID, TTL])).toEqual(ids.map((ID) => [ID, ID === 5n ? 60 : 0]));
});

test('no renewal waits for others, even after a pause on a stream that keeps one lease alive', async () => {
  const cluster = await startCluster();
  const client = new HandlerClient(cluster);
  const renew = vi.spyOn(Renewals.prototype, 'renew');
  vi.spyOn(performance, 'now').mockImplementation(() => cluster.now);
  const { ID } = await client.call('LeaseGrant', { TTL: 60 });
  const stream = client.stream('LeaseKeepAlive');
  for (const count of [1, 2, 3]) {
    await cluster.advance('5s');
    stream.write({ ID });
    await until(cluster, () => stream.responses.length === count, 'the answer');
  }
  expect(renew.mock.calls.map((call) => call[2])).toEqual([false, false, false]);
});

test('a renewal without a leader ends the stream, and never reports the lease as ended', async () => {
  const cluster = await startCluster({ nodes: 3 });
  const client = new HandlerClient(cluster);
  const { ID } = await client.call('LeaseGrant', { TTL: 60 });
  cluster.partition(['n1'], ['n2', 'n3']);
  await cluster.advance('5s');
  const stream = client.stream('LeaseKeepAlive');
  stream.write({ ID });
  await until(cluster, () => stream.status !== null, 'the end of the stream');
  expect([stream.status, stream.responses]).toEqual(['kvorum: no leader was known in time, nothing was written', []]);
});
