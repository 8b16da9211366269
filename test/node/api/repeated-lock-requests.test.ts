/** A node that loses its caller releases a grant only if the caller cannot learn of it. */
import { expect, onTestFinished, test } from 'vitest';

import { simCluster } from '../../../src/testing/index.ts';

/** Asks n1 for a lock, and hangs up while the request is on its way to the log. */
async function hangUp(once?: { key: string }) {
  const cluster = await simCluster();
  onTestFinished(() => cluster.close());
  const options = { ttlMs: 60_000, ...(once && { once }) };
  const connection = new AbortController();
  const asked = cluster.node('n1').node.locks.acquire('payouts', { ...options, signal: connection.signal });
  connection.abort();
  await expect(cluster.run(asked)).rejects.toMatchObject({ name: 'AbortError' });
  await cluster.advance('1s');
  return { cluster, options, locks: cluster.node('n2').node.locks };
}

test('a numbered request that is repeated at another node holds the lock that it is told of', async () => {
  const { cluster, locks, options } = await hangUp({ key: 'request-1' });
  const { token } = await cluster.run(locks.acquire('payouts', options));
  expect(await cluster.run(locks.get('payouts'))).toMatchObject({ holders: [{ token }] });
  await expect(cluster.run(locks.acquire('payouts'))).rejects.toMatchObject({ code: 'ERR_LOCK_HELD' });
});

test('the grant of a request without a number is released at once', async () => {
  const { cluster, locks } = await hangUp();
  expect(await cluster.run(locks.acquire('payouts'))).toMatchObject({ token: expect.any(Number) });
});
