/** The manual's recipe for a nightly batch that pays balances. */
import { expect, test } from 'vitest';

import { service } from '../../../../src/kit/index.ts';
import type { Flow, ServiceOptions } from '../../../../src/kit/index.ts';
import type { SimCluster } from '../../../../src/testing/index.ts';
import { newCluster } from '../billing-app.ts';

const PAYOUT: Flow<{ seller: string; cents: number }, void> = { name: 'payout' };
const NIGHTLY: Flow<string, void> = { name: 'nightly' };
const DEBIT = 'update sellers set cents = cents - $1 where id = $2 and cents >= $1';
const CREDIT = 'update sellers set cents = cents + $1 where id = $2';

async function startPayouts(options: ServiceOptions) {
  const shop = service('shop', options);
  const bank = shop.httpClient('bank', { url: 'https://bank.example' });
  shop.flow(
    PAYOUT,
    async (run, { seller, cents }) => {
      const isDebited = await run.tx('debit', async (tx) => (await tx.query(DEBIT, [cents, seller])).rowCount === 1, {
        undo: (tx, { result }) => result && tx.query(CREDIT, [cents, seller]),
      });
      const transfer = async () => (await bank.post('/transfers', { seller, cents })).body;
      if (isDebited) await run.step('transfer', transfer, { irreversible: true });
    },
    { concurrency: { total: 1 } },
  );
  shop.flow(NIGHTLY, async (run, night) => {
    const sql = 'select id as seller, cents from sellers where cents > 0';
    const rows = await run.tx('list', async (tx) => (await tx.query<{ seller: string; cents: number }>(sql)).rows);
    await run.children(
      'pay',
      PAYOUT,
      rows.map((input) => ({ id: `${night}/${input.seller}`, input })),
    );
  });
  await shop.start();
  return shop;
}

/** Ann begins with 1,000 cents. */
async function market(cluster: SimCluster) {
  const db = cluster.database();
  db.exec("create table sellers (id text, cents int); insert into sellers values ('ann', 1000)");
  const bank = { isRefusing: false, booked: new Map<string | null, number>() };
  cluster.serve('bank.example', async (request) => {
    if (bank.isRefusing) return Response.json({}, { status: 422 });
    bank.booked.set(request.headers.get('idempotency-key'), ((await request.json()) as { cents: number }).cents);
    return Response.json({});
  });
  const app = await cluster.startProcess(startPayouts, { db });
  return {
    app,
    bank,
    earn: () => db.exec('update sellers set cents = cents + 500'),
    night: (night: string, id = night) => app.run((shop) => shop.execute(NIGHTLY, id, night)),
    money: () => ({ paid: [...bank.booked.values()], left: db.prepare('select cents from sellers').get()!['cents'] }),
  };
}

test('a second run for a night leaves the balance to the next night, and reports its rejected children', async () => {
  const { app, earn, money, night } = await market(await newCluster());
  await night('monday');
  earn();
  await night('monday', 'again');
  expect(money()).toEqual({ paid: [1000], left: 500 });
  await night('tuesday');
  expect(money()).toEqual({ paid: [1000, 500], left: 0 });
  const message = expect.stringMatching(/^1 of the 1 children of pay have not run: .* monday\/ann /u) as string;
  expect(app.errors).toMatchObject([{ code: 'ERR_CAS_FAILED', message }]);
});

test('two nights that list the same balance pay it once', async () => {
  const { app, money } = await market(await newCluster());
  await app.run((shop) => Promise.all(['monday', 'tuesday'].map((night) => shop.execute(NIGHTLY, night, night))));
  expect(money()).toEqual({ paid: [1000], left: 0 });
});

test.for(['before', 'after'])('a refused payout is paid once if it is restarted %s the next night', async (when) => {
  const { app, bank, money, night } = await market(await newCluster());
  bank.isRefusing = true;
  await night('monday');
  expect(money()).toEqual({ paid: [], left: 1000 });
  bank.isRefusing = false;
  if (when === 'after') await night('tuesday');
  await app.run((shop) => shop.restart(PAYOUT, 'monday/ann'));
  await app.run((shop) => shop.execute(PAYOUT, 'monday/ann', { seller: 'ann', cents: 1000 }));
  await night('wednesday');
  expect(money()).toEqual({ paid: [1000], left: 0 });
});
