/** The exchange of a database for its spare one: after any interruption, the new state is whole. */
import type * as fs from 'node:fs/promises';
import { cp, readdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, onTestFinished, test, vi } from 'vitest';
import { EMPTY_CONFIGURATION } from '../../../src/raft/configuration.ts';
import { openLevelStore } from '../../../src/storage/leveldb/level-store.ts';
import { testDirectory } from '../../support/temporary-directory.ts';
import { applyTo, bytes, commit, entries, text } from '../harness.ts';

/** `beforeStep` is called before each change of a directory. */
const hook = vi.hoisted(() => ({ beforeStep: null as ((path: string) => Promise<void>) | null, freeBytes: 2 ** 40 }));

vi.mock('node:fs/promises', async (original) => {
  const actual = await original<typeof fs>();
  const observed =
    <A extends unknown[]>(step: (path: string, ...rest: A) => Promise<void>) =>
    async (path: string, ...rest: A): Promise<void> => {
      await hook.beforeStep?.(path);
      await step(path, ...rest);
    };
  const statfs = () => Promise.resolve({ bavail: hook.freeBytes, blocks: 2 ** 40, bsize: 1 });
  return { ...actual, statfs, rename: observed(actual.rename), rm: observed(actual.rm), rmdir: observed(actual.rmdir) };
});

/** The large value is in a value file. */
const recordsOf = (age: string): [string, string][] => [
  [`large ${age}`, age.repeat(3000)],
  ['small', age],
];

async function contentOf(directory: string): Promise<object> {
  const store = await openLevelStore({ directory });
  try {
    const { log, state } = store;
    const records: (string | undefined)[][] = [];
    await state.scan(({ key, value }) => records.push([text(key), text(value)]));
    const others = (await readdir(join(directory, 'db'))).filter((name) => /^(?:repair-|notes)/u.test(name));
    return { records, index: state.flushed.index, lastIndex: log.lastIndex(), others };
  } finally {
    await store.close();
  }
}

test.each(['receiveRepair', 'receiveFirst'] as const)(
  '%s: a crash before any step of the exchange leaves the new state, the log and foreign files',
  async (receive) => {
    const root = testDirectory();
    onTestFinished(() => {
      hook.beforeStep = null;
    });
    const directory = join(root, 'n1');
    const store = await openLevelStore({ directory });
    store.log.append(entries(1, 9, 1));
    if (receive === 'receiveRepair') {
      for (const [key, value] of recordsOf('old')) store.state.put(bytes(key), bytes(value));
      applyTo(store, 4, 1);
    }
    await commit(store);
    await writeFile(join(directory, 'db', 'notes'), 'of the operator');
    const receiver = await store.state[receive]({ source: '2:1', index: 7, term: 1 });
    await receiver.write(recordsOf('new').map(([key, value]) => ({ key: bytes(key), value: bytes(value) })));
    await receiver.finish();

    // A copy of the directory is what a killed process leaves behind.
    const crashes: string[] = [];
    hook.beforeStep = async (path) => {
      if (!path.startsWith(join(directory, 'db'))) return;
      crashes.push(join(root, `crash-${crashes.length}`));
      await cp(directory, crashes.at(-1)!, { recursive: true });
    };
    receiver.stageInstall({ index: 7, term: 1, configuration: EMPTY_CONFIGURATION });
    store.log.setHardState({ term: 1, vote: null, commit: 7 });
    await commit(store);
    await store.state.scan(() => undefined);
    hook.beforeStep = null;
    await store.close();

    // CURRENT, manifest, write-ahead file and value file of both, and two steps of the folder.
    expect(crashes.length).toBeGreaterThanOrEqual(10);
    const whole = { records: recordsOf('new'), index: 7, lastIndex: 9, others: ['notes'] };
    for (const crash of [...crashes, directory]) {
      // The second start finds what the first one has completed.
      expect([crash, await contentOf(crash), await contentOf(crash)]).toEqual([crash, whole, whole]);
    }
  },
);

test('a repair begins only if the disk has room for a whole copy, beside the reserve of the log', async () => {
  const directory = join(testDirectory(), 'n1');
  const store = await openLevelStore({ directory });
  onTestFinished(() => store.close());
  store.log.append(entries(1, 1, 1));
  for (let at = 0; at < 4; at++) store.state.put(bytes(`file ${at}`), new Uint8Array(2 ** 20));
  applyTo(store, 1, 1);
  await commit(store);
  const id = { source: '2:1', index: 7, term: 1 };
  hook.freeBytes = (48 + 3) * 2 ** 20;
  await expect(store.state.receiveRepair(id)).rejects.toThrow('make room for a second copy');
  expect((await readdir(join(directory, 'db'))).join()).not.toContain('repair-');
  hook.freeBytes = 2 ** 40;
  expect((await store.state.receiveRepair(id)).after).toBeNull();
});
