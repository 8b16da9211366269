/** Limits of callers over HTTP, while there is an access policy. */
import { expect, test } from 'vitest';

import type { AccessPolicy } from '../../src/machine/access/policy.ts';
import { CallerLimiter } from '../../src/node/api/access/caller-limiter.ts';
import type { NodeAccess } from '../../src/api/access.ts';
import { FakeNode } from '../support/http/fake-node.ts';
import { eventually, serve, Wire, type Answer, type Served } from '../support/http/wire.ts';

/** A node whose policy allows everything. `kva1.NAME` is a token of the principal NAME. */
class LimitedNode extends FakeNode {
  readonly clock = { now: 0 };
  readonly access: NodeAccess;

  constructor(policy: AccessPolicy) {
    super();
    const limits = new CallerLimiter({ now: () => this.clock.now, policy: () => policy, refused: () => undefined });
    this.access = {
      revision: 1,
      limits,
      policy: () => policy,
      tokenEnds: () => [],
      authenticate: (token: string) => ({ name: token.slice('kva1.'.length), tokenId: '1' }),
      hasExpired: () => false,
      hadExpired: () => false,
      allows: () => true,
      permits: () => true,
      check: () => undefined,
    } satisfies Partial<NodeAccess> as unknown as NodeAccess;
  }
}

function as(principal: string): { authorization: string } {
  return { authorization: `Bearer kva1.${principal}` };
}

function statusesOf(answers: readonly Answer[]): Record<number, number> {
  const counts: Record<number, number> = {};
  for (const { status } of answers) counts[status] = (counts[status] ?? 0) + 1;
  return counts;
}

async function serveLimited(
  policy: Partial<AccessPolicy>,
  options: Parameters<typeof serve>[0] = {},
): Promise<Served & { node: LimitedNode }> {
  const node = new LimitedNode({ enforce: true, principals: {}, ...policy });
  return { ...(await serve(options, node)), node };
}

test('a caller that floods a node gets half of its requests, and another one is served', async () => {
  const { node, put } = await serveLimited({}, { maxInflightRequests: 20 });
  const release = node.hold();
  const answers: Answer[] = [];
  const flood = Array.from({ length: 50 }, async () => {
    const answer = await put('/v1/kv/a', 'x', as('orders'));
    answers.push(answer);
    return answer;
  });
  await eventually(() => answers.length === 40);
  expect(statusesOf(answers)).toEqual({ 429: 40 });
  expect(answers[0]).toMatchObject({
    headers: { 'retry-after': '1' },
    json: { code: 'ERR_RATE_LIMITED', principal: 'orders', reason: 'requests', outcome: 'none', retryable: true },
  });
  const others = ['stock', 'payments'].map((name) => put('/v1/kv/b', 'x', as(name)));
  await eventually(() => node.calls.length === 12);
  release();
  expect(statusesOf(await Promise.all(others))).toEqual({ 200: 2 });
  expect(statusesOf(await Promise.all(flood))).toEqual({ 200: 10, 429: 40 });
  // All places are free again.
  expect((await put('/v1/kv/a', 'y', as('orders'))).status).toBe(200);
});

test('a rate limits reads and writes of its principal, but no renewals, releases and probes', async () => {
  const { node, send, post } = await serveLimited({ principals: { orders: { rate: 2 } } });
  const get = (name: string): Promise<Answer> => send('/v1/kv?prefix=a', { headers: as(name) });
  const { json: lease } = await post('/v1/leases', {}, as('orders'));
  const answers = [await get('orders'), await get('orders'), await get('stock')];
  expect(answers.map(({ status }) => status)).toEqual([200, 429, 200]);
  expect(answers[1]!.json['detail']).toBe('orders sends more than 2 requests a second to this node; retry later');
  expect((await post(`/v1/leases/${String(lease['id'])}/renew`, {}, as('orders'))).status).toBe(200);
  expect((await send(`/v1/leases/${String(lease['id'])}`, { method: 'DELETE', headers: as('orders') })).status).toBe(
    200,
  );
  expect((await send('/readyz', { headers: as('orders') })).status).toBe(200);
  expect((await send('/metrics', { headers: as('orders') })).status).toBe(200);
  node.clock.now += 500;
  expect((await get('orders')).status).toBe(200);
});

test('a caller with half of all connections gets no further one, and another caller does', async () => {
  const { port } = await serveLimited({}, { maxConnections: 8 });
  const request = (name: string): string =>
    `GET /v1/kv?prefix=a HTTP/1.1\r\nhost: a\r\nauthorization: ${as(name).authorization}\r\n\r\n`;
  const open = async (name: string): Promise<{ wire: Wire; status: number }> => {
    const wire = new Wire(port);
    wire.write(request(name));
    return { wire, status: (await wire.answers(1))[0]!.status };
  };
  const opened = [];
  for (let i = 0; i < 5; i++) opened.push(await open('orders'));
  expect(opened.map(({ status }) => status)).toEqual([200, 200, 200, 200, 429]);
  await opened[4]!.wire.until(({ closed }) => closed);
  expect((await open('stock')).status).toBe(200);
  // A closed connection makes room.
  opened[0]!.wire.socket.destroy();
  let status = 429;
  while (status === 429) ({ status } = await open('orders'));
  expect(status).toBe(200);
});

test('each call of a batch counts once towards the rate, and the batch itself does not', async () => {
  const { post } = await serveLimited({ principals: { orders: { rate: 3 } } });
  const calls = Array.from({ length: 4 }, () => ({ method: 'GET', path: '/v1/kv/a' }));
  const { json } = await post('/v1/batch', { calls }, as('orders'));
  expect(json['answers']).toMatchObject([
    { status: 404 },
    { status: 404 },
    { status: 404 },
    { status: 429, retryAfter: 1 },
  ]);
  expect((await post('/v1/batch', { calls }, as('orders'))).status).toBe(429);
});
