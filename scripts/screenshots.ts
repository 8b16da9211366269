/**
 * Takes the screenshots of the console in docs/images/: `npm run docs:screenshots [-- SECONDS]`.
 * They show three real nodes, on which a small shop takes orders for 5 minutes, or for SECONDS.
 * Needs the programs `chromium` and `pngquant`.
 */
import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Browser } from 'playwright-core';

import { startBrowser } from '../bench/browser.ts';
import type { Client } from '../src/client/index.ts';
import { NonRetryableError, service, type Run } from '../src/kit/index.ts';
import { ExampleCluster } from '../test/docs/example-cluster.ts';

const FOLDER = join(import.meta.dirname, '../docs/images');
/** The default fills the charts of the overview. */
const ORDERING_MS = Number(process.argv[2] ?? 300) * 1000;
/** Time for the cards of a page to load their data. */
const LOADING_MS = 3000;
/** This order cannot be shipped, so its run has undos. */
const FAILING = '42';

interface Order {
  readonly item: string;
  readonly total: number;
}

async function checkOut(run: Run<Order>, { total }: Order): Promise<void> {
  const slowly = <T>(ms: number, result?: T): Promise<T | undefined> => sleep(ms, result);
  await run.step('reserve', () => slowly(120, { shelf: 7 }), { undo: () => slowly(100) });
  await run.step('charge', () => slowly(450, { charged: total }), { undo: () => slowly(350) });
  await run.step('ship', async () => {
    await slowly(250);
    if (run.id === FAILING) throw new NonRetryableError('the carrier does not deliver to this address');
  });
}

/** Gives the cards of the overview something to show. */
async function furnish(client: Client): Promise<void> {
  for (const [name, count] of Object.entries({ payments: 3, inventory: 2 })) {
    for (let number = 1; number <= count; number++) {
      await client.services.register(name, { instance: `web-${number}`, address: `127.0.0.1:${8080 + number}` });
    }
  }
  await client.election('relay').campaign({ value: 'web-1' });
  for (const [name, waiters] of Object.entries({ invoices: 3, 'nightly-report': 1 })) {
    await client.lock(name, { owner: 'web-1' });
    // The waits end with the client.
    void Promise.allSettled(Array.from({ length: waiters }, () => client.lock(name, { wait: Infinity })));
  }
}

async function save(browser: Browser, url: string, height: number, name: string): Promise<void> {
  const viewport = { width: 1360, height };
  const page = await browser.newPage({ viewport, deviceScaleFactor: 1.5, reducedMotion: 'reduce' });
  await page.goto(url);
  await sleep(LOADING_MS);
  // A palette makes the file a third of the size.
  const small = execFileSync('pngquant', ['--nofs', '--strip', '-'], { input: await page.screenshot() });
  writeFileSync(join(FOLDER, name), small);
  console.log(`docs/images/${name}: ${Math.round(small.length / 1024)} KiB`);
  await page.close();
}

// Fails before the long part if the program is missing.
execFileSync('pngquant', ['--version']);
const browser = await startBrowser();
const cluster = new ExampleCluster();
try {
  await cluster.start();
  const client = cluster.first.client();
  const orders = service('orders', { cluster: client });
  const checkout = orders.flow('checkout', checkOut);
  await orders.start({ version: '1.4.2' });
  await furnish(client);
  // A cluster without a backup has a warning on its overview.
  const confirmed = await fetch(`${cluster.first.url!}/v1/snapshot/confirm`, { method: 'POST' });
  if (!confirmed.ok) throw new Error(`cannot confirm a backup: ${await confirmed.text()}`);
  const began = performance.now();
  let isOpen = true;
  const ordering = (async (): Promise<void> => {
    for (let number = 1; isOpen; number++) {
      await orders.startRun(checkout, String(number), { item: 'tea pot', total: 3450 });
      await client.put(`carts/${number % 300}`, 'tea pot');
      await Promise.all([1, 2, 3].map((back) => client.get(`carts/${(number * back) % 300}`)));
      // The demand comes in waves.
      await sleep(120 + 50 * Math.sin((performance.now() - began) / 12_000));
    }
  })();
  await Promise.race([ordering, sleep(ORDERING_MS)]);
  const home = `${cluster.first.url!}/#/`;
  await save(browser, home, 900, 'console.png');
  await save(browser, `${home}flows/orders/checkout/${FAILING}`, 860, 'console-run.png');
  isOpen = false;
  await ordering;
  await orders.close();
} finally {
  await browser.close();
  await cluster.close();
}
