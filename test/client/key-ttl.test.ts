/** Tests the leases of keys with a TTL. */
import { expect, test } from 'vitest';

import { failure } from './fake-time.ts';
import type { Asked, Scene } from './fake-transport.ts';
import { fails, gives, never, scene } from './fake-transport.ts';

/** Leases are not scarce, so the node lends none. A request for a loan gets the lease 599. */
function storing(): Scene {
  const made = scene();
  let lease = 600;
  made.node.always('leaseGrant', (asked) => ({
    id: String(isLoan(asked) ? 599 : lease++),
    ...(asked.request as object),
  }));
  made.node.always('put', gives({ revision: 7, created: true }));
  return made;
}

/** The client has asked for a loan, and so knows that it must share leases of its own. */
async function sharing(): Promise<Scene> {
  const made = storing();
  await made.time.until(made.client.put('first', '1', { ttl: '1h' }));
  made.node.asked.length = 0;
  return made;
}

const isLoan = ({ request }: Asked): boolean => 'forKey' in (request as object);
const leasesOf = (puts: readonly Asked[]): unknown[] =>
  puts.map(({ request }) => (request as { lease: string | undefined }).lease);
/** Granted leases, without those of the client's sessions. */
const granted = (made: Scene): unknown[] =>
  made.node
    .of('leaseGrant')
    .filter((asked) => !isLoan(asked))
    .flatMap(({ request }) => {
      const { ttlMs } = request as { ttlMs: number };
      return ttlMs === 60_000 ? [] : [ttlMs];
    });

test('puts of the same TTL share a lease, which lasts long enough for the last of them', async () => {
  const made = await sharing();
  await made.time.until(Promise.all(['a', 'b', 'c'].map((key) => made.client.put(key, '1', { ttl: '8s' }))));
  await made.time.pass(800);
  await made.time.until(made.client.put('d', '1', { ttl: '8s' }));
  expect(granted(made)).toEqual([8900]);
  expect(new Set(leasesOf(made.node.of('put'))).size).toBe(1);
  await made.time.pass(200);
  await made.time.until(made.client.put('e', '1', { ttl: '8s' }));
  await made.time.until(made.client.put('f', '1', { ttl: '1h' }));
  expect(granted(made)).toEqual([8900, 8900, 4_005_000]);
  expect(new Set(leasesOf(made.node.of('put'))).size).toBe(3);
});

test('puts for the longest TTL share a lease, which each of them renews first', async () => {
  const made = await sharing();
  for (let i = 0; i < 5; i++) await made.time.until(made.client.put(`key${i}`, '1', { ttl: '24h' }));
  const [lease, ...others] = leasesOf(made.node.of('put'));
  expect(new Set(others)).toEqual(new Set([lease]));
  expect(granted(made)).toEqual([86_400_000]);
  expect(made.node.of('leaseRenew').map(({ request }) => request)).toEqual([
    { lease },
    { lease },
    { lease },
    { lease },
  ]);
});

test.each([
  { node: 'lends', ttlMs: 4_050_000, loans: 1000 },
  { node: 'has leases to spare', ttlMs: 3_600_000, loans: 1 },
])('at a node that $node, a busy client asks for $loans loans, and then for one lease', async ({ ttlMs, loans }) => {
  const made = storing();
  const grant = made.node.answerOf('leaseGrant');
  made.node.always('leaseGrant', (asked) => (isLoan(asked) ? { id: '7', ttlMs } : grant(asked)));
  await made.time.until(Promise.all(Array.from({ length: 1100 }, () => made.client.put('a', '1', { ttl: '1h' }))));
  expect(leasesOf(made.node.of('put')).filter((lease) => lease === '7')).toHaveLength(loans);
  expect(granted(made)).toEqual([4_005_000]);
});

test('a put whose borrowed lease was revoked takes a lease of the client', async () => {
  const made = storing();
  made.node.next('leaseGrant', gives({ id: '7', ttlMs: 4_050_000 }));
  made.node.next('put', fails('ERR_LEASE_NOT_FOUND'));
  await made.time.until(made.client.put('a', '1', { ttl: '1h' }));
  expect(leasesOf(made.node.of('put'))).toEqual(['7', '601']);
});

test('the lease is neither renewed nor revoked, also when the client is closed', async () => {
  const made = storing();
  await made.time.until(made.client.put('a', '1', { ttl: '8s' }));
  const [lease] = leasesOf(made.node.of('put'));
  await made.time.pass(60_000);
  await made.time.until(made.client.close());
  const touched = [...made.node.of('leaseRenew'), ...made.node.of('leaseRevoke')].map(({ request }) => request);
  expect(touched).not.toContainEqual({ lease });
});

test('a later put without `ttl` has no lease', async () => {
  const made = storing();
  await made.time.until(made.client.put('a', '1', { ttl: '8s' }));
  await made.time.until(made.client.put('a', '2'));
  expect(leasesOf(made.node.of('put'))).toEqual([expect.any(String), undefined]);
});

test('a lease that was revoked meanwhile is replaced', async () => {
  const made = storing();
  await made.time.until(made.client.put('a', '1', { ttl: '8s' }));
  made.node.next('put', fails('ERR_LEASE_NOT_FOUND'));
  await made.time.until(made.client.put('b', '1', { ttl: '8s' }));
  const [first, second, third] = leasesOf(made.node.of('put'));
  expect(second).toBe(first);
  expect(third).not.toBe(first);
});

test('a put with a key of the caller is repeated with the same lease', async () => {
  const made = storing();
  for (let i = 0; i < 2; i++) await made.time.until(made.client.put('a', '1', { ttl: '8s', once: { key: 'k' } }));
  const grants = made.node.of('leaseGrant').filter(({ once }) => once !== null);
  expect(grants.map(({ once, request }) => [once, request])).toEqual([
    [{ key: 'k:lease' }, { ttlMs: 8000, owner: undefined }],
    [{ key: 'k:lease' }, { ttlMs: 8000, owner: undefined }],
  ]);
});

test('an aborted call does not wait for the lease, which other calls may need', async () => {
  const made = storing();
  await made.time.until(made.client.put('warm', '1'));
  made.node.next('leaseGrant', never);
  const giveUp = new AbortController();
  const first = made.client.put('a', '1', { ttl: '8s', signal: giveUp.signal });
  const second = made.client.put('b', '1', { ttl: '8s' });
  await made.time.pass(10);
  giveUp.abort(new Error('given up'));
  expect(await failure(first)).toMatchObject({ message: 'given up' });
  await made.time.until(second);
});

test('without a lease nothing is put: outcome none', async () => {
  const made = storing();
  made.node.always('leaseGrant', fails('ERR_TIMEOUT', 'unknown'));
  for (const once of [undefined, { key: 'k' }]) {
    const asked = made.client.put('a', '1', { ttl: '8s', once });
    expect(await failure(made.time.until(asked))).toMatchObject({ code: 'ERR_TIMEOUT', outcome: 'none' });
  }
  expect(made.node.of('put')).toEqual([]);
});

test.each([{ ttl: '500ms' }, { ttl: '25h' }, { ttl: 'soon' }, { ttl: '8s', lease: '7' }])(
  '%j is refused',
  async (options) => {
    const made = storing();
    expect(await failure(made.client.put('a', '1', options))).toMatchObject({
      code: 'ERR_INVALID_ARGUMENT',
      details: { option: 'ttl' },
    });
    expect(made.node.asked).toEqual([]);
  },
);
