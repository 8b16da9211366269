/** `POST /orders/ID` stores an order, and starts a flow that charges and books it. */
import { randomUUID } from 'node:crypto';

import { postgres, service } from '../../../../src/kit/index.ts';
import { charge, has, log, pool, serve } from './common.ts';

const ORDER = 'insert into orders values ($1)';
const BOOKING = 'insert into ledger values ($1)';
const shop = service('shop', {
  cluster: process.env['KVORUM_ENDPOINTS']!.split(','),
  db: postgres(pool),
  onError: log,
});

const checkout = shop.flow('checkout', async (run, id: string) => {
  const random = randomUUID();
  await run.step('charge', ({ key }) => charge(id, has('key-outside-step') ? random : key));
  if (has('write-in-plain-step')) await run.step('book', async () => void (await pool.query(BOOKING, [id])));
  else await run.tx('book', async (tx) => void (await tx.query(BOOKING, [id])));
});

await shop.start();

serve(async (_, id) => {
  if (has('start-after-commit')) {
    await pool.query(ORDER, [id]);
    await shop.startRun(checkout, id, id);
    return;
  }
  await shop.tx(async (tx) => {
    await tx.query(ORDER, [id]);
    tx.start(checkout, id, id);
  });
});
