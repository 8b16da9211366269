/** Backups on the file system of the data leave the member its room. */
import { readdirSync, statSync } from 'node:fs';
import type * as fs from 'node:fs/promises';
import path from 'node:path';
import { expect, test, vi } from 'vitest';

import { FolderRepository } from '../../../src/node/backup/repository/folder-repository.ts';
import { storeBackup } from '../../../src/node/backup/store-backup.ts';
import { needs } from '../../support/needs.ts';
import { testDirectory } from '../../support/temporary-directory.ts';

const DISK_BYTES = 100_000;
const STATE = [Buffer.alloc(5000), Buffer.alloc(5000)];

const freeIn = (folder: string): number =>
  readdirSync(folder).reduce((free, name) => free - statSync(path.join(folder, name)).size, DISK_BYTES);

vi.mock('node:fs/promises', async (original) => ({
  ...(await original<typeof fs>()),
  statfs: async (folder: string) => ({ bavail: freeIn(folder), blocks: DISK_BYTES, bsize: 1 }),
}));

async function storeNine(repository: FolderRepository): Promise<void> {
  for (let number = 1; number <= 9; number++) {
    await storeBackup(repository, `${number}`, ReadableStream.from(STATE), { step() {}, warn() {} });
  }
}

test('backups stop before they take the room for growth and for two copies of the state', async () => {
  const directory = testDirectory();
  const folder = path.join(directory, 'not/mounted');
  const repository = new FolderRepository(folder, directory);
  expect(await repository.isOnDataDisk()).toBe(true);
  await expect(storeNine(repository)).rejects.toMatchObject({ details: { reason: 'full' } });
  expect(readdirSync(folder).toSorted()).toEqual([1, 2, 3, 4, 5].flatMap((name) => [`${name}`, `${name}.sha256`]));
});

test('backups may fill another file system', needs('linux'), async () => {
  const folder = testDirectory();
  await storeNine(new FolderRepository(folder, '/dev'));
  expect(freeIn(folder)).toBeLessThan(10_000);
});
