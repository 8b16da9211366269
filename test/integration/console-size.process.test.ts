/** The web console with a large cluster: each page answers in 200 ms. */
import type { Page } from 'playwright-core';
import { expect, test } from 'vitest';

import { serveMember, useBrowser } from './console-page.ts';
import { largeNode } from './large-node.ts';

const LIMIT_MS = 200;
/** A single fast try is enough: other processes on the machine only add time. */
const TRIES = 10;

const browser = useBrowser();

/** Addresses, each with a text that stands on the complete page. */
const PAGES = {
  '': '1,000,000',
  activity: 'elected leader',
  'keys/': '1,000,200 keys',
  'keys/shop/orders/': '2025/',
  'keys/shop/orders/2025/': '0960099',
  'key/shop/orders/2025/0999999': '"currency": "EUR"',
  locks: 'stock/00099',
  'locks?sort=waiting': 'stock/09500',
  elections: 'No elections yet.',
  leases: 'No owner',
  services: 'service-24',
  members: 'n1',
  'members/n1': 'Reported by n1',
};

/** Returns the time from the new address to the drawn page, ms; null after the limit. */
async function timeOf(page: Page, address: string, text: string): Promise<number | null> {
  await page.goto(`${new URL(page.url()).origin}/#/${address === 'elections' ? 'leases' : 'elections'}`);
  await page.locator('main .loading').waitFor({ state: 'detached' });
  const open = `(async () => {
    const startedAt = performance.now();
    location.hash = ${JSON.stringify(`#/${address}`)};
    const main = document.querySelector('main');
    do await new Promise(requestAnimationFrame);
    while (!main.innerText.includes(${JSON.stringify(text)}) && performance.now() - startedAt < ${LIMIT_MS});
    return main.innerText.includes(${JSON.stringify(text)}) ? performance.now() - startedAt : null;
  })()`;
  return await page.evaluate<number | null>(open);
}

test('a million keys, 10,000 locks and 200 instances: each page answers in 200 ms', async () => {
  const { open } = browser;
  if (open === null) return;
  const { server } = await serveMember(largeNode({ keys: 1_000_000, locks: 10_000, instances: 200 }));
  const { page, errors } = await open(server.url);
  await page.getByText('Connected to n1').waitFor();
  const slow: string[] = [];
  for (const [address, text] of Object.entries(PAGES)) {
    let time: number | null = null;
    for (let tries = 0; tries < TRIES && time === null; tries++) time = await timeOf(page, address, text);
    if (time === null) slow.push(address);
  }
  expect(slow).toEqual([]);
  expect(errors).toEqual([]);
});
