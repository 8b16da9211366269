/**
 * `npm run drill`: real processes. Web process and worker are killed while orders come in, and the
 * provider is down for two minutes. Needs KVORUM_ENDPOINTS, and an empty database in DATABASE_URL.
 */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';

import { variable } from '../shop.ts';
import { DECLINED, Provider, SECRETS } from './provider.ts';

const ORDERS = 60;
const ORDER_EVERY_MS = 1000;
/** Time from the start of one process to the kill of the other. */
const KILL_AFTER_MS = 12_000;
const OUTAGE = { afterMs: 30_000, lastsMs: 120_000 };
const deadline = Date.now() + 480_000;

/** Calls a function until it returns true, as customers and providers repeat their requests. */
async function until(what: string, attempt: () => Promise<boolean>): Promise<void> {
  let cause: unknown;
  while (!(await attempt().catch((error: unknown) => ((cause = error), false)))) {
    if (Date.now() > deadline) throw new Error(`not in time: ${what}`, { cause });
    await sleep(500);
  }
}

async function listen(server: Server): Promise<number> {
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return (server.address() as AddressInfo).port;
}

const probe = createServer();
const port = await listen(probe);
probe.close();

function post(path: string, body = '{}', headers: Record<string, string> = {}): Promise<void> {
  const init = { method: 'POST', body, headers: { 'content-type': 'application/json', ...headers } };
  return until(`POST ${path}`, async () => {
    const response = await fetch(`http://127.0.0.1:${port}${path}`, init);
    assert.equal(response.status, 200, await response.text());
    return true;
  });
}

function reach(id: string, state: string): Promise<void> {
  return until(`order ${id} is ${state}`, async () => {
    const response = await fetch(`http://127.0.0.1:${port}/orders/${id}`);
    return ((await response.json()) as { state: string }).state === state;
  });
}

const provider = new Provider((body, signature) => post('/webhooks/stripe', body, { 'stripe-signature': signature }));

const mock = createServer((request, response) => void provider.serve(request, response));
const env = {
  ...process.env,
  PORT: String(port),
  STRIPE_URL: `http://127.0.0.1:${await listen(mock)}`,
  STRIPE_KEY: SECRETS.key,
  STRIPE_WEBHOOK_SECRET: SECRETS.webhookSecret,
};

const pool = new pg.Pool({ connectionString: variable('DATABASE_URL') });
await pool.query(readFileSync(new URL('../schema.sql', import.meta.url), 'utf8'));

const children = new Map<string, ChildProcess>();
process.on('exit', () => children.forEach((child) => child.kill('SIGKILL')));

/** Kills a process if it runs, and starts it. Resolves when it says that it has started. */
async function restart(file: string): Promise<void> {
  children.get(file)?.kill('SIGKILL');
  // The worker warns of each failed attempt.
  const child = spawn(process.execPath, ['--no-warnings', file], {
    cwd: new URL('..', import.meta.url),
    env,
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  children.set(file, child);
  await once(child.stdout, 'data');
}

/** Of six orders, one has a declined card, one is cancelled, and four are shipped. */
async function customer(index: number): Promise<void> {
  await sleep(index * ORDER_EVERY_MS);
  const id = `order-${index}`;
  const paymentMethod = index % 6 === 0 ? DECLINED : 'pm_card_visa';
  await post('/orders', JSON.stringify({ id, total: 100 + index, paymentMethod }), { 'idempotency-key': id });
  if (paymentMethod === DECLINED) return await reach(id, 'cancelled');
  await reach(id, 'paid');
  await post(`/orders/${id}/${index % 6 === 1 ? 'cancel' : 'ship'}`);
  await reach(id, index % 6 === 1 ? 'cancelled' : 'shipped');
}

async function outage(): Promise<void> {
  await sleep(OUTAGE.afterMs);
  provider.isDown = true;
  await sleep(OUTAGE.lastsMs);
  provider.isDown = false;
}

const FILES = ['web.ts', 'worker.ts'];
await Promise.all(FILES.map(restart));
const work = Promise.all([outage(), ...Array.from({ length: ORDERS }, (_, index) => customer(index))]);
let kills = 0;
while (await Promise.race([work.then(() => false), sleep(KILL_AFTER_MS, true)])) await restart(FILES[kills++ % 2]);
await provider.repeatWebhooks();
await provider.checkBooks(pool);
assert.ok(provider.refused > 0, 'no request has met the outage');
console.log(`the books are consistent: ${ORDERS} orders, ${kills} kills, ${provider.refused} requests in the outage`);
process.exit();
