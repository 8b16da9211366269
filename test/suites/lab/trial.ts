/**
 * The fault test of one service, as its author would write it: with the default faults, and the
 * same for each mistake. Prints the verdict and the summary as JSON.
 *
 *   node trial.ts PROGRAM DATABASE_URL OUT NODES
 */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import pg from 'pg';

import { FENCE_SQL } from '../../../src/client/index.ts';
import { faultLab, type LabResult, type LabService } from '../../../src/lab/index.ts';

/** Below the default, so that several trials fit on two cores. */
const RATE = 10;
const [program = '', DATABASE_URL = '', out, nodes] = process.argv.slice(2);

const pool = new pg.Pool({ connectionString: DATABASE_URL });
await pool.query(`${FENCE_SQL.table};
  create table sums (key text primary key, sum int not null);
  create table orders (id text primary key, paid boolean not null default false);
  create table ledger (id text not null)`);

/** Number of charges of each order. */
const charges = new Map<string, number>();
const keys = new Set<unknown>();
const bank = createServer(({ url = '', headers }, response) => {
  const [id, key] = [url.split('/').at(-1)!, headers['idempotency-key'] ?? randomUUID()];
  if (!keys.has(key)) charges.set(id, (charges.get(id) ?? 0) + 1);
  keys.add(key);
  response.end('charged');
});
await once(bank.listen(0, '127.0.0.1'), 'listening');
const BANK_URL = `http://127.0.0.1:${(bank.address() as AddressInfo).port}`;

function testDeposits(shop: LabService): Promise<LabResult> {
  const invariant = (): void => {
    for (const [id, count] of charges) assert.equal(count, 1, `charges of deposit ${id}`);
  };
  return lab.run({ model: 'counter', invariant, rate: RATE, out }, (client) =>
    client.record({ op: 'add', key: client.key, input: 1 }, () =>
      shop.call('POST', `/deposits/${client.key}/${randomUUID()}`),
    ),
  );
}

function testOrders(shop: LabService): Promise<LabResult> {
  const invariant = async (): Promise<void> => {
    const { rows } = await pool.query<{ id: string; bookings: number }>(
      'select id, count(ledger.id)::int as bookings from orders left join ledger using (id) group by id',
    );
    for (const { id, bookings } of rows) {
      assert.equal(charges.get(id) ?? 0, 1, `charges of order ${id}`);
      assert.equal(bookings, 1, `bookings of order ${id}`);
    }
  };
  return lab.run({ invariant, rate: RATE, out }, (client) => {
    const id = randomUUID();
    return client.record({ op: 'order', input: id }, () => shop.call('POST', `/orders/${id}`));
  });
}

const lab = await faultLab({ nodes: Number(nodes) });
try {
  const shop = await lab.service([process.execPath, program], { env: { DATABASE_URL, BANK_URL } });
  const { verdict, summary, faults } = await (['locks', 'shards'].includes(shop.name) ? testDeposits : testOrders)(
    shop,
  );
  console.log(
    JSON.stringify({
      verdict: faults.length === 0 && verdict === 'violation' ? 'violation without a fault' : verdict,
      summary,
    }),
  );
} finally {
  await lab.close();
  bank.close();
  await pool.end();
}
