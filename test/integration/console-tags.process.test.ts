/** The web console finds runs by their tags, and shows their progress, in a real browser. */
import { expect, onTestFinished, test } from 'vitest';

import { service } from '../../src/kit/index.ts';
import { Cluster } from '../support/processes/node-cluster.ts';
import { layoutFaults } from './console-layout.ts';
import { useBrowser, violations } from './console-page.ts';

const browser = useBrowser();
const MARKUP = '<img src=x>&a=b/#';

test('the search finds the open and ended runs of a tag, and progress follows the runs', async () => {
  const { url } = (await Cluster.start({ nodes: 1 })).nodes[0]!;
  const shop = service('shop', { cluster: url });
  const pay = shop.flow(
    'pay',
    async (run, _seller: string) => {
      await run.report({ phase: MARKUP });
      await run.waitFor('paid');
      await run.report({ phase: 'paid' });
    },
    { tags: (seller) => ({ seller }) },
  );
  const sellers = { first: MARKUP, second: MARKUP, other: 'bob' };
  const batch = shop.flow('batch', (run) =>
    run.children(
      'all',
      pay,
      Object.entries(sellers).map(([id, input]) => ({ id, input })),
    ),
  );
  await shop.start();
  onTestFinished(() => shop.close());
  await shop.startRun(batch, 'night');
  const { page, errors } = await browser.open(`${url}/#/flows/shop`);
  const row = (name: string) => page.getByRole('row', { name });
  await row('batch night').getByText('3 children: 0 ended').waitFor();
  await shop.send(pay, 'first', 'paid');
  await row('batch night').getByText('3 children: 1 ended').waitFor();

  await page.getByRole('combobox').fill(`seller=${MARKUP}`);
  const posted = page.waitForRequest((request) => request.method() === 'POST');
  await page.getByRole('option', { name: `Runs with seller=${MARKUP} (shop)` }).click();
  await page.getByRole('heading', { name: '2 tagged runs' }).waitFor();
  // With such a key, each read would be an entry of the log.
  expect((await posted).headers()).not.toHaveProperty('idempotency-key');
  expect(await row('pay first').innerText()).toMatch(/Finished\s+\{"phase":"paid"\}/u);
  expect(await row('pay second').innerText()).toContain(`seller=${MARKUP}`);
  expect(await row('pay second').innerText()).toContain(JSON.stringify({ phase: MARKUP }));
  expect(await page.locator('main img').count()).toBe(0);
  expect(await violations(page)).toEqual([]);
  await page.setViewportSize({ width: 390, height: 844 });
  expect(await layoutFaults(page)).toEqual([]);

  await page.getByRole('link', { name: 'Finished', exact: true }).click();
  await page.getByRole('heading', { name: '1 finished run' }).waitFor();
  await page.getByLabel('Tag: name=value').fill('seller=bob');
  await page.getByRole('link', { name: 'All', exact: true }).click();
  await page.getByRole('link', { name: 'pay other' }).click();
  await page.locator('dl').getByText('seller=bob').waitFor();
  await page.locator('dl').getByText(MARKUP).waitFor();
  expect(errors).toEqual([]);
});
