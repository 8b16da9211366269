/** The flows of a marketplace: monthly subscriptions with dunning, and a nightly payout. */
import * as z from 'zod';

// Your project imports 'kvorum/kit'.
import { NonRetryableError, service, type Flow, type ServiceOptions } from '../../src/kit/index.ts';

const Cents = z.int().positive();
const Subscription = z.object({ customer: z.string(), cents: Cents, since: z.iso.date(), month: z.int().optional() });
const Payout = z.object({ night: z.iso.date(), seller: z.string(), cents: Cents, isUrgent: z.boolean() });
const Earnings = z.array(z.object({ seller: z.string(), cents: z.int(), isUrgent: z.boolean() }));

/** Contracts, with which a web process starts and finds runs. */
export const subscription: Flow<z.input<typeof Subscription>, 'cancelled'> = {
  name: 'subscription',
  input: Subscription,
  version: 1,
};
export const payout: Flow<z.input<typeof Payout>, void> = { name: 'payout', input: Payout, version: 1 };
export const nightly: Flow<string, { paid: number; failed: number }> = { name: 'nightly', version: 1 };

const timeZone = 'UTC';

function falseIfDeclined(error: unknown): false {
  if ((error as { details?: { status?: number } }).details?.status === 402) return false;
  throw error;
}

export async function startBilling(options: ServiceOptions, urls: { bank: string; office: string }) {
  const billing = service('billing', options);
  const bank = billing.httpClient('bank', { url: urls.bank });
  const atBank = { irreversible: true, rateLimit: billing.rateLimit('bank', { limit: 50, interval: '1s' }) };
  const office = billing.httpClient('office', { url: urls.office });

  // One round of the run is one month. A declined card is tried again after 3, 6 and 9 days.
  billing.flow(
    subscription,
    async (run, state) => {
      const { customer, cents, since, month = 0 } = state;
      const charge = async () => (await bank.post('/charges', { customer, cents })).body;
      const remind = async () => (await office.post('/reminders', { customer })).body;
      for (let reminders = 0; ; reminders++) {
        const due = Temporal.PlainDate.from(since).add({ months: month, days: 3 * reminders });
        if ((await run.waitFor('cancel', { timeout: due.toZonedDateTime(timeZone) })) !== null) return 'cancelled';
        if (await run.step(`charge ${reminders}`, charge, atBank).then(() => true, falseIfDeclined)) break;
        if (reminders === 3) throw new NonRetryableError(`the card of ${customer} was declined four times`);
        await run.step(`remind ${reminders}`, remind, { optional: true }).catch(() => undefined);
        await run.report({ phase: 'dunning', reminders: reminders + 1 });
      }
      await run.report({ phase: 'paid', months: month + 1 });
      return run.continueAsNew({ ...state, month: month + 1 });
    },
    { tags: ({ customer }) => ({ customer }) },
  );

  billing.flow(
    payout,
    async (run, { night, seller, cents }) => {
      await run.step('transfer', async () => (await bank.post('/transfers', { night, seller, cents })).body, atBank);
    },
    {
      concurrency: { total: 20 },
      priority: ({ isUrgent }) => (isUrgent ? 1 : 0),
      tags: ({ night, seller }) => ({ night, seller }),
    },
  );

  billing.flow(
    nightly,
    async (run, time) => {
      const night = Temporal.Instant.from(time).toZonedDateTimeISO(timeZone).toPlainDate().toString();
      // The earnings of one day, and not the unpaid balance, which an open payout is still part of.
      const earnings = await run.step('list', async () => {
        const { body } = await office.get(`/earnings/${night}`);
        return Earnings.parse(body).filter(({ cents }) => cents > 0);
      });
      // An id belongs to one run, so a second run for this night cannot pay a seller again.
      const payouts = earnings.map((each) => ({ id: `${night}/${each.seller}`, input: { night, ...each } }));
      const outcomes = await run.children('pay', payout, payouts);
      // A failed payout has its own alert, and is restarted alone. It does not fail the night.
      const failed = outcomes.filter(({ status }) => status === 'rejected').length;
      return { paid: outcomes.length - failed, failed };
    },
    { cron: '0 3 * * *', timeZone },
  );

  billing.onProblem(async ({ flow, id, state, reason, key }) => {
    await office.post('/alerts', { flow, id, state, reason }, { idempotencyKey: key });
  });

  await billing.start();
  return billing;
}
