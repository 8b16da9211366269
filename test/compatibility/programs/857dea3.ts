/**
 * A shop for the ninth release (857dea3): transactions with `once` and `list`, and flows that a
 * transaction starts. It must compile and run with every later version, so it never changes.
 */
import { equal, notEqual, rejects } from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';

import { connect, json } from '../../../src/client/index.ts';
import { KvorumError, startNode } from '../../../src/index.ts';
import { service } from '../../../src/kit/index.ts';

export async function run(dataDir: string): Promise<void> {
  const node = await startNode({ dataDir, http: { port: 0 } });
  const client = connect(node.url!);
  const shop = service('shop', { cluster: client, strict: true, onError: () => {} });
  const valueOf = async (key: string): Promise<unknown> => (await client.with(json()).get(key))?.value;
  const sell = (id: string) =>
    client.transact(
      async (tx) => {
        const left = (await tx.get<number>('stock/cup')) ?? 3;
        if (left === 0) return 'sold out';
        tx.put('stock/cup', left - 1);
        tx.put(`orders/${id}`, { id });
        return `${left - 1} left`;
      },
      { once: `order/${id}` },
    );
  const expire = shop.flow('expire', async (order, id: string) => {
    const paid = order.waitFor('paid').then((message) => message?.data);
    const note = await Promise.race([paid, order.sleep('1h').then(() => 'late')]);
    await order.step('close', ({ key }) => shop.transact((tx) => tx.put(`closed/${id}`, note), { once: key }));
  });
  try {
    const results = await Promise.all(['a', 'b', 'c', 'd'].map(sell));
    equal(results.filter((each) => each === 'sold out').length, 1, 'three cups are sold');
    equal(await valueOf('stock/cup'), 0);
    equal(await sell('a'), results[0], 'a repetition gets the first result');
    notEqual(await client.get('once/order/a'), null, 'the record is a key');
    const listed = await client.transact(async (tx) => {
      tx.put('orders/z', 1);
      return (await tx.list({ prefix: 'orders/' })).length;
    });
    equal(listed, 4, 'a list sees own writes');

    let tries = 0;
    const flaky = () =>
      client.transact(
        (tx) => {
          tx.put('flaky', ++tries);
          return tries === 1 ? Promise.reject(new Error('not yet')) : tries;
        },
        { once: { key: 'flaky', ttl: '1h' } },
      );
    await rejects(flaky(), /not yet/u);
    equal(await valueOf('flaky'), undefined, 'a throw has no effect');
    equal(await flaky(), 2, 'and leaves no record');
    await rejects(
      client.transact(() => client.put('outside', '1')),
      (error) => KvorumError.is(error, 'ERR_INVALID_ARGUMENT'),
    );

    await shop.start();
    await shop.transact((tx) => tx.start(expire, 'a', 'a'), { once: 'start/a' });
    await shop.transact((tx) => tx.send(expire, 'a', 'paid', 'in time'));
    for (let n = 0; n < 200 && (await valueOf('closed/a')) === undefined; n++) await sleep(100);
    equal(await valueOf('closed/a'), 'in time', 'a transaction starts a flow, and sends to it');
  } finally {
    await shop.close();
    await client.close();
    await node.close();
  }
}
