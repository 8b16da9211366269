/** Tests that one caller of etcd's API, with or without a token, leaves room for the others. */
import { expect, test } from 'vitest';

import { accessOf } from '../../../src/api/access.ts';
import { eventually } from '../../support/http/wire.ts';
import { frame, frameHead } from '../wire/frames.ts';
import { connect, RawCall, serveEtcd } from '../wire/served.ts';
import { must, SECRET, serveNode } from './served-node.ts';

const RESOURCE_EXHAUSTED = 8;
const UNAVAILABLE = 14;

test('a caller gets half of the streams and watches, and keeps its leases beyond them', async () => {
  const { node, client } = await serveNode({ secret: SECRET, http: { maxStreams: 2, maxWatches: 6 } });
  const access = accessOf(node)!;
  await access.apply({ enforce: true, principals: { greedy: { read: [''] }, modest: { read: [''] } } });
  const open = async (name: string, method = 'Watch.Watch') =>
    client.stream(method, { metadata: { token: (await access.createToken(name)).token } });
  const greedy = await open('greedy');
  const reasons = [];
  for (let count = 0; count < 8; count++) {
    greedy.send({ create_request: { key: 'a' } });
    reasons.push((await greedy.next())['cancel_reason'] as unknown);
  }
  expect(reasons).toEqual([...Array(3), ...Array(5).fill(expect.stringContaining('too many requests'))]);
  const refused = { error: { code: 14, text: expect.stringContaining('greedy has more streams') } };
  expect(await (await open('greedy')).next()).toEqual(refused);

  const modest = await open('modest');
  modest.send({ create_request: { key: 'a' } });
  expect(await modest.next()).not.toHaveProperty('canceled');
  const renewals = await open('greedy', 'Lease.LeaseKeepAlive');
  await must(client, 'Lease.LeaseGrant', { ID: 7, TTL: 60 }, (await access.createToken('greedy')).token);
  renewals.send({ ID: 7 });
  expect(await renewals.next()).toMatchObject({ TTL: 60 });
  expect(await (await open('greedy', 'Lease.LeaseKeepAlive')).next()).toEqual(refused);
  for (const stream of [greedy, modest, renewals]) stream.cancel();
});

test.each([
  ['Authenticate', 1000, UNAVAILABLE],
  ['Check', 100, RESOURCE_EXHAUSTED],
] as const)(
  'unfinished calls of %s are bounded, and take no place of a caller with a token',
  async (method, limit, refusal) => {
    const options = { token: 'a-token-of-the-operator', maxInflightRequests: limit };
    const { server, open, call, untilMetric, untilIdle } = await serveEtcd({}, options);
    expect((await call(method, frameHead(1_000_000))).status).toBe(RESOURCE_EXHAUSTED);
    const flooding = connect(server.url);
    const calls = Array.from({ length: limit }, () => new RawCall(flooding, method));
    await untilMetric(`kvorum_http_inflight_requests ${limit}`);
    expect((await call('Range', frame('RangeRequest'), { token: 'a-token-of-the-operator' })).status).toBe(0);
    expect((await open(method).outcome).status).toBe(refusal);
    for (const { stream } of calls) stream.close();
    await untilIdle();
    expect((await call('Authenticate', frame('AuthenticateRequest'))).status).toBe(0);
  },
);

test('only a principal of the policy creates leases, in both APIs', async () => {
  const { node, url, client } = await serveNode({ secret: SECRET });
  const grant = async (): Promise<unknown[]> => [
    (await client.call('Lease.LeaseGrant', { TTL: 9e9 }))['error'],
    (await fetch(`${url}/v1/leases`, { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{}' }))
      .ok,
  ];
  await accessOf(node)!.apply({ enforce: false, principals: {} });
  expect(await grant()).toEqual([undefined, true]);
  await accessOf(node)!.apply({ enforce: true, principals: {} });
  expect(await grant()).toEqual([{ code: 3, text: 'etcdserver: user name is empty' }, false]);
  await accessOf(node)!.apply({ enforce: true, principals: { anonymous: {} } });
  expect(await grant()).toEqual([undefined, true]);
});

test('a small response that its client leaves unread is dropped after the time limit', async () => {
  const { server } = await serveEtcd({}, { streamStallMs: 20 });
  const { stream } = new RawCall(connect(server.url, { settings: { initialWindowSize: 0 } }), 'Authenticate');
  stream.end(frame('AuthenticateRequest'));
  await eventually(() => stream.closed);
  expect(stream.rstCode).toBe(8);
});

test('the gateway refuses JSON that would occupy the event loop for seconds', async () => {
  const { server } = await serveEtcd();
  const body = `{"limit":1234567890123456,"unknown":[${'0,'.repeat(200_000)}0]}`;
  const response = await fetch(`${server.url}/v3/kv/range`, { method: 'POST', body });
  expect(await response.json()).toMatchObject({ error: 'etcdserver: request is too large' });
});
