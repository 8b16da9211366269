/** A service with a real node, and the SDK with its own HTTP client, on loopback. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { startNode } from 'kvorum';
import { service } from 'kvorum/kit';
import { Stripe } from 'stripe';

import { DECLINED, Provider, SECRETS } from './provider.ts';

test('a declined card reaches the catch of a flow, and a 503 does not', { timeout: 120_000 }, async (t) => {
  const provider = new Provider(() => Promise.resolve());
  const mock = createServer((request, response) => {
    provider.isDown = provider.refused < 2;
    void provider.serve(request, response);
  });
  await once(mock.listen(0, '127.0.0.1'), 'listening');
  t.after(() => mock.close());
  const { port } = mock.address() as AddressInfo;
  const stripe = new Stripe(SECRETS.key, {
    host: '127.0.0.1',
    port,
    protocol: 'http',
    maxNetworkRetries: 0,
    telemetry: false,
  });

  const dataDir = mkdtempSync(join(tmpdir(), 'payments-'));
  const node = await startNode({ dataDir, listen: '127.0.0.1:0' });
  const shop = service('shop', {
    cluster: node.client(),
    onError: (error) => t.diagnostic(String(error)),
  });
  t.after(async () => {
    await shop.close();
    await node.close();
    rmSync(dataDir, { recursive: true });
  });

  const checkout = shop.flow('checkout', async (run) => {
    const charge = (card: string): Promise<string> =>
      run.step(
        `charge ${card}`,
        async ({ key }) => {
          const payment = { amount: 900, currency: 'eur', payment_method: card, metadata: { order: run.id } };
          return (await stripe.paymentIntents.create({ ...payment, confirm: true }, { idempotencyKey: key })).id;
        },
        {
          // Both attempts get a 503, and the step is repeated all the same.
          attempts: 2,
          undo: ({ key, result }) =>
            result && stripe.refunds.create({ payment_intent: result }, { idempotencyKey: key }),
        },
      );
    try {
      return { payment: await charge(DECLINED) };
    } catch (error) {
      // A flow gets the stored error: it has the fields of the SDK's error, but not its class.
      const { code, statusCode } = error as { code?: string; statusCode?: number };
      return { code, statusCode, payment: await charge('pm_card_visa') };
    }
  });
  await shop.start();

  assert.deepEqual(await shop.execute(checkout, '42'), { code: 'card_declined', statusCode: 402, payment: 'pi_1' });
  assert.equal(provider.refused, 2);
  assert.deepEqual([...provider.payments.values()], [{ order: '42', amount: 900, refunds: 0 }]);
});
