/** Tests the repairs of `kvorum kit` against a real node with an access policy and an audit log. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { z } from 'zod';

import { localUser } from '../../cmd/commands/kit-repair.ts';
import { accessOf } from '../../src/api/access.ts';
import { auditOf } from '../../src/api/audit.ts';
import { connect, type Client } from '../../src/client/index.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { repairParked } from '../../src/kit/flow/repair/repair-calls.ts';
import { NonRetryableError, service, topic } from '../../src/kit/index.ts';
import type { Flow, Service } from '../../src/kit/index.ts';
import { listParked } from '../../src/kit/topic/inspection.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';
import { inProcess, type Ended } from '../support/in-process-cli.ts';

const PRINCIPALS = {
  orders: { write: ['orders', 'kit/'] },
  clerk: { write: ['kit/s/orders/'] },
  viewer: { read: ['kit/s/orders/'] },
};
const news = topic('news', { sent: z.object({ id: z.string() }) }, { key: 'id' });

const directory = suiteDirectory();
let node: EmbeddedNode;
let client: Client;
let orders: Service;
let checkout: Flow<string, unknown>;
let isSoldOut = true;
const tokens = new Map<string, string>();

beforeAll(async () => {
  const auditLog = join(directory, 'audit.log');
  const secret = 'a secret of sixteen bytes or more';
  node = await startNode({ dataDir: join(directory, 'node'), secret, auditLog, http: { port: 0 } });
  await accessOf(node)!.apply({ enforce: true, principals: PRINCIPALS });
  for (const name of Object.keys(PRINCIPALS)) tokens.set(name, (await accessOf(node)!.createToken(name)).token);
  client = connect(node.url!, { token: tokens.get('orders') });
  orders = service('orders', { cluster: client, publishes: [news], onError: () => undefined });
  checkout = orders.flow('checkout', async (run, kind: string) => {
    const undo = (): unknown => (kind === 'no refund' ? Promise.reject(new Error('the account is closed')) : null);
    const charge = (): unknown => (kind === 'no charge' ? Promise.reject(new Error('the bank is down')) : 'charged');
    await run.step('charge', charge, { undo, attempts: 100, undoRetryFor: '1h' });
    if (kind === 'sold out' && isSoldOut) throw new NonRetryableError('sold out');
    return kind === 'sold out' ? kind : await run.waitFor('packed');
  });
  orders.on(news.sent, () => Promise.reject(new Error('unreadable')), { attempts: 1 });
  await orders.start();
});
afterAll(async () => {
  await orders.close();
  await client.close();
  await node.close({ drainTimeoutMs: 0 });
});

function kit(line: string, principal = 'clerk'): Promise<Ended> {
  const environment = { KVORUM_ENDPOINTS: node.url!, KVORUM_HTTP_TOKEN: tokens.get(principal)!, KVORUM_TIMEOUT: '20s' };
  return inProcess(['kit', ...line.split(' ')], environment);
}

async function reaches(id: string, state: string): Promise<void> {
  await expect.poll(async () => (await orders.run(checkout, id))?.state, { timeout: 20_000 }).toBe(state);
}

async function auditedKeys(): Promise<string[]> {
  await auditOf(node)!.flushed();
  const lines = readFileSync(join(directory, 'audit.log'), 'utf8').trimEnd().split('\n');
  return lines
    .map((line) => JSON.parse(line) as { principal: string; outcome: string; changes?: { put?: string }[] })
    .filter(({ principal, outcome }) => principal === 'clerk' && outcome === 'ok')
    .flatMap(({ changes = [] }) => changes[0]?.put ?? []);
}

test('each repair needs write, stands in the audit log, and names its principal in the record', async () => {
  await orders.startRun(checkout, '42', 'no refund');
  await reaches('42', 'waiting');
  const refused = await kit('cancel orders checkout 42', 'viewer');
  expect([refused.code, refused.stderr]).toEqual([1, expect.stringContaining('ERR_FORBIDDEN')]);
  expect(await kit('cancel orders checkout 42 --reason called')).toEqual({
    code: 0,
    stdout: 'cancelled: `kvorum kit run` shows whether its steps are undone\n',
    stderr: '',
  });
  expect((await kit('restart orders checkout 42')).stderr).toContain('. Wait until its steps are undone');
  expect(await kit('retry orders checkout 42')).toMatchObject({ code: 0, stdout: 'tried again\n' });
  expect(await kit('settle orders checkout 42 --step charge --note phone')).toMatchObject({
    code: 0,
    stdout: 'settled: the undo of charge is not tried again\n',
  });
  await reaches('42', 'cancelled');
  const by = { author: 'clerk', isAuthenticated: true, claimedAuthor: localUser() };
  expect((await orders.run(checkout, '42'))!.repairs).toMatchObject([
    { action: 'cancel', note: 'called', ...by },
    { action: 'retry', ...by },
    { action: 'settle', step: 'charge', note: 'phone', ...by },
  ]);
  expect((await kit('run orders checkout 42', 'viewer')).stdout).toMatch(
    /^settle .* principal clerk \(.*charge +phone$/mu,
  );
  expect(await kit('retry orders checkout 42')).toMatchObject({ code: 4 });
  expect(await kit('restart orders checkout 42 --input "other" --repeat charge')).toMatchObject({
    code: 0,
    stdout: 'restarted\n',
  });
  expect(await orders.run(checkout, '42')).toMatchObject({ input: 'other', repairs: [{ action: 'restart', ...by }] });
  const actions = (await auditedKeys()).map((key) => /\/checkout\/42\/(\w+)-/u.exec(key)?.[1]);
  expect(actions).toEqual(['cancel', 'retry', 'settle', 'restart']);
});

test('several runs are listed, and changed only after --yes', async () => {
  for (const id of ['a', 'b']) await expect(orders.execute(checkout, id, 'sold out')).rejects.toThrow('sold out');
  isSoldOut = false;
  expect((await kit('runs orders --state failed', 'viewer')).stdout).toMatch(
    /^FLOW +ID +STATE +ENDED +TOOK +LAST STEP +ERROR\n(?:checkout +[ab] +failed +\S+Z +\S+s +charge +sold out\n){2}$/u,
  );
  expect(await kit('runs orders --state failed --versions')).toMatchObject({ code: 2 });
  const line = 'restart orders --flow checkout --failed --since 1h';
  const asked = await kit(line);
  expect([asked.code, asked.stderr]).toEqual([2, expect.stringMatching(/checkout +a +failed +- +sold out\n.*--yes/su)]);
  const { code, stdout } = await kit(`${line} --yes -o json`);
  expect([code, JSON.parse(stdout)]).toEqual([
    0,
    { runs: ['a', 'b'].map((id) => ({ flow: 'checkout', id, isApplied: true })) },
  ]);
  expect(await orders.execute(checkout, 'b', 'sold out')).toBe('sold out');
  expect(await kit(`${line} --yes`)).toMatchObject({ code: 3 });
  await orders.startRun(checkout, 'c', 'waits');
  await reaches('c', 'waiting');
  expect((await kit('cancel orders --state waiting --yes')).stdout).toMatch(/^checkout +c +cancelled/mu);
});

test('several runs are retried and settled, but never steps together with undos', async () => {
  for (const id of ['d', 'e']) {
    await orders.startRun(checkout, id, 'no refund');
    await reaches(id, 'waiting');
    await orders.cancel(checkout, id);
  }
  await orders.startRun(checkout, 'f', 'no charge');
  const outcomes = async (line: string): Promise<string[]> =>
    (await kit(`${line} --yes`)).stdout
      .split('\n')
      .slice(1, -1)
      .map((row) => row.split(/ {2,}/u).slice(1).join(' '))
      .toSorted();
  expect(await outcomes('retry orders --flow checkout')).toEqual(['d tried again', 'e tried again', 'f tried again']);
  const settle = 'settle orders --flow checkout --step charge --note refunded';
  const mixed = await kit(`${settle} --yes`);
  expect([mixed.code, mixed.stderr]).toEqual([2, expect.stringContaining('choose with --state')]);
  expect(await outcomes(`${settle} --state undoing`)).toEqual(
    ['d', 'e'].map((id) => `${id} settled: the undo of charge is not tried again`),
  );
  for (const id of ['d', 'e']) await reaches(id, 'cancelled');
  expect(await outcomes(`${settle} --state running`)).toEqual(['f settled: the step charge is not tried again']);
  await reaches('f', 'waiting');
});

test('a parked event is retried by its topic and key, and dropped once', async () => {
  await orders.publish(news.sent, { id: 'k' });
  await expect.poll(async () => (await kit('parked orders')).stdout, { timeout: 20_000 }).toContain('unreadable');
  expect(await kit('retry orders news k')).toMatchObject({ code: 0, stdout: 'tried again\n' });
  expect(await auditedKeys()).toContainEqual(expect.stringMatching(/^kit\/s\/orders\/q\//u));
  await expect.poll(() => listParked(client, 'orders'), { timeout: 20_000 }).toHaveLength(1);
  const event = { ...(await listParked(client, 'orders'))[0]!, service: 'orders' };
  expect(await repairParked(client, event, 'drop', { waitMs: 20_000 })).toEqual({ isApplied: true });
  expect(await listParked(client, 'orders')).toEqual([]);
  await expect(repairParked(client, event, 'drop')).rejects.toMatchObject({ code: 'ERR_NOT_FOUND' });
});

test.each([
  ['cancel orders checkout 7', 3, 'cannot cancel the run 7 of checkout: orders has no such run'],
  ['restart orders nosuch 7', 3, 'nosuch'],
  ['retry orders --flow nosuch', 3, 'nosuch'],
  ['cancel orders', 2, 'give either FLOW and ID, or select runs'],
  ['cancel orders checkout', 2, 'give either FLOW and ID, or select runs'],
  ['cancel orders checkout 7 --failed', 2, 'give either FLOW and ID, or select runs'],
  ['restart orders --flow checkout', 2, '--failed, or --state cancelled'],
  ['restart orders --failed --input 1', 2, '--input needs FLOW and ID'],
  ['settle orders checkout 7 --step charge', 2, 'give --step and --note'],
  ['settle orders checkout 7 --step charge --note x --result {', 2, '--result'],
])('kit %s ends with %i', async (line, code, message) => {
  const ended = await kit(line);
  expect([ended.code, ended.stderr]).toEqual([code, expect.stringContaining(message)]);
});

test('continue keeps each of its repeated options', async () => {
  // The service does not declare this flow, so no owner touches its record.
  const key = 'kit/s/orders/f/25/old/42/';
  await client.put(key, JSON.stringify({ run: 'a', stuck: 'held: the code has changed' }));
  expect(await kit('continue orders old 42 --skip a --skip b,c --run d')).toMatchObject({ code: 0 });
  expect(JSON.parse((await client.get(`${key}decisions`))!.value)).toMatchObject({
    steps: [
      { name: 'd', added: 'run' },
      { name: 'a', added: 'skip' },
      { name: 'b,c', added: 'skip' },
    ],
  });
});
