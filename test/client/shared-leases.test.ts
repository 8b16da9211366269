/** Simulates puts with a TTL on a cluster that only knows leases of up to 24 h. */
import { describe, expect, test } from 'vitest';

import { MAX_TTL_MS } from '../../src/api/limits.ts';
import { MAX_PUTS_A_LEASE, SharedLeases } from '../../src/api/shared-leases.ts';
import type { LeaseCalls } from '../../src/api/shared-leases.ts';
import { KvorumError } from '../../src/errors.ts';

const SECOND = 1000;
const HOUR = 3_600_000;

interface Lease {
  readonly ttlMs: number;
  end: number;
  /** Earliest and latest end that the TTLs of its keys allow. */
  least: number;
  most: number;
}

class Cluster {
  now = 0;
  granted = 0;
  most = 0;
  renewed = 0;
  /** Broken limits. */
  readonly faults: string[] = [];
  readonly #leases = new Map<string, Lease>();
  readonly shared = new SharedLeases(() => this.now);
  readonly #calls: LeaseCalls = {
    grant: async (ttlMs) => {
      if (ttlMs > MAX_TTL_MS) this.faults.push(`a lease of ${ttlMs} ms`);
      const id = String(++this.granted);
      this.#leases.set(id, { ttlMs, end: this.now + ttlMs, least: 0, most: Infinity });
      this.most = Math.max(this.most, this.#leases.size);
      return id;
    },
    wait: (granted) => granted,
    renew: async (id) => {
      const lease = this.#lease(id);
      lease.end = this.now + lease.ttlMs;
      this.renewed++;
    },
  };

  /** Ends the leases that are due, and checks the life of their keys. */
  advance(ms: number): void {
    this.now += ms;
    for (const [id, { end, least, most }] of this.#leases) {
      if (end > this.now) continue;
      if (end < least || end > most + 1) this.faults.push(`an end at ${end}, not from ${least} to ${most}`);
      this.#leases.delete(id);
    }
  }

  async put(ttlMs: number): Promise<string> {
    return await this.shared.use(ttlMs, this.#calls, async (id) => {
      const lease = this.#lease(id);
      lease.least = Math.max(lease.least, this.now + ttlMs);
      lease.most = Math.min(lease.most, this.now + ttlMs * 1.125);
      return id;
    });
  }

  #lease(id: string): Lease {
    const lease = this.#leases.get(id);
    if (lease === undefined) throw new KvorumError('ERR_LEASE_NOT_FOUND', 'gone');
    return lease;
  }

  revoke(id: string): void {
    this.#leases.delete(id);
  }
}

describe('keys live for their TTL, and up to an eighth longer, with few leases', () => {
  test.each([1, 60, 3600, 20 * 3600, 21.4 * 3600, 22.5 * 3600, 22.6 * 3600, 23.99 * 3600, 24 * 3600])(
    'TTL of %d s',
    async (seconds) => {
      const cluster = new Cluster();
      const ttlMs = seconds * SECOND;
      const puts = 4000;
      for (let i = 0; i < puts; i++) {
        await cluster.put(ttlMs);
        cluster.advance((ttlMs * 4) / puts);
      }
      cluster.advance(ttlMs * 2);
      expect(cluster.faults).toEqual([]);
      // One for each tenth of the TTL, or a little less.
      expect(cluster.granted).toBeLessThan(4 * 21);
      expect(cluster.renewed > 0).toBe(seconds > 22.59 * 3600);
    },
  );

  test('different TTLs, as of sessions that end at a given time', async () => {
    const cluster = new Cluster();
    const day = 24 * HOUR;
    let seed = 7;
    const random = (): number => (seed = (seed * 48_271) % 2_147_483_647) / 2_147_483_647;
    for (let i = 0; i < 40_000; i++) {
      const untilMidnight = day - (cluster.now % day);
      const any = Math.exp(Math.log(SECOND) + random() * Math.log(day / SECOND));
      await cluster.put(Math.max(SECOND, i % 2 === 0 ? untilMidnight : any));
      cluster.advance(random() * 10 * SECOND);
    }
    cluster.advance(day * 2);
    expect(cluster.faults).toEqual([]);
    expect(cluster.most).toBeLessThan(500);
  });
});

test.each([1, 24])('a lease of %i h takes a bounded number of puts', async (hours) => {
  const cluster = new Cluster();
  const ids = await Promise.all(Array.from({ length: MAX_PUTS_A_LEASE + 5 }, () => cluster.put(hours * HOUR)));
  expect([ids.indexOf('2'), cluster.granted]).toEqual([MAX_PUTS_A_LEASE, 2]);
});

test('a revoked lease is replaced once, with and without renewals', async () => {
  for (const ttlMs of [HOUR, 24 * HOUR]) {
    const cluster = new Cluster();
    const first = await cluster.put(ttlMs);
    expect(await cluster.put(ttlMs)).toBe(first);
    cluster.revoke(first);
    expect(await cluster.put(ttlMs)).not.toBe(first);
  }
});

test('a put uses its own lease if those of other puts are gone or were not granted', async () => {
  const cluster = new Cluster();
  const gone = [await cluster.put(HOUR), await cluster.put(0.95 * HOUR)];
  expect(new Set(gone).size).toBe(2);
  cluster.advance(60 * SECOND);
  for (const id of gone) cluster.revoke(id);
  expect(gone).not.toContain(await cluster.put(HOUR));

  const shared = new SharedLeases(() => 0);
  const { promise: refused, reject } = Promise.withResolvers<string>();
  const grants = [refused, Promise.resolve('own')];
  const calls = { grant: () => grants.shift()!, wait: (id: Promise<string>) => id, renew: () => Promise.resolve() };
  const write = (id: string): Promise<string> => Promise.resolve(id);
  const puts = Promise.allSettled([shared.use(HOUR, calls, write), shared.use(HOUR, calls, write)]);
  reject(new KvorumError('ERR_TIMEOUT', 'no leader'));
  expect(await puts).toMatchObject([{ status: 'rejected' }, { status: 'fulfilled', value: 'own' }]);
});
