/** The web console says what has happened, and loses no work of its user, in a real browser. */
import type { Page } from 'playwright-core';
import { expect, onTestFinished, test } from 'vitest';

import { connect, type Client } from '../../src/client/index.ts';
import { NonRetryableError, service } from '../../src/kit/index.ts';
import { Cluster } from '../support/processes/node-cluster.ts';
import { layoutFaults } from './console-layout.ts';
import { useBrowser, violations } from './console-page.ts';

const browser = useBrowser();
const PHONE = { width: 390, height: 844 };

async function start(): Promise<{ readonly cluster: Cluster; readonly url: string; readonly client: Client }> {
  const cluster = await Cluster.start({ nodes: 1 });
  const { url } = cluster.nodes[0]!;
  const client = connect(url, { closeTimeout: 100 });
  onTestFinished(() => client.close());
  return { cluster, url, client };
}

const button = (page: Page, name: string) => page.getByRole('button', { name, exact: true });
const allowChanges = (page: Page): Promise<void> => button(page, 'Read-only').click();

test('a cancel names the undo for which it waits, a settled undo is not undone, and the filter finds the run', async () => {
  const { url } = await start();
  const orders = service('orders', { cluster: url, onError: () => undefined });
  const checkout = orders.flow('checkout', async (run) => {
    await run.step('reserve', () => 1, { undo: () => undefined });
    await run.step('charge', () => 1290, { undo: () => Promise.reject(new NonRetryableError('account closed')) });
    await run.waitFor('packed');
  });
  await orders.start();
  onTestFinished(() => orders.close());
  await orders.startRun(checkout, '42');
  const { page, errors } = await browser.open(`${url}/#/flows/orders/checkout/42`);
  await page.getByText('Waiting for "packed"').waitFor();
  await page.locator('.item').getByText('To change this').waitFor();
  await allowChanges(page);
  const dialog = page.getByRole('dialog');
  await button(page, 'Cancel run').click();
  await dialog.getByRole('button', { name: 'Cancel run' }).click();
  await page.getByRole('status').getByText('checkout 42 is cancelled, but still open: it waits for').waitFor();
  await page.locator('dl').getByText('the undo of charge', { exact: true }).waitFor();

  await button(page, 'Settle step').click();
  await dialog.getByLabel('Step', { exact: true }).fill('charge');
  await dialog.getByLabel('Note').fill('refunded by phone');
  await dialog.getByRole('button', { name: 'Settle step' }).click();
  await page.locator('dl').getByText('Cancelled', { exact: true }).waitFor();
  const step = (name: string): Promise<string> => page.locator('.timeline li', { hasText: name }).innerText();
  expect(await step('reserve')).toContain('Undone');
  expect(await step('charge')).toMatch(/Undo settled by hand\s*refunded by phone/u);
  expect(await step('charge')).not.toContain('Undone');
  expect(await violations(page)).toEqual([]);

  await page.getByRole('link', { name: 'orders', exact: true }).click();
  await page.getByLabel('Beginning of the id').fill('4');
  await page.getByText('The other tabs may have').waitFor();
  await page.getByLabel('Beginning of the id').fill('42');
  await page.getByRole('link', { name: 'checkout 42 (orders)' }).click();
  await page.getByRole('heading', { name: 'checkout 42' }).waitFor();
  expect(errors).toEqual([]);
});

test('a search while all members are down says that the cluster does not respond', async () => {
  const { cluster, url, client } = await start();
  await client.put('config/db', 'primary');
  const { page } = await browser.open(url);
  await page.getByRole('combobox').fill('missing');
  await page.getByRole('option', { name: 'Not found' }).waitFor();
  await cluster.nodes[0]!.kill();
  await page.getByRole('combobox').fill('config');
  await page.getByRole('option', { name: 'The cluster does not respond' }).waitFor();
  expect(await page.getByText('Not found').count()).toBe(0);
});

test('the editor asks before it saves broken JSON over JSON, and before it drops an edit', async () => {
  const { url, client } = await start();
  await client.put('config/limits', '{"max":1}');
  const { page, errors } = await browser.open(`${url}/#/keys/config/`);
  const questions: string[] = [];
  let isAccepted = false;
  page.on('dialog', (question) => {
    questions.push(question.message());
    void (isAccepted ? question.accept() : question.dismiss());
  });
  await page.getByRole('link', { name: 'limits' }).click();
  await page.locator('.key').getByText('To change this').waitFor();
  await allowChanges(page);
  await button(page, 'Edit').click();
  const editor = page.getByRole('textbox', { name: 'Value' });
  await editor.fill('{"max":');
  await button(page, 'Save').click();
  await page.getByRole('dialog').getByText('The stored value is JSON, but your text is not').waitFor();
  await button(page, 'Save invalid JSON').waitFor();

  await page.keyboard.press('Escape');
  await page.getByRole('dialog').waitFor({ state: 'detached' });
  await page.keyboard.press('Escape');
  await expect.poll(() => questions).toEqual(['Discard your unsaved edit?']);
  await expect.poll(() => page.url()).toContain('#/key/config/limits');
  await page.getByLabel('Find by prefix').press('x');
  await expect.poll(() => questions).toHaveLength(2);
  await expect.poll(() => page.getByLabel('Find by prefix').inputValue()).toBe('');
  expect(await editor.inputValue()).toBe('{"max":');

  isAccepted = true;
  await page.getByRole('link', { name: 'Close' }).click();
  await editor.waitFor({ state: 'detached' });
  await page.getByRole('link', { name: 'Overview' }).click();
  expect([questions.length, (await client.get('config/limits'))?.value, errors]).toEqual([3, '{"max":1}', []]);
});

test('the pages of a deleted key and folder offer the way back, and a restore writes one version', async () => {
  const { url, client } = await start();
  const { revision: first } = await client.put('config/db', 'old');
  await client.put('config/db', 'new');
  const { page } = await browser.open(`${url}/#/key/config/db?rev=999`);
  await page.getByRole('alert').getByText('no version with the revision 999').waitFor();
  expect(await page.locator('.key pre').count()).toBe(0);
  await allowChanges(page);
  await page.goto(`${url}/#/key/config/db?rev=${first}`);
  await button(page, 'Restore this version').dblclick({ delay: 50 });
  await page.getByText('Version 1 restored').waitFor();
  await button(page, 'Restore this version').click();
  await page.getByText('The key already has this value').waitFor();
  expect(await client.get('config/db')).toMatchObject({ value: 'old', version: 3 });

  await page.goto(`${url}/#/key/config/db`);
  await button(page, 'Delete').dblclick({ delay: 50 });
  await page.getByText('config/db deleted').waitFor();
  // The reload ends the notice, which has an undo of its own.
  await page.reload();
  await page.getByText(/^kvorum undo --revision \d+ config\/db$/u).waitFor();
  expect(await client.get('config/db')).toBeNull();
  await allowChanges(page);
  await button(page, 'Restore version 3').click();
  await expect.poll(async () => (await client.get('config/db'))?.value).toBe('old');

  const { revision } = await client.list();
  await page.goto(`${url}/#/keys/config/`);
  await button(page, 'Delete folder').click();
  await page.getByRole('dialog').getByRole('textbox').fill('config/');
  await page.getByRole('dialog').getByRole('button', { name: 'Delete folder' }).click();
  await page.getByText('config/ deleted').waitFor();
  await page.reload();
  await page.getByText(`kvorum undo --prefix=config/ --revision ${revision}`).waitFor();
});

test('on a phone, more rows keep the position, and a key opens in view', async () => {
  const { url, client } = await start();
  await Promise.all(Array.from({ length: 250 }, (_, at) => client.put(`orders/${1000 + at}`, `order number ${at}`)));
  const { page } = await browser.open(`${url}/#/keys/orders/`);
  await page.setViewportSize(PHONE);
  const topOf = async (name: string): Promise<number> => (await page.getByText(name).boundingBox())!.y;
  const more = page.getByRole('link', { name: 'Show more' });
  await more.scrollIntoViewIfNeeded();
  const before = await topOf('1099');
  await more.click();
  await page.mouse.move(0, 0);
  await page.getByRole('link', { name: '1199' }).waitFor();
  // Browsers round the scroll position to whole pixels.
  expect(await topOf('1099')).toBeCloseTo(before, 0);
  for (const at of [150, 180]) {
    await page.getByRole('link', { name: String(1000 + at) }).click();
    const top = await topOf(`order number ${at}`);
    const heading = (await page.getByRole('heading', { name: String(1000 + at) }).boundingBox())!.y;
    expect([heading > 0, top < PHONE.height], `${heading}, ${top}`).toEqual([true, true]);
  }
  expect(await layoutFaults(page)).toEqual([]);
});

test('Activity shows a broken lock, and a remembered token can be signed out', async () => {
  const { url, client } = await start();
  await client.lock('invoice/7', { owner: 'billing-2' });
  await client.locks.break('invoice/7');
  await client.close();
  const { page } = await browser.open(`${url}/#/activity`);
  await page.getByText('broken, taken from billing-2').waitFor();
  expect(await button(page, 'Sign out').count()).toBe(0);

  const send = async (method: string, path: string, body: object): Promise<unknown> => {
    const headers = { 'content-type': 'application/json' };
    return (await fetch(url + path, { method, headers, body: JSON.stringify(body) })).json();
  };
  const principals = { root: { roles: ['admin', 'monitor'], read: [''] } };
  await send('PUT', '/v1/access', { enforce: true, principals: { ...principals, anonymous: { roles: ['admin'] } } });
  const { token } = (await send('POST', '/v1/access/tokens', { name: 'root' })) as { token: string };
  const headers = { 'content-type': 'application/json', authorization: `Bearer ${token}` };
  await fetch(`${url}/v1/access`, { method: 'PUT', headers, body: JSON.stringify({ enforce: true, principals }) });
  await page.reload();
  await page.getByLabel('Access token').fill(token);
  await page.getByLabel('Remember on this device').check();
  await button(page, 'Continue').click();
  await page.setViewportSize(PHONE);
  await button(page, 'Sign out').waitFor();
  expect(await layoutFaults(page)).toEqual([]);
  await button(page, 'Sign out').click();
  await page.getByLabel('Access token').waitFor();
  expect(await page.evaluate('[localStorage, sessionStorage].map((each) => each.getItem("kvorum.token"))')).toEqual([
    null,
    null,
  ]);
});
