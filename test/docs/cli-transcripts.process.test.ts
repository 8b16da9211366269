import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { promisify } from 'node:util';
import { expect, onTestFinished, test } from 'vitest';

import { NonRetryableError, service } from '../../src/kit/index.ts';
import { until } from '../../src/lab/until.ts';
import { needs, program } from '../support/needs.ts';
import { builtCommand } from '../support/processes/built-command.ts';
import { readPage } from '../support/pages.ts';
import { ADVICE, Terminal, type Stage } from './transcripts.ts';

const PAGE = 'docs/reference/command-line.md';
const DURATIONS = /\b[\d.]+ ?(?:ms|s|m)\b/gu;

/** The first block of the page in a language that has this text. */
function blockWith(language: string, text: string): string {
  const blocks = readPage(PAGE).matchAll(new RegExp(`^\`\`\`${language}\\n(.*?)^\`\`\`$`, 'gmsu'));
  return Array.from(blocks, ([, code]) => code!).find((code) => code.includes(text))!;
}

/** Puts `kvorum` on the path, and the files that the page names into the working directory. */
async function install({ cluster, environment }: Terminal): Promise<void> {
  const entry = await builtCommand();
  const bin = path.join(path.dirname(entry), 'bin');
  mkdirSync(bin, { recursive: true });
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

/** Starts the service `orders` with a failed, a retrying and a waiting run. */
async function startOrders({ cluster }: Terminal): Promise<void> {
  const onError = (): void => undefined; // the failures are the subject of the page
  const orders = service('orders', { cluster: cluster.first.client(), onError });
  const checkout = orders.flow('checkout', async (run, { total }: { item: string; total: number }) => {
    await run.step('reserve', () => ({ shelf: 7 }), { undo: () => undefined });
    const charge = (): number => {
      if (run.id === '50') throw new NonRetryableError('the card was declined');
      if (run.id === '51') throw new Error('no connection');
      return total;
    };
    await run.step('charge', charge, { retryFor: '1h', maxPause: '1s' });
    await run.waitFor('packed', { timeout: '1d' });
  });
  onTestFinished(() => orders.close());
  await orders.start({ version: '4f2a9c1' });
  const cup = { item: 'cup', total: 1290 };
  for (const id of ['51', '52']) await orders.startRun(checkout, id, cup);
  await expect(orders.execute(checkout, '50', cup)).rejects.toThrow('declined');
}

function stagesOf(terminal: Terminal): Stage[] {
  const node = terminal.cluster.first;
  const client = node.client();
  const waitFor = async (what: string, condition: () => Promise<boolean>): Promise<void> =>
    void (await until(condition, { what }));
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
    {
      command: /^kvorum service register/u,
      before: async () => {
        await serveStatus(terminal, '127.0.0.1:8080', 200);
        await serveStatus(terminal, '127.0.0.1:8081', 503);
      },
    },
    {
      command: /^kvorum service list/u,
      before: () =>
        waitFor('both instances', async () => (await client.services.list('payments')).instances.length === 2),
      awaits: /passing[^]*503/u,
    },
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
  ];
}

test(
  'the built command gives the output of docs/reference/command-line.md',
  { ...needs('posix', program('sleep')), timeout: 400_000 },
  async () => {
    const terminal = await Terminal.open();
    await install(terminal);
    expect(await terminal.follow(PAGE, stagesOf(terminal)), ADVICE).toEqual([]);
  },
);

test(
  'two callers lose and double nothing in the scripts of docs/reference/command-line.md',
  needs('posix'),
  async () => {
    const terminal = await Terminal.open();
    await install(terminal);
    const { directory: cwd, first } = terminal.cluster;
    const twice = async (script: string): Promise<string[]> => {
      const run = (name: string) =>
        promisify(execFile)('sh', ['-c', script], {
          cwd,
          env: { ...terminal.environment, KVORUM_ENDPOINTS: first.url!, new: name },
        });
      return (await Promise.all([run('a'), run('b')])).map(({ stdout }) => stdout);
    };

    writeFileSync(path.join(cwd, 'report'), '#!/bin/sh\necho reported\n', { mode: 0o755 });
    const reports = await twice(`date() { echo 2026-12-24; }\n${blockWith('bash', 'report/day')}`);
    expect(reports.filter((output) => output.includes('reported'))).toHaveLength(1);

    await first.put('config', 'old');
    // Stands for jq, and returns only when both callers have read.
    const jq = `jq() {
    '${process.execPath}' -p "String(JSON.parse(fs.readFileSync(0))$1)"
    touch "$new"
    until [ -e a ] && [ -e b ]; do sleep 0.05; done
  }`;
    const outputs = await twice(`${jq}\n${blockWith('sh', '--if-revision')}`);
    const winners = ['a', 'b'].filter((_, at) => !outputs[at]!.includes('somebody was faster'));
    expect(winners).toEqual([(await first.client().get('config'))?.value]);
  },
);

test(
  'the built command gives the output of docs/workflows/stuck-runs.md',
  { ...needs('posix'), timeout: 400_000 },
  async () => {
    const terminal = await Terminal.open();
    await install(terminal);
    await startOrders(terminal);
    const stages = [
      {
        command: /^kvorum kit runs /u,
        varies: new RegExp(`${DURATIONS.source}|attempts: \\d+`, 'gu'),
        awaits: /no connection/u,
      },
      { command: /^kvorum kit run /u, varies: DURATIONS },
    ];
    expect(await terminal.follow('docs/workflows/stuck-runs.md', stages), ADVICE).toEqual([]);
  },
);

test(
  'the built command gives the output of docs/coordinate/gossip-and-the-dht.md',
  { ...needs('posix', program('curl')), timeout: 400_000 },
  async () => {
    const terminal = await Terminal.open();
    await install(terminal);
    const { first, nodes } = terminal.cluster;
    const stopOthers = async (): Promise<void> => {
      await until(async () => (await first.dht.providers('service/payments')).records.length > 0, {
        what: 'the instance is published',
      });
      await Promise.all(nodes.slice(1).map((node) => node.close()));
    };
    const stages = [
      { command: /^kvorum dht put/u, awaits: /3 nodes/u },
      { command: /^kvorum member list/u, before: stopOthers, awaits: /unreachable[^]*unreachable/u, varies: /\d+$/gmu },
      { command: /^kvorum dht providers/u, varies: /(?<=^alone: ).*/gmu },
    ];
    expect(await terminal.follow('docs/coordinate/gossip-and-the-dht.md', stages), ADVICE).toEqual([]);
  },
);
