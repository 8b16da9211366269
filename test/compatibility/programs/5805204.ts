/**
 * A ticket shop for the tenth release (5805204): `tx.add`, pages of `tx.list`, a `ttl`, `once` in
 * both forms, `replace`, and an exact flow. It must compile and run with every later version, so it
 * never changes.
 */
import { deepEqual, equal, notEqual, ok, rejects } from 'node:assert/strict';

import { connect, json } from '../../../src/client/index.ts';
import { KvorumError, startNode } from '../../../src/index.ts';
import { service } from '../../../src/kit/index.ts';

export async function run(dataDir: string): Promise<void> {
  const node = await startNode({ dataDir, http: { port: 0 } });
  const client = connect(node.url!);
  const values = client.with(json());
  const shop = service('tickets', { cluster: client, strict: 'exact', onError: () => {} });
  const pay = shop.flow('pay', async (payment, cents: number) => {
    await payment.step('charge', ({ key }) => shop.transact((tx) => tx.add('sales', cents), { once: key }));
    return payment.acceptedAt;
  });
  const buy = (name: string) =>
    client.transact(
      async (tx) => {
        if (await tx.add('sold', 1, { max: 2 })) return 'ticket';
        tx.put(`waiting/${name}`, name, { ttl: '1h' });
        return 'waiting';
      },
      { once: { key: `buy/${name}`, request: { name } } },
    );
  try {
    const results: string[] = [];
    for (const name of ['ann', 'bob', 'cem', 'dan', 'eva']) results.push(await buy(name));
    deepEqual(results, ['ticket', 'ticket', 'waiting', 'waiting', 'waiting'], 'a bound holds');
    equal((await values.get('sold'))?.value, 2);
    notEqual((await client.get('waiting/cem'))!.lease, null, 'a ttl takes effect');
    const page = await client.transact((tx) => tx.list({ prefix: 'waiting/', after: 'waiting/cem', limit: 1 }));
    deepEqual(page, [{ key: 'waiting/dan', value: 'dan' }], 'a list has pages');
    await rejects(
      client.transact(() => 'again', { once: { key: 'buy/ann', request: { name: 'eve' } } }),
      (error) => KvorumError.is(error),
      'a key for another request is refused',
    );

    await client.put('visits', '0', { once: 'visit-1' });
    await Promise.allSettled([client.put('visits', '1', { once: 'visit-1' })]);
    equal((await client.get('visits'))?.value, '0', 'a string as once protects a put');
    await values.put('profile', { name: 'ann', address: 'Elm Street' });
    await values.update('profile', () => ({ name: 'ann' }), { replace: true });
    deepEqual((await values.get('profile'))?.value, { name: 'ann' }, 'replace stores exactly the result');
    const { nextCursor } = await client.list({ prefix: 'waiting/', limit: 1 });
    await rejects(
      client.list({ prefix: 'sold', cursor: nextCursor! }),
      (error) => KvorumError.is(error),
      'a cursor stays in its range',
    );

    await shop.start();
    const beganMs = Date.now();
    const acceptedAt = await shop.execute(pay, 'ann', 900);
    ok(Math.abs(acceptedAt - beganMs) < 120_000, 'a run knows when it was accepted');
    equal((await values.get('sales'))?.value, 900, 'an exact flow pays once');
  } finally {
    await shop.close();
    await client.close();
    await node.close();
  }
}
