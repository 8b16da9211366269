import { chownSync, mkdirSync, statSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';

import { keepOwner } from '../../cmd/process/directory-owner.ts';
import { needs } from '../support/needs.ts';
import { testDirectory } from '../support/temporary-directory.ts';

test('files that root writes belong to the owner of the directory, also after an error', needs('root'), async () => {
  const directory = testDirectory();
  const outside = join(directory, '..', 'kvorum-outside');
  chownSync(directory, 1234, 1235);
  const failing = keepOwner(directory, async () => {
    mkdirSync(join(directory, 'db'));
    writeFileSync(join(directory, 'db', 'file'), '');
    symlinkSync(outside, join(directory, 'link'));
    throw new Error('the disk is full');
  });
  await expect(failing).rejects.toThrow('the disk is full');
  for (const name of ['db', 'db/file']) {
    expect(statSync(join(directory, name))).toMatchObject({ uid: 1234, gid: 1235 });
  }
});

test('a directory that does not exist yet belongs to the user of the command', async () => {
  expect(await keepOwner('/none/of/these', () => Promise.resolve(7))).toBe(7);
});
