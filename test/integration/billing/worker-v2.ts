/**
 * The worker of examples/billing after a change: the input of a payout has a `payee` and an
 * `amount` with a currency. The drill starts no subscription, so that flow is left out.
 */
import { once } from 'node:events';
import * as z from 'zod';

import { nightly, payout as payoutV1 } from '../../../examples/billing/billing.ts';
import { openDatabase } from '../../../examples/billing/database.ts';
import { service, type Flow, type Run } from '../../../src/kit/index.ts';

type PayoutV1 = typeof payoutV1 extends Flow<infer Input, void> ? Input : never;
const Payout = z.object({
  night: z.iso.date(),
  payee: z.object({ id: z.string(), isUrgent: z.boolean() }),
  amount: z.object({ cents: z.int().positive(), currency: z.string() }),
});
const convert = ({ night, seller, cents, isUrgent }: PayoutV1): z.input<typeof Payout> => ({
  night,
  payee: { id: seller, isUrgent },
  amount: { cents, currency: 'EUR' },
});

const { BANK_URL, OFFICE_URL, DATABASE_URL, WITHOUT_EARLIER } = process.env;
const billing = service('billing', { db: await openDatabase(DATABASE_URL!) });
const bank = billing.httpClient('bank', { url: BANK_URL! });
const atBank = { irreversible: true, rateLimit: billing.rateLimit('bank', { limit: 50, interval: '1s' }) };
const office = billing.httpClient('office', { url: OFFICE_URL! });

const transfer = (run: Run, body: object): Promise<void> =>
  run.step('transfer', async () => void (await bank.post('/transfers', body)), atBank);
const payV1 = (run: Run, { night, seller, cents }: PayoutV1): Promise<void> => transfer(run, { night, seller, cents });

const payout = billing.flow(
  'payout',
  (run, { night, payee, amount }) => transfer(run, { night, seller: payee.id, ...amount }),
  {
    input: Payout,
    version: 2,
    earlier: WITHOUT_EARLIER === undefined ? { 1: { work: payV1, input: payoutV1.input! } } : {},
    migrate: { 1: convert },
    concurrency: { total: 20 },
    priority: ({ payee }) => (payee.isUrgent ? 1 : 0),
    tags: ({ night, payee }) => ({ night, seller: payee.id }),
  },
);

// The list of an open night has the old shape, so the flow converts it after the step.
billing.flow(
  nightly,
  async (run, time) => {
    const night = time.slice(0, 10);
    const earnings = await run.step('list', async () => (await office.get(`/earnings/${night}`)).body as PayoutV1[]);
    const payouts = earnings.map((each) => ({ id: `${night}/${each.seller}`, input: convert({ ...each, night }) }));
    const outcomes = await run.children('pay', payout, payouts);
    const failed = outcomes.filter(({ status }) => status === 'rejected').length;
    return { paid: outcomes.length - failed, failed };
  },
  { cron: '0 3 * * *' },
);

billing.onProblem(async ({ flow, id, state, reason, key }) => {
  await office.post('/alerts', { flow, id, state, reason }, { idempotencyKey: key });
});

await billing.start();
console.log('the worker has started');

await once(process, 'SIGTERM');
await billing.close();
process.exit(0);
