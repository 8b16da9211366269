/**
 * Program for any runtime: a service with SQLite and a node of its own commits a transaction,
 * handles its event, completes a run, and closes. Writes to the working directory.
 */
import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';

import { service, sqlite, topic } from '../../../src/kit/index.ts';

const events = topic(
  'orders',
  {
    placed: { type: 'object', properties: { order: { type: 'string' } }, required: ['order'] },
  },
  { key: 'order' },
);
const database = new DatabaseSync('orders.db');
const orders = service('orders', { cluster: 'own', db: sqlite(database), publishes: [events] });
const checkout = orders.flow('checkout', async (run, total: number) => {
  const charged = await run.step('charge', () => total);
  return { charged, parcel: (await run.waitFor('packed'))?.data };
});
orders.on(events.placed, (event, tx) => tx.send(checkout, event.key, 'packed', '4711'));

await orders.start({ healthPort: 0 });
assert.equal((await fetch(`${orders.healthUrl}/readyz`)).status, 200);
await orders.tx((tx) => tx.publish(events.placed, { order: 'order-1' }));
assert.deepEqual(await orders.execute(checkout, 'order-1', 1290), { charged: 1290, parcel: '4711' });

await orders.close();
database.close();
console.log('closed');
