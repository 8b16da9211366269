import { execFile, spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { EMPTY_CONFIGURATION } from '../../src/raft/configuration.ts';
import { openLevelStore } from '../../src/storage/leveldb/level-store.ts';
import { needs } from '../support/needs.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { commit } from './harness.ts';

// Starts processes, which takes seconds on a busy machine.
vi.setConfig({ testTimeout: 40_000 });

const run = promisify(execFile);
const here = dirname(fileURLToPath(import.meta.url));

async function mountSmallDisk(): Promise<string> {
  const mountPoint = await mkdtemp(join(tmpdir(), 'kvorum-full-'));
  try {
    await run('mount', ['-t', 'tmpfs', '-o', 'size=4m', 'kvorum', mountPoint]);
    return mountPoint;
  } catch (error) {
    await rm(mountPoint, { recursive: true });
    throw error;
  }
}

async function removeDisk(mountPoint: string): Promise<void> {
  await run('umount', [mountPoint]);
  await rm(mountPoint, { recursive: true });
}

const obstacle = await mountSmallDisk().then(
  async (mountPoint) => await removeDisk(mountPoint).then(() => null),
  (error: Error) => `a small tmpfs cannot be mounted here (${error.message.split('\n')[0]})`,
);

describe('a full disk', needs({ name: 'kernel', obstacle }), () => {
  let mountPoint: string;
  beforeEach(async () => {
    mountPoint = await mountSmallDisk();
  });
  afterEach(async () => await removeDisk(mountPoint));

  it('for a moment: nothing more is accepted, and after a kill everything acknowledged is there', async () => {
    const ballast = join(mountPoint, 'ballast');
    await writeFile(ballast, Buffer.alloc(2_600_000));
    const directory = join(mountPoint, 'data');
    const child = spawn(process.execPath, [join(here, 'writer.ts'), directory, 'large'], {
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    let acknowledged = 0;
    let poisoned = false;
    let refused = 0;
    try {
      for await (const line of createInterface({ input: child.stdout })) {
        if (line === 'poisoned ERR_STORE_POISONED') {
          poisoned = true;
          await rm(ballast); // There is free space again.
        } else if (line === 'refused') {
          if (++refused === 5) break;
        } else {
          expect(poisoned, `'${line}' after the store was poisoned`).toBe(false);
          acknowledged = Number(line);
        }
      }
    } finally {
      child.kill('SIGKILL');
      await once(child, 'exit');
    }
    expect(acknowledged).toBeGreaterThan(10);
    expect(refused).toBe(5);
    const store = await openLevelStore({ directory });
    const { log } = store;
    expect(log.lastIndex()).toBeGreaterThanOrEqual(acknowledged);
    expect(log.entries(1, log.lastIndex() + 1, Infinity)).toHaveLength(log.lastIndex());
    await store.close();
  });

  it('without room for a table: a scan of the state does not flush, so writes go on', async () => {
    const store = await openLevelStore({ directory: join(mountPoint, 'data') });
    try {
      const { state } = store;
      const receiver = await state.receiveSnapshot({ source: '2:1', index: 9, term: 2 });
      await receiver.write(
        Array.from({ length: 1250 }, (_, at) => ({ key: Uint8Array.of(at >> 8, at), value: randomBytes(2000) })),
      );
      receiver.stageInstall({ index: 9, term: 2, configuration: EMPTY_CONFIGURATION });
      store.log.reset(9, 2);
      await commit(store);
      let count = 0;
      await state.scan(() => count++);
      expect(count).toBe(1250);
      const next = await state.receiveSnapshot({ source: '2:1', index: 12, term: 2 });
      await next.write([{ key: Uint8Array.of(1), value: Uint8Array.of(1) }]);
    } finally {
      await store.close();
    }
  });

  it('without room for the last table of a first snapshot: the error names the cause', async () => {
    const store = await openLevelStore({ directory: join(mountPoint, 'data') });
    try {
      const receiver = await store.state.receiveFirst({ source: 'backup', index: 9, term: 2 });
      // The records fit once, in the write-ahead file.
      await receiver.write(
        Array.from({ length: 1250 }, (_, at) => ({ key: Uint8Array.of(at >> 8, at), value: randomBytes(2000) })),
      );
      await expect(receiver.finish()).rejects.toThrow('No space left on device');
    } finally {
      await store.close();
    }
  });
});

describe('a killed process', () => {
  it('loses nothing that it acknowledged, however often', async () => {
    const directory = testDirectory();
    let acknowledged = 0;
    for (let round = 0; round < 5; round++) {
      const child = spawn(process.execPath, [join(here, 'writer.ts'), directory, 'small'], {
        stdio: ['ignore', 'pipe', 'inherit'],
      });
      const until = acknowledged + 100 + 37 * round;
      for await (const line of createInterface({ input: child.stdout })) {
        acknowledged = Number(line);
        if (acknowledged === until) child.kill('SIGKILL');
      }
      expect(acknowledged).toBeGreaterThanOrEqual(until);
      const store = await openLevelStore({ directory });
      const { log } = store;
      expect(log.lastIndex()).toBeGreaterThanOrEqual(acknowledged);
      expect(log.entries(1, log.lastIndex() + 1, Infinity)).toHaveLength(log.lastIndex());
      acknowledged = log.lastIndex();
      await store.close();
    }
  });
});
