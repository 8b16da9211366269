/** A member that lags behind the end of enforcement still admits callers without credentials. */
import { setImmediate } from 'node:timers/promises';

import { expect, onTestFinished, test, vi } from 'vitest';

import { accessOf } from '../../src/api/access.ts';
import { startHttp } from '../../src/http/server.ts';
import { simCluster } from '../../src/testing/sim-cluster.ts';

const PRINCIPALS = { root: { roles: ['admin'] }, anonymous: { read: ['menu/'] } };
const REQUESTS = [
  ['GET', '/v1/kv/secret', null],
  ['PUT', '/v1/kv/secret', 'crumbs'],
  ['POST', '/v1/txn', JSON.stringify({ then: [{ get: { key: 'secret' } }] })],
] as const;

test.for(REQUESTS.flatMap(([method, path, body]) => [false, true].map((open) => ({ method, path, body, open }))))(
  'a lagging member refuses $method $path without a token after the end of enforcement (open: $open)',
  async ({ method, path, body, open }) => {
    let lagging = '';
    const cluster = await simCluster({ seed: 12, network: { delayMs: (_, to) => (to === `${lagging}:1` ? 300 : 1) } });
    onTestFinished(() => cluster.close());
    const { name, node: leader } = cluster.leader!;
    const follower = cluster.node(name === 'n3' ? 'n2' : 'n3');
    await cluster.run(leader.put('secret', 'caviar'));
    await cluster.run(accessOf(leader)!.apply({ enforce: true, principals: PRINCIPALS }));
    await cluster.advance('1s');
    const server = await startHttp(follower.node, { host: '0.0.0.0', port: 0 });
    onTestFinished(() => server.close());
    const url = `http://127.0.0.1:${new URL(server.url).port}`;

    lagging = follower.name;
    await cluster.run(accessOf(leader)!.apply({ enforce: false, open, principals: PRINCIPALS }));
    const policy = vi.spyOn(accessOf(follower.node)!, 'policy');
    const responded = fetch(url + path, { method, body, headers: { 'content-type': 'application/json' } });
    // Virtual time stands still until the member has admitted the request.
    await vi.waitUntil(() => policy.mock.calls.length > 0, { timeout: 30_000 });
    expect(policy).toHaveNthReturnedWith(1, expect.objectContaining({ enforce: true }));
    for (let turn = 0; turn < 100; turn++) await cluster.advance(20).then(() => setImmediate());
    const response = await responded;

    expect(await response.text()).not.toMatch('caviar');
    expect(response.status).toBe(403);
    expect(await cluster.run(cluster.client().get('secret'))).toMatchObject({ value: 'caviar' });
  },
);
