/** Kvorum and the shop in unusual processes: without hard links, signals or a main file. */
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import os from 'node:os';
import path from 'node:path';
import { promisify } from 'node:util';
import { expect, onTestFinished, test, vi } from 'vitest';

import { claimCluster, prepareCluster } from '../../../cmd/local/local-dir.ts';
import type { SignalMessage } from '../../../examples/shop/signal-messages.ts';

// Starts processes, which takes seconds on a busy machine.
vi.setConfig({ testTimeout: 120_000 });

const urlOf = (file: string): string => new URL(`../../../${file}`, import.meta.url).href;

function directory(): string {
  const made = fs.mkdtempSync(path.join(os.tmpdir(), 'kvorum-platform-'));
  onTestFinished(() => fs.rmSync(made, { recursive: true, force: true }));
  return made;
}

test('kvorum local writes its secret once on a file system without hard links', () => {
  const link = vi.spyOn(fs, 'linkSync').mockImplementation(() => {
    throw Object.assign(new Error('EPERM: operation not permitted, link'), { code: 'EPERM' });
  });
  syncBuiltinESMExports();
  onTestFinished(() => {
    link.mockRestore();
    syncBuiltinESMExports();
  });
  const request = { dataDir: directory(), nodes: 1, cells: undefined, httpPort: undefined, peerPort: undefined };
  const cluster = prepareCluster(request);
  claimCluster(cluster);
  const secret = fs.readFileSync(cluster.secretFile, 'utf8');
  expect(secret).toMatch(/^[\w-]{43}\n$/);
  claimCluster(cluster);
  expect(fs.readFileSync(cluster.secretFile, 'utf8')).toBe(secret);
  expect(fs.readdirSync(cluster.home).toSorted()).toEqual(['cluster.json', 'pid', 'secret']);
  expect(link).toHaveBeenCalledOnce();
});

test('an isolated node starts under node --input-type=module -e', async () => {
  const program = `
    import { startNode } from ${JSON.stringify(urlOf('src/index.ts'))};
    const node = await startNode({ dataDir: process.argv[1], isolate: true });
    await node.put('hello', 'world');
    console.log(Buffer.from((await node.get('hello')).entry.value).toString());
    await node.close();`;
  const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '-e', program, directory()]);
  expect(stdout).toBe('world\n');
});

test('a process of the shop takes messages for signals, and ends at one that it does not handle', async () => {
  const program = `
    process.on('SIGUSR2', (signal) => process.send(signal));
    process.send('ready');
    setTimeout(() => {}, 120000);`;
  const args = ['--import', urlOf('examples/shop/signal-messages.ts'), '-e', program];
  const child = spawn(process.execPath, args, { stdio: ['ignore', 'ignore', 'ignore', 'ipc'] });
  onTestFinished(() => void child.kill('SIGKILL'));
  const send = (message: SignalMessage): boolean => child.send(message);
  await once(child, 'message');
  const pausedAt = performance.now();
  send({ pauseMs: 300 });
  send({ signal: 'SIGUSR2' });
  expect((await once(child, 'message'))[0]).toBe('SIGUSR2');
  expect(performance.now() - pausedAt).toBeGreaterThan(250);
  send({ signal: 'SIGTERM' });
  expect(await once(child, 'exit')).toEqual([1, null]);
});
