import { expect, test } from 'vitest';
import type { Client } from '../../src/client/index.ts';
import { simCluster } from '../../src/testing/index.ts';

/** The service under test: takes one piece out of the stock, if there is one. */
function buy(client: Client, request: string): Promise<boolean> {
  return client.transact(
    async (tx) => {
      const left = (await tx.get<number>('stock/7')) ?? 0;
      if (left > 0) tx.put('stock/7', left - 1);
      return left > 0;
    },
    { once: request },
  );
}

test('no piece is sold twice, even if the leader dies', async () => {
  const cluster = await simCluster({ seed: 42 });
  const [one, other] = [cluster.client(), cluster.client()];
  await cluster.run(one.put('stock/7', '5'));

  // Eight customers at once. Each sends the same request to two instances of the service.
  const sales = Array.from({ length: 8 }, (_, customer) =>
    Promise.all([one, other].map((client) => buy(client, `request-${customer}`))),
  );
  await cluster.advance(5);
  cluster.leader?.crash();
  const results = await cluster.run(Promise.all(sales));

  expect(results.filter(([first, second]) => first && second)).toHaveLength(5);
  expect((await cluster.run(one.get('stock/7')))?.value).toBe('0');
  cluster.close();
});
