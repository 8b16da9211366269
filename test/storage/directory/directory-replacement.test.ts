/** Replacing the content of a data directory: at any interruption it is as before, or as after. */
import { cp, mkdir, readFile, readdir, rename, rm, stat, writeFile } from 'node:fs/promises';
import { join, relative } from 'node:path';
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { readMarker } from '../../../src/storage/directory/directory-marker.ts';
import { DirectoryReplacement } from '../../../src/storage/directory/directory-replacement.ts';
import { openLevelStore } from '../../../src/storage/leveldb/level-store.ts';
import type { Store } from '../../../src/storage/types.ts';
import { needs } from '../../support/needs.ts';
import { testDirectory } from '../../support/temporary-directory.ts';

let root: string;
let directory: string;
beforeEach(() => {
  root = testDirectory();
  directory = join(root, 'n1');
});

async function using<T>(path: string, action: (store: Store) => T): Promise<T> {
  const store = await openLevelStore({ directory: path });
  try {
    const result = action(store);
    await new Promise<void>((resolve, reject) => {
      store.commit(true, (error) => (error === null ? resolve() : reject(error)));
    });
    return result;
  } finally {
    await store.close();
  }
}

const write = (path: string, value: string): Promise<void> => using(path, ({ node }) => node.set('value', value));
const read = (path: string): Promise<unknown> => using(path, ({ node }) => node.get('value'));

describe('an empty directory', () => {
  test('is created, private, and gets the new content', async () => {
    const replacement = await DirectoryReplacement.ofEmpty(join(directory, 'deep'));
    await write(replacement.newPath, 'new');
    await replacement.commit(null);
    await replacement.finish();
    await replacement.close();
    expect(await read(join(directory, 'deep'))).toBe('new');
    if (process.platform !== 'win32') expect((await stat(join(directory, 'deep'))).mode & 0o777).toBe(0o700);
    expect(await readdir(join(directory, 'deep'))).toEqual(['db', 'kvorum.json', 'log']);
  });

  test('with anything in it is refused, and stays as it is', async () => {
    await mkdir(directory);
    await writeFile(join(directory, 'notes.txt'), 'mine');
    await expect(DirectoryReplacement.ofEmpty(directory)).rejects.toMatchObject({
      code: 'ERR_DATA_DIR_FOREIGN',
      message: expect.stringContaining('notes.txt'),
    });
    expect(await readdir(directory)).toEqual(['notes.txt']);
    await rm(join(directory, 'notes.txt'));
    await write(directory, 'old');
    await expect(DirectoryReplacement.ofEmpty(directory)).rejects.toMatchObject({ code: 'ERR_DATA_DIR_FOREIGN' });
    expect(await read(directory)).toBe('old');
  });

  test('a folder of the user is never deleted, whatever its name', async () => {
    await mkdir(join(directory, 'unfinished'), { recursive: true });
    await writeFile(join(directory, 'unfinished', 'novel.txt'), 'mine');
    await expect(DirectoryReplacement.ofEmpty(directory)).rejects.toMatchObject({ code: 'ERR_DATA_DIR_FOREIGN' });
    expect(await readdir(join(directory, 'unfinished'))).toEqual(['novel.txt']);
  });

  test('after an interruption, no node starts on it, and the next attempt begins anew', async () => {
    const first = await DirectoryReplacement.ofEmpty(directory);
    await write(first.newPath, 'half');
    await expect(DirectoryReplacement.ofEmpty(directory)).rejects.toMatchObject({ code: 'ERR_DATA_DIR_IN_USE' });
    // A copy is as the directory after a kill.
    const killed = join(root, 'killed');
    await cp(directory, killed, { recursive: true });
    await first.close();
    expect(await readdir(directory)).toEqual([]);
    await expect(openLevelStore({ directory: killed })).rejects.toMatchObject({ code: 'ERR_DATA_DIR_FOREIGN' });
    const second = await DirectoryReplacement.ofEmpty(killed);
    expect(await read(second.newPath)).toBeUndefined();
    await second.close();
  });

  // Windows cannot lock a directory, so content without a record of its owner stays there.
  test('may have the rest of a replacement whose deletion was interrupted', needs('posix'), async () => {
    await mkdir(join(directory, 'unfinished', '0123456789abcdef', 'db'), { recursive: true });
    const replacement = await DirectoryReplacement.ofEmpty(directory);
    expect(await readdir(directory)).toEqual([]);
    await replacement.close();
  });

  test('that gets data of a node meanwhile keeps it', async () => {
    const replacement = await DirectoryReplacement.ofEmpty(directory);
    // The node finds the directory empty.
    await write(directory, 'of the node');
    await write(replacement.newPath, 'restored');
    await expect(replacement.commit(null)).rejects.toMatchObject({ code: 'ERR_DATA_DIR_FOREIGN' });
    await replacement.close();
    expect(await read(directory)).toBe('of the node');
    expect(await readdir(directory)).not.toContain('unfinished');
  });

  test('may have files of an interrupted replacement by an earlier version', needs('posix'), async () => {
    await write(join(directory, 'unfinished'), 'half');
    const replacement = await DirectoryReplacement.ofEmpty(directory);
    expect(await readdir(directory)).toEqual([]);
    await replacement.close();
  });
});

/** Each import of the module stands for a process, since only the lock of the system is shared. */
describe('two processes without the program flock', () => {
  let other: typeof DirectoryReplacement;
  beforeEach(async () => {
    vi.stubEnv('PATH', '');
    vi.resetModules();
    other = (await import('../../../src/storage/directory/directory-replacement.ts')).DirectoryReplacement;
  });
  afterEach(() => void vi.unstubAllEnvs());

  test('a second restore that fails leaves the first one alone', async () => {
    const first = await DirectoryReplacement.ofEmpty(directory);
    await write(first.newPath, 'first');
    const second = await other.ofEmpty(directory);
    await write(second.newPath, 'second');
    await second.close();
    await first.commit(null);
    await first.finish();
    await first.close();
    expect(await read(directory)).toBe('first');
    expect(await readdir(directory)).toEqual(['db', 'kvorum.json', 'log']);
  });

  test('if both restore, the first one to commit succeeds, and the other one fails', async () => {
    const first = await DirectoryReplacement.ofEmpty(directory);
    await write(first.newPath, 'first');
    const second = await other.ofEmpty(directory);
    await write(second.newPath, 'second');
    await second.commit(null);
    await expect(first.commit(null)).rejects.toMatchObject({ code: 'ERR_DATA_DIR_FOREIGN' });
    await second.finish();
    await expect(first.commit(null)).rejects.toMatchObject({ code: 'ERR_DATA_DIR_IN_USE' });
    await first.close();
    await second.close();
    expect(await read(directory)).toBe('second');
  });
});

test('without the program flock, a restore deletes the content of killed ones only', async () => {
  vi.stubEnv('PATH', '');
  try {
    const killed = await DirectoryReplacement.ofEmpty(directory);
    const store = await openLevelStore({ directory: killed.newPath });
    const record = JSON.parse(await readFile(join(killed.newPath, 'kvorum.pid'), 'utf8')) as object;
    await store.close();
    vi.resetModules();
    const { DirectoryReplacement: Other } = await import('../../../src/storage/directory/directory-replacement.ts');
    const begin = async (): Promise<readonly string[]> => {
      const replacement = await Other.ofEmpty(directory);
      const names = await readdir(directory);
      await replacement.close();
      return names;
    };
    await writeFile(join(killed.newPath, 'kvorum.pid'), JSON.stringify(record));
    expect(await begin()).toEqual(['unfinished']);
    expect(await readdir(killed.newPath)).toEqual(['db', 'kvorum.json', 'kvorum.pid', 'log']);
    // No process has this pid.
    await writeFile(join(killed.newPath, 'kvorum.pid'), JSON.stringify({ ...record, pid: 2 ** 30 }));
    await begin();
    expect(await readdir(directory)).toEqual([]);
    await killed.close();
  } finally {
    vi.unstubAllEnvs();
  }
});

describe('a directory with data', () => {
  test('keeps the old content, as a whole data directory', async () => {
    await write(directory, 'old');
    const replacement = await DirectoryReplacement.ofData(directory);
    await write(replacement.newPath, 'new');
    expect(await read(directory)).toBe('old');
    await replacement.commit('before');
    await replacement.finish();
    await replacement.close();
    expect(await read(directory)).toBe('new');
    expect(await read(join(directory, 'before'))).toBe('old');
  });

  test('keeps older content beside it, if the folder is in use', async () => {
    await write(directory, 'oldest');
    for (const value of ['old', 'new']) {
      const replacement = await DirectoryReplacement.ofData(directory);
      await write(replacement.newPath, value);
      await replacement.commit('before');
      // A node that starts meanwhile touches neither content.
      await expect(openLevelStore({ directory })).rejects.toMatchObject({ code: 'ERR_DATA_DIR_IN_USE' });
      await replacement.finish();
      await replacement.close();
    }
    expect(await read(directory)).toBe('new');
    expect([await read(join(directory, 'before')), await read(join(directory, 'before-2'))]).toEqual(['oldest', 'old']);
  });

  test.each([0, 1, 2, 3, 4, 5])('is finished by the next start if it was interrupted after move %i', async (moves) => {
    await write(directory, 'old');
    const replacement = await DirectoryReplacement.ofData(directory);
    await write(replacement.newPath, 'new');
    await replacement.commit('before');
    const killed = join(root, 'killed');
    await cp(directory, killed, { recursive: true });
    await replacement.finish();
    await replacement.close();
    const content = join(killed, relative(directory, replacement.newPath));
    const steps: (() => Promise<void>)[] = [
      () => rename(join(killed, 'db'), join(killed, 'before', 'db')),
      () => rename(join(content, 'db'), join(killed, 'db')),
      () => rename(join(killed, 'log'), join(killed, 'before', 'log')),
      () => rename(join(content, 'log'), join(killed, 'log')),
      () => rm(join(killed, 'unfinished'), { recursive: true }),
    ];
    for (const step of steps.slice(0, moves)) await step();
    expect(await read(killed)).toBe('new');
    expect(await read(join(killed, 'before'))).toBe('old');
    expect(await readdir(killed)).not.toContain('unfinished');
  });

  test('keeps the format of an earlier release that has begun it, so that this release can return', async () => {
    await write(directory, 'old');
    const replacement = await DirectoryReplacement.ofData(directory);
    await write(replacement.newPath, 'new');
    await replacement.commit('before');
    await replacement.close();
    const marker = join(directory, 'kvorum.json');
    await writeFile(marker, (await readFile(marker, 'utf8')).replace(/"format":\d+/, '"format":3'));

    expect(await read(directory)).toBe('new');
    expect(JSON.parse(await readFile(marker, 'utf8'))).toMatchObject({ format: 3, state: 'ready' });
  });

  test('starts without the old content if the deletion of the other files was interrupted', async () => {
    await write(directory, 'old');
    const killed = join(root, 'killed');
    let isMoved = false;
    vi.resetModules();
    const remove: typeof rm = async (path, options) => {
      if (isMoved && path === join(directory, 'unfinished')) await cp(directory, killed, { recursive: true });
      await rm(path, options);
    };
    vi.doMock('node:fs/promises', async (original) => ({ ...(await original<object>()), rm: remove }));
    const module = await import('../../../src/storage/directory/directory-replacement.ts');
    vi.doUnmock('node:fs/promises');
    const replacement = await module.DirectoryReplacement.ofData(directory);
    await write(replacement.newPath, 'new');
    await replacement.commit('before');
    isMoved = true;
    await replacement.finish();
    await replacement.close();
    await rm(join(killed, 'before'), { recursive: true });
    expect(await read(killed)).toBe('new');
    expect(await readdir(killed)).toContain('unfinished');
    const next = await DirectoryReplacement.ofData(killed);
    expect(await readdir(killed)).not.toContain('unfinished');
    await next.close();
  });

  test('syncs the folder of the new content before the marker names it', async () => {
    await write(directory, 'old');
    const synced: unknown[] = [];
    vi.resetModules();
    const syncDirectory = async (path: string): Promise<void> => {
      synced.push([relative(directory, path), (await readMarker(directory)).state]);
    };
    vi.doMock('../../../src/storage/directory/directory-marker.ts', async (original) => {
      return { ...(await original<object>()), syncDirectory };
    });
    const module = await import('../../../src/storage/directory/directory-replacement.ts');
    vi.doUnmock('../../../src/storage/directory/directory-marker.ts');
    const replacement = await module.DirectoryReplacement.ofData(directory);
    await write(replacement.newPath, 'new');
    await replacement.commit('before');
    expect(synced).toEqual([
      ['unfinished', 'ready'],
      ['', 'ready'],
    ]);
    await replacement.close();
  });

  test('stays as it is if the new content is missing', async () => {
    await write(directory, 'old');
    const replacement = await DirectoryReplacement.ofData(directory);
    await write(replacement.newPath, 'new');
    await rm(join(replacement.newPath, 'log'), { recursive: true });
    await expect(replacement.commit('before')).rejects.toMatchObject({ code: 'ERR_DATA_DIR_IN_USE' });
    await replacement.close();
    expect(await read(directory)).toBe('old');
    expect(await readdir(directory)).toEqual(['db', 'kvorum.json', 'log']);
  });

  test('does not start without the new content after the decision for it', async () => {
    await write(directory, 'old');
    const replacement = await DirectoryReplacement.ofData(directory);
    await write(replacement.newPath, 'new');
    await replacement.commit('before');
    await replacement.close();
    await rm(replacement.newPath, { recursive: true });
    await expect(openLevelStore({ directory })).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
  });

  test('is refused if there is none', async () => {
    await expect(DirectoryReplacement.ofData(directory)).rejects.toMatchObject({ code: 'ERR_CONFIG' });
  });
});
