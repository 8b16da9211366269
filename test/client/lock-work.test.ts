/** Tests that the work under a lock has stopped before the next holder begins. */
import { describe, expect, onTestFinished, test } from 'vitest';

import type { Client, Hold } from '../../src/client/index.ts';
import { simCluster } from '../../src/testing/index.ts';
import { linkedClient } from './generated/lock-link.ts';

async function world() {
  const cluster = await simCluster({ nodes: 1 });
  onTestFinished(() => cluster.close());
  const { client, link } = linkedClient(cluster);
  const other = cluster.client();
  return {
    cluster,
    client,
    link,
    other,
    run: <T>(promise: Promise<T>) => cluster.run(promise),
    sleep: (ms: number) => new Promise<void>((resolve) => void cluster.time.schedule(ms, resolve)),
    tokens: async (name: string) => (await cluster.run(other.locks.get(name))).holders.map(({ token }) => token),
  };
}

function aborted({ signal }: Hold): Promise<unknown> {
  return new Promise((resolve) => signal.addEventListener('abort', resolve));
}

describe('close()', () => {
  test.each(['withLock', 'withElection'] as const)(
    'signals the function of %s, renews for it, serves its calls, and then releases',
    async (method) => {
      const { cluster, client, other, run, sleep, tokens } = await world();
      const work = async (hold: Hold): Promise<string> => {
        await aborted(hold);
        expect(() => hold.guard()).toThrow(/its client was closed/);
        await sleep(4000);
        await client.put('paid', 'yes');
        return 'done';
      };
      const [shop, options] = [client.scoped('shop/'), { ttl: 1000 }];
      const result =
        method === 'withLock' ? shop.withLock('payout', options, work) : shop.withElection('payout', options, work);
      await cluster.advance(100);
      const closed = client.close();
      await cluster.advance(3900);
      expect(await tokens('shop/payout')).toHaveLength(1);
      await run(closed);
      expect(await tokens('shop/payout')).toEqual([]);
      expect(await result).toBe('done');
      expect(await run(other.get('paid'))).toMatchObject({ value: 'yes' });
    },
  );

  test.each([
    ['a lease for the lock', () => Promise.resolve({})],
    ['the lease of a long wait', () => Promise.resolve({ wait: Infinity })],
    ['a shared lease', async (client: Client) => ({ lease: await client.lease() })],
    ['the id of a shared lease', async (client: Client) => ({ lease: (await client.lease()).id })],
  ])('lets %s expire with its lock delay if the function does not end', async (_, optionsOf) => {
    const { cluster, client, other, run } = await world();
    void client.withLock('payout', { ...(await run(optionsOf(client))), delay: '10s' }, () => new Promise(() => {}));
    await cluster.advance(100);
    const began = cluster.now;
    await run(client.close());
    expect(cluster.now - began).toBeLessThan(5100);
    await run(other.lock('payout', { wait: '50s' }));
    expect(cluster.now - began).toBeGreaterThan(25_000);
  });

  test('during a renewal goes on renewing', async () => {
    const { cluster, client, link, run, sleep, tokens } = await world();
    const result = client.withLock('payout', { ttl: '1s' }, (lock) => aborted(lock).then(() => sleep(4000)));
    await cluster.advance(100);
    link.isCut = true;
    await cluster.advance(300);
    link.isCut = false;
    const closed = client.close();
    await cluster.advance(3900);
    expect(await tokens('payout')).toHaveLength(1);
    await run(Promise.all([closed, result]));
    expect(await tokens('payout')).toEqual([]);
  });

  test('inside the function resolves, and does not release under it', async () => {
    const { client, run, tokens } = await world();
    const token = await run(client.withLock('payout', (lock) => client.close().then(() => lock.token)));
    expect(await tokens('payout')).toEqual([token]);
  });

  test('inside the function does not wait after a release', async () => {
    const { cluster, client, run } = await world();
    const began = cluster.now;
    await run(client.withLock('payout', (lock) => lock.release().then(() => client.close())));
    expect(cluster.now - began).toBeLessThan(100);
  });

  test('ends the wait of a function for another lock, and starts no function', async () => {
    const { cluster, client, other, run, tokens } = await world();
    await run(other.lock('inner'));
    const outer = client.withLock('outer', () => client.lock('inner', { wait: Infinity })).catch((e: unknown) => e);
    await cluster.advance(100);
    const closed = client.close();
    await expect(client.withLock('late', () => 'ran')).rejects.toMatchObject({ code: 'ERR_CLOSED' });
    await cluster.run(closed, 100);
    expect(await outer).toMatchObject({ code: 'ERR_CLOSED' });
    expect(await tokens('outer')).toEqual([]);
  });

  test('of a lease starts no function on its id while it waits', async () => {
    const { cluster, client, run, sleep } = await world();
    const lease = await run(client.lease());
    const slow = client.withLock('slow', { lease }, () => sleep(3000));
    await cluster.advance(100);
    const closed = lease.close();
    const late = client.withLock('late', { lease: lease.id }, () => 'ran');
    await expect(run(late)).rejects.toMatchObject({ code: 'ERR_LOCK_LOST' });
    await run(Promise.all([closed, slow]));
  });

  test('of a lease drains the functions on it, also those of another client', async () => {
    const { cluster, client, other, run, sleep, tokens } = await world();
    const lease = await run(client.lease({ ttl: '1s' }));
    const result = other.withLock('payout', { lease }, (lock) => aborted(lock).then(() => sleep(3000)));
    await cluster.advance(100);
    const closed = lease.close();
    await cluster.advance(2900);
    expect(await tokens('payout')).toHaveLength(1);
    await run(Promise.all([closed, result]));
    await expect(run(other.leaseInfo(lease.id))).rejects.toMatchObject({ code: 'ERR_LEASE_NOT_FOUND' });
  });
});

describe('callers that share a lease', () => {
  test('are refused, or wait in the order of all processes', async () => {
    const { cluster, client, other, run } = await world();
    const lease = await run(client.lease());
    const first = await run(client.scoped('shop/').lock('42', { lease }));
    await expect(run(client.lock('shop/42', { lease: lease.id }))).rejects.toMatchObject({
      code: 'ERR_LOCK_HELD',
      details: { holder: { token: first.token } },
    });
    const order: string[] = [];
    const second = client.withLock('shop/42', { lease, wait: '5s' }, () => order.push('same lease'));
    await cluster.advance(100);
    const third = other.withLock('shop/42', { wait: '5s' }, () => order.push('other process'));
    await cluster.advance(100);
    expect(order).toEqual([]);
    await run(Promise.all([first.release(), second, third]));
    expect(order).toEqual(['same lease', 'other process']);
  });

  test('take all permits and no more, and all end with the lease', async () => {
    const { cluster, client, other, run, tokens } = await world();
    const lease = await run(client.lease());
    const asked = Promise.allSettled([1, 2, 3, 4].map(() => other.semaphore('bank', 2, { lease, wait: Infinity })));
    await cluster.advance(100);
    expect(await tokens('bank')).toHaveLength(2);
    await run(lease.close());
    const ends = (await run(asked)).map((each): unknown =>
      each.status === 'fulfilled' ? each.value.signal.reason : each.reason,
    );
    expect(ends.map((end) => (end as { code: string }).code).toSorted()).toEqual([
      'ERR_LEASE_NOT_FOUND',
      'ERR_LEASE_NOT_FOUND',
      'ERR_LOCK_LOST',
      'ERR_LOCK_LOST',
    ]);
    await cluster.advance(100);
    expect(await tokens('bank')).toEqual([]);
  });

  test('do not delay the close of a client that holds a second permit', async () => {
    const { cluster, client, other, run, tokens } = await world();
    const lease = await run(other.lease());
    const first = await run(other.semaphore('bank', 2, { lease }));
    await run(client.semaphore('bank', 2, { lease, wait: Infinity }));
    await cluster.run(client.close(), 100);
    expect(await tokens('bank')).toEqual([first.token]);
  });

  test('do not get a grant whose release is on its way', async () => {
    const { cluster, client, link, run, tokens } = await world();
    const lease = await run(client.lease());
    const first = await run(client.lock('42', { lease }));
    link.isCut = true;
    const released = first.release();
    link.isCut = false;
    const second = await run(client.lock('42', { lease }));
    await run(released);
    await cluster.advance('30s');
    expect(second.token).toBeGreaterThan(first.token);
    expect(await tokens('42')).toEqual([second.token]);
  });

  test('do not leave a lock on it whose answer was lost', async () => {
    const { cluster, client, link, other, run, tokens } = await world();
    const lease = await run(client.lease());
    const first = await run(other.lock('42'));
    const giveUp = new AbortController();
    const asked = client.lock('42', { lease, wait: '5s', signal: giveUp.signal }).catch(() => null);
    await cluster.advance(100);
    link.isCut = true;
    await run(first.release());
    giveUp.abort();
    link.isCut = false;
    expect(await run(asked)).toBeNull();
    expect(await tokens('42')).toHaveLength(1);
    await cluster.advance('17s');
    expect(await tokens('42')).toEqual([]);
    lease.guard();
  });

  test('get no lock after it has ended, even if they know only its id', async () => {
    const { cluster, client, other, run, tokens } = await world();
    const lease = await run(other.lease());
    await run(client.lock('42', { lease: lease.id }));
    const second = client.withLock('42', { lease: lease.id, wait: '5s' }, () => 'ran').catch((e: unknown) => e);
    await cluster.advance(100);
    await run(lease.close());
    expect(await run(second)).toMatchObject({ code: 'ERR_LOCK_LOST' });
    await cluster.advance(100);
    expect(await tokens('42')).toEqual([]);
  });

  test('include a caller with the lease of a lock', async () => {
    const { client, run } = await world();
    const { lease } = await run(client.lock('42'));
    await expect(run(client.lock('42', { lease }))).rejects.toMatchObject({ code: 'ERR_LOCK_HELD' });
  });

  test('do not include a restarted process, which gets its lock again', async () => {
    const { cluster, client, link, run } = await world();
    const { id } = await run(client.lease());
    const { token } = await run(client.lock('42', { lease: id }));
    link.isCut = true;
    expect(await run(cluster.client().lock('42', { lease: id }))).toMatchObject({ token, lease: id });
  });
});

test.each([false, true])('an idempotency key gives no second handle of a grant (lease: %s)', async (hasLease) => {
  const { client, run } = await world();
  const options = { once: { key: 'request-7' }, lease: hasLease ? await run(client.lease()) : undefined };
  const first = await run(client.lock('42', options));
  await expect(run(client.lock('42', options))).rejects.toMatchObject({ code: 'ERR_LOCK_HELD' });
  await run(first.release());
  await expect(run(client.lock('42', options))).rejects.toMatchObject({ code: 'ERR_LOCK_LOST' });
});

describe('a semaphore with another number of permits', () => {
  test.each([1, 5])('lets a caller with %i wait until its holders are done', async (permits) => {
    const { cluster, client, other, run } = await world();
    const old = await run(other.semaphore('exports', 3));
    const wanted = client.semaphore('exports', permits, { wait: Infinity });
    await cluster.advance('70s');
    await run(old.release());
    await cluster.run(wanted, 2100);
    expect(await run(other.locks.get('exports'))).toMatchObject({ limit: permits });
  });

  test.each([0, 3000])('counts as held after a wait of %i ms', async (wait) => {
    const { cluster, client, other, run } = await world();
    await run(other.semaphore('exports', 3));
    const began = cluster.now;
    await expect(run(client.semaphore('exports', 5, { wait }))).rejects.toMatchObject({ code: 'ERR_LOCK_HELD' });
    expect(cluster.now - began).toBeGreaterThanOrEqual(wait);
    expect(cluster.now - began).toBeLessThan(wait + 100);
  });

  test('does not let a restarted process wait for the permit of its stored lease', async () => {
    const { cluster, client, link, run } = await world();
    const { id } = await run(client.lease({ ttl: '1h' }));
    await run(client.semaphore('exports', 3, { lease: id }));
    link.isCut = true;
    expect(await run(cluster.client().semaphore('exports', 5, { lease: id }))).toMatchObject({ lease: id });
  });

  test('differs from a name of another kind, which is still an error', async () => {
    const { client, other, run } = await world();
    await run(other.lock('lock'));
    await run(other.semaphore('semaphore', 3));
    const invalid = { code: 'ERR_INVALID_ARGUMENT' };
    await expect(run(client.semaphore('lock', 5, { wait: '5s' }))).rejects.toMatchObject(invalid);
    await expect(run(client.lock('semaphore', { wait: '5s' }))).rejects.toMatchObject(invalid);
  });
});
