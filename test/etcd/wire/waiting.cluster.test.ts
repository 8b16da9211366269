/** Answers to clients of etcd when a limit of the server is reached. */
import { once } from 'node:events';

import { expect, test } from 'vitest';

import { eventually } from '../../support/http/wire.ts';
import { must, serveNode } from '../auth/served-node.ts';
import { frame } from './frames.ts';
import { serveEtcd } from './served.ts';

const OK = { status: 0, message: '' };
const put = (key: string, bytes: number): Buffer =>
  frame('PutRequest', { key: Buffer.from(key), value: Buffer.alloc(bytes) });

test('calls and streams wait for a place until their deadline, and renewals pass them', async () => {
  const { call, open, send, node, untilMetric, untilIdle } = await serveEtcd(
    {
      async Watch(requests, self) {
        for await (const _ of requests) self.send({});
      },
    },
    { maxInflightRequests: 1 },
  );
  const release = node.hold();
  const held = call('Put', put('a', 1));
  await eventually(() => node.calls.length === 1);
  const waiting = [call('Put', put('b', 1)), call('Put', put('c', 500_000)), call('Watch', frame('WatchRequest'))];
  const body = JSON.stringify({ key: btoa('d'), value: btoa('x'.repeat(200_000)) });
  const gateway = send('/v3/kv/put', { method: 'POST', body });
  const cancelled = open('Put');
  cancelled.stream.end(put('e', 1));
  await untilMetric('kvorum_http_queued_requests 5');
  cancelled.stream.close(8);
  expect(await call('Put', put('f', 1), { 'grpc-timeout': '30m' })).toMatchObject({ status: 4 });
  expect(await call('LeaseKeepAlive', frame('LeaseKeepAliveRequest', { ID: 1n }))).toEqual(OK);
  await untilMetric('kvorum_http_queued_requests 4');
  release();
  expect(await Promise.all([held, ...waiting])).toEqual([OK, OK, OK, OK]);
  expect([(await gateway).status, node.calls.length]).toEqual([200, 4]);
  await untilIdle();
});

test('a stream whose malformed request has waited gives up its place once', async () => {
  const { call, send, node, untilMetric, untilIdle } = await serveEtcd(
    {
      async Watch(requests, self) {
        for await (const _ of requests) self.send({});
      },
    },
    { maxInflightRequests: 1 },
  );
  const release = node.hold();
  const held = call('Put', put('a', 1));
  await eventually(() => node.calls.length === 1);
  const malformed = call('Watch', Buffer.of(0, 0, 0, 0, 1, 0xff));
  await untilMetric('kvorum_http_queued_requests 1');
  release();
  expect([await held, (await malformed).status]).toEqual([OK, 13]);
  expect((await send('/metrics')).text).toContain('kvorum_http_streams 0\n');
  await untilIdle();
});

test('requests that exceed the memory for bodies together all arrive, also on streams', async () => {
  let keyBytes = 0;
  const { call, send, untilIdle } = await serveEtcd(
    {
      async Watch(requests) {
        for await (const { createRequest } of requests) keyBytes += createRequest!.key.length;
      },
    },
    { maxInflightBodyBytes: 400_000 },
  );
  const sizes = [10, 5000, 70_000, 300_000, 900_000];
  const watches = Buffer.concat(
    sizes.map((size) => frame('WatchRequest', { createRequest: { key: Buffer.alloc(size) } })),
  );
  const outcomes = sizes.flatMap((size) => [
    call('Put', put('a', size)).then(({ status }) => status === 0),
    call('Watch', watches).then(({ status }) => status === 0),
    ...[{}, { 'transfer-encoding': 'chunked' }].map(async (headers) => {
      const body = JSON.stringify({ key: btoa('a'), value: btoa('x'.repeat(size)) });
      return (await send('/v3/kv/put', { method: 'POST', headers, body })).status === 200;
    }),
  ]);
  expect(await Promise.all(outcomes)).toEqual(outcomes.map(() => true));
  expect(keyBytes).toBe(sizes.length * 1_275_010);
  await untilIdle();
});

test('more waiters than a connection has streams leave room for an unlock on it', async () => {
  const unlocked = Promise.withResolvers<void>();
  let waiters = 0;
  const { call, session, untilIdle } = await serveEtcd(
    {
      async Lock(_, self) {
        self.becomeWaiter();
        waiters++;
        await unlocked.promise;
        return {};
      },
      Unlock: () => (unlocked.resolve(), {}),
    },
    { maxInflightRequests: 10 },
  );
  await once(session, 'remoteSettings');
  const locks = Array.from({ length: 1200 }, () => call('Lock', frame('LockRequest')));
  await eventually(() => waiters === locks.length);
  expect(await call('Range', frame('RangeRequest'))).toEqual(OK);
  expect(await call('Unlock', frame('UnlockRequest'))).toEqual(OK);
  expect((await Promise.all(locks)).filter(({ status }) => status !== 0)).toEqual([]);
  await untilIdle();
});

test('watches and candidates at their limits cost no other client its lease or its turn', async () => {
  const { client } = await serveNode({ http: { maxInflightRequests: 1, maxStreams: 1, maxWaiters: 2, maxWatches: 5 } });
  const watches = client.stream('Watch.Watch');
  for (let count = 0; count < 5; count++) {
    watches.send({ create_request: { key: 'a' } });
    expect(await watches.next()).not.toHaveProperty('canceled');
  }
  watches.send({ create_request: { key: 'a' } });
  expect(await watches.next()).toMatchObject({ cancel_reason: expect.stringContaining('too many requests') });
  for (const ID of [1, 2, 3, 4]) await must(client, 'Lease.LeaseGrant', { ID, TTL: 600 });
  const campaign = (lease: number) => client.call('Election.Campaign', { name: 'job', lease });
  const candidates = async (): Promise<unknown> =>
    (await must(client, 'KV.Range', { key: 'job/', range_end: 'job0', count_only: true }))['count'];
  const { leader } = await campaign(1);
  const second = campaign(2);
  await expect.poll(candidates).toBe(2);
  const third = campaign(3);
  await expect.poll(candidates).toBe(3);
  // A candidate beyond the limit leaves the queue again.
  expect(await campaign(4)).toMatchObject({ error: { text: 'etcdserver: too many requests' } });
  expect(await candidates()).toBe(3);

  const renewals = client.stream('Lease.LeaseKeepAlive');
  renewals.send({ ID: 1 });
  expect(await renewals.next()).toMatchObject({ TTL: 600 });
  await must(client, 'Election.Resign', { leader });
  expect(await second).toHaveProperty('leader');
  await must(client, 'Lease.LeaseRevoke', { ID: 2 });
  expect(await third).toHaveProperty('leader');
  for (const stream of [watches, renewals]) stream.cancel();
});
