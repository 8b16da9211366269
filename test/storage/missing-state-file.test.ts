/** A file of the state that is deleted under a running store is damage, not a disk failure. */
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { openLevelStore } from '../../src/storage/leveldb/level-store.ts';
import { needs } from '../support/needs.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { applyTo, bytes, commit, entries } from './harness.ts';

// Windows removes no file that is open.
test('a write that finds its directory gone ends the state, and the log goes on', needs('posix'), async () => {
  const directory = testDirectory();
  const store = await openLevelStore({ directory, outlivesState: true });
  onTestFinished(() => store.close());
  store.log.append(entries(1, 2, 1));
  await commit(store);
  await rm(join(directory, 'db'), { recursive: true });

  store.state.put(bytes('key'), bytes('large'.repeat(1000)));
  applyTo(store, 2, 1);
  await expect(commit(store)).rejects.toThrow('ENOENT');
  expect(store.state.failure).toMatchObject({ code: 'ERR_CORRUPT' });
  store.log.append(entries(3, 3, 1));
  expect(await new Promise((resolve) => store.commit(true, resolve))).toBeNull();
  expect(store.log.lastIndex()).toBe(3);
});
