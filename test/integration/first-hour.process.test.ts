/**
 * Follows docs/start/quick-start.md: saves its files as printed, and runs them on a real cluster.
 */
import assert from 'node:assert/strict';
import { spawn, type ChildProcessWithoutNullStreams } from 'node:child_process';
import { once } from 'node:events';
import { writeFile } from 'node:fs/promises';
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { kvorum } from '../support/cli.ts';
import { readPage, sampleOf } from '../support/pages.ts';
import { freePorts } from '../support/processes/ports.ts';
import { Cluster } from '../support/processes/node-cluster.ts';
import { exampleDirectory, ported } from './doc-examples.ts';
import { until } from '../../src/lab/until.ts';

const PAGE = 'docs/start/quick-start.md';

/** A program of the tutorial in its terminal. */
class Terminal {
  readonly process: ChildProcessWithoutNullStreams;
  readonly #closed: Promise<unknown>;
  output = '';

  constructor(directory: string, command: string) {
    this.process = spawn(process.execPath, ['--import', './resolve.mjs', ...command.split(' ')], { cwd: directory });
    this.#closed = once(this.process, 'close');
    for (const stream of [this.process.stdout, this.process.stderr]) {
      stream.on('data', (chunk: Buffer) => (this.output += chunk.toString()));
    }
    onTestFinished(() => void this.process.kill('SIGKILL'));
  }

  shows(pattern: RegExp): Promise<RegExpExecArray> {
    return until(() => pattern.exec(this.output), { what: `output ${String(pattern)}`, explain: () => this.output });
  }

  async token(): Promise<number> {
    return Number((await this.shows(/with token (\d+)\n/u))[1]);
  }

  /** Waits for the exit code 0, and returns the output. */
  async end(): Promise<string> {
    await this.#closed;
    assert.equal(this.process.exitCode, 0, this.output);
    return this.output;
  }

  pressCtrlC(): Promise<string> {
    this.process.kill('SIGINT');
    return this.end();
  }
}

type Run = (command: string) => Terminal;

async function freezeLockHolder(run: Run): Promise<void> {
  const frozen = run('order.ts cancelled freeze');
  const token = await frozen.token();
  const next = run('order.ts paid');
  expect(await next.end()).toContain('the order is paid');
  expect(await next.token()).toBeGreaterThan(token);
  frozen.process.stdin.write('\n');
  expect(await frozen.end()).toContain('refused: the lock has ended');
}

async function changeScheduler(run: Run): Promise<void> {
  const first = run('scheduler.ts a');
  const token = await first.token();
  const waiting = run('scheduler.ts b');
  await waiting.shows(/b campaigns/u);
  await waiting.pressCtrlC();
  const next = run('scheduler.ts c');
  await first.pressCtrlC();
  expect(await next.token()).toBeGreaterThan(token);
  await next.pressCtrlC();
}

async function shareShards(run: Run): Promise<void> {
  const owns = (worker: Terminal, count: number): Promise<unknown> =>
    worker.shows(new RegExp(`owns ${count} shards.*\\n$`, 'u'));
  const ports = await freePorts(2);
  const add = async (port: number): Promise<string> =>
    (await fetch(`http://127.0.0.1:${port}/42`, { method: 'POST', body: 'cup' })).text();
  const first = run(`worker.ts ${ports[0]}`);
  await owns(first, 16);
  const second = run(`worker.ts ${ports[1]}`);
  await Promise.all([owns(first, 8), owns(second, 8)]);
  await Promise.all(ports.map(add));
  await first.pressCtrlC();
  await owns(second, 16);
  expect(await add(ports[1]!)).toBe(`${ports[1]} has stored cup,cup,cup\n`);
  await second.pressCtrlC();
}

/** Any node may lead, in any term. The ports and the id of the cluster differ too. */
async function showStatus(cluster: Cluster): Promise<void> {
  const shapeOf = (text: string): string =>
    text
      .replaceAll(/^(n\d +\S+ +)(?:leader|follower) +n\d +\d+ +(\d+) +\d+/gmu, '$1ROLE LEADER TERM $2 APPLIED')
      .replaceAll(/\d{4,}|leader n\d, term \d+/gu, '…')
      .replaceAll(/ +/gu, ' ');
  const { stdout } = await kvorum(['status'], {
    env: { KVORUM_ENDPOINTS: cluster.nodes.map(({ url }) => url).join(',') },
  });
  expect(shapeOf(stdout)).toBe(shapeOf(sampleOf(PAGE, 'ENDPOINT')));
}

/** On a slow machine, other customers may get the cups, and the sales may take several commits. */
function shapeOfSales(output: string): string[] {
  const first = Number(/at revision (\d+)/u.exec(output)?.[1]);
  return output
    .replaceAll(
      /(?<=at revision )\d+|^\d+(?= put| delete)/gmu,
      (revision) => `+${Math.min(Number(revision) - first, 3)}`,
    )
    .replaceAll(/(?<=sold\/)\w+/gu, 'NAME')
    .split(/ ?\n/u)
    .filter((line) => !/stock [12]$/u.test(line))
    .toSorted();
}

/** Resolves with the running watch. */
async function watchSales(run: Run): Promise<Terminal> {
  expect(`$ node sell.ts\n${await run('sell.ts').end()}`).toBe(sampleOf(PAGE, '$ node sell.ts'));
  const watch = run('watch.ts');
  await watch.shows(/keys at revision/u);
  await run('sell.ts').end();
  await watch.shows(/(?:"cup"\n[^]*){3}/u);
  expect(shapeOfSales(watch.output)).toEqual(shapeOfSales(sampleOf(PAGE, 'delete shop/stock')));
  return watch;
}

async function killLeader(run: Run, cluster: Cluster, watch: Terminal): Promise<void> {
  await (await cluster.leader()).kill('SIGKILL');
  expect(await run('sell.ts').end()).toBe('sold 3, left 0\n');
  await watch.shows(/stock 0\n[^]*stock 0\n/u);
  const stocks = Array.from(watch.output.matchAll(/put shop\/stock (\d)/gu), ([, left]) => left);
  expect(stocks.join('')).toMatch(/^(?:32?1?0){2}$/u);
}

test('the programs of the first hour do what the tutorial says', async () => {
  const cluster = await Cluster.start();
  const { directory, remove } = await exampleDirectory();
  onTestFinished(remove);
  const files = readPage(PAGE).matchAll(/^```ts (\S+\.ts)\n(.*?)^```/gmsu);
  for (const [, name = '', code = ''] of files) await writeFile(path.join(directory, name), ported(code, cluster));
  const run: Run = (command) => new Terminal(directory, command);

  await showStatus(cluster);
  const watch = await watchSales(run);
  await Promise.all([freezeLockHolder(run), changeScheduler(run).then(() => shareShards(run))]);
  await killLeader(run, cluster, watch);
});
