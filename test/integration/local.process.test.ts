/**
 * Tests `npm start` as a new user runs it: three processes, one Ctrl-C, and the data is there the
 * next time.
 */
import { spawn, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, statSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import net from 'node:net';
import os from 'node:os';
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { cleanEnvironment, ENTRY, kvorum } from '../support/cli.ts';
import { freePorts } from '../support/processes/node-cluster.ts';
import { retryingKvorum } from './retries.ts';
import { until } from '../../src/lab/until.ts';

const ROOT = path.join(import.meta.dirname, '../..');

interface Setting {
  readonly args: readonly string[];
  readonly home: string;
  readonly endpoints: string;
  readonly httpPort: number;
}

async function setting(nodes = 3): Promise<Setting> {
  const directory = await mkdtemp(path.join(os.tmpdir(), 'kvorum-local-'));
  onTestFinished(async () => {
    await rm(directory, { recursive: true, force: true });
  });
  const [httpPort, peerPort] = [await portsInARow(nodes), await portsInARow(nodes)];
  const args = ['--data-dir', directory, '--http-port', String(httpPort), '--peer-port', String(peerPort)];
  const endpoints = [0, 1, 2].map((index) => `http://127.0.0.1:${httpPort + index}`).join(',');
  return { args, home: path.join(directory, 'local'), endpoints, httpPort };
}

async function portsInARow(count: number): Promise<number> {
  for (;;) {
    const ports = await freePorts(count);
    const [first = 0] = ports;
    if (ports.every((port, index) => port === first + index)) return first;
  }
}

/** `kvorum local` in its own process group, as a terminal starts it. */
class Local {
  readonly child: ChildProcess;
  stdout = '';
  stderr = '';
  readonly closed: Promise<number | null>;

  constructor(command: readonly string[]) {
    this.child = spawn(command[0] ?? '', command.slice(1), {
      cwd: ROOT,
      detached: true,
      env: cleanEnvironment(),
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    this.child.stdout?.on('data', (chunk: Buffer) => (this.stdout += chunk.toString()));
    this.child.stderr?.on('data', (chunk: Buffer) => (this.stderr += chunk.toString()));
    this.closed = once(this.child, 'close').then(([code]) => code as number | null);
    onTestFinished(() => {
      this.signalGroup('SIGKILL');
    });
  }

  /** Sends the signal to every process of the group, as Ctrl-C does. */
  signalGroup(signal: NodeJS.Signals): void {
    try {
      process.kill(-(this.child.pid ?? 0), signal);
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'ESRCH') throw error;
    }
  }

  async ready(): Promise<number[]> {
    await until(() => /nodes? (?:are|is) ready|"event":"ready"/i.test(this.stdout), {
      what: 'all nodes are ready',
      explain: () => this.stdout + this.stderr,
    });
    return [...this.stdout.matchAll(/(?:\(pid |"pid":)(\d+)/g)].map(([, pid]) => Number(pid));
  }
}

/** The process has ended, possibly as a zombie. */
function isGone(pid: number): boolean {
  try {
    return /^State:\s+Z/m.test(readFileSync(`/proc/${pid}/status`, 'utf8'));
  } catch {
    try {
      process.kill(pid, 0);
      return false;
    } catch {
      return true;
    }
  }
}

async function allGone(pids: readonly number[]): Promise<void> {
  await until(() => pids.every(isGone), { what: `${pids.join(', ')} are gone` });
}

test('npm start: ready, usable, stopped by one Ctrl-C without a trace, and the data is there again', async () => {
  const { args, home, endpoints, httpPort } = await setting();
  const first = new Local(['npm', 'start', '--', ...args]);
  const pids = await first.ready();
  expect(pids).toHaveLength(3);
  for (const line of ['curl -X PUT', '/v1/kv/hello', 'npm run -s kvorum -- put hello', `127.0.0.1:${httpPort + 2}`]) {
    expect(first.stdout).toContain(line);
  }
  expect(statSync(path.join(home, 'secret')).mode & 0o777).toBe(0o600);
  expect(await retryingKvorum(['put', 'hello', 'world', '--endpoints', endpoints])).toMatchObject({ code: 0 });
  expect(await retryingKvorum(['get', 'hello', '--endpoints', endpoints])).toMatchObject({ code: 0, stdout: 'world' });
  const status = await retryingKvorum(['status', '--endpoints', endpoints, '-o', 'json']);
  expect(JSON.parse(status.stdout)).toMatchObject({
    nodes: [{ health: 'ready' }, { health: 'ready' }, { health: 'ready' }],
  });

  first.signalGroup('SIGINT');
  await first.closed;
  await allGone(pids);
  expect(first.stderr).toContain('all nodes have stopped');
  expect(first.stderr).not.toMatch(/exited with|was killed|did not stop/);

  // Without the ports, because they are stored in the directory.
  const second = new Local([process.execPath, ENTRY, 'local', '--data-dir', path.dirname(home)]);
  const again = await second.ready();
  expect(await retryingKvorum(['get', 'hello', '--endpoints', endpoints])).toMatchObject({ code: 0, stdout: 'world' });
  second.child.kill('SIGTERM');
  expect(await second.closed).toBe(0);
  await allGone(again);
});

test('a node that dies is reported and the others keep running; a second start is refused; killing the parent ends all', async () => {
  const { args, home, endpoints, httpPort } = await setting();
  const local = new Local([process.execPath, ENTRY, 'local', ...args, '-o', 'json']);
  const pids = await local.ready();

  const second = await kvorum(['local', ...args]);
  expect(second.code).toBe(1);
  expect(second.stderr).toBe(
    `kvorum: ERR_DATA_DIR_IN_USE: ${home} is in use by another kvorum local, pid ${local.child.pid}\n`,
  );
  const other = await kvorum(['local', ...args, '--nodes', '5']);
  expect([other.code, other.stderr]).toEqual([
    2,
    expect.stringMatching(/^kvorum: ERR_CONFIG: --nodes: .* holds a cluster of 3/),
  ]);

  process.kill(pids[0] ?? 0, 'SIGKILL');
  await until(() => local.stderr.includes('2 of 3 nodes are running'), {
    what: 'the report',
    explain: () => local.stderr,
  });
  expect(local.stderr).toMatch(/kvorum: n1 was killed by SIGKILL; last lines of .*n1\.log:\n {2}/);
  expect(await retryingKvorum(['put', 'a', '1', '--endpoints', endpoints])).toMatchObject({ code: 0 });
  const status = await retryingKvorum(['status', '--endpoints', endpoints]);
  expect([status.code, status.stdout]).toEqual([
    0,
    expect.stringMatching(new RegExp(`n1 +http://127\\.0\\.0\\.1:${httpPort} .*unreachable`)),
  ]);

  local.child.kill('SIGKILL');
  await local.closed;
  await allGone(pids);
});

test('--cells makes a set, which a restart finds again, and another number of cells is refused', async () => {
  const { args, home, httpPort } = await setting(2);
  const cells = `http://127.0.0.1:${httpPort};http://127.0.0.1:${httpPort + 1}`;
  const status = async (): Promise<unknown> =>
    JSON.parse((await retryingKvorum(['cells', 'status', '--cells', cells, '-o', 'json'])).stdout);
  const first = new Local([process.execPath, ENTRY, 'local', ...args, '--cells', '2', '--nodes', '1']);
  expect(await first.ready()).toHaveLength(2);
  expect(first.stdout).toContain(`export KVORUM_CELLS='${cells}'\n`);
  const { set } = (await status()) as { readonly set: string };
  first.signalGroup('SIGINT');
  expect(await first.closed).toBe(0);

  expect(await kvorum(['local', ...args, '--cells', '4'])).toMatchObject({
    code: 2,
    stderr: expect.stringContaining(`--cells 4: ${home} holds a set of 2`) as string,
  });

  // The variable that the first start has printed is not the number of cells.
  const again = ['local', '--data-dir', path.dirname(home), '-o', 'json'];
  const second = new Local(['env', `KVORUM_CELLS=${cells}`, process.execPath, ENTRY, ...again]);
  await second.ready();
  expect(JSON.parse(second.stdout)).toMatchObject({ cells, nodes: [{ name: 'c0-n1' }, { name: 'c1-n1' }] });
  expect(await status()).toMatchObject({ set, count: 2, cells: [{ leader: 'c0-n1' }, { leader: 'c1-n1' }] });
  const list: unknown = await (await fetch(`http://127.0.0.1:${httpPort}/v1/cells`)).json();
  expect(list).toMatchObject({ index: 0, cells: [{ nodes: 1 }, { nodes: 1 }] });
  second.signalGroup('SIGINT');
  expect(await second.closed).toBe(0);
});

test.each(['--http-port', '--peer-port'])('a port that is taken is named with its option: %s', async (option) => {
  const { args, home } = await setting();
  const taken = Number(args[args.indexOf(option) + 1]) + 1;
  const server = net.createServer().listen(taken, '127.0.0.1');
  await once(server, 'listening');
  onTestFinished(() => void server.close());
  const { code, stderr } = await kvorum(['local', ...args]);
  expect(code).toBe(1);
  expect(stderr).toMatch(new RegExp(`^kvorum: ERR_ADDRESS_IN_USE: ${option}: port ${taken} is taken`));
  // Nothing was created, so other options are still possible.
  expect(() => statSync(path.join(home, 'cluster.json'))).toThrow(/ENOENT/);
});
