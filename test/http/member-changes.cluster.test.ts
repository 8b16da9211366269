/** Changes the members of a simulated cluster through the HTTP API of its first node. */
import { setImmediate } from 'node:timers/promises';

import { peerIdFromPrivateKey } from '@libp2p/peer-id';
import { expect, onTestFinished, test } from 'vitest';

import { errorsOf } from '../../src/http/openapi/openapi.ts';
import { ROUTES } from '../../src/http/routes/routes.ts';
import { startHttp } from '../../src/http/server.ts';
import { simCluster } from '../../src/testing/sim-cluster.ts';
import { seededKey } from '../../src/testing/seeded-key.ts';

async function start() {
  const cluster = await simCluster({ seed: 1, nodes: 1 });
  onTestFinished(() => cluster.close());
  const server = await startHttp(cluster.node('n1').node, { port: 0, maxEventLoopDelayMs: 60_000 });
  onTestFinished(() => server.close());

  /** Lets virtual time pass until the response. The OpenAPI document must have each refusal. */
  async function call(method: string, path: string, body?: object): Promise<[status: number, body: unknown]> {
    const headers = { 'content-type': 'application/json' };
    const url = `${server.url}/v1/cluster/members${path}`;
    const responded = fetch(url, { method, headers, body: body === undefined ? null : JSON.stringify(body) });
    let response: Response | undefined;
    while (response === undefined)
      response = await Promise.race([responded, cluster.advance(20).then(() => setImmediate(undefined))]);
    const json = (await response.json()) as { code: string };
    if (response.ok) return [response.status, json];
    const template = `/v1/cluster/members${path.replace(/^\/[^/]+/u, '/{id}')}`;
    expect(errorsOf(ROUTES.find((route) => route.method === method && route.path === template)!)).toContain(json.code);
    return [response.status, json.code];
  }

  /** Returns a member whose node never starts. */
  const absent = (name: string) => ({
    name,
    peerId: peerIdFromPrivateKey(seededKey(cluster.random.bytes(32))).toString(),
    address: `${name}:1`,
    role: 'learner',
  });
  return { cluster, call, absent };
}

const member = (name: string, role: string): object => ({ id: expect.stringMatching(/^\d+$/u), name, role });

test('a learner that has caught up is promoted and demoted, and replaces another member', async () => {
  const { cluster, call } = await start();
  for (const name of ['n2', 'n3']) await cluster.run(cluster.add(name, { role: 'learner' }).start());
  const [status, promoted] = await call('POST', '/n2/promote');
  expect([status, promoted]).toEqual([200, member('n2', 'voter')]);
  for (const target of ['%6e2', (promoted as { id: string }).id]) {
    expect(await call('POST', `/${target}/promote`)).toEqual([200, promoted]);
  }
  expect(await call('POST', '/n2/replace', { by: 'n3' })).toEqual([200, member('n3', 'voter')]);
  expect(await call('POST', '/n3/demote')).toEqual([200, member('n3', 'learner')]);
  expect(await call('GET', '')).toMatchObject([200, { members: [{ name: 'n1' }, { name: 'n3' }] }]);
});

test('the last voter stays, and a learner that lags gets no vote', async () => {
  const { call, absent } = await start();
  expect(await call('POST', '', absent('n2'))).toEqual([201, member('n2', 'learner')]);
  expect(await call('POST', '/n2/promote')).toEqual([409, 'ERR_NOT_CAUGHT_UP']);
  expect(await call('POST', '/n1/demote')).toEqual([409, 'ERR_LAST_VOTER']);
  expect(await call('DELETE', '/n1')).toEqual([409, 'ERR_LAST_VOTER']);
});

test('adding and removing may be repeated, but a removed peer cannot return', async () => {
  const { call, absent } = await start();
  const n2 = absent('n2');
  const added = await call('POST', '', n2);
  expect(await call('POST', '', n2)).toEqual(added);
  expect(await call('DELETE', '/n2')).toEqual([200, { removed: true }]);
  expect(await call('DELETE', '/n2')).toEqual([200, { removed: false }]);
  expect(await call('POST', '', n2)).toEqual([410, 'ERR_MEMBER_REMOVED']);
});

test('a new peer gets the name of a member only if it replaces that member', async () => {
  const { call, absent } = await start();
  await call('POST', '', absent('n2'));
  const wiped = absent('n2');
  expect(await call('POST', '', wiped)).toEqual([409, 'ERR_MEMBER_EXISTS']);
  expect(await call('POST', '', { ...wiped, replaces: 'n2' })).toEqual([201, member('n2', 'learner')]);
  expect(await call('POST', '', { ...absent('n3'), replaces: 'n9' })).toEqual([404, 'ERR_NOT_FOUND']);
});
