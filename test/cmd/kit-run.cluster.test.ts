/** Tests `kvorum kit run` against one real node and a running service. */
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';

import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { NonRetryableError, service } from '../../src/kit/index.ts';
import type { Flow, Service } from '../../src/kit/index.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';
import { inProcess, type Ended } from '../support/in-process-cli.ts';

const directory = suiteDirectory();
let node: EmbeddedNode;
let orders: Service;
let checkout: Flow<{ card: string }, string>;

beforeAll(async () => {
  node = await startNode({ dataDir: join(directory, 'node'), http: { port: 0 } });
  orders = service('orders', { cluster: node.client() });
  checkout = orders.flow('checkout', async (run, { card }: { card: string }) => {
    await run.step('reserve', () => ({ shelf: 7 }), { undo: () => undefined });
    if (card === 'later') await run.waitFor('paid', { timeout: '2d' });
    await run.step('charge', () => {
      if (card === 'bad') throw new NonRetryableError('declined\u001B[2J', { cause: new Error('no funds') });
    });
    return 'paid';
  });
  await orders.start({ version: 'v7' });
});
afterAll(async () => {
  await orders.close();
  await node.close();
});

const kitRun = (...args: string[]): Promise<Ended> =>
  inProcess(['kit', 'run', ...args], { KVORUM_ENDPOINTS: node.url! });

/** Lines of the text, without times and padding. */
async function linesOf(id: string): Promise<string[]> {
  const { stdout } = await kitRun('orders', 'checkout', id);
  const timeless = stdout.replaceAll(/\d{4}-\S+Z/gu, 'TIME').replaceAll(/ [\d.]+m?s /gu, ' TOOK ');
  return timeless.replaceAll(/ +/gu, ' ').trimEnd().split('\n');
}

test('a failed run is shown with its steps, undos and causes, and without control characters', async () => {
  await expect(orders.execute(checkout, '1', { card: 'bad' })).rejects.toThrow('declined');
  expect(await linesOf('1')).toEqual([
    'flow checkout',
    'id 1',
    'state failed',
    'started TIME',
    'ended TIME',
    'input {"card":"bad"}',
    'error NonRetryableError: declined\\u001b[2J',
    'cause Error: no funds',
    'undone reserve',
    'version v7',
    '',
    'STEP STATE STARTED TOOK ATTEMPTS OUTCOME',
    'reserve finished TIME TOOK 1 {"shelf":7}',
    'charge failed TIME TOOK 1 NonRetryableError: declined\\u001b[2J',
    'undo of reserve finished TIME TOOK 1 -',
  ]);
});

test('a waiting run is shown with the end of its wait', async () => {
  await orders.startRun(checkout, '2', { card: 'later' });
  await expect.poll(() => linesOf('2'), { timeout: 20_000 }).toContain('wait/paid/1 open TIME - - until TIME');
});

test('-o json prints what service.run returns', async () => {
  await orders.execute(checkout, 'ü/3', { card: 'good' });
  const { code, stdout } = await kitRun('orders', 'checkout', 'ü/3', '-o', 'json');
  expect([code, JSON.parse(stdout)]).toEqual([0, await orders.run(checkout, 'ü/3')]);
  expect(JSON.parse(stdout)).toMatchObject({ state: 'finished', result: 'paid' });
});

test.each([
  ['orders checkout 404', 'the cluster has no run "404" of the flow "checkout"'],
  ['orders nosuch 1', 'there is no flow "nosuch"; known: "checkout"'],
  ['nosuch checkout 1', 'there is no service "nosuch"'],
])('kit run %s exits with 3', async (line, message) => {
  expect(await kitRun(...line.split(' '))).toMatchObject({
    code: 3,
    stdout: '',
    stderr: expect.stringContaining(message),
  });
});

test('kit start and kit send drive a run, and may be repeated', async () => {
  const kit = (...args: string[]): Promise<Ended> => inProcess(['kit', ...args], { KVORUM_ENDPOINTS: node.url! });
  const start = ['start', 'orders', 'checkout', 'by hand', '--input', '{"card":"later"}'];
  const send = ['send', 'orders', 'checkout', 'by hand'];
  expect((await kit(...send, 'note', '--once', 'a')).stdout).toContain('no such run yet');
  expect((await kit(...start)).stdout).toBe('started\n');
  expect(JSON.parse((await kit(...start, '-o', 'json')).stdout)).toEqual({ isNew: false });
  expect((await kit(...start.slice(0, -1), '{"card":"bad"}')).stderr).toContain('exists with another input');
  expect((await kit(...send, 'paid', '--data', '7')).stdout).toBe('sent\n');
  expect(await orders.execute(checkout, 'by hand', { card: 'later' })).toBe('paid');
  expect((await orders.run(checkout, 'by hand'))?.steps[1]).toMatchObject({ type: 'message', result: { data: 7 } });
  expect(await kit(...send, 'paid')).toMatchObject({ code: 4 });
  expect(await kit('start', 'orders', 'chekout', '1')).toMatchObject({ code: 3 });
  expect(await kit('send', 'order', 'checkout', '1', 'paid')).toMatchObject({ code: 3 });
});

test('kit runs and kit run say that runs wait while their service has no instance', async () => {
  const kit = (...args: string[]): Promise<Ended> => inProcess(['kit', ...args], { KVORUM_ENDPOINTS: node.url! });
  const warnings = async (): Promise<string[]> => [
    (await kit('runs', 'billing')).stderr,
    (await kit('run', 'billing', 'invoice', '1')).stderr,
  ];
  const billing = service('billing', { cluster: node.client() });
  const invoice = billing.flow('invoice', (run) => run.waitFor('paid'));
  await billing.start();
  await billing.startRun(invoice, '1');
  expect(await warnings()).toEqual(['', '']);
  await billing.close();
  const warning = 'kvorum: warning: no instance of the service is running, so';
  expect(await warnings()).toEqual([`${warning} its runs wait\n`, `${warning} the run waits\n`]);
  expect((await kit('runs', 'billing', '--state', 'failed')).stderr).toBe('');
});
