/** Log writes in a process whose application keeps the thread pool of libuv busy. */
import { spawnSync } from 'node:child_process';
import { once } from 'node:events';
import fs from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { beforeEach, expect, test } from 'vitest';
import { DiskLogFiles } from '../../src/storage/log-files/disk-log-files.ts';
import { WriteThread } from '../../src/storage/log-files/write-thread.ts';
import { needs } from '../support/needs.ts';
import { testDirectory } from '../support/temporary-directory.ts';

const THREADS = Number(process.env['UV_THREADPOOL_SIZE'] ?? 4);
const FILE = { number: 1, mark: 7 };

let directory: string;

beforeEach(() => {
  directory = testDirectory();
});

/**
 * Occupies all threads of the pool without any work: opening a FIFO waits for a writer. Returns the
 * function that frees them.
 */
function occupyPool(name: string): () => Promise<void> {
  const path = join(directory, name);
  expect(spawnSync('mkfifo', [path]).status).toBe(0);
  const opened = Array.from({ length: THREADS }, () => {
    return new Promise<void>((resolve) => {
      fs.open(path, 'r', (_, descriptor) => {
        fs.closeSync(descriptor);
        resolve();
      });
    });
  });
  return async () => {
    const writer = fs.openSync(path, 'r+');
    await Promise.all(opened);
    fs.closeSync(writer);
  };
}

function write(files: DiskLogFiles, at: number, text: string): Promise<Error | null> {
  return new Promise((resolve) => files.write(FILE, at, [Buffer.from(text), Buffer.from('.')], resolve));
}

test('after one slow write, writes do not wait for the thread pool any more', needs('posix'), async () => {
  const files = new DiskLogFiles(join(directory, 'log'));
  await files.list();
  await files.create(FILE);
  expect(await write(files, 0, 'first')).toBeNull();

  const release = occupyPool('before');
  const thread = once(process, 'worker').then(() => 'a thread for writes');
  const slow = write(files, 6, 'slow');
  expect(await Promise.race([slow, thread])).toBe('a thread for writes');
  await release();
  expect(await slow).toBeNull();

  const releaseAgain = occupyPool('after');
  expect(await write(files, 11, 'quick')).toBeNull();
  expect(fs.readFileSync(join(directory, 'log', '00000001-00000007.log'), 'utf8')).toBe('first.slow.quick.');
  await releaseAgain();
  await files.close();
});

test('short bursts of work in the pool are noticed, although quick writes lie between', needs('posix'), async () => {
  const files = new DiskLogFiles(join(directory, 'log'));
  await files.list();
  await files.create(FILE);
  const seen = { hasThread: false };
  process.once('worker', () => (seen.hasThread = true));
  for (let burst = 0; burst < 20 && !seen.hasThread; burst++) {
    expect(await write(files, 0, 'quick')).toBeNull();
    const release = occupyPool(`burst-${burst}`);
    const slow = write(files, 0, 'slow');
    await sleep(350);
    await release();
    expect(await slow).toBeNull();
  }
  await files.close();
  expect(seen.hasThread).toBe(true);
});

test('the thread reports errors of the disk with their codes, and its own end', async () => {
  const thread = new WriteThread();
  const readOnly = fs.openSync(import.meta.filename, 'r');
  const attempt = (): Promise<Error | null> =>
    new Promise((resolve) =>
      thread.write({ descriptor: readOnly, position: 0, sync: false }, [Buffer.from('x')], resolve),
    );
  expect(await attempt()).toMatchObject({ code: 'EBADF' });
  expect(thread.hasEnded).toBe(false);
  await thread.close();
  expect(await attempt()).toMatchObject({ message: 'the thread that writes the log has ended' });
  expect(thread.hasEnded).toBe(true);
  fs.closeSync(readOnly);
});

test('the thread keeps no batches that it has written', async () => {
  const thread = new WriteThread();
  const descriptor = fs.openSync(join(directory, 'file'), 'w');
  const batch = new Uint8Array(2 ** 20);
  const before = process.memoryUsage().arrayBuffers;
  let most = 0;
  for (let count = 0; count < 20; count++) {
    const error = await new Promise((resolve) =>
      thread.write({ descriptor, position: 0, sync: false }, [batch], resolve),
    );
    expect(error).toBeNull();
    most = Math.max(most, process.memoryUsage().arrayBuffers - before);
  }
  await thread.close();
  fs.closeSync(descriptor);
  expect(most).toBeLessThan(2 * batch.length);
});
