/** The log files: torn writes, damage, and files that are not needed any more. */
import { describe, expect, test } from 'vitest';
import { openLogEngine } from '../../../src/storage/log-files/log-scan.ts';
import { MemoryLogFiles } from '../../../src/storage/log-files/memory-log-files.ts';
import type { LogWrite } from '../../../src/storage/log-files/memory-log-files.ts';
import { openStore } from '../../../src/storage/store.ts';
import type { EngineStore } from '../../../src/storage/store.ts';
import { MemoryDisk, openMemoryStore, sparesOf } from '../../../src/storage/memory/memory-store.ts';
import type { LogFileName } from '../../../src/storage/log-files/log-files.ts';
import { seededRandom } from '../../support/random.ts';
import { applyTo, commit, entries, entry, text } from '../harness.ts';

function land(write: LogWrite): void {
  queueMicrotask(() => {
    write.apply();
    write.callback(null);
  });
}

interface Opened {
  readonly store: EngineStore;
  readonly messages: readonly string[];
}

/** Opens a store whose log is in these files. */
async function open(files: MemoryLogFiles, seed = 1, state = new MemoryDisk()): Promise<Opened> {
  const random = seededRandom(seed);
  const messages: string[] = [];
  const log = await openLogEngine(
    {
      files,
      random: () => Math.floor(random() * 2 ** 32),
      schedule: queueMicrotask,
      now: () => 0,
      fileBytes: 20_000,
      growBytes: 4096,
    },
    (message) => messages.push(message),
  );
  return { store: await openStore({ format: 3, log, state: state.engine(), spares: sparesOf(state) }), messages };
}

/** Files after `count` batches of an entry each. The last one, `write`, has not landed. */
async function interrupted(count: number, bytes: number): Promise<{ files: MemoryLogFiles; write: LogWrite }> {
  let inFlight: LogWrite | null = null;
  let isLast = false;
  const files = new MemoryLogFiles((write) => {
    if (isLast) inFlight = write;
    else land(write);
  });
  const { store } = await open(files);
  const random = seededRandom(bytes);
  const add = (index: number): void => {
    const data = Buffer.from(Array.from({ length: bytes }, () => random() * 256));
    store.log.append([entry(index, 1, data)]);
  };
  for (let i = 1; i < count; i++) {
    add(i);
    await commit(store);
  }
  isLast = true;
  add(count);
  store.commit(true, () => undefined);
  // A new file begins a little later.
  await new Promise((resolve) => setImmediate(resolve));
  return { files, write: inFlight as unknown as LogWrite };
}

async function lastIndex(files: MemoryLogFiles, expected: readonly number[]): Promise<void> {
  const { store } = await open(files.copy(land), 2);
  const { log } = store;
  expect(expected).toContain(log.lastIndex());
  expect(log.entries(1, log.lastIndex() + 1, Infinity)).toHaveLength(log.lastIndex());
  const next = log.lastIndex() + 1;
  log.append([entry(next, 2)]);
  await commit(store);
  await store.close();
}

describe('a write that a power failure has torn', () => {
  test.each([
    ['within a file', 6, 3000],
    ['at the beginning of a file', 8, 3000],
    ['of a small batch', 3, 10],
  ])('%s is there as a whole or cut off, and the log continues', async (_where, count, bytes) => {
    const random = seededRandom(count);
    for (let attempt = 0; attempt < 60; attempt++) {
      const { files, write } = await interrupted(count, bytes);
      const part = random();
      write.apply(() => random() < part);
      await lastIndex(files, [count - 1, count]);
    }
  });

  test('is reported', async () => {
    const { files, write } = await interrupted(6, 3000);
    write.apply((sector) => sector % 2 === 0);
    const { messages } = await open(files.copy(land));
    expect(messages).toHaveLength(1);
    expect(messages[0]).toMatch(
      /^00000001-[\da-f]{8}\.log: the last write was torn at offset \d+ .*never acknowledged$/u,
    );
  });
});

test('a write whose sync has failed is on disk after the next start, if that finds it', async () => {
  const disk = new MemoryDisk({ hasLogFiles: true });
  let store = await openMemoryStore({ disk });
  store.log.append([entry(1, 1)]);
  await commit(store);
  disk.failNextWrite(new Error('EIO'), { landed: true });
  store.log.append([entry(2, 1)]);
  await expect(commit(store)).rejects.toMatchObject({ code: 'ERR_STORE_POISONED' });
  for (const crash of [{ keepUnsynced: Infinity }, {}, {}]) {
    store = await store.crash(crash);
    expect(store.log.lastIndex()).toBe(2);
  }
});

describe('damage', () => {
  test('of any bit before the last write is refused', async () => {
    const { files, write } = await interrupted(9, 3000);
    write.apply();
    const random = seededRandom(9);
    for (let attempt = 0; attempt < 300; attempt++) {
      const copy = files.copy(land);
      expect(copy.damage((below) => Math.floor(random() * below))).toBe(true);
      await expect(open(copy)).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
    }
  });

  test.each([
    ['missing', (files: MemoryLogFiles, name: LogFileName) => files.remove(name)],
    ['empty', (files: MemoryLogFiles, name: LogFileName) => void files.truncate(name, 0)],
  ])('a file that is %s is refused: the first, the newest, and each between', async (_what, damage) => {
    const { files } = await interrupted(30, 3000);
    const names = await files.list();
    expect(names.length).toBeGreaterThan(4);
    // The last one is for the next batches.
    for (const name of names.slice(0, -1)) {
      const copy = files.copy(land);
      damage(copy, name);
      await expect(open(copy)).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
    }
    const { store } = await open(files.copy(land));
    expect(store.log.lastIndex()).toBe(29);
  });
});

describe('files whose entries are all compacted', () => {
  async function compacted(): Promise<{ files: MemoryLogFiles; before: MemoryLogFiles; state: MemoryDisk }> {
    const files = new MemoryLogFiles(land);
    const state = new MemoryDisk();
    const { store } = await open(files, 1, state);
    store.node.set('name', 'n1');
    for (let i = 1; i <= 30; i++) {
      store.log.append([entry(i, 1, Buffer.alloc(3000, i))]);
      await commit(store);
    }
    applyTo(store, 30, 1);
    await commit(store);
    const before = files.copy(land);
    store.log.compact(25);
    while (store.reclaiming || store.busy) await commit(store, false);
    await commit(store);
    await store.close();
    return { files, before, state };
  }

  test('are deleted, and the others have all that is needed', async () => {
    const { files, before, state } = await compacted();
    expect((await files.list()).length).toBeLessThan((await before.list()).length);
    const { store } = await open(files, 2, state);
    expect(store.node.get('name')).toBe('n1');
    expect(store.log.firstIndex()).toBe(26);
    expect(store.log.entries(26, 31, Infinity)).toHaveLength(5);
  });

  test('may be back after a power failure, in part', async () => {
    const { files, before, state } = await compacted();
    const kept = new Set((await files.list()).map(({ number }) => number));
    const [first, second, third] = (await before.list()).filter(({ number }) => !kept.has(number));
    expect(third).toBeDefined();
    for (const gone of [[], [first], [second], [third], [first, third]]) {
      const copy = files.copy(land);
      copy.restore(before, new Set(gone.map((name) => name!.number)));
      const { store } = await open(copy, 2, state.copy());
      expect(store.log.firstIndex()).toBe(26);
      expect(store.log.entries(26, 31, Infinity)).toHaveLength(5);
      await commit(store);
      store.node.set('name', 'n2');
      await commit(store);
      await store.close();
      expect((await copy.list()).map(({ number }) => number)).toEqual([...kept]);
    }
  });
});

test('files stay few while small records change and few entries are left', async () => {
  const files = new MemoryLogFiles(land);
  const { store } = await open(files);
  store.log.append([entry(1, 1, Buffer.from('kept'))]);
  for (let i = 0; i < 200; i++) {
    store.node.set('members', `${i} ${'x'.repeat(2000)}`);
    await commit(store);
  }
  expect((await files.list()).length).toBeLessThanOrEqual(4);
  await store.close();
  const again = await open(files);
  expect(text(again.store.log.entries(1, 2, Infinity)[0]?.data)).toBe('kept');
  expect(again.store.node.get('members')).toMatch(/^199 /u);
});

test('a batch fails if the new file cannot repeat an old entry', async () => {
  const files = new MemoryLogFiles(land);
  const { store } = await open(files);
  store.log.append([entry(1, 1)]);
  await commit(store);
  files.read = () => {
    throw new Error('EIO');
  };
  const fill = async (): Promise<void> => {
    for (let i = 0; i < 30; i++) {
      store.node.set('members', 'x'.repeat(2000));
      await commit(store);
    }
  };
  await expect(fill()).rejects.toMatchObject({ code: 'ERR_STORE_POISONED' });
});

test('a batch costs one write, of little more than its entries', async () => {
  let writes = 0;
  const files = new MemoryLogFiles((write) => {
    writes++;
    land(write);
  });
  const { store } = await open(files);
  store.log.append(entries(1, 1, 1));
  await commit(store);
  writes = 0;
  const before = store.stats().bytesWritten;
  for (let i = 2; i <= 11; i++) {
    store.log.append([entry(i, 1, Buffer.alloc(300))]);
    await commit(store);
  }
  expect(writes).toBe(10);
  expect(store.stats().bytesWritten - before).toBeLessThan(10 * 450);
});
