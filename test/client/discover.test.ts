/**
 * A client that discovers endpoints stays with its cluster, whatever answers at the addresses of
 * its members.
 */
import { expect, test } from 'vitest';

import { connect } from '../../src/client/connect.ts';
import type { ConnectOptions } from '../../src/client/options.ts';
import { FakeTime } from './fake-time.ts';
import { member } from './member-info.ts';
import { nodeJson } from '../support/node-headers.ts';

/**
 * Server at an origin: a node of a cluster, or something else. An absent origin does not answer.
 */
type Site = { readonly clusterId: string; readonly members: readonly string[] } | { readonly status: number };

/** Returns a client of `given`, and all requests that reached each origin. */
function world(given: string, sites: Record<string, Site>, options: ConnectOptions = {}) {
  const time = new FakeTime();
  const asked: Record<string, string[]> = {};
  const client = connect(given, {
    discover: true,
    environment: { now: time.now, after: time.after, random: () => 0.5 },
    fetch: (url, { method = 'GET' }) => {
      const { origin, pathname } = new URL(url);
      const site = sites[origin];
      if (site === undefined) return Promise.reject(new TypeError('fetch failed'));
      (asked[origin] ??= []).push(`${method} ${pathname}`);
      if ('status' in site) return Promise.resolve(new Response('<html>', { status: site.status }));
      const { clusterId, members } = site;
      const cluster = {
        clusterId,
        name: 'n',
        leader: null,
        term: 1,
        revision: 1,
        members: members.map((name) => member(name)),
      };
      return Promise.resolve(nodeJson(pathname === '/v1/cluster' ? cluster : { name: 'c', value: 1 }));
    },
    ...options,
  });
  const read = async (): Promise<number> => {
    const value = await time.until(client.counter('c').get({ timeout: '2s' }));
    await time.pass(0);
    return value;
  };
  return { asked, read, sites, time };
}

const [A, B] = ['http://a.test:1', 'http://b.test:1'];
const READ = 'GET /v1/counters/c';
const LOOK = 'GET /v1/cluster';

test.each<[string, Site]>([
  ['a node of another cluster', { clusterId: '2', members: [] }],
  ['something else', { status: 404 }],
  ['a node that has not joined its cluster', { clusterId: '', members: [] }],
])('%s at the address of a member gets no call', async (_, other) => {
  const { asked, read, sites, time } = world(A, { [A]: { clusterId: '1', members: [A, B] }, [B]: other });
  await read();
  await time.pass(6000);
  await read();
  delete sites[A];
  await expect(read()).rejects.toMatchObject({ code: 'ERR_UNAVAILABLE' });
  expect(new Set(asked[B])).toEqual(new Set([LOOK]));
});

test('no request goes to a member’s address that now belongs to another cluster', async () => {
  const { asked, read, sites, time } = world(A, {
    [A]: { clusterId: '1', members: [A, B] },
    [B]: { clusterId: '1', members: [A, B] },
  });
  await read();
  await time.pass(11_000);
  delete sites[A];
  sites[B] = { clusterId: '2', members: [B] };
  await expect(read()).rejects.toMatchObject({ code: 'ERR_UNAVAILABLE' });
  expect(asked[B]).not.toContain(READ);
  // The member is back.
  sites[B] = { clusterId: '1', members: [A, B] };
  await time.pass(60_000);
  await read();
  expect(asked[B]).toContain(READ);
});

test('the configured endpoint is asked again after a failure, although another cluster has a member’s address', async () => {
  const site = { clusterId: '1', members: [A, B] };
  const { read, sites, time } = world(A, { [A]: site, [B]: { clusterId: '2', members: [] } });
  await read();
  delete sites[A];
  time.after(1000, () => void (sites[A] = site));
  expect(await read()).toBe(1);
});

test('a discovered endpoint that cannot be reached delays no call', async () => {
  const { asked, read, time } = world(A, { [A]: { clusterId: '1', members: [B] } });
  for (let i = 0; i < 10; i++) {
    const before = time.now();
    await read();
    expect(time.now()).toBe(before);
    await time.pass(3000);
  }
  expect(asked[A]?.filter((request) => request === READ)).toHaveLength(10);
});

test('a loopback address is used only on the same machine, and a wildcard address never', async () => {
  const [local, any] = ['http://127.0.0.1:1', 'http://0.0.0.0:1'];
  const site = { clusterId: '1', members: [A, local, any] };
  const from = async (given: string): Promise<string[]> => {
    const { asked, read } = world(given, { [A]: site, [local]: site, [any]: site });
    await read();
    return Object.keys(asked);
  };
  expect(await from(A)).toEqual([A]);
  expect(await from(local)).toEqual([local, A]);
});

test('a client with https:// endpoints sends nothing to members that advertise http://', async () => {
  const [secure, other] = ['https://a.test:2', 'https://b.test:2'];
  const site = { clusterId: '1', members: [A, other] };
  const { asked, read } = world(secure, { [A]: site, [secure]: site, [other]: site }, { token: 'secret' });
  await read();
  expect(Object.keys(asked)).toEqual([secure, other]);
});
