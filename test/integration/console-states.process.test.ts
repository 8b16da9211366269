/** The web console in states of the cluster that last long enough only with a fake node. */
import { networkInterfaces } from 'node:os';

import { expect, test } from 'vitest';

import { KvorumError } from '../../src/errors.ts';
import type { ClusterInfo, ListOptions, MemberInfo } from '../../src/api/kvorum-node.ts';
import type { EventsOptions } from '../../src/api/inspect.ts';
import { FakeNode, FIRST_GRANT_MS } from '../support/http/fake-node.ts';
import type { Served } from '../support/http/wire.ts';
import { ServiceKeys } from '../../src/kit/keys.ts';
import { needs } from '../support/needs.ts';
import { brokenWords, layoutFaults, quorumColours } from './console-layout.ts';
import { serveMember, useBrowser, violations } from './console-page.ts';
import { startSignInProxy } from './sign-in-proxy.ts';

const browser = useBrowser();

/** Wider than any column. */
const LONG = 'a-name-that-somebody-has-generated-'.repeat(4);

/** A cluster of five voters and a learner, of which the last `down` voters are unreachable. */
async function clusterWith(down: number): Promise<Served> {
  const served = await serveMember();
  const [self] = served.node.cluster().members;
  const member = (number: number, more: Partial<MemberInfo> = {}): MemberInfo => ({
    ...self!,
    id: `10${number}`,
    name: `n${number}`,
    health: number > 5 - down && number < 6 ? 'unreachable' : 'alive',
    ...more,
  });
  const info: ClusterInfo = {
    ...served.node.cluster(),
    leader: down < 3 ? 'n1' : null,
    members: [...[1, 2, 3, 4, 5].map((number) => member(number)), member(6, { role: 'learner', name: `n6.${LONG}` })],
  };
  served.node.cluster = () => info;
  const stats = await served.node.inspect.stats();
  served.node.script.set('inspect.stats', () => ({ ...stats, timeMs: Date.now() }));
  const event = { id: 1, timeMs: Date.now() - 48_000, node: 'n1', kind: 'member', subject: 'n5' } as const;
  served.node.script.set('inspect.events', (...args) => {
    const { after = 0 } = args.at(-1) as EventsOptions;
    const isNew = after < event.id && down > 0;
    return { events: isNew ? [{ ...event, key: 'n5', detail: { change: 'unreachable' } }] : [], next: event.id };
  });
  return served;
}

const ALL = ['live', 'live', 'live', 'spare', 'spare'];
const ONE_DOWN = ['live', 'live', 'live', 'spare', 'unreachable'];
const THREE_DOWN = ['lost', 'lost', 'unreachable', 'unreachable', 'unreachable'];

test.each([
  [0, 'Cluster healthy', '5 of 5 voters reachable, quorum of 3, tolerates 2 failures', ALL],
  [1, 'n5 unreachable', '4 of 5 voters reachable, quorum of 3, tolerates 1 failure', ONE_DOWN],
  [3, 'No leader: 2 of 5 voters reachable', '2 of 5 voters reachable, quorum of 3, quorum lost', THREE_DOWN],
])('the overview with %d of 5 voters unreachable: %s', async (down, heading, quorum, colours) => {
  const { open } = browser;
  const { server } = await clusterWith(down);
  const { page, errors } = await open(server.url);
  await page.getByRole('heading', { name: heading }).waitFor();
  await page.getByRole('img', { name: quorum }).waitFor();
  await page.getByText('invoice').first().waitFor();
  expect(await page.getByText('Only stale reads continue.').count()).toBe(down < 3 ? 0 : 1);
  const chip = page.getByText(/^Unreachable for /u);
  const first = down > 0 ? await chip.innerText() : null;
  for (const width of [1440, 1280, 1200, 1100, 760, 390]) {
    await page.setViewportSize({ width, height: 1000 });
    expect(await page.evaluate('document.documentElement.scrollWidth')).toBe(width);
    expect(await layoutFaults(page), `${width} px`).toEqual([]);
    const isCut = "((name) => name.scrollWidth > name.clientWidth)(document.querySelector('.members .cut'))";
    expect(await page.evaluate(isCut), `the name n1 at ${width} px`).toBe(false);
  }
  for (const colorScheme of ['light', 'dark'] as const) {
    await page.emulateMedia({ colorScheme });
    expect(await violations(page), colorScheme).toEqual([]);
    expect(await quorumColours(page, colorScheme)).toEqual(colours);
  }
  // The time goes on, although no event follows.
  if (first !== null) await chip.filter({ hasNotText: first }).waitFor();
  expect(errors).toEqual([]);
});

test('a node that refuses requests is not ready, and not called unreachable', async () => {
  const { open } = browser;
  const { node, server } = await serveMember();
  const { page } = await open(server.url);
  const state = page.getByRole('status');
  await state.getByText('Connected').waitFor();
  node.error = new KvorumError('ERR_OVERLOADED', 'busy');
  await page.getByRole('link', { name: 'Keys' }).first().click();
  await state.getByText('No member is ready').waitFor();
  expect(await page.getByText('unreachable').count()).toBe(0);
  node.error = null;
  await state.getByText('Connected').waitFor();
});

test('links stay under the pointer: the mark of an election, and an event', async () => {
  const { open } = browser;
  const { server, node } = await serveMember();
  const times = [Date.now() - 60_000];
  node.script.set('inspect.events', (...args) => {
    const { after = 0 } = args.at(-1) as EventsOptions;
    const detail = { change: 'elected', term: 3, tookMs: 340 };
    const events = times.map((timeMs) => {
      return { id: timeMs, key: `elected-${timeMs}`, timeMs, node: 'n1', kind: 'leader', subject: 'n1', detail };
    });
    return { events: events.filter(({ id }) => id > after), next: times.at(-1) };
  });
  node.script.set('inspect.stats', () => ({
    timeMs: Date.now(),
    members: [{ name: 'n1', roundTripMs: null, now: null }],
  }));
  const { page } = await open(server.url);
  const event = page.locator('.feed').getByRole('link', { name: 'n1' });
  await event.hover();
  times.push(Date.now());
  await page.getByRole('button', { name: '1 change' }).waitFor();
  expect(await event.count()).toBe(1);
  await page.getByRole('button', { name: '1 change' }).click();
  await expect.poll(() => event.count()).toBe(2);
  const mark = page.getByRole('link', { name: 'n1 elected' }).first();
  await page.locator('.chart').first().hover();
  await mark.hover();
  await mark.click();
  await page.getByRole('heading', { name: 'Activity' }).waitFor();
});

test.each([
  ['leases', 'inspect.leases', 'billing-2'],
  ['locks', 'inspect.locks', 'billing-2'],
  ['locks/stock', 'locks.get', 'Queue'],
  ['elections/relay', 'locks.get', 'Queue'],
  ['key/shop/name', 'inspect.versions', 'History'],
])('%s: a card shows the age of data that could not be refreshed', async (address, method, text) => {
  const { open } = browser;
  const { server, node, put } = await serveMember();
  await put('/v1/kv/shop/name', 'Corner Shop');
  let appliedIndex = 9;
  node.script.set('inspect.stats', () => {
    return {
      timeMs: Date.now(),
      members: [{ name: 'n1', roundTripMs: null, now: null, appliedIndex: appliedIndex++ }],
    };
  });
  const { page } = await open(`${server.url}/#/${address}`);
  const card = page.locator('main .card').filter({ hasText: text });
  await card.waitFor();
  expect(await card.getByText('As of').count()).toBe(0);
  node.script.set(method, () => {
    throw new KvorumError('ERR_OVERLOADED', 'busy');
  });
  await card.getByText('As of').waitFor();
  node.script.delete(method);
  await card.getByText('As of').waitFor({ state: 'detached' });
});

test('a key that is closed leaves its list in place', async () => {
  const { open } = browser;
  const { put, server } = await serveMember();
  for (const name of ['old', 'order-1', 'order-2']) await put(`/v1/kv/shop/${name}`, 'x');
  const { page } = await open(`${server.url}/#/keys/shop/?find=or&rows=200`);
  await page.getByRole('link', { name: 'order-1' }).click();
  await page.getByRole('link', { name: /^Version 1/u }).click();
  await page.getByRole('link', { name: 'Close' }).click();
  await page.getByRole('link', { name: 'Close' }).waitFor({ state: 'detached' });
  expect(new URL(page.url()).hash).toBe('#/keys/shop/?find=or&rows=200');
});

test('a change that needs an upgrade says how to finish it', async () => {
  const { open } = browser;
  const { node, post, server } = await serveMember();
  const info = node.cluster();
  let featureLevel = 2;
  node.cluster = () => ({ ...info, featureLevel });
  await post('/v1/locks/stock/acquire', { owner: 'billing-2' });
  const { page } = await open(`${server.url}/#/locks/stock`);
  await page.getByRole('button', { name: 'Read-only' }).click();
  await page.getByRole('button', { name: 'Break lock' }).click();
  const dialog = page.getByRole('dialog', { name: 'Break lock' });
  await dialog.getByText('This needs feature level 4, and the cluster has 2.').waitFor();
  await dialog.getByText('kvorum upgrade --finish').waitFor();
  const submit = dialog.getByRole('button', { name: 'Break lock' });
  expect(await submit.isDisabled()).toBe(true);
  expect(await violations(page)).toEqual([]);
  featureLevel = 4;
  await dialog.getByText('billing-2 loses stock.').waitFor();
  expect(await submit.isDisabled()).toBe(false);
});

/** Stores a run as `kvorum/kit` does, with the timer of a run that works. */
async function putRun({ node, put }: Served, id: string, record: object, steps: Readonly<Record<string, object>>) {
  // The service idle has no keys.
  node.script.set('list', (...args) => {
    const { prefix, delimiter } = args.at(-1) as ListOptions;
    const folders = ['kit/s/idle/', 'kit/s/orders/'].map((each) => ({ prefix: each, count: 1 }));
    const isServices = prefix === 'kit/s/' && delimiter === '/';
    return isServices ? { revision: 1, entries: [], folders, count: 2, nextCursor: null } : undefined;
  });
  const keys = new ServiceKeys('orders');
  const key = keys.run('checkout', id);
  const entries = { [key]: record, [keys.timer(0, 'checkout', id, '')]: '' };
  for (const [name, step] of Object.entries(steps)) entries[`${key}s/${name}`] = step;
  for (const [each, value] of Object.entries(entries)) {
    const path = `/v1/kv/${Buffer.from(each).toString('base64url')}?keyEncoding=base64url`;
    expect((await put(path, JSON.stringify(value))).status).toBe(200);
  }
}

test('a run has its steps on one time axis, and an owner', async () => {
  const { open } = browser;
  const served = await serveMember();
  const { node, post, server } = served;
  await post('/v1/shards/orders/instances', { name: 'shop-1' });
  await node.pass(FIRST_GRANT_MS);
  // The clock of this node differs from the one of the browser.
  const at = (await node.inspect.stats()).timeMs - 60_000;
  await putRun(
    served,
    '7',
    { at },
    {
      reserve: {
        type: 'step',
        order: 1,
        at,
        end: at + 30_000,
        undo: 'done',
        undoAt: at + 30_000,
        undoEnd: at + 40_000,
      },
      charge: { type: 'step', order: 2, at: at + 30_000, end: at + 31_000, error: { message: 'declined' } },
    },
  );
  const steps = Array.from({ length: 1000 }, (_, number) => {
    return [`page-${number}`, { type: 'step', order: number, at: at + number, end: at + number + 1 }] as const;
  });
  await putRun(served, 'long', { at }, Object.fromEntries(steps));
  const { page, errors } = await open(`${server.url}/#/flows/orders/checkout/7`);
  // The clock of the node stands still. The page would count on with the clock of the browser.
  await page.clock.setFixedTime(Date.now());
  await page.reload();
  await page.locator('dl').getByText('shop-1').waitFor();
  const rows = page.locator('.timeline li');
  await rows.getByText('Undone').waitFor();
  expect(await page.getByText('No instance of').count()).toBe(0);
  expect(await rows.first().innerText()).toContain('30 s');
  expect(await rows.getByText('declined').count()).toBe(1);
  const widths = await rows
    .first()
    .locator('i')
    .evaluateAll((bars) => bars.map((bar) => bar.clientWidth));
  expect(widths[0]! / widths[1]!).toBeCloseTo(3, 1);
  // The last step has ended 29 s before the time of the cluster.
  await rows.last().getByText('29 s', { exact: true }).waitFor();
  await page.getByRole('link', { name: 'Flows' }).getByText('2', { exact: true }).waitFor();

  await page.goto(`${server.url}/#/flows/orders/checkout/long`);
  await page.getByText('Next step').waitFor();
  expect(await rows.count()).toBe(101);
  await page.getByRole('link', { name: 'Show all 1,000' }).click();
  await rows.getByText('page-0', { exact: true }).waitFor();
  expect(await rows.count()).toBe(1001);
  expect(errors).toEqual([]);
});

test('held and stuck runs show on the overview, and Flows opens on their service', async () => {
  const { open } = browser;
  const served = await clusterWith(0);
  await putRun(served, '1', { stuck: 'held: the step is renamed' }, {});
  await putRun(served, '2', { stuck: 'the undo fails' }, {});
  await putRun(served, '3', {}, {});
  const { page } = await open(served.server.url);
  await page.getByRole('heading', { name: '2 runs need help' }).waitFor();
  expect(await page.getByTitle('1 held run, 1 stuck run').innerText()).toBe('2');
  await page.getByRole('link', { name: 'Show flows' }).click();
  await page.getByText('No instance of orders is running, so its runs wait.').waitFor();
  await page.getByRole('row', { name: 'checkout 1 Held the step is renamed' }).getByRole('link').click();
  await page.getByText('kvorum kit continue orders checkout 1').waitFor();
});

test('a service counts the instances that drain, and dates each of them', async () => {
  const { open } = browser;
  const { put, server } = await serveMember();
  const json = { 'content-type': 'application/json' };
  await put('/v1/services/pay/a', '{"address":"h:1","status":"warning","note":"draining"}', json);
  await put('/v1/services/pay/b', '{"address":"h:2"}', json);
  const { page } = await open(`${server.url}/#/services`);
  await page.getByText('1 draining', { exact: true }).waitFor();
  await page.getByRole('img', { name: '1 passing, 1 draining' }).waitFor();
  await page.getByRole('link', { name: 'pay' }).click();
  await page.getByRole('columnheader', { name: 'Since' }).waitFor();
  const times = await page.locator('tbody time').evaluateAll((all) => all.map((time) => Date.parse(time.dateTime)));
  expect(times.map((time) => time > Date.now() - 60_000)).toEqual([true, true]);
});

test.each([401, 302] as const)('the page works behind a sign-in proxy that refuses with %d', async (refusal) => {
  const { open } = browser;
  const { port, put, send } = await serveMember();
  await put('/v1/kv/shop/name', 'Corner Shop');
  const proxy = await startSignInProxy(port, refusal);
  const { page, errors } = await open(`${proxy.signInUrl}#/key/shop/name`);
  await page.getByText('Corner Shop').waitFor();
  await page.getByRole('button', { name: 'Read-only' }).click();
  await page.getByRole('button', { name: 'Delete', exact: true }).click();
  await page.getByText('shop/name deleted').waitFor();
  expect((await send('/v1/kv/shop/name')).status).toBe(404);
  expect(proxy.refused).toEqual([]);
  expect(errors.filter((error) => !error.includes('404'))).toEqual([]);

  proxy.endSession();
  await page.getByRole('button', { name: 'Sign in again' }).click();
  await page.getByText('Connected to n1').waitFor();
  expect(await page.getByText('Sign in again').count()).toBe(0);
});

const hasIpv6 = Object.values(networkInterfaces()).some((each) => each?.some(({ address }) => address === '::1'));
const IPV6 = { name: 'kernel', obstacle: hasIpv6 ? null : 'this machine has no IPv6' };

test('the page continues at a member with an IPv6 address', needs(IPV6), async () => {
  const { open } = browser;
  const both = [await serveMember(), await serveMember(new FakeNode(), { host: '::1' })] as const;
  const info = both[0].node.cluster();
  const members = both.map(({ server }, at) => {
    return { ...info.members[0]!, id: `10${at}`, name: `n${at + 1}`, http: server.url };
  });
  for (const { node } of both) node.cluster = () => ({ ...info, members });
  const { page, errors } = await open(both[0].server.url);
  await page.getByText('n2', { exact: true }).first().waitFor();
  await both[0].server.close({ drainTimeoutMs: 0 });
  await page.locator(`a[href^="http://[::1]:${both[1].port}/"]`).waitFor();
  await page.getByRole('status').getByText('Connected').waitFor();
  expect(errors.filter((error) => /Content Security Policy/iu.test(error))).toEqual([]);
});

test('lists show no waiter of a lock without one, and no activity of a space without instances', async () => {
  const { open } = browser;
  const { node, put, post, server } = await serveMember();
  const answer = await node.inspect.locks();
  const locks = [0, 2].map((waiting) => ({ ...answer.locks[0]!, name: `lock-${waiting}`, waiting }));
  node.script.set('inspect.locks', () => ({ ...answer, locks }));
  expect((await put('/v1/shards/idle', '{}', { 'content-type': 'application/json' })).status).toBe(201);
  await post('/v1/shards/orders/instances', { name: 'shop-1', address: 'shop-1.example:8080' });
  await node.pass(FIRST_GRANT_MS);
  const { page } = await open(`${server.url}/#/locks`);
  await page.getByText('billing-2').first().waitFor();
  for (const { name, waiting } of locks) {
    expect(await page.getByRole('row', { name }).locator('.waiters i').count()).toBe(waiting);
  }
  await page.getByRole('link', { name: 'Shards' }).click();
  await page.getByRole('row', { name: 'idle' }).getByText('No instances').waitFor();
  await page.getByRole('row', { name: 'orders' }).getByText('Active').waitFor();

  const failure = {
    address: '-',
    status: 'critical',
    note: 'no database',
    metadata: { name: 'shop-2', cause: 'check' },
  };
  await put('/v1/kv/_kvorum/services/orders.failing/7', JSON.stringify(failure));
  await page.getByRole('link', { name: 'orders' }).click();
  await page.getByRole('row', { name: 'shop-2 Withdrawn no database' }).waitFor();
  await page.getByRole('row', { name: 'shop-1.example:8080' }).waitFor();
  await page.getByLabel('Find the owner of a key').fill('42');
  await page.getByRole('heading', { name: 'Shard 25' }).waitFor();
});

test('a line of hex fits its card, and the API docs break no word on a phone', async () => {
  const { open } = browser;
  const { put, server } = await serveMember();
  await put('/v1/kv/blob/image', new Uint8Array(32).fill(0xfe));
  const { page } = await open(`${server.url}/#/key/blob/image`);
  const value = page.locator('pre.value');
  await value.getByText('000018').waitFor();
  for (const width of [1280, 390]) {
    await page.setViewportSize({ width, height: 800 });
    const layout = await page.evaluate(`(() => {
      const [pre, range] = [document.querySelector('pre.value'), new Range()];
      range.selectNodeContents(pre);
      const lines = new Set([...range.getClientRects()].map(({ top }) => top)).size;
      return { lines, hiddenWidth: pre.scrollWidth - pre.clientWidth };
    })()`);
    expect(layout, `${width} px`).toEqual({ lines: 4, hiddenWidth: 0 });
  }
  await page.goto(`${server.url}/docs`);
  expect(await brokenWords(page, 'td, td *, th')).toEqual([]);
  expect(await page.evaluate('document.documentElement.scrollWidth')).toBe(390);
});

/** The heading at each address. The addresses of an area share a tab, since a new one is slow. */
const ADDRESSES = {
  'keys, locks and elections': {
    'keys/': 'Keys',
    'keys/shop/': 'shop/',
    'key/shop/name?as=hex': 'name',
    locks: 'Locks',
    'locks?sort=waiting': 'Locks',
    'locks/a%20lock': 'a lock',
    elections: 'Elections',
    'elections/relay': 'relay',
  },
  'leases, services and flows': {
    leases: 'Leases',
    'leases/41': 'Lease 41',
    services: 'Services',
    'services/pay/a': 'pay',
    shards: 'Shards',
    flows: 'Flows',
    'flows/orders/checkout/7': 'checkout 7',
    'flows/orders/checkout/old': 'checkout old',
    'flows/orders/checkout/held': 'checkout held',
  },
  'the cluster': {
    activity: 'Activity',
    'activity?kind=leader': 'Activity',
    usage: 'Usage',
    members: 'Members',
    'members/n1': 'n1',
    dht: 'DHT',
    'dht?find=x': 'DHT',
  },
};

test.each(Object.entries(ADDRESSES))('each address of %s opens directly, without an error', async (_, headings) => {
  const { open } = browser;
  const served = await serveMember();
  const { put, server, post } = served;
  await put('/v1/kv/shop/name', 'Corner Shop');
  await put(`/v1/kv/shop/${LONG}`, LONG);
  const at = Date.now() - 60_000;
  const error = { message: LONG };
  await putRun(
    served,
    '7',
    { at, failure: error },
    {
      [LONG]: { type: 'step', order: 1, at, end: at + 1, error, undo: 'open', undoAt: at + 2 },
      [`wait/${LONG}/1`]: { type: 'message', at: at + 2, due: at + 3 },
    },
  );
  await putRun(served, 'old', { stuck: LONG }, { [LONG]: { type: 'step', order: 1 } });
  await putRun(served, 'held', { stuck: `held: ${LONG}`, input: { [LONG]: LONG } }, {});
  const instance = JSON.stringify({ address: `${LONG}:1`, version: LONG, status: 'warning', note: LONG });
  const json = { 'content-type': 'application/json' };
  await put('/v1/services/pay/a', '{"address":"h:1"}', json);
  await put(`/v1/services/pay/${LONG}`, instance, json);
  await served.node.leaseGrantAs({ id: '41', ttlMs: 60_000 });
  await post('/v1/shards/orders/instances', { name: LONG });
  await served.node.pass(FIRST_GRANT_MS);
  await post('/v1/locks/a%20lock/acquire', { owner: 'me' });
  await post(`/v1/locks/${LONG}/acquire`, { owner: LONG });
  await post('/v1/elections/relay/campaign', { owner: LONG, value: LONG });
  const { page, errors } = await open(server.url);
  for (const [address, heading] of Object.entries(headings)) {
    // An address that differs only behind # does not load the page again.
    await page.goto('about:blank');
    await page.goto(`${server.url}/#/${address}`);
    await page.getByRole('heading', { name: heading }).first().waitFor();
    await page.getByText('Connected to n1').waitFor();
    await page.locator('.loading').waitFor({ state: 'detached' });
    expect(await page.locator('.problem').allInnerTexts(), address).toEqual([]);
    expect(await violations(page), address).toEqual([]);
    for (const width of [390, 1280]) {
      await page.setViewportSize({ width, height: 1000 });
      expect(await page.evaluate('document.documentElement.scrollWidth'), address).toBe(width);
      expect(await layoutFaults(page), `${address} at ${width} px`).toEqual([]);
    }
    expect(errors, address).toEqual([]);
  }
});

test('the overview lists the cells, the worst first, and other pages link to the other cells', async () => {
  const { open } = browser;
  const { server } = await clusterWith(0);
  const { page, errors } = await open('about:blank');
  const cells = [
    { index: 0, state: 'healthy', nodes: 3, ready: 3, url: `${server.url}/` },
    { index: 1, state: 'degraded', nodes: 3, ready: 2, url: 'http://cell-1.test/' },
  ];
  await page.route('**/v1/cells*', (route) =>
    route.fulfill({ headers: { 'x-raft-term': '1' }, json: { index: 0, cells } }),
  );
  await page.goto(server.url);
  await page.getByRole('heading', { name: 'Cell 1 degraded' }).waitFor();
  const rows = page.locator('section', { has: page.getByRole('heading', { name: 'Cells' }) }).locator('li');
  expect(await rows.allTextContents()).toEqual([
    'Cell 12 of 3 nodes readyDegraded',
    'Cell 0Shown on this page. 3 of 3 nodes readyHealthy',
  ]);
  expect(await violations(page)).toEqual([]);

  await page.goto(`${server.url}/#/flows`);
  await page.getByText('show only cell 0 of 2').waitFor();
  expect(await page.getByRole('link', { name: 'Cell 1' }).getAttribute('href')).toBe('http://cell-1.test/#/flows');
  expect(errors).toEqual([]);
});

test('the overview names a sick member with its cause, and shows the findings with their remedies', async () => {
  const help = 'run `kvorum doctor`';
  const { server, node } = await serveMember(new FakeNode(), {}, [
    { check: 'quota', level: 'ok', message: 'the store is below its quota', help: null },
    { check: 'hosts', level: 'warn', message: 'n1 is sick: its disk is slow', help, alert: 'KvorumMemberSick' },
    { check: 'disk', level: 'fail', message: `${LONG}: the disk is full`, help, alert: 'KvorumDiskFilling' },
  ]);
  const info = node.cluster();
  node.cluster = () => ({ ...info, members: [{ ...info.members[0]!, sickness: 'disk' }] });
  const { page, errors } = await browser.open(server.url);
  await page.getByRole('heading', { name: 'n1 has a slow disk' }).waitFor();
  await page.getByText('Leader, slow disk').waitFor();
  await page.getByText('n1 is sick: its disk is slow').waitFor();
  expect(await page.locator('.findings .end').allInnerTexts()).toEqual(['KvorumDiskFilling', 'KvorumMemberSick']);
  expect(await page.locator('.findings code').first().innerText()).toBe('kvorum doctor');
  expect(await violations(page)).toEqual([]);
  await page.setViewportSize({ width: 390, height: 1000 });
  expect(await page.evaluate('document.documentElement.scrollWidth')).toBe(390);
  expect(await layoutFaults(page)).toEqual([]);
  expect(errors).toEqual([]);
});
