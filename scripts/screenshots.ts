/**
 * Takes the screenshots of the console in docs/images/: `npm run docs:screenshots`. They show the
 * example shop on three real nodes. Needs the programs `chromium` and `pngquant`.
 */
import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Browser, Page } from 'playwright-core';

import { startBrowser } from '../bench/browser.ts';
import { PRICES, Regulars } from '../examples/shop/customers.ts';
import { deploy, kvorum, until, waitingForParcels } from '../examples/shop/operations.ts';
import { randomFrom } from '../examples/shop/random.ts';
import { Shop } from '../examples/shop/shop.ts';

const FOLDER = join(import.meta.dirname, '../docs/images');
const WIDTH = 1200;
/** Time with orders before the first screenshot. The charts of the overview show 5 minutes. */
const ORDERING_MS = Number(process.argv[2] ?? 300) * 1000;
/** Time for the cards of a page to load their data. */
const SETTLE_MS = 3000;
const CANCELLED = { id: '42', item: 'cup', quantity: 1, total: PRICES.cup };

/** Leaves a run with finished steps, a wait and undos. */
async function cancelPaidOrder(shop: Shop): Promise<void> {
  shop.bank.guaranteed.add(CANCELLED.id);
  await deploy(shop, 'inventory', { SHOP_UNPRINTABLE_ORDER: CANCELLED.id });
  await shop.order(CANCELLED);
  await until(async () => (await waitingForParcels(shop)).includes(CANCELLED.id), 'the charge', 500);
  await kvorum(shop, 'cancel', 'orders', 'checkout', CANCELLED.id, '--reason', 'the customer has moved abroad');
}

async function open(browser: Browser, url: string, height: number): Promise<Page> {
  const page = await browser.newPage({
    viewport: { width: WIDTH, height },
    deviceScaleFactor: 1.5,
    reducedMotion: 'reduce',
  });
  await page.goto(url);
  return page;
}

/** Saves the page once it shows `text`. A palette makes the file a third of the size. */
async function save(page: Page, text: string, name: string): Promise<void> {
  await page.getByText(text).first().waitFor();
  await sleep(SETTLE_MS);
  const small = execFileSync('pngquant', ['--nofs', '--speed', '1', '--strip', '-'], {
    input: await page.screenshot(),
  });
  writeFileSync(join(FOLDER, name), small);
  console.log(`docs/images/${name}: ${Math.round(small.length / 1024)} KiB`);
  await page.close();
}

// Fails before the long part if the program is missing.
execFileSync('pngquant', ['--version']);
const browser = await startBrowser();
if (browser === null) throw new Error('the screenshots need chromium');
const random = randomFrom(1);
const stock = Object.fromEntries(Object.keys(PRICES).map((item) => [item, 100_000]));
const shop = new Shop({
  random,
  cells: null,
  stock,
  postgres: null,
  patroni: null,
  canCutOff: false,
  patienceMs: null,
});
try {
  await shop.start();
  const home = `${shop.homeUrls[0]!}/#/`;
  await new Regulars(shop, random).orderDuring(async () => {
    await sleep(ORDERING_MS);
    await save(await open(browser, home, 800), 'Writes', 'console.png');
  });
  await cancelPaidOrder(shop);
  await save(await open(browser, `${home}flows/orders/checkout/${CANCELLED.id}`, 800), 'charge', 'console-run.png');
} finally {
  await browser.close();
  await shop.close();
}
