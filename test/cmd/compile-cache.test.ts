import { chmodSync, mkdirSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { expect, test } from 'vitest';

import { firstWritable } from '../../cmd/v8/compile-cache.ts';
import { needs } from '../support/needs.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';

const folder = suiteDirectory();

test('the compile cache moves on if its first folder cannot be created, and is private', () => {
  const file = join(folder, 'file');
  writeFileSync(file, '');
  const second = join(folder, 'user', 'kvorum');
  expect(firstWritable([null, join(file, 'cache'), second, join(folder, 'third')])).toBe(second);
  if (process.platform !== 'win32') expect(statSync(second).mode & 0o777).toBe(0o700);
  expect(firstWritable([join(file, 'cache')])).toBeNull();
});

test('the compile cache is never in a folder that others can write or replace', needs('posix'), () => {
  const shared = join(folder, 'shared');
  mkdirSync(shared);
  chmodSync(shared, 0o777);
  const open = join(folder, 'open');
  mkdirSync(open);
  chmodSync(open, 0o770);
  expect(firstWritable([join(shared, 'kvorum'), open])).toBeNull();
  const own = join(folder, 'own');
  expect(firstWritable([open, own])).toBe(own);
});
