/** Tests that a file is read again after a change, and only then. */
import { renameSync, rmSync, writeFileSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { expect, test } from 'vitest';

import { readChanging } from '../../cmd/start/changing-file.ts';
import { testDirectory } from '../support/temporary-directory.ts';

test('a file is read again after it was replaced, and after an error', () => {
  const directory = testDirectory();
  const file = path.join(directory, 'secret');
  writeFileSync(file, 'one');
  let reads = 0;
  const current = readChanging(file, () => {
    reads++;
    return readFileSync(file, 'utf8');
  });
  expect([current(), current(), reads]).toEqual(['one', 'one', 1]);
  writeFileSync(`${file}.new`, 'two');
  renameSync(`${file}.new`, file);
  expect([current(), current(), reads]).toEqual(['two', 'two', 2]);
  rmSync(file);
  expect(current).toThrow(/ENOENT/u);
  writeFileSync(file, 'three');
  expect(current()).toBe('three');
});
