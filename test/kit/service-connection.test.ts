import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, onTestFinished, test, vi } from 'vitest';

import { REAL_ENVIRONMENT } from '../../src/base/environment.ts';
import type { ConnectOptions } from '../../src/client/index.ts';
import { ServiceConnection } from '../../src/kit/service-connection.ts';
import { nodeJson } from '../support/node-headers.ts';

const MEMBERS = ['n1', 'n2', 'n3'].map((name) => ({ name, http: `http://${name}.invalid` }));

/** Opens a connection that begins at n1, while n2 leads. `called` has the node of each request. */
async function open(
  options: ConnectOptions,
): Promise<{ readonly called: string[]; readonly call: () => Promise<unknown> }> {
  const called: string[] = [];
  const fetch: ConnectOptions['fetch'] = (url) => {
    called.push(new URL(url).hostname.split('.')[0]!);
    return Promise.resolve(nodeJson({ clusterId: 'c1', leader: 'n2', members: MEMBERS }));
  };
  const connection = new ServiceConnection('orders', {
    cluster: MEMBERS.map(({ http }) => http),
    connect: { fetch, environment: { ...REAL_ENVIRONMENT, random: () => 0 }, ...options },
  });
  await connection.open();
  onTestFinished(() => connection.close());
  return { called, call: () => connection.client(0).cluster() };
}

test.each([{}, { preferLeader: undefined }])('a service moves its calls to the leader: %o', async (options) => {
  const { called, call } = await open(options);
  await vi.waitFor(async () => {
    await call();
    expect(called.at(-1)).toBe('n2');
  }, 10_000);
});

test('with preferLeader: false, a service stays at its first endpoint', async () => {
  const { called, call } = await open({ preferLeader: false });
  for (let i = 0; i < 3; i++) {
    await call();
    await nextTurn();
  }
  expect(called).toEqual(['n1', 'n1', 'n1']);
});
