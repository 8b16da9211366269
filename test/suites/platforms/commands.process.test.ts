/**
 * Commands that start and stop other programs, with nothing but Node.js as those programs. These
 * tests hold on Linux, macOS and Windows.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import path from 'node:path';
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest';

import { cleanEnvironment, ENTRY, kvorum } from '../../support/cli.ts';
import { Cluster } from '../../support/processes/node-cluster.ts';
import { needs } from '../../support/needs.ts';

// Starts processes, which takes seconds on a busy machine.
vi.setConfig({ testTimeout: 120_000, hookTimeout: 120_000 });
const PATIENT = { timeout: 100_000 };
const IS_WINDOWS = process.platform === 'win32';

let cluster: Cluster;
let env: Record<string, string>;
beforeAll(async () => {
  cluster = await Cluster.create({ nodes: 1 });
  await cluster.startAll();
  const bin = path.join(cluster.directory, 'my (tools)');
  mkdirSync(bin);
  // `print-args` has the form of npm and of the programs in node_modules/.bin.
  const script = path.join(bin, 'print-args.cjs');
  writeFileSync(script, 'console.log(JSON.stringify(process.argv.slice(2))); process.exitCode = 7;');
  writeFileSync(path.join(bin, 'print-args.cmd'), '@"%NODE%" "%SCRIPT%" %*\r\n');
  writeFileSync(path.join(bin, 'print-args'), '#!/bin/sh\nexec "$NODE" "$SCRIPT" "$@"\n', { mode: 0o755 });
  env = {
    KVORUM_ENDPOINTS: cluster.nodes[0]!.url,
    KVORUM_TIMEOUT: '60s',
    PATH: `${bin}${path.delimiter}${process.env['PATH']}`,
    NODE: process.execPath,
    SCRIPT: script,
  };
}, 120_000);
afterAll(() => cluster.destroy());

function start(...args: readonly string[]): { output: () => string; exitCode: Promise<unknown> } {
  const child = spawn(process.execPath, [ENTRY, ...args], { env: cleanEnvironment(env), stdio: 'pipe' });
  onTestFinished(() => void child.kill('SIGKILL'));
  let output = '';
  child.stdout.on('data', (chunk: Buffer) => (output += chunk.toString()));
  return { output: () => output, exitCode: once(child, 'exit').then(([code]) => code as unknown) };
}

async function isListening(port: number): Promise<boolean> {
  const socket = connect(port, '127.0.0.1');
  const isOpen = await once(socket, 'connect').then(
    () => true,
    () => false,
  );
  socket.destroy();
  return isOpen;
}

test('a script in the PATH gets its arguments as text, and its exit code is passed on', async () => {
  const args = ['plain', '', 'two words', 'a&b|c>d', '"&echo injected&"', '!PATH!', '%PATH%', '^', '(x)', 'a b\\', 'ö'];
  const { code, stdout } = await kvorum(['lock', 'text', '--', 'print-args', ...args], { env });
  expect([code, stdout.trim()]).toEqual([7, JSON.stringify(args)]);
});

test('a command that does not exist has exit code 127', async () => {
  const { code, stderr } = await kvorum(['lock', 'missing', '--', 'no-such-program'], { env });
  expect([code, stderr]).toEqual([127, 'kvorum: no-such-program: command not found\n']);
});

test('a line break for a batch file is refused, and the lock is released', needs('windows'), async () => {
  const { code, stderr } = await kvorum(['lock', 'lines', '--', 'print-args', 'one\ntwo'], { env });
  expect([code, stderr]).toEqual([1, expect.stringMatching(/cannot contain line breaks/)]);
  expect(await kvorum(['lock', 'lines', '--wait', '0s', '--', 'print-args'], { env })).toMatchObject({ code: 7 });
});

test('after the loss of a lock, the command and its child end, and the exit code is 70', async () => {
  // The child shows by an open port that it runs, and ends by itself if the test has failed.
  const server = `const server = net.createServer((socket) => socket.on('error', () => {}))
    .listen(0, '127.0.0.1', () => console.log(String(server.address().port)));
    setTimeout(process.exit, 120000);`;
  // Detached on Windows, because Node.js itself ends its other children there.
  const job = `child_process.spawn(process.execPath, ['-e', process.argv[1]], { stdio: 'inherit', detached: ${IS_WINDOWS} })`;
  const holder = start('lock', 'job', '--ttl', '6s', '--', process.execPath, '-e', job, server);
  await expect.poll(holder.output, PATIENT).toMatch(/^\d+\n/);
  const port = Number(holder.output());
  expect(await isListening(port)).toBe(true);
  expect(await kvorum(['lock', '--break', 'job'], { env })).toMatchObject({ code: 0 });
  expect(await holder.exitCode).toBe(70);
  await expect.poll(() => isListening(port)).toBe(false);
});

test('after the loss of its lease, a worker of shards ends, and the exit code is 70', async () => {
  const worker = 'console.log(process.env.KVORUM_LEASE); setTimeout(() => {}, 120000)';
  const instance = start('shards', 'run', 'orders', '--ttl', '6s', '--', process.execPath, '-e', worker);
  await expect.poll(instance.output, PATIENT).toMatch(/^\d+\n/);
  expect(await kvorum(['lease', 'revoke', instance.output().trim()], { env })).toMatchObject({ code: 0 });
  expect(await instance.exitCode).toBe(70);
});
