import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmod, cp, mkdir, readFile, readdir, rm, stat, symlink, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { ClassicLevel } from 'classic-level';
import { beforeEach, describe, expect, it, vi } from 'vitest';
import { openLevelStore } from '../../src/storage/leveldb/level-store.ts';
import { needs } from '../support/needs.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { IS_THOROUGH } from '../support/seed.ts';
import { commit, makeFirstFormat } from './harness.ts';

// Starts processes, which takes seconds on a busy machine.
vi.setConfig({ testTimeout: 40_000 });

const here = dirname(fileURLToPath(import.meta.url));

/** Result of another process that opens the directory: `opened`, or the code of its error. */
async function openElsewhere(directory: string, command: readonly string[] = []): Promise<string> {
  const program = [...command, process.execPath, join(here, 'opener.ts'), directory];
  const child = spawn(program[0] as string, program.slice(1), { stdio: ['ignore', 'pipe', 'inherit'] });
  let said = '';
  child.stdout.setEncoding('utf8').on('data', (text: string) => (said += text));
  await once(child, 'close');
  return said.trim();
}

describe('data directory', () => {
  let root: string;
  let directory: string;
  beforeEach(() => {
    root = testDirectory();
    directory = join(root, 'a', 'b');
  });
  const make = async (): Promise<void> => {
    const store = await openLevelStore({ directory });
    store.node.set('n', 1);
    await commit(store);
    await store.close();
  };

  it('is made with its parents, and tidy after a close', async () => {
    await make();
    expect((await readdir(directory)).sort()).toEqual(['db', 'kvorum.json', 'log']);
    expect(JSON.parse(await readFile(join(directory, 'kvorum.json'), 'utf8'))).toEqual({
      kvorum: 'data',
      format: 4,
      state: 'ready',
    });
  });

  it('may exist, with nothing but the files of a file system', async () => {
    await mkdir(join(directory, 'lost+found'), { recursive: true });
    await make();
  });

  it('of something else is refused and left alone', async () => {
    await mkdir(directory, { recursive: true });
    await writeFile(join(directory, 'thesis.txt'), 'x');
    await expect(openLevelStore({ directory })).rejects.toMatchObject({
      code: 'ERR_DATA_DIR_FOREIGN',
      message: expect.stringContaining('thesis.txt') as string,
    });
    expect(await readdir(directory)).toEqual(['thesis.txt']);
    await writeFile(join(directory, 'kvorum.json'), 'not ours');
    await expect(openLevelStore({ directory })).rejects.toMatchObject({ code: 'ERR_DATA_DIR_FOREIGN' });
  });

  it.each([
    [5, 'start the newer version'],
    [1, 'before its first release'],
  ])('of data format %i is refused', async (format, why) => {
    await make();
    await writeFile(join(directory, 'kvorum.json'), JSON.stringify({ kvorum: 'data', format, state: 'ready' }));
    await expect(openLevelStore({ directory })).rejects.toMatchObject({
      code: 'ERR_DATA_VERSION',
      message: expect.stringMatching(new RegExp(`format ${format}.*${why}`)) as string,
    });
  });

  it('whose database was deleted is not mistaken for a new one', async () => {
    await make();
    await rm(join(directory, 'db'), { recursive: true });
    await expect(openLevelStore({ directory })).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
  });

  it('whose log was deleted is not mistaken for a new one', async () => {
    await make();
    await rm(join(directory, 'log'), { recursive: true });
    await expect(openLevelStore({ directory })).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
  });

  it('with a missing write-ahead or table file is refused', async () => {
    await makeFirstFormat(directory);
    await make();
    const database = join(directory, 'db');
    const log = (await readdir(database)).find((name) => name.endsWith('.log')) as string;
    const kept = await readFile(join(database, log));
    await rm(join(database, log));
    await expect(openLevelStore({ directory })).rejects.toMatchObject({
      code: 'ERR_CORRUPT',
      message: expect.stringContaining(log) as string,
    });
    await writeFile(join(database, log), kept);
    await make();
    await make(); // By now the first batch is in a table.
    const table = (await readdir(database)).find((name) => name.endsWith('.ldb')) as string;
    await rm(join(database, table));
    await expect(openLevelStore({ directory })).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
  });

  it('that cannot be made or written is a matter of configuration', async () => {
    await writeFile(join(root, 'a'), 'a file');
    await expect(openLevelStore({ directory })).rejects.toMatchObject({ code: 'ERR_CONFIG' });
  });

  it('is in use: by this process, by another, and free again when that was killed', async () => {
    const store = await openLevelStore({ directory });
    await expect(openLevelStore({ directory })).rejects.toMatchObject({
      code: 'ERR_DATA_DIR_IN_USE',
      details: { pid: process.pid },
    });
    await store.close();

    const child = spawn(process.execPath, [join(here, 'writer.ts'), directory, 'small'], {
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    try {
      await once(child.stdout, 'data');
      await expect(openLevelStore({ directory })).rejects.toMatchObject({
        code: 'ERR_DATA_DIR_IN_USE',
        details: { pid: child.pid },
      });
    } finally {
      child.kill('SIGKILL');
      await once(child, 'exit');
    }
    await make();
  });

  const touches: [string, (copy: string) => Promise<unknown>][] = [
    ['its own process has tried to open it again', () => openLevelStore({ directory })],
    ['its own process has copied it', (copy) => cp(directory, copy, { recursive: true })],
    [
      'its own process has tried to open it by a symbolic link',
      async (link) => {
        await symlink(directory, link);
        await openLevelStore({ directory: link });
      },
    ],
  ];
  it.each(touches)('stays in use after %s', async (_what, touch) => {
    const store = await openLevelStore({ directory });
    await touch(join(root, 'other')).catch((error: unknown) => {
      expect(error).toMatchObject({ code: 'ERR_DATA_DIR_IN_USE' });
    });
    expect(await openElsewhere(directory)).toBe('ERR_DATA_DIR_IN_USE');
    await store.close();
    expect(await openElsewhere(directory)).toBe('opened');
  });

  it('stays in use for a container in which its pid is that of another process', needs('linux', 'root'), async () => {
    const inContainer = ['unshare', '--pid', '--fork', '--mount-proc'];
    const store = await openLevelStore({ directory });
    await cp(directory, join(root, 'copy'), { recursive: true });
    expect(await openElsewhere(directory, inContainer)).toBe('ERR_DATA_DIR_IN_USE');
    const record = await readFile(join(directory, 'kvorum.pid'), 'utf8');
    await store.close();
    // The process of the record has ended, and another process has its number.
    await writeFile(join(directory, 'kvorum.pid'), JSON.stringify({ ...JSON.parse(record), pid: 1 }));
    expect(await openElsewhere(directory, inContainer)).toBe('opened');
  });

  it('is in use by a process that has no lock, but a record', async () => {
    const store = await openLevelStore({ directory });
    const { pid, started, inode } = JSON.parse(await readFile(join(directory, 'kvorum.pid'), 'utf8')) as Record<
      string,
      unknown
    >;
    await store.close();
    // Record in the format of the first release.
    const record = join(directory, 'kvorum.pid');
    await writeFile(record, JSON.stringify({ pid, started, inode }));
    await expect(openLevelStore({ directory })).rejects.toMatchObject({
      code: 'ERR_DATA_DIR_IN_USE',
      details: { pid },
    });
    for (const stale of [
      { pid, started: '1', inode },
      { pid, started, inode, boot: 'another' },
      { pid, started, inode, namespace: 'another' },
      { pid, started, inode, locked: true },
      { pid, started, inode: 'of a copy' },
    ]) {
      await writeFile(record, JSON.stringify(stale));
      await make();
    }
  });

  it('a copy by hard links is a directory of its own', async () => {
    const store = await openLevelStore({ directory });
    const copy = join(root, 'copy');
    await once(spawn('cp', ['-al', directory, copy]), 'exit');
    const record = await readFile(join(directory, 'kvorum.pid'), 'utf8');
    await (await openLevelStore({ directory: copy })).close();
    expect(await readFile(join(directory, 'kvorum.pid'), 'utf8')).toBe(record);
    expect(await openElsewhere(directory)).toBe('ERR_DATA_DIR_IN_USE');
    store.node.set('n', 2);
    await commit(store);
    await store.close();
    const again = await openLevelStore({ directory });
    expect(again.node.get('n')).toBe(2);
    await again.close();
  });

  describe('after power loss during the first start', () => {
    const interrupted = async (files: Readonly<Record<string, string>>): Promise<void> => {
      await mkdir(join(directory, 'db'), { recursive: true });
      await writeFile(join(directory, 'kvorum.json'), '{"kvorum":"data","format":3,"state":"new"}');
      for (const [name, text] of Object.entries(files)) await writeFile(join(directory, 'db', name), text);
    };

    it.each([
      ['CURRENT is empty', { CURRENT: '', LOCK: '' }],
      ['the manifest is missing', { CURRENT: 'MANIFEST-000001\n', '000003.log': '' }],
      ['the manifest is empty', { CURRENT: 'MANIFEST-000001\n', 'MANIFEST-000001': '' }],
      ['the marker was being renamed', { '../kvorum.json.17-4711': '{"kvorum"' }],
    ])('starts anew: %s', async (_what, files) => {
      await interrupted(files);
      await make();
      await make();
    });

    it('many first starts at the same moment do not delete the database of one of them', async () => {
      await interrupted({ CURRENT: '' });
      const results = await Promise.allSettled(Array.from({ length: 6 }, () => openLevelStore({ directory })));
      const [opened, ...others] = results.filter((result) => result.status === 'fulfilled').map(({ value }) => value);
      expect(others).toEqual([]);
      opened!.node.set('n', 7);
      await commit(opened!);
      await opened!.close();
      const again = await openLevelStore({ directory });
      expect(again.node.get('n')).toBe(7);
      await again.close();
    });

    it('stored data is kept, with any marker', async () => {
      await make();
      await writeFile(join(directory, 'kvorum.json'), '{"kvorum":"data","format":3,"state":"new"}');
      const store = await openLevelStore({ directory });
      expect(store.node.get('n')).toBe(1);
      await store.close();
      await writeFile(join(directory, 'kvorum.json'), '{"kvorum":"data","format":3,"state":"new"}');
      await rm(join(directory, 'db', 'CURRENT'));
      await expect(openLevelStore({ directory })).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
    });

    it('a database with data is kept, also if the files of the log are missing', async () => {
      await make();
      const database = new ClassicLevel(join(directory, 'db'));
      await database.put('applied', 'state');
      await database.close();
      await writeFile(join(directory, 'kvorum.json'), '{"kvorum":"data","format":3,"state":"new"}');
      await rm(join(directory, 'log'), { recursive: true });
      const files = await readdir(join(directory, 'db'));
      await expect(openLevelStore({ directory })).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
      expect(await readdir(join(directory, 'db'))).toEqual(files);
    });
  });

  describe('of a shared machine', needs('posix'), () => {
    const mode = async (path: string): Promise<number> => (await stat(path)).mode & 0o777;

    it('is closed to other users with any umask, and the directories above it are not', async () => {
      await make();
      expect(await mode(directory)).toBe(0o700);
      expect(await mode(join(directory, 'db'))).toBe(0o700);
      expect(await mode(dirname(directory))).toBe(0o777 & ~process.umask());
    });

    it('is closed at the next start if it was open, with a line in the log', async () => {
      await make();
      await chmod(directory, 0o755);
      await chmod(join(directory, 'db'), 0o750);
      const said: string[] = [];
      await (await openLevelStore({ directory, log: (message) => said.push(message) })).close();
      expect(said).toEqual([
        `other users had access to ${directory} (mode 755): access removed`,
        `other users had access to ${join(directory, 'db')} (mode 750): access removed`,
      ]);
      expect(await mode(directory)).toBe(0o700);
      expect(await mode(join(directory, 'db'))).toBe(0o700);
    });

    it('is left as it is if it belongs to something else', async () => {
      await mkdir(directory, { recursive: true });
      await chmod(directory, 0o755);
      await writeFile(join(directory, 'thesis.txt'), 'x');
      await expect(openLevelStore({ directory })).rejects.toMatchObject({ code: 'ERR_DATA_DIR_FOREIGN' });
      expect(await mode(directory)).toBe(0o755);
    });
  });

  it('opened by many at once goes to one of them', async () => {
    // Repeated, because a directory that one process is just creating must never look damaged to
    // another.
    for (let round = 0; round < (IS_THOROUGH ? 25 : 8); round++) {
      const fresh = join(directory, String(round));
      const results = await Promise.allSettled(Array.from({ length: 8 }, () => openLevelStore({ directory: fresh })));
      const opened = results.filter((result) => result.status === 'fulfilled');
      expect(opened).toHaveLength(1);
      for (const result of results) {
        if (result.status === 'rejected') expect(result.reason).toMatchObject({ code: 'ERR_DATA_DIR_IN_USE' });
      }
      await opened[0]?.value.close();
    }
  });
});
