/** An operator follows and restarts failed orders of the example shop in the web console. */
import { expect, onTestFinished, test } from 'vitest';

import { PRICES } from '../../examples/shop/customers.ts';
import { randomFrom } from '../../examples/shop/random.ts';
import { Shop } from '../../examples/shop/shop.ts';
import { useBrowser } from './console-page.ts';

const browser = useBrowser();

test('a restarted order is paid, or fails cleanly', { timeout: 300_000 }, async () => {
  const shop = new Shop({
    random: randomFrom(1),
    cells: null,
    stock: { cup: 10 },
    postgres: null,
    patroni: null,
    canCutOff: false,
    patienceMs: null,
  });
  onTestFinished(() => shop.close());
  await shop.start();
  const url = shop.homeUrls[0]!;
  const { page } = await browser.open(url);
  page.setDefaultTimeout(90_000);
  await page.getByRole('button', { name: 'Read-only' }).click();
  const reaches = (state: string): Promise<void> => page.locator('dl').getByText(state, { exact: true }).waitFor();
  const order = async (id: string): Promise<void> => {
    shop.bank.guaranteed.add(id);
    await shop.order({ id, item: 'cup', quantity: 1, total: PRICES.cup });
    await page.goto(`${url}/#/flows/orders/checkout/${id}`);
  };
  const repair = async (title: string): Promise<void> => {
    const dialog = page.getByRole('dialog', { name: title });
    await page.getByRole('button', { name: title }).click();
    await dialog.waitFor();
    for (const choice of await dialog.getByRole('checkbox').all()) await choice.check();
    await dialog.getByRole('button', { name: title }).click();
    await dialog.waitFor({ state: 'detached' });
  };
  const restart = async (): Promise<void> => {
    await repair('Restart run');
    await page.getByText('restart, by console').waitFor();
  };

  // The bank declines the card, and a restart fails too. The reservation is released both times.
  shop.bank.declined.add('1');
  await order('1');
  await reaches('Failed');
  const text = await page.locator('main').innerText();
  expect(text).toContain('card declined');
  expect(text).not.toContain('"outcome":"unknown"');
  await restart();
  await reaches('Failed');
  await page.getByRole('link', { name: 'charge 1 (payments)' }).click();
  await page.getByRole('heading', { name: 'charge 1' }).waitFor();
  await page.getByText('card declined').first().waitFor();

  // The item is sold out, and comes back.
  await shop.databases.query('inventory', 'update stock set initial = initial - available, available = 0 returning 1');
  await order('2');
  await reaches('Failed');
  await shop.databases.query('inventory', 'update stock set initial = initial + 5, available = 5 returning 1');
  await restart();
  await reaches('Finished');

  // The order is cancelled during its charge, and refunded. Its restart must not count as paid.
  const respond = shop.bank.delayAnswers();
  await order('3');
  await expect.poll(() => shop.bank.bookings.some((each) => each.order === '3'), { timeout: 60_000 }).toBe(true);
  await repair('Cancel run');
  await page.locator('dl').getByText('the outcome of its step charge', { exact: true }).waitFor();
  respond();
  await reaches('Cancelled');
  await restart();
  await reaches('Failed');
  await page.getByText('the payment of order 3 was cancelled').first().waitFor();

  expect(await shop.settle()).toEqual({ paid: 1, cancelled: 2, open: 0, problems: [] });
});
