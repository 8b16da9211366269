/** The web console in a real browser, against real nodes. */
import { expect, test } from 'vitest';

import { Cluster } from '../support/processes/node-cluster.ts';
import { useBrowser, violations } from './console-page.ts';
import { retryingFetch } from './retries.ts';

const browser = useBrowser();

test('keys of others stay text, on every page, without an error', async () => {
  const { open } = browser;
  const cluster = await Cluster.start({ nodes: 1 });
  const { url } = cluster.nodes[0]!;
  const script = '<img src=x onerror="document.title=1">';
  const names = [script, 'rtl-\u202egnp.exe', 'line\nbreak', 'köln/日本', 'a?b#c%d'];
  for (const name of names) {
    const key = Buffer.from(`odd/${name}`).toString('base64url');
    const answer = await retryingFetch(`${url}/v1/kv/${key}?keyEncoding=base64url`, {
      method: 'PUT',
      body: `${script}\u202e`,
    });
    expect(answer.status).toBe(200);
  }
  const instance = encodeURIComponent(`${script}\u202e`);
  const headers = { 'content-type': 'application/json' };
  const body = '{"address":"h:1","ttl":"10m"}';
  const registered = await retryingFetch(`${url}/v1/services/pay/${instance}`, { method: 'PUT', headers, body });
  expect(registered.status).toBe(201);
  const { page, errors } = await open(url);
  await page.getByRole('heading', { name: 'Cluster healthy' }).waitFor();
  expect(await violations(page)).toEqual([]);
  await page.getByRole('navigation', { name: 'Views' }).getByRole('link', { name: 'Keys' }).click();
  await page.getByRole('searchbox', { name: 'Find by prefix' }).fill('odd/');
  await page.getByText('rtl-⟨202E⟩gnp.exe').click();
  await page.getByText(`${script}⟨202E⟩`, { exact: true }).waitFor();
  expect(await violations(page)).toEqual([]);
  for (const name of names) {
    await page.goto(`${url}/#/key/${encodeURIComponent(`odd/${name}`)}`);
    await page.getByText(`${script}⟨202E⟩`, { exact: true }).waitFor();
  }
  expect(await page.locator('img').count()).toBe(0);
  await page.getByRole('link', { name: 'Activity', exact: true }).click();
  await page.getByText(`pay/${script}⟨202E⟩`, { exact: true }).waitFor();
  expect(await page.locator('img').count()).toBe(0);
  expect(await violations(page)).toEqual([]);
  await page.getByRole('link', { name: 'Members' }).first().click();
  await page.getByRole('link', { name: 'n1' }).click();
  await page.getByRole('heading', { name: 'n1' }).waitFor();
  expect(await violations(page)).toEqual([]);
  expect(errors).toEqual([]);
});

test('changes are guarded, and can be undone', async () => {
  const { open } = browser;
  const cluster = await Cluster.start({ nodes: 1 });
  const { url } = cluster.nodes[0]!;
  const key = `${url}/v1/kv/shop/orders/7`;
  const write = (body: string) => retryingFetch(key, { method: 'PUT', body, headers: { 'content-type': 'a/b' } });
  for (const state of ['open', 'paid']) await write(`{"state":"${state}"}`);
  const { page } = await open(`${url}/#/key/shop/orders/7`);
  const button = (name: string) => page.getByRole('button', { name, exact: true });
  await page.getByText('+   "state": "paid"').waitFor();
  expect(await button('Edit').count()).toBe(0);

  await button('Read-only').click();
  await button('Edit').click();
  await page.getByRole('textbox', { name: 'Value' }).fill('{"state":"sent"}');
  await button('Save').click();
  const dialog = page.getByRole('dialog', { name: 'Save' });
  await dialog.getByText(`kvorum put --if-revision 3 shop/orders/7 '{"state":"sent"}'`).waitFor();
  expect(await page.locator(':focus').textContent()).toBe('Cancel');
  expect(await violations(page)).toEqual([]);
  await write('{"state":"lost"}');
  await dialog.getByRole('button', { name: 'Save' }).click();
  await page.getByText('Changed since you opened it').waitFor();
  await button('Overwrite').click();
  await dialog.getByRole('button', { name: 'Save' }).click();
  await page.getByText('Version 4').first().waitFor();
  expect(await (await retryingFetch(key)).text()).toBe('{"state":"sent"}');

  await write('a\r\nb\r\n');
  await page
    .locator('pre')
    .filter({ hasText: /^a\nb\n$/u })
    .waitFor();
  await button('Edit').click();
  await page.getByRole('textbox', { name: 'Value' }).press('Control+Home');
  await page.keyboard.type('xy');
  await button('Save').click();
  await dialog.getByRole('button', { name: 'Save' }).click();
  await page.getByText('Version 6').first().waitFor();
  expect(await (await retryingFetch(key)).text()).toBe('xya\r\nb\r\n');

  // The text of the editor outlives the key.
  await button('Edit').click();
  await page.getByRole('textbox', { name: 'Value' }).fill('mine');
  await retryingFetch(key, { method: 'DELETE' });
  await page.getByText('Deleted', { exact: true }).first().waitFor();
  await button('Changes allowed, 15 min left').click();
  await page.getByText('This page is read-only.').waitFor();
  expect(await button('Save').isDisabled()).toBe(true);
  await button('Read-only').click();
  await button('Save').click();
  await dialog.getByRole('button', { name: 'Save' }).click();
  await page.getByRole('heading', { name: 'Your version' }).waitFor();
  await button('Overwrite').click();
  await dialog.getByText('kvorum put --if-absent --file FILE shop/orders/7').waitFor();
  await dialog.getByRole('button', { name: 'Save' }).click();
  await page.getByText('Version 1', { exact: true }).first().waitFor();
  expect(await (await retryingFetch(key)).text()).toBe('mine');

  await button('Delete').click();
  await page.getByText('shop/orders/7 deleted').waitFor();
  expect((await retryingFetch(key)).status).toBe(404);
  await button('Undo').click();
  await expect.poll(async () => (await retryingFetch(key)).headers.get('content-type')).toBe('a/b');

  await page.goto(`${url}/#/keys/shop/orders/`);
  await button('Delete folder').click();
  const confirm = page.getByRole('dialog', { name: 'Delete folder' });
  await confirm.getByText('Deletes 1 key.').waitFor();
  expect(await confirm.getByRole('button', { name: 'Delete folder' }).isDisabled()).toBe(true);
  await confirm.getByRole('textbox').fill('shop/orders/');
  await confirm.getByRole('button', { name: 'Delete folder' }).click();
  await page.getByText('shop/orders/ deleted').waitFor();
  expect((await retryingFetch(key)).status).toBe(404);
  await button('Changes allowed, 15 min left').click();
  await button('Read-only').waitFor();
});

test('an old version of a rarely changed key is shown after a compaction', async () => {
  const { open } = browser;
  const cluster = await Cluster.start({ nodes: 1 });
  const { url } = cluster.nodes[0]!;
  const put = (key: string, body: string) => retryingFetch(`${url}/v1/kv/${key}`, { method: 'PUT', body });
  await put('rare', 'first');
  for (const body of ['1', '2', '3']) await put('other', body);
  const headers = { 'content-type': 'application/json' };
  expect((await retryingFetch(`${url}/v1/compact`, { method: 'POST', headers, body: '{"revision":5}' })).status).toBe(
    200,
  );
  await put('rare', 'second');
  const { page } = await open(`${url}/#/key/rare`);
  await page.getByText('- first').waitFor();
  await page.getByRole('link', { name: 'Version 1' }).click();
  await page.locator('pre.value').getByText('first').waitFor();
  await page.goto(`${url}/#/key/never`);
  await page.locator('main').getByText('Not found').waitFor();
});

test('a node with a token: the page asks for it, and refuses a wrong one', async () => {
  const { open } = browser;
  const token = 'a-token-that-nobody-knows';
  const cluster = await Cluster.prepare({ nodes: 1 });
  const [node] = cluster.nodes;
  node!.env['KVORUM_HTTP_TOKEN'] = token;
  await cluster.startAll();
  const { page } = await open(node!.url);
  const field = page.getByLabel('Access token');
  await field.fill('wrong');
  await field.press('Enter');
  await page.getByText('Token rejected').waitFor();
  expect(await violations(page)).toEqual([]);
  await field.fill(token);
  await field.press('Enter');
  await page.getByRole('heading', { name: 'Cluster healthy' }).waitFor();
  await page.reload();
  await page.getByRole('heading', { name: 'Cluster healthy' }).waitFor();
  const { page: given } = await open(`${node!.url}/#token=${token}`);
  await given.getByRole('heading', { name: 'Cluster healthy' }).waitFor();
  expect(given.url()).not.toContain(token);
});

test('everything can be reached by the keyboard', async () => {
  const { open } = browser;
  const cluster = await Cluster.start({ nodes: 1 });
  const { url } = cluster.nodes[0]!;
  await retryingFetch(`${url}/v1/kv/shop/name`, { method: 'PUT', body: 'Corner Shop' });
  await retryingFetch(`${url}/v1/kv/shop/title`, { method: 'PUT', body: 'Welcome' });
  const { page } = await open(url);
  await page.getByRole('heading', { name: 'Cluster healthy' }).waitFor();
  await page.keyboard.press('/');
  await page.keyboard.type('shop/n');
  await page.getByRole('option', { name: 'shop/name' }).waitFor();
  await page.keyboard.press('Enter');
  await page.getByText('Corner Shop').waitFor();
  // Enter opens a result of the whole text, even if only those of its beginning are known.
  await page.keyboard.press('/');
  await page.keyboard.type('s');
  await page.getByRole('option', { name: 'shop/name' }).waitFor();
  await page.keyboard.type('hop/title');
  await page.keyboard.press('Enter');
  await page.getByText('Welcome').waitFor();
  await page.keyboard.press('g');
  await page.keyboard.press('m');
  await page.getByRole('heading', { name: 'Members' }).waitFor();
  await page.keyboard.press('j');
  await page.keyboard.press('Enter');
  await page.getByRole('heading', { name: 'n1' }).waitFor();
  await page.keyboard.press('Escape');
  await page.getByRole('heading', { name: 'Members' }).waitFor();
  await page.keyboard.press('?');
  await page.getByRole('dialog', { name: 'Keyboard shortcuts' }).waitFor();
  await page.keyboard.press('Escape');
  await page.getByRole('dialog').waitFor({ state: 'hidden' });
});

test('the page goes on at another member when its node is killed', async () => {
  const { open } = browser;
  const cluster = await Cluster.start();
  const [first, second] = cluster.nodes;
  const { page } = await open(first!.url);
  await page.getByText('Connected to n1').waitFor();
  await page.getByText('Follower').nth(1).waitFor();
  await first!.kill('SIGKILL');
  await page.getByText(/Connected to n[23]/u).waitFor({ timeout: 3000 });
  await retryingFetch(`${second!.url}/v1/kv/after/it`, { method: 'PUT', body: 'x' });
  await page.getByRole('link', { name: 'after/' }).waitFor();
  await page.getByRole('heading', { name: 'n1 unreachable' }).waitFor();
  await page.getByRole('link', { name: 'Show n1' }).click();
  await page.getByText('Reported by other members').waitFor();
  await page.getByRole('link', { name: /Open on n[23]/u }).click();
  await page.getByRole('heading', { name: 'n1' }).waitFor();
  expect(page.url()).not.toContain(first!.url);
});
