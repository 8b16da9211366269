/** The page of the example shop, in a real browser. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';

import { expect, onTestFinished, test } from 'vitest';

import { startBrowser } from '../../bench/browser.ts';
import { needs } from '../support/needs.ts';
import { layoutFaults } from './console-layout.ts';
import { CHROMIUM } from './console-page.ts';

const MAIN = join(import.meta.dirname, '../../examples/shop/main.ts');

async function openShop(): Promise<string> {
  const shop = spawn(process.execPath, [MAIN, '--port', '0'], { stdio: ['ignore', 'pipe', 'inherit'], detached: true });
  onTestFinished(async () => {
    // As Ctrl-C does, to the whole group of processes.
    if (shop.exitCode === null) process.kill(-shop.pid!, 'SIGINT');
    if (shop.exitCode === null) await once(shop, 'exit');
  });
  let output = '';
  for await (const text of shop.stdout.setEncoding('utf8')) {
    output += text;
    const url = /http:\/\/\S+/u.exec(output);
    if (url !== null) return url[0];
  }
  throw new Error(`the shop did not open: ${output}`);
}

test(
  'the page fits a phone, and an order is paid although a node is cut off and an instance of each service is killed',
  { ...needs(CHROMIUM), timeout: 240_000 },
  async () => {
    const browser = await startBrowser();
    onTestFinished(() => browser.close());
    const page = await browser.newPage();
    const errors: string[] = [];
    page.on('pageerror', ({ message }) => errors.push(message));
    await page.goto(await openShop());
    // From here on, only this test orders.
    await page.getByLabel('Orders a second').fill('0');
    const rows = page.locator('#orders tr');
    await page.getByText(/^\d+ paid, \d+ cancelled, 0 open$/u).waitFor({ timeout: 120_000 });

    // All shards of a service belong to its two instances.
    const shardsOf = async (name: string): Promise<number> =>
      Number(await page.locator('#processes tr', { hasText: name }).locator('td').nth(1).textContent());
    await expect
      .poll(async () => (await shardsOf('orders-1')) + (await shardsOf('orders-2')), { timeout: 30_000 })
      .toBe(256);
    await expect
      .poll(() => page.locator('#events tr').allTextContents(), { timeout: 30_000 })
      .toContain('ordersinventory00');

    const consoleUrl = await page.getByRole('link', { name: /^Console: 127/u }).getAttribute('href');
    expect((await fetch(`${consoleUrl}/livez`)).headers.get('x-served-by')).toMatch(/^n\d$/u);
    await page.setViewportSize({ width: 390, height: 844 });
    expect(await layoutFaults(page)).toEqual([]);

    if (process.platform === 'linux') {
      await page.getByRole('button', { name: 'Cut off n1' }).click();
      await page.locator('#processes tr', { hasText: 'n1' }).getByText('cut off').waitFor();
    }
    const before = await rows.first().locator('td').first().textContent();
    await page.getByRole('button', { name: 'Order something' }).click();
    for (const name of ['orders-1', 'payments-1', 'inventory-1']) {
      await page.getByRole('button', { name: `Kill ${name}` }).click();
    }
    await expect.poll(() => rows.first().locator('td').first().textContent(), { timeout: 60_000 }).not.toBe(before);
    await expect
      .poll(() => rows.first().locator('.state').textContent(), { timeout: 120_000 })
      .toMatch(/paid|cancelled/u);
    await page.getByText('The books agree').waitFor();
    expect(errors).toEqual([]);
  },
);
