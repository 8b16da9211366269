/** The dialogs of the web console that change the cluster, in a real browser. */
import type { Locator, Page } from 'playwright-core';
import { expect, onTestFinished, test } from 'vitest';

import { NonRetryableError, service, topic } from '../../src/kit/index.ts';
import { json } from '../support/processes/api.ts';
import type { Api } from '../support/processes/api.ts';
import { Cluster } from '../support/processes/node-cluster.ts';
import { useBrowser, violations } from './console-page.ts';

const browser = useBrowser();

const BUTTONS =
  /^(?:Transfer leadership|Promote|Demote|Remove|Create join token|Break lock|Resign|Revoke lease|Deregister)$/u;

async function send(api: Api, method: string, path: string, body: object): Promise<Record<string, unknown>> {
  const headers = { 'content-type': 'application/json' };
  const answer = await api.call(method, path, { headers, body: JSON.stringify(body) });
  expect(answer.status, answer.body.toString()).toBeLessThan(300);
  return json(answer) as Record<string, unknown>;
}

/** Data with an owner for everything that a dialog can take away. */
async function fill(api: Api): Promise<{ readonly lease: string; readonly waits: Promise<unknown>[] }> {
  const ttl = '10m';
  await send(api, 'POST', '/v1/locks/invoice%2F7/acquire', { ttl, owner: 'billing-2' });
  await send(api, 'POST', '/v1/elections/relay/campaign', { ttl, owner: 'relay-1', value: 'h:1' });
  const waits = [
    send(api, 'POST', '/v1/locks/invoice%2F7/acquire', { ttl, owner: 'api-3', wait: '60s' }),
    send(api, 'POST', '/v1/elections/relay/campaign', { ttl, owner: 'relay-2', value: 'h:2', wait: '60s' }),
  ];
  const { id } = await send(api, 'POST', '/v1/leases', { ttl, owner: 'worker-4' });
  await api.put('jobs/7', 'x', { query: { lease: String(id) } });
  const instance = { address: 'h:8080', version: '1.4.2', weight: 3, metadata: { zone: 'a' }, ttl };
  await send(api, 'PUT', '/v1/services/payments/shop-1', { ...instance, status: 'warning', note: 'draining' });
  return { lease: String(id), waits };
}

interface Expected {
  /** Texts of the dialog. */
  readonly says: readonly (string | RegExp)[];
  /** Text that must be typed. */
  readonly types?: string;
  /** Message after the change. */
  readonly then: string;
}

/** Opens a dialog, leaves it by Escape, opens it again, and confirms it. */
async function confirm(page: Page, title: string, { says, types, then }: Expected): Promise<void> {
  const trigger = page.getByRole('button', { name: title, exact: true });
  const dialog = page.getByRole('dialog', { name: title, exact: true });
  const submit = dialog.getByRole('button', { name: title, exact: true });
  const address = page.url();
  await trigger.click();
  for (const text of says) await dialog.getByText(text).first().waitFor();
  expect(await page.locator(':focus').textContent(), title).toBe('Cancel');
  // The dialog with a field has all parts of the others.
  if (types !== undefined) expect(await violations(page)).toEqual([]);
  await page.keyboard.press('Escape');
  await dialog.waitFor({ state: 'detached' });
  expect(page.url()).toBe(address);
  expect(await page.locator(':focus').textContent(), title).toBe(title);
  await trigger.click();
  if (types !== undefined) {
    expect(await submit.isDisabled()).toBe(true);
    await dialog.getByRole('textbox').fill(types);
  }
  await submit.click();
  await page.getByRole('status').filter({ hasText: then }).waitFor();
  await dialog.waitFor({ state: 'detached' });
}

test('each dialog names the consequences, and does what it says', async () => {
  const { open } = browser;
  const cluster = await Cluster.start();
  const old = await cluster.leader();
  const [home, next] = cluster.nodes.filter((node) => node !== old);
  const { api, url } = home!;
  const { lease, waits } = await fill(api);
  const { page, errors } = await open(url);
  const show = async (address: string, heading: string): Promise<void> => {
    await page.goto(`${url}/#/${address}`);
    await page.getByRole('heading', { name: heading, exact: true, level: 1 }).waitFor();
    await page.locator('main :is(table, dl, .rows)').first().waitFor();
  };
  const buttons = (): Locator => page.getByRole('button', { name: BUTTONS });
  const pages = [
    ['members', 'Members'],
    [`members/${old.name}`, old.name],
    ['locks/invoice%2F7', 'invoice/7'],
    ['elections/relay', 'relay'],
    [`leases/${lease}`, `Lease ${lease}`],
    ['services/payments/shop-1', 'payments'],
  ] as const;
  for (const [address, heading] of pages) {
    await show(address, heading);
    expect(await buttons().count(), address).toBe(0);
  }
  await page.getByRole('button', { name: 'Read-only' }).click();

  await page.getByRole('button', { name: 'Deregister' }).click();
  await page.getByText('payments/shop-1 deregistered').waitFor();
  const instances = async (): Promise<unknown> => {
    const view = json(await api.call('GET', '/v1/services/payments')) as { instances: object[] };
    return view.instances;
  };
  expect(await instances()).toEqual([]);
  await page.getByRole('button', { name: 'Undo' }).click();
  const again = { instance: 'shop-1', address: 'h:8080', version: '1.4.2', weight: 3, metadata: { zone: 'a' } };
  await expect.poll(instances).toMatchObject([{ ...again, status: 'warning', note: 'draining' }]);

  await show('locks/invoice%2F7', 'invoice/7');
  await confirm(page, 'Break lock', {
    says: ['billing-2 loses invoice/7. 1 waiting, api-3 is next.', /kvorum lock --break --token \d+ invoice\/7/u],
    then: 'billing-2 lost invoice/7',
  });
  // The dialog still names api-3 when it has released the lock, and the next holder keeps it.
  const holder = (owner: string): Promise<void> => page.locator('dl').getByText(owner, { exact: true }).waitFor();
  await holder('api-3');
  await page.getByRole('button', { name: 'Break lock' }).click();
  const broken = page.getByRole('dialog', { name: 'Break lock' });
  await broken.getByText('api-3 loses invoice/7.').waitFor();
  const lock = '/v1/locks/invoice%2F7';
  const holders = async (): Promise<{ readonly token: number; readonly owner: string }[]> =>
    (json(await api.call('GET', lock)) as { holders: { token: number; owner: string }[] }).holders;
  await send(api, 'POST', `${lock}/release`, { token: (await holders())[0]!.token });
  await send(api, 'POST', `${lock}/acquire`, { ttl: '10m', owner: 'web-1' });
  await holder('web-1');
  await broken.getByText('api-3 loses invoice/7.').waitFor();
  await broken.getByRole('button', { name: 'Break lock' }).click();
  await page.getByText('api-3 had released invoice/7 already').waitFor();
  expect(await holders()).toMatchObject([{ owner: 'web-1' }]);

  await show('elections/relay', 'relay');
  await confirm(page, 'Resign', {
    says: ['relay-1 loses relay. 1 waiting, relay-2 is next.', /kvorum lock --break --token \d+ relay/u],
    then: 'relay-1 lost relay',
  });
  await Promise.all(waits);
  await show(`leases/${lease}`, `Lease ${lease}`);
  await confirm(page, 'Revoke lease', {
    says: ['worker-4 loses 1 key.', `kvorum lease revoke ${lease}`],
    then: `Lease ${lease} revoked`,
  });
  expect((await api.get('jobs/7')).status).toBe(404);
  await page.getByText('The lease has ended.').waitFor();

  await show('members', 'Members');
  await confirm(page, 'Create join token', {
    says: ['It cannot be revoked.', 'kvorum token create'],
    then: 'This token is shown only once.',
  });
  await page.getByRole('button', { name: 'Hide' }).click();

  await show(`members/${next!.name}`, next!.name);
  await confirm(page, 'Transfer leadership', {
    says: [`${old.name} stops leading. Writes wait for a moment until ${next!.name} leads.`, '/v1/cluster/transfer-'],
    then: `Leadership transferred to ${next!.name}`,
  });
  expect(await cluster.leader()).toBe(next);

  const roleOfOld = async (): Promise<string | undefined> =>
    (await api.cluster()).members.find(({ name }) => name === old.name)?.role;
  const [before, after] = ['Quorum before', 'Quorum after'];
  await show(`members/${old.name}`, old.name);
  await confirm(page, 'Demote', {
    says: [`${before}: needs 2 of 3 voters`, `${after}: needs 2 of 2 voters`, `kvorum member demote ${old.name}`],
    then: `${old.name} demoted to learner`,
  });
  await expect.poll(roleOfOld).toBe('learner');
  await confirm(page, 'Promote', {
    says: [`${before}: needs 2 of 2 voters`, `${after}: needs 2 of 3 voters`, `kvorum member promote ${old.name}`],
    then: `${old.name} promoted to voter`,
  });
  await expect.poll(roleOfOld).toBe('voter');
  await confirm(page, 'Remove', {
    says: ['A removed member cannot return.', `${after}: needs 2 of 2 voters`, `kvorum member remove ${old.name}`],
    types: old.name,
    then: `${old.name} removed`,
  });
  await expect.poll(roleOfOld).toBe(undefined);
  await page.getByText('There is no such member.').waitFor();
  // Chromium reports the lease that has ended.
  expect(errors.filter((error) => !/status of (?:404|410)/u.test(error))).toEqual([]);
});

test('runs are found, retried, settled, restarted and cancelled, and parked events retried and dropped', async () => {
  const { open } = browser;
  const { url } = (await Cluster.start({ nodes: 1 })).nodes[0]!;
  const markup = '<img src=x onerror=alert(1)>';
  const sales = topic('sales', { paid: { type: 'object', properties: { id: { type: 'string' } } } }, { key: 'id' });
  const orders = service('orders', { cluster: url, onError: () => undefined });
  let [events, undos] = [0, 0];
  const checkout = orders.flow('checkout', async (run, isPaid: boolean) => {
    if (isPaid) return await run.waitFor('packed');
    const undo = (): never => {
      undos++;
      throw new Error('the bank refuses');
    };
    await run.step('charge', () => markup, { undo });
    throw new NonRetryableError('the address is unknown');
  });
  const fail = (): never => {
    events++;
    throw new Error(markup);
  };
  orders.on(sales.paid, fail, { attempts: 1 });
  await orders.start();
  onTestFinished(() => orders.close());
  await orders.startRun(checkout, 'a/7', false);
  await orders.publish(sales.paid, { id: '7' });
  await expect.poll(() => undos, { timeout: 30_000 }).toBeGreaterThan(0);

  const { page, errors } = await open(`${url}/#/flows/orders/checkout/8`);
  const state = (name: string): Promise<void> => page.locator('dl').getByText(name, { exact: true }).waitFor();
  const submit = async (title: string, fields: Readonly<Record<string, string>>, choice?: string): Promise<void> => {
    const dialog = page.getByRole('dialog', { name: title });
    await page.getByRole('button', { name: title }).click();
    if (choice !== undefined) await dialog.getByLabel(choice).check();
    for (const [label, text] of Object.entries(fields)) await dialog.getByLabel(label).fill(text);
    await dialog.getByRole('button', { name: title }).click();
    await dialog.waitFor({ state: 'detached' });
  };
  await page.getByText('The cluster has no such run').waitFor();
  await page.getByRole('combobox').fill('a/7');
  await page.getByRole('option', { name: 'checkout a/7' }).click();
  await page.getByText(markup).waitFor();
  expect(await page.locator('main .item button').count()).toBe(0);
  await page.getByRole('button', { name: 'Read-only' }).click();
  await submit('Retry now', {});
  await page.getByText('retry, by console').waitFor();
  await submit('Settle step', { Step: 'charge', Note: 'refunded by phone' });
  await state('Failed');
  await page.getByText('settle charge, by console: refunded by phone').waitFor();
  await submit('Restart run', { 'New input': 'true' }, 'Repeat charge');
  await state('Waiting');
  await submit('Cancel run', { Reason: 'customer has called' });
  await state('Cancelled');
  expect(await violations(page)).toEqual([]);

  await page.getByRole('link', { name: 'orders', exact: true }).click();
  await page.getByRole('heading', { name: 'No unfinished runs' }).waitFor();
  await page.getByRole('link', { name: 'Cancelled', exact: true }).click();
  await page.getByRole('row', { name: /checkout a\/7 Cancelled .*customer has called/u }).waitFor();
  await page.locator('.parked').getByText(markup).waitFor();
  await submit('Retry now', {});
  await expect.poll(() => events, { timeout: 30_000 }).toBe(2);
  await submit('Drop', {});
  await page.locator('.parked').waitFor({ state: 'detached' });
  expect(errors).toEqual([]);
});

test('a caller without the permission to change anything finds a read-only page', async () => {
  const { open } = browser;
  const cluster = await Cluster.start({ nodes: 1 });
  const { api, url } = cluster.nodes[0]!;
  const clerk = { read: ['shop/'], roles: ['monitor'] };
  const principals = { viewer: { read: [''], roles: ['monitor'] }, clerk, root: { roles: ['admin'] } };
  const anonymous = { roles: ['admin'] };
  await send(api, 'PUT', '/v1/access', { enforce: true, principals: { ...principals, anonymous } });
  const { token } = await send(api, 'POST', '/v1/access/tokens', { name: 'viewer' });
  const { page } = await open(`${url}/#token=${String(token)}`);
  const button = page.getByRole('button', { name: 'This token is read-only' });
  await button.waitFor();
  expect(await button.isDisabled()).toBe(true);
  const { token: clerkToken } = await send(api, 'POST', '/v1/access/tokens', { name: 'clerk' });
  const { page: partial } = await open(`${url}/#token=${String(clerkToken)}`);
  await partial.getByRole('heading', { name: 'Cluster healthy' }).waitFor();
  await partial.getByText('No services registered.').waitFor();
  await partial.getByRole('link', { name: 'shop/' }).click();
  await partial.getByRole('heading', { name: 'shop/' }).waitFor();
  const { page: other } = await open(url);
  await other.getByRole('heading', { name: 'Cluster healthy' }).waitFor();
  await other.getByRole('button', { name: 'Read-only', exact: true }).click();
  await other.getByRole('button', { name: /^Changes allowed/u }).waitFor();

  const { token: rootToken } = await send(api, 'POST', '/v1/access/tokens', { name: 'root' });
  const headers = { 'content-type': 'application/json', authorization: `Bearer ${String(rootToken)}` };
  const changed = await api.call('PUT', '/v1/access', { headers, body: JSON.stringify({ enforce: true, principals }) });
  expect(changed.status, changed.body.toString()).toBe(200);
  const { page: denied } = await open(url);
  await denied.getByText('anonymous needs the role monitor').waitFor();
  await denied.getByLabel('Access token').fill(String(token));
  await denied.keyboard.press('Enter');
  await denied.getByRole('heading', { name: 'Cluster healthy' }).waitFor();
});

test('an operator decides an unknown outcome, releases undos, and names what a restart repeats', async () => {
  const { url } = (await Cluster.start({ nodes: 1 })).nodes[0]!;
  const orders = service('orders', { cluster: url, onError: () => undefined });
  const effects: string[] = [];
  const checkout = orders.flow('checkout', async (run) => {
    await run.step('ship', () => effects.push('ship'), { irreversible: true });
    await run.step('charge', () => Promise.reject(new Error('hang up')), { undo: () => effects.push('refund') });
  });
  await orders.start();
  onTestFinished(() => orders.close());
  await orders.startRun(checkout, '7', undefined);

  const { page, errors } = await browser.open(`${url}/#/flows/orders/checkout/7`);
  const state = (name: string): Promise<void> => page.locator('dl').getByText(name, { exact: true }).waitFor();
  const submit = async (title: string, choice?: string, note?: string): Promise<void> => {
    const dialog = page.getByRole('dialog', { name: title });
    await page.getByRole('button', { name: title }).click();
    if (choice !== undefined) await dialog.getByLabel(choice).check();
    if (note !== undefined) await dialog.getByLabel('Note').fill(note);
    expect(await violations(page)).toEqual([]);
    await dialog.getByRole('button', { name: title }).click();
    await dialog.waitFor({ state: 'detached' });
  };
  await state('Stuck');
  await page.getByRole('button', { name: 'Read-only' }).click();
  await submit('Settle step', 'The step has had no effect', 'the bank has no such charge');
  await state('Held');
  expect(effects).toEqual(['ship']);
  await submit('Release undos');
  await state('Failed');
  await submit('Restart run', 'Repeat ship');
  await state('Stuck');
  expect([effects, errors]).toEqual([['ship', 'refund', 'ship'], []]);
});
