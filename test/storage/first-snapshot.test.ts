/** The first snapshot of a member, which arrives in a spare database without a chain. */
import { ClassicLevel } from 'classic-level';
import { cp, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, onTestFinished, test, vi } from 'vitest';
import { compareBytes } from '../../src/base/bytes.ts';
import { EMPTY_CONFIGURATION } from '../../src/raft/configuration.ts';
import { openLevelStore } from '../../src/storage/leveldb/level-store.ts';
import { readLiveFiles } from '../../src/storage/leveldb/leveldb-manifest.ts';
import { MemoryDisk, openMemoryStore } from '../../src/storage/memory/memory-store.ts';
import type { Receiver } from '../../src/storage/snapshot-receiver.ts';
import type { SnapshotReceiver, StateRecord, Store } from '../../src/storage/types.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { applyTo, bytes, commit, entries, text } from './harness.ts';

const ID = { source: '2:1', index: 9, term: 2 };
/** Each record is a batch. Every third one is in a value file. */
const RECORDS: StateRecord[] = Array.from({ length: 8 }, (_, at) => ({
  key: bytes(`key ${at}`),
  value: bytes(`value ${at}`.repeat(at % 3 === 2 ? 1000 : 1)),
}));
const WHOLE = RECORDS.map(({ key, value }) => [text(key), text(value)]);
const SPARE = join('db', 'repair-2');

async function open(directory: string): Promise<Store> {
  const store = await openLevelStore({ directory });
  onTestFinished(() => store.close());
  return store;
}

/** Writes a table, as LevelDB does when its memory is full. */
async function fillMemory(receiver: SnapshotReceiver): Promise<void> {
  expect(await (receiver as Receiver).part.engine.flush!()).toBe(true);
}

async function sendRest(receiver: SnapshotReceiver): Promise<void> {
  const { after } = receiver;
  for (const record of RECORDS)
    if (after === null || compareBytes(record.key, after) > 0) await receiver.write([record]);
  await receiver.finish();
}

function stageInstall(store: Store, receiver: SnapshotReceiver): void {
  receiver.stageInstall({ index: ID.index, term: ID.term, configuration: EMPTY_CONFIGURATION });
  store.log.reset(ID.index, ID.term);
  store.log.setHardState({ term: ID.term, vote: null, commit: ID.index });
}

async function contentOf(store: Store): Promise<unknown[]> {
  const records: unknown[] = [];
  await store.state.scan(({ key, value }) => records.push([text(key), text(value)]));
  return records;
}

/** Receives the rest, and installs it. Returns the key after which the sender has resumed. */
async function complete(store: Store, id = ID): Promise<string | undefined> {
  const receiver = await store.state.receiveFirst(id);
  const after = text(receiver.after ?? undefined);
  await sendRest(receiver);
  stageInstall(store, receiver);
  await commit(store);
  return after;
}

/** Returns a directory with seven records. Those after the tables are in a write-ahead file. */
async function interrupted(lastOfTables = [1, 3]): Promise<string> {
  const directory = join(testDirectory(), 'n1');
  const store = await open(directory);
  const receiver = await store.state.receiveFirst(ID);
  for (const [at, record] of RECORDS.slice(0, 7).entries()) {
    await receiver.write([record]);
    if (lastOfTables.includes(at)) await fillMemory(receiver);
  }
  await store.close();
  return directory;
}

async function fileOfSpare(directory: string, ending: string): Promise<string> {
  const names = await readdir(join(directory, SPARE));
  return join(
    directory,
    SPARE,
    names.toSorted().findLast((name) => name.endsWith(ending))!,
  );
}

async function change(path: string, edit: (file: Buffer) => Buffer): Promise<void> {
  await writeFile(path, edit(await readFile(path)));
}

test('the tables of a first snapshot do not overlap, so LevelDB need not compact them', async () => {
  const directory = testDirectory();
  const receiver = await (await open(directory)).state.receiveFirst(ID);
  for (const record of RECORDS) {
    await receiver.write([record]);
    await fillMemory(receiver);
  }
  // The last table has the copies of the pointers.
  await receiver.finish();
  const { keys } = await readLiveFiles(join(directory, SPARE));
  expect(keys).toHaveLength(RECORDS.length + 1);
  for (let at = 1; at < keys.length; at++)
    expect(compareBytes(keys[at - 1]!.largest, keys[at]!.smallest)).toBeLessThan(0);
});

test('a member that is killed after any batch finds no damage, and resumes after its last table', async () => {
  const root = testDirectory();
  const directory = join(root, 'n1');
  const receiver = await (await open(directory)).state.receiveFirst(ID);
  const resumptions: unknown[] = [];
  const kill = async (): Promise<void> => {
    const copy = join(root, `killed-${resumptions.length}`);
    // Windows cannot copy the lock file of an open database.
    await cp(directory, copy, { recursive: true, filter: (file) => !file.endsWith('LOCK') });
    const store = await open(copy);
    expect(await contentOf(store)).toEqual([]);
    resumptions.push(await complete(store));
    expect(await contentOf(store)).toEqual(WHOLE);
  };
  for (const [at, record] of RECORDS.entries()) {
    await kill();
    await receiver.write([record]);
    if (at === 2 || at === 5) await fillMemory(receiver);
  }
  await receiver.finish();
  await kill();
  expect(resumptions).toEqual([undefined, undefined, undefined, 'key 2', 'key 2', 'key 2', 'key 5', 'key 5', 'key 7']);
});

test.each<[string, (file: Buffer) => Buffer]>([
  ['a torn last batch', (file) => file.subarray(0, -3)],
  ['an empty write-ahead file', (file) => file.subarray(0, 0)],
  ['a damaged batch before an intact one', (file) => file.fill(0xff, 20, 21)],
  ['a lost batch before an intact one', (file) => file.subarray(7 + file.readUInt16LE(4))],
])('%s leaves no gap: the sender repeats all after the last table', async (_what, edit) => {
  const directory = await interrupted();
  await change(await fileOfSpare(directory, '.log'), edit);
  const store = await open(directory);
  expect(await complete(store)).toBe('key 3');
  expect(await contentOf(store)).toEqual(WHOLE);
});

test.each(['.ldb', '.val', 'CURRENT'])(
  'a spare database that lost its %s is received from the start',
  async (ending) => {
    const directory = await interrupted();
    await rm(await fileOfSpare(directory, ending));
    const store = await open(directory);
    expect(await complete(store)).toBeUndefined();
    expect(await contentOf(store)).toEqual(WHOLE);
  },
);

test('a spare database with a damaged table is received from the start', async () => {
  const directory = await interrupted([0, 1]);
  await change(await fileOfSpare(directory, '.ldb'), (file) => file.fill(file[30]! ^ 1, 30, 31));
  const store = await open(directory);
  expect(await complete(store)).toBeUndefined();
  expect(await contentOf(store)).toEqual(WHOLE);
});

test('a table that is damaged during the transfer is noticed before its state is used', async () => {
  const directory = await interrupted([0, 1]);
  const table = await fileOfSpare(directory, '.ldb');
  const store = await open(directory);
  await store.state.receiveFirst(ID);
  await change(table, (file) => file.fill(file[30]! ^ 1, 30, 31));
  await expect(complete(store).then(() => contentOf(store))).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
});

test('a snapshot with more large records than one batch has copies of pointers keeps them all', async () => {
  const store = await openMemoryStore({ disk: new MemoryDisk({ hasLogFiles: true }) });
  const receiver = await store.state.receiveFirst(ID);
  const value = new Uint8Array(300);
  await receiver.write(Array.from({ length: 5001 }, (_, at) => ({ key: Uint8Array.of(at >> 8, at), value })));
  await receiver.finish();
  stageInstall(store, receiver);
  await commit(store);
  expect(await contentOf(await store.crash())).toHaveLength(5001);
});

test('another snapshot replaces the interrupted one', async () => {
  const store = await open(await interrupted());
  expect(await complete(store, { ...ID, source: '3:1' })).toBeUndefined();
  expect(await contentOf(store)).toEqual(WHOLE);
});

test('a start deletes the interrupted snapshot of a member that has caught up by the log', async () => {
  const directory = await interrupted();
  const store = await open(directory);
  store.log.append(entries(1, 1, 1));
  applyTo(store, 1, 1);
  await commit(store);
  await store.close();
  await open(directory);
  expect((await readdir(join(directory, 'db'))).join()).not.toContain('repair-');
});

test('a member that receives only large records resumes within 16 MiB of its last one', async () => {
  const directory = join(testDirectory(), 'n1');
  const store = await open(directory);
  const receiver = await store.state.receiveFirst(ID);
  for (let at = 10; at < 30; at++) await receiver.write([{ key: bytes(`key ${at}`), value: new Uint8Array(2 ** 20) }]);
  await store.close();
  expect(text((await (await open(directory)).state.receiveFirst(ID)).after ?? undefined)).toBe('key 25');
});

test('the counters of the store have the first snapshot, and show a flush that hangs', async () => {
  const store = await open(testDirectory());
  const receiver = await store.state.receiveFirst(ID);
  const { promise: hang, resolve } = Promise.withResolvers<void>();
  const { compactRange } = ClassicLevel.prototype;
  const flush = vi.spyOn(ClassicLevel.prototype, 'compactRange').mockImplementationOnce(function (
    this: unknown,
    ...args
  ) {
    return hang.then(() => Reflect.apply(compactRange, this, args));
  });
  const sent = sendRest(receiver);
  await vi.waitUntil(() => flush.mock.calls.length > 0, 60_000);
  const during = store.stats();
  resolve();
  await sent;
  expect(during.pendingWriteMs).toBeGreaterThan(0);
  expect(during.bytesWritten).toBeGreaterThan(14_000);
  stageInstall(store, receiver);
  await commit(store);
  expect(await contentOf(store)).toEqual(WHOLE);
  expect(store.stats().bytesWritten).toBeGreaterThanOrEqual(during.bytesWritten);
});

test('a snapshot whose last table cannot be written is not installed', async () => {
  const store = await open(testDirectory());
  const receiver = await store.state.receiveFirst(ID);
  // LevelDB reports no failure of this call.
  vi.spyOn(ClassicLevel.prototype, 'compactRange').mockResolvedValueOnce();
  await expect(sendRest(receiver)).rejects.toMatchObject({ code: 'ERR_OVERLOADED' });
  expect(() => stageInstall(store, receiver)).toThrow('not flushed');
});

test('a state that is written while its first snapshot arrives is not replaced under its readers', async () => {
  const disk = new MemoryDisk({ hasLogFiles: true });
  const store = await openMemoryStore({ disk });
  const receiver = await store.state.receiveFirst(ID);
  await receiver.write(RECORDS);
  store.log.append(entries(1, 1, 1));
  applyTo(store, 1, 1);
  await commit(store);
  await expect(receiver.finish()).rejects.toMatchObject({ code: 'ERR_OVERLOADED' });
  receiver.discard();
  await sendRest(await store.state.receiveFirst(ID));
  expect(disk.spare).toBeNull();
});

test('a spare database that cannot be deleted is not taken for a later snapshot', async () => {
  const disk = new MemoryDisk({ hasLogFiles: true });
  let store = await openMemoryStore({ disk });
  await (await store.state.receiveFirst(ID)).write(RECORDS.slice(0, 1));
  store = await store.crash();
  vi.spyOn(store.disk, 'removeSpare').mockImplementation(() => {
    throw new Error('EBUSY');
  });
  const receiver = await store.state.receiveSnapshot(ID);
  await sendRest(receiver);
  stageInstall(store, receiver);
  await commit(store);
  expect(await contentOf(await store.crash())).toEqual(WHOLE);
});

test.each([0, 1, 2])('a power failure after %i writes of the installation loses no record', async (writes) => {
  const disk = new MemoryDisk({ hasLogFiles: true });
  let store = await openMemoryStore({ disk });
  const receiver = await store.state.receiveFirst(ID);
  await sendRest(receiver);
  disk.hold();
  stageInstall(store, receiver);
  store.commit(true, () => undefined);
  for (let write = 0; write < writes; write++) {
    // The switch is staged when the spare database is in its place.
    if (write === 1) await contentOf(store);
    expect(disk.releaseOne()).toBe(true);
  }
  store = await store.crash();
  if (writes === 0) expect(await complete(store)).toBe('key 7');
  expect(await contentOf(store)).toEqual(WHOLE);
  expect(store.state.flushed.index).toBe(ID.index);
});
