/**
 * Runs the client, the kit and an embedded node on Bun and Deno. Their peer is a node on Node.js.
 * Each program checks its results, and must end by itself. The client's program for faults of
 * HTTP also runs on Node.js, on each of its ways to send a request.
 *
 * The programs use the sources, with the dependencies of package-lock.json. Users get newer ones.
 * So `npm run test:package` runs this file again, on the package that it has installed.
 */
import { execFile } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { beforeAll, describe, expect, onTestFinished, test } from 'vitest';

import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { needs } from '../support/needs.ts';
import { freePorts } from '../support/processes/ports.ts';
import { startFaultyProxy } from './runtimes/faulty-proxy.ts';
import { BUN, DENO, NODE, type Runtime } from './runtimes/runtimes.ts';

/** Time after which a program is killed. Below the timeout of a test, so no process is left. */
const TIMEOUT_MS = 50_000;
const secret = randomBytes(32).toString('hex');
let folder: string;

beforeAll(() => {
  folder = mkdtempSync(join(tmpdir(), 'kvorum-runtimes-'));
  return () => rmSync(folder, { recursive: true, force: true });
});

async function startPeer(): Promise<EmbeddedNode> {
  const dataDir = mkdtempSync(join(folder, 'peer-'));
  const node = await startNode({ dataDir, listen: '127.0.0.1:0', http: { port: 0 }, secret });
  onTestFinished(() => node.close());
  return node;
}

/** Returns the path of a program, or of its copy in the project that has the packed package. */
function fileOf(program: string): string {
  const source = join(import.meta.dirname, 'runtimes', program);
  const project = process.env['KVORUM_TEST_PROJECT'];
  if (project === undefined) return source;
  const copy = join(project, program.replace(/\.ts$/, '.mts'));
  writeFileSync(copy, readFileSync(source, 'utf8').replaceAll(/(?:\.\.\/)+src(\/\w+)?\/index\.ts/g, 'kvorum$1'));
  return copy;
}

/** Returns the output of a program. Rejects if the program fails or does not end. */
function run(runtime: Runtime, program: string, ...args: string[]): Promise<{ stdout: string; stderr: string }> {
  const file = fileOf(program);
  return promisify(execFile)(runtime.command!, [...runtime.flags, file, ...args], {
    cwd: mkdtempSync(join(folder, 'program-')),
    env: { PATH: process.env['PATH'], NO_COLOR: '1', ...runtime.environment(folder) },
    timeout: TIMEOUT_MS,
    killSignal: 'SIGKILL',
  });
}

const CLOSED = { stdout: 'closed\n', stderr: '' };

/** Returns the functions that have sent the requests. */
async function runThroughFaults(runtime: Runtime, way = 'default'): Promise<string[]> {
  const { url, senders } = await startFaultyProxy((await startPeer()).url!);
  const [closedPort] = await freePorts(1);
  const ended = await run(runtime, 'http-faults-program.ts', url, `http://127.0.0.1:${closedPort}`, way);
  expect(ended).toEqual({ stdout: 'done\n', stderr: '' });
  return [...senders];
}

test.each([
  ['default', 'dispatcher'],
  ['replaced fetch', 'fetch'],
  ['option fetch', 'fetch'],
])('on Node.js (%s), a client outlasts the faults of a proxy through %s', async (way, sender) => {
  expect(await runThroughFaults(NODE, way)).toEqual([sender]);
});

for (const runtime of [BUN, DENO]) {
  const obstacle = runtime.command === null ? `${runtime.name} is not in the PATH, nor has .ci/setup got it` : null;

  describe(`on ${runtime.name}`, needs({ name: runtime.name, obstacle }), () => {
    test('a client over HTTP writes, watches and locks, and the process ends after close', async () => {
      const peer = await startPeer();
      expect(await run(runtime, 'client-program.ts', peer.url!)).toEqual(CLOSED);
      expect((await peer.client().get('stock'))?.value).toBe('2');
    });

    test('a client outlasts the faults of a proxy', async () => {
      await runThroughFaults(runtime);
    });

    test('a client over kvorum:// writes, watches and locks, and the process ends after close', async () => {
      const peer = await startPeer();
      expect(await run(runtime, 'client-program.ts', `kvorum://${peer.address}`, secret)).toEqual(CLOSED);
      expect((await peer.client().get('stock'))?.value).toBe('2');
    });

    test('a service completes a transaction, an event and a run, and the process ends after close', async () => {
      expect(await run(runtime, 'kit-program.ts')).toEqual(CLOSED);
    });

    test('a node joins, serves HTTP and restarts in a worker thread, and the process ends after close', async () => {
      const peer = await startPeer();
      expect(await run(runtime, 'node-program.ts', peer.address, secret)).toEqual(CLOSED);
      expect((await peer.client().get('from-guest'))?.value).toHaveLength(180_000);
    });
  });
}
