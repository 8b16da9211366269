import { once } from 'node:events';
import { mkdirSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { z } from 'zod';

import { NonRetryableError, service, topic, type Service } from '../../src/kit/index.ts';
import { until } from '../integration/until.ts';
import { needs, program } from '../support/needs.ts';
import { builtCommand } from '../support/processes/built-command.ts';
import { readPage } from './pages.ts';
import { ADVICE, Terminal, type Stage } from './transcripts.ts';

const PAGE = 'docs/cli.md';
const DURATIONS = /\b[\d.]+ ?(?:ms|s|m)\b/gu;
const VERSION = /\b\d+\.\d+\.\d+\S*/gu;

/** The first block of the page in a language that has this text. */
function blockWith(language: string, text: string): string {
  const blocks = readPage(PAGE).matchAll(new RegExp(`^\`\`\`${language}\\n(.*?)^\`\`\`$`, 'gmsu'));
  return Array.from(blocks, ([, code]) => code!).find((code) => code.includes(text))!;
}

/** Puts `kvorum` on the path, and the files that the page names into the working directory. */
async function install({ cluster, environment }: Terminal): Promise<void> {
  const entry = await builtCommand();
  const bin = path.join(path.dirname(entry), 'bin');
  mkdirSync(bin);
  const write = (file: string, content: string): void => writeFileSync(file, content, { mode: 0o755 });
  write(path.join(bin, 'kvorum'), `#!/bin/sh\nexec '${process.execPath}' '${entry}' "$@"\n`);
  environment['PATH'] = `${bin}${path.delimiter}${process.env['PATH']}`;
  environment['NODE_COMPILE_CACHE'] = process.env['NODE_COMPILE_CACHE']!;
  environment['KVORUM_TIMEOUT'] = '60s';
  for (const name of ['backup', 'payments']) write(path.join(cluster.directory, name), '#!/bin/sh\nexec sleep 600\n');
  write(path.join(cluster.directory, 'worker'), blockWith('sh', 'acquire)'));
  write(path.join(cluster.directory, 'sell.json'), blockWith('json', 'sold/7'));
}

/** Serves the health check of an instance. */
async function serveStatus(terminal: Terminal, shown: string, status: number): Promise<void> {
  const server = createServer((_, response) => response.writeHead(status, { connection: 'close' }).end());
  onTestFinished(() => void server.close());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  terminal.alias(shown, `127.0.0.1:${(server.address() as AddressInfo).port}`);
}

/** Starts `orders` with a failed, a waiting and a retrying run, and `billing` with a dead event. */
async function startServices({ cluster }: Terminal): Promise<Service[]> {
  const events = topic('orders', { paid: z.object({ order: z.string() }) }, { key: 'order' });
  const onError = (): void => undefined; // the failures are the subject of the page
  const billing = service('billing', { cluster: cluster.first.client(), onError });
  billing.on(events.paid, () => Promise.reject(new Error('the bank is closed')), { attempts: 1 });
  const orders = service('orders', { cluster: cluster.first.client(), onError, publishes: [events] });
  orders.setting('rules', z.object({ vat: z.number() }), { vat: 19 });
  const checkout = orders.flow('checkout', async (run, { total }: { item: string; total: number }) => {
    await run.step('reserve', () => ({ shelf: 7 }), { undo: () => undefined });
    const charge = (): void => {
      if (run.id === '42') throw new NonRetryableError('the card was declined');
      if (run.id === '51') throw new Error('no connection');
    };
    await run.step('charge', () => (charge(), { charged: total }), { attempts: 1000 });
    await run.waitFor('packed', { timeout: '1d' });
  });
  const services = [billing, orders];
  onTestFinished(async () => void (await Promise.all(services.map((each) => each.close()))));
  await Promise.all(services.map((each) => each.start({ version: '4f2a9c1' })));
  const cup = { item: 'cup', total: 1290 };
  for (const id of ['51', '52']) await orders.startRun(checkout, id, cup);
  await expect(orders.execute(checkout, '42', cup)).rejects.toThrow('declined');
  for (let count = 0; count < 2; count++) await orders.publish(events.paid, { order: '42' });
  return services;
}

function stagesOf(terminal: Terminal): Stage[] {
  const node = terminal.cluster.first;
  const client = node.client();
  const waitFor = async (what: string, condition: () => Promise<boolean>): Promise<void> =>
    void (await until(condition, { what }));
  let services: Service[] = [];
  return [
    {
      command: /^kvorum watch /u,
      during: async (printed) => {
        await printed(/watching/u);
        await node.put('stock/7', '3');
        await node.put('stock/7', '2');
        await node.delete('stock/7');
        await printed(/delete.*\n/u);
      },
    },
    { command: /^kvorum txn /u, before: async () => void (await node.put('stock/7', '3')) },
    {
      command: /^kvorum lock nightly -- true/u,
      before: () => waitFor('the lock is held', async () => (await node.locks.get('nightly')).holders.length > 0),
    },
    { command: /^kvorum lock nightly --wait/u, before: () => terminal.endJobs() },
    {
      command: /--observe/u,
      during: async (printed) => {
        await printed(/no leader/u);
        const { token } = await node.elections.campaign('relay', {
          owner: 'a',
          value: '10.0.0.7:8080',
          ttlMs: 600_000,
        });
        await printed(/leader: /u);
        await node.elections.resign('relay', { token });
        await printed(/\nno leader\n/u);
      },
    },
    { command: /^kvorum lease get/u, varies: DURATIONS },
    { command: /^kvorum lease list/u, varies: DURATIONS, awaits: /^.*\n.*$/u },
    {
      command: /^kvorum service register/u,
      before: async () => {
        await serveStatus(terminal, '127.0.0.1:8080', 200);
        await serveStatus(terminal, '127.0.0.1:8081', 503);
      },
    },
    {
      command: /^kvorum service list$/u,
      before: () =>
        waitFor('both instances', async () => (await client.services.list('payments')).instances.length === 2),
      awaits: /payments +2 +1/u,
    },
    { command: /^kvorum service list payments/u, awaits: /503/u },
    {
      command: /^kvorum shards run .*shop-2/u,
      before: () => waitFor('shop-1 has joined', async () => (await node.shards.get('orders')).instances.length === 1),
    },
    {
      command: /^kvorum shards list/u,
      before: () =>
        waitFor('the shards are balanced', async () => {
          const { owners, instances } = await node.shards.get('orders');
          return owners.filter(({ lease }) => lease === instances[1]?.lease).length === owners.length / 2;
        }),
      awaits: /(?: 32 +0 [^]*){2}/u,
    },
    { command: /^kvorum shards owner/u, varies: /shop-\d|10\.0\.0\.\d/gu },
    {
      command: /^kvorum kit subscribers/u,
      before: async () => {
        // The shard space `orders` is not that of the kit.
        await terminal.startAgain();
        services = await startServices(terminal);
      },
      awaits: /billing +0/u,
    },
    { command: /^kvorum kit parked/u, awaits: /dead +1/u },
    {
      command: /^kvorum kit runs/u,
      varies: new RegExp(`${DURATIONS.source}|attempts: \\d+`, 'gu'),
      awaits: /no connection/u,
    },
    { command: /^kvorum kit run /u, varies: DURATIONS },
    { command: /^kvorum kit set /u, awaits: /accepted/u },
    {
      command: /^kvorum barrier /u,
      before: async () => {
        await Promise.all(services.map((each) => each.close()));
        const { barriers, leases } = terminal.cluster.first;
        const { id } = await leases.grant({ ttlMs: 600_000 });
        const entered = barriers.enter('deploy', { parties: 2, lease: id, keepPlace: true, waitMs: 1 });
        await expect(entered).rejects.toMatchObject({ code: 'ERR_LOCK_HELD' });
      },
    },
    {
      command: /^kvorum member demote/u,
      before: async () => {
        await terminal.cluster.add('voter');
        await terminal.cluster.add('learner');
      },
    },
    {
      command: /^kvorum access check/u,
      before: async () => {
        await terminal.startAgain();
        const body = JSON.stringify({ principals: { orders: { write: ['orders/'] } } });
        const headers = { 'content-type': 'application/json' };
        const response = await fetch(`${terminal.cluster.first.url!}/v1/access`, { method: 'PUT', headers, body });
        expect(response.status, await response.text()).toBe(200);
      },
    },
    { command: /^kvorum upgrade/u, varies: VERSION, awaits: /^(?![^]* - )/u },
    { command: /^kvorum dht put/u, awaits: /3 nodes/u },
    // The order of the nodes in the DHT depends on their random keys.
    { command: /^kvorum dht get greeting/u, varies: /\bn\d\b|[\d.]+/gu, awaits: /2 requests/u },
    {
      command: /^kvorum dht lookup/u,
      before: (command) => Promise.resolve(command.replace(/\d{12,}/u, terminal.cluster.nodes[1]!.id)),
      varies: DURATIONS,
      awaits: /2 requests/u,
    },
    { command: /^kvorum dht get nothing/u, awaits: /2 requests/u },
  ];
}

test(
  'the built command gives the output of docs/cli.md',
  { ...needs('posix', program('sleep')), timeout: 400_000 },
  async () => {
    const terminal = await Terminal.open();
    await install(terminal);
    expect(await terminal.follow(PAGE, stagesOf(terminal)), ADVICE).toEqual([]);
  },
);
