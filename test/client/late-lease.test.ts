/** `client.lease` resolves only with a lease that lasts, however late or old its grant is. */
import { expect, test } from 'vitest';

import { KvorumError } from '../../src/errors.ts';
import { Random } from '../../src/testing/random.ts';
import { failure } from './fake-time.ts';
import { fails, never, scene, type Answer, type Scene } from './fake-transport.ts';

const TIMEOUT_MS = 10_000;

interface Plan {
  readonly ttlMs: number;
  /** Time for which the cluster has no leader at first. */
  readonly outageMs?: number;
  /** Time that each answer travels. */
  readonly delayMs?: number;
  /** Time since an earlier request with the same idempotency key got the lease. */
  readonly ageMs?: number | undefined;
}

/** A cluster with one lease. `leftMs` returns the time until the cluster may end it. */
function granting({ ttlMs, outageMs = 0, delayMs = 0, ageMs }: Plan): Scene & { leftMs(): number } {
  const made = scene(1, { timeout: TIMEOUT_MS });
  const { time, node } = made;
  const began = time.now();
  let endsAt = ageMs === undefined ? null : began - ageMs + ttlMs;
  const answer: Answer = async ({ method, at }) => {
    if (at < began + outageMs) throw new KvorumError('ERR_NO_LEADER', 'no leader');
    endsAt ??= at + ttlMs;
    if (method === 'leaseRenew') {
      if (at >= endsAt) throw new KvorumError('ERR_LEASE_NOT_FOUND', 'lease 600 has ended');
      endsAt = at + ttlMs;
    }
    await new Promise<void>((resolve) => void time.after(delayMs, resolve));
    return { id: '600', ttlMs };
  };
  const session = node.answerOf('leaseGrant');
  node.always('leaseGrant', (asked) => (asked.once === null ? session(asked) : answer(asked)));
  node.always('leaseRenew', answer);
  return { ...made, leftMs: () => endsAt! - time.now() };
}

test('a lease has time left, and no more than the cluster gives it', async () => {
  const random = new Random(1);
  const results = new Set<string>();
  for (let i = 0; i < 200; i++) {
    const plan = {
      ttlMs: random.pick([1000, 5000, 15_000]),
      outageMs: random.pick([0, random.between(0, 9000)]),
      delayMs: random.pick([1, random.between(0, 3000)]),
      ageMs: random.chance(0.5) ? undefined : random.between(0, 10_000),
    };
    const made = granting(plan);
    const began = made.time.now();
    const once = plan.ageMs === undefined ? undefined : { key: 'k' };
    const checked = made.client.lease({ ttl: plan.ttlMs, once }).then(
      (lease) => {
        expect(lease.remaining(), JSON.stringify(plan)).toBeGreaterThan(0);
        expect(lease.remaining(), JSON.stringify(plan)).toBeLessThan(made.leftMs());
        return 'granted';
      },
      ({ code }: KvorumError) => code,
    );
    results.add(await made.time.until(checked));
    expect(made.time.now() - began, JSON.stringify(plan)).toBeLessThanOrEqual(TIMEOUT_MS);
  }
  expect([...results]).toEqual(expect.arrayContaining(['granted', 'ERR_LEASE_NOT_FOUND', 'ERR_TIMEOUT']));
});

test.each([
  { outageMs: 0, renewals: 0 },
  { outageMs: 6000, renewals: 1 },
])('after an outage of $outageMs ms, a lease of 5 s takes $renewals renewals', async ({ outageMs, renewals }) => {
  const { client, time, node } = granting({ ttlMs: 5000, outageMs });
  const lease = await time.until(client.lease({ ttl: '5s' }));
  expect(lease.remaining()).toBeGreaterThan(4900);
  expect(node.of('leaseRenew')).toHaveLength(renewals);
});

test('a late lease that lasts is returned even if its renewal has no answer yet', async () => {
  const { client, time, node } = granting({ ttlMs: 15_000, outageMs: 6000 });
  node.always('leaseRenew', never);
  const lease = await time.until(client.lease({ ttl: '15s' }));
  expect(lease.remaining()).toBeGreaterThan(4000);
});

test('if the renewal fails, the error does not deny the grant, and a repetition gets the lease', async () => {
  const { client, time, node } = granting({ ttlMs: 60_000 });
  const options = { ttl: '1m', once: { key: 'k' } } as const;
  const renew = node.answerOf('leaseRenew');
  node.always('leaseRenew', fails('ERR_NO_LEADER'));
  expect(await failure(time.until(client.lease(options)))).toMatchObject({ code: 'ERR_NO_LEADER', outcome: 'unknown' });
  node.always('leaseRenew', renew);
  expect(await time.until(client.lease(options))).toMatchObject({ id: '600' });
  expect(node.of('leaseRevoke')).toHaveLength(0);
});

test.each(['close', 'abort'])('%s ends the wait for that renewal at once', async (how) => {
  const { client, time, node } = granting({ ttlMs: 15_000, outageMs: 6000 });
  node.always('leaseRenew', never);
  const stop = new AbortController();
  const failed = failure(client.lease({ ttl: '15s', signal: stop.signal }));
  await time.pass(8000);
  expect(node.of('leaseRenew')).toHaveLength(1);
  const began = time.now();
  if (how === 'close') await time.until(client.close());
  else stop.abort();
  expect(await time.until(failed)).toMatchObject(how === 'close' ? { code: 'ERR_CLOSED' } : { name: 'AbortError' });
  expect(time.now()).toBe(began);
});
