/** The web console with a large cluster: the work for a page does not grow with the data. */
import type { Page } from 'playwright-core';
import { expect, test } from 'vitest';

import { serveMember, useBrowser } from './console-page.ts';
import { largeNode } from './large-node.ts';
import { report } from '../support/processes/report.ts';

/** Limits of one page. With them, a quiet machine draws each page in 200 ms. */
const MAX_ELEMENTS = 2000;
const MAX_REQUESTS = 8;
const MAX_BYTES = 50_000;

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

interface Work {
  /** Time from the new address to the drawn page. */
  readonly ms: number;
  readonly elements: number;
  readonly requests: number;
  readonly bytes: number;
}

async function workOf(page: Page, address: string, text: string): Promise<Work> {
  await page.goto(`${new URL(page.url()).origin}/#/${address === 'elections' ? 'leases' : 'elections'}`);
  await page.locator('main .loading').waitFor({ state: 'detached' });
  return await page.evaluate<Work>(`(async () => {
    performance.clearResourceTimings();
    const startedAt = performance.now();
    location.hash = ${JSON.stringify(`#/${address}`)};
    const main = document.querySelector('main');
    do await new Promise(requestAnimationFrame);
    while (!main.innerText.includes(${JSON.stringify(text)}));
    const answers = performance.getEntriesByType('resource').filter(({ startTime }) => startTime >= startedAt);
    const firstOfEach = [...new Map(answers.reverse().map((answer) => [answer.name, answer])).values()];
    return {
      ms: Math.round(performance.now() - startedAt),
      elements: main.querySelectorAll('*').length,
      requests: firstOfEach.length,
      bytes: firstOfEach.reduce((sum, { decodedBodySize }) => sum + decodedBodySize, 0),
    };
  })()`);
}

test('a million keys, 10,000 locks and 200 instances: each page loads and draws only a part', async () => {
  const { open } = browser;
  const { server } = await serveMember(largeNode({ keys: 1_000_000, locks: 10_000, instances: 200 }));
  const { page, errors } = await open(server.url);
  await page.getByText('Connected to n1').waitFor();
  const times: string[] = [];
  for (const [address, text] of Object.entries(PAGES)) {
    const { ms, elements, requests, bytes } = await workOf(page, address, text);
    times.push(`/${address} ${ms} ms`);
    expect.soft(elements, address).toBeLessThanOrEqual(MAX_ELEMENTS);
    expect.soft(requests, address).toBeLessThanOrEqual(MAX_REQUESTS);
    expect.soft(bytes, address).toBeLessThanOrEqual(MAX_BYTES);
  }
  report(`console: ${times.join(', ')}`);
  expect(errors).toEqual([]);
});
