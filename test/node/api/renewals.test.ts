/** Renewals on virtual time: when they wait to share a log entry, and when they do not. */
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { KvorumNode } from '../../../src/index.ts';
import { simCluster, type SimCluster, type SimNode } from '../../../src/testing/index.ts';

const TTL_MS = 15_000;

let cluster: SimCluster;
let member: SimNode;

beforeEach(async () => {
  cluster = await simCluster({ seed: 1, network: { delayMs: () => 1 } });
  member = cluster.nodes.find((node) => node !== cluster.leader)!;
});

afterEach(() => cluster.close());

function on<T>(node: SimNode, action: (node: KvorumNode) => Promise<T>): Promise<T> {
  return cluster.run(node.call(action));
}

/** Grants leases, and renews each of them once through `node`. */
function leases(count: number, ttlMs = TTL_MS, node = member): Promise<string[]> {
  return on(node, async ({ leases: api }) => {
    const grants = await Promise.all(Array.from({ length: count }, () => api.grant({ ttlMs })));
    await Promise.all(grants.map(({ id }) => api.renew(id)));
    return grants.map(({ id }) => id);
  });
}

/** Resolves with the virtual time that the renewal took. */
async function renew(id: string, timeoutMs?: number): Promise<number> {
  const start = cluster.now;
  await member.call((node) => node.leases.renew(id, { timeoutMs, canWait: true }));
  return cluster.now - start;
}

function appliedAt({ name, node }: SimNode): number {
  return node.cluster().members.find((other) => other.name === name)!.appliedIndex!;
}

/** Resolves with the number of log entries that `action` caused. */
async function entriesOf(action: () => Promise<unknown>): Promise<number> {
  // A follower may answer its callers before the leader has applied their entry, or the reverse.
  const applied = (): number => Math.max(appliedAt(cluster.leader!), appliedAt(member));
  const before = applied();
  await action();
  return applied() - before;
}

/** Renews 40 leases at once, and then one lease every 3 ms, without waiting for the responses. */
async function crowd(ids: readonly string[], timeoutMs?: number): Promise<number[]> {
  const renewals: Promise<number>[] = [];
  for (const id of ids) {
    renewals.push(renew(id, timeoutMs));
    if (renewals.length >= 40) await cluster.advance(3);
  }
  return await cluster.run(Promise.all(renewals));
}

/** Each caller renews the next lease as soon as its last renewal has ended. */
function inTurn(ids: readonly string[], callers: number): Promise<unknown> {
  const queue = ids.values();
  const caller = async (): Promise<void> => {
    for (const id of queue) await renew(id);
  };
  return cluster.run(Promise.all(Array.from({ length: callers }, caller)));
}

describe('while many renewals arrive', () => {
  it('they share entries, and none waits longer than 200 ms', async () => {
    const ids = await leases(340);
    await cluster.advance(5000);
    const entries = await entriesOf(async () => {
      expect(Math.max(...(await crowd(ids)))).toBeLessThan(210);
    });
    expect(entries).toBeLessThan(25);
  });

  it('a caller that renews its leases one after the other does not wait', async () => {
    const [own, ids] = [await leases(50), await leases(340)];
    await cluster.advance(5000);
    const loop = async (): Promise<number> => {
      const start = cluster.now;
      for (const id of own) await member.call((node) => node.leases.renew(id));
      return cluster.now - start;
    };
    const looping = loop();
    await crowd(ids);
    expect(await cluster.run(looping)).toBeLessThan(50 * 6);
  });

  it('a revocation does not overtake the waiting renewal of its lease', async () => {
    const ids = await leases(40);
    await cluster.advance(5000);
    await crowd(ids);
    const renewal = renew(ids[0]!);
    await cluster.advance(20);
    await on(member, (node) => node.leases.revoke(ids[0]!));
    expect(await cluster.run(renewal)).toBeGreaterThanOrEqual(20);
  });

  it('the handles of clients share entries', async () => {
    const client = cluster.client();
    const grants = Array.from({ length: 40 }, () => client.lease({ ttl: TTL_MS }));
    while (grants.length < 340) {
      grants.push(client.lease({ ttl: TTL_MS }));
      await cluster.advance(3);
    }
    await cluster.run(Promise.all(grants));
    await cluster.advance(6000);
    expect(await entriesOf(() => cluster.advance(5000))).toBeLessThan(40);
  });

  it.each([
    ['more than half of the TTL is used', () => leases(140), 7600],
    ['the last renewal went through another node', () => leases(140, TTL_MS, cluster.leader!), 5000],
  ])('a renewal does not wait if %s', async (_, grant, ageMs) => {
    const ids = await grant();
    await cluster.advance(ageMs);
    expect(await entriesOf(() => crowd(ids))).toBe(101);
  });

  it('the age of a lease counts from the arrival of its renewal, not from a late response', async () => {
    const ids = await leases(140);
    const late = Promise.all(ids.map((id) => renew(id)));
    await cluster.advance(0.5);
    member.pause();
    await cluster.advance(600);
    member.resume();
    await cluster.run(late);
    await cluster.advance(7000);
    expect(await entriesOf(() => crowd(ids))).toBe(101);
  });

  it.each([
    ['TTL', 4000, undefined, 80],
    ['timeout', TTL_MS, 200, 20],
  ])('a short %s shortens the wait', async (_, ttlMs, timeoutMs, waitMs) => {
    const ids = await leases(140, ttlMs);
    await cluster.advance(1300);
    expect(Math.max(...(await crowd(ids, timeoutMs)))).toBeLessThan(waitMs + 10);
  });
});

describe('without a crowd', () => {
  it('a lone renewal does not wait, also soon after a crowd', async () => {
    const [first, last, ...ids] = await leases(142);
    await cluster.advance(5000);
    const aloneMs = await cluster.run(renew(first!));
    expect(aloneMs).toBeLessThan(10);
    await crowd(ids);
    await cluster.advance(800);
    expect(await cluster.run(renew(last!))).toBeCloseTo(aloneMs);
  });

  it.each([1, 7, 20])('%i callers that renew leases one after the other do not wait', async (callers) => {
    const ids = await leases(20 * callers);
    await cluster.advance(5000);
    const start = cluster.now;
    await inTurn(ids, callers);
    expect(cluster.now - start).toBeLessThan(20 * 6);
  });

  it('a caller does not wait because a few others were pending', async () => {
    const [last, ...ids] = await leases(8);
    await cluster.advance(5000);
    await inTurn(ids, 7);
    expect(await cluster.run(renew(last!))).toBeLessThan(10);
  });
});
