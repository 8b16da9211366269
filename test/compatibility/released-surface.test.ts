import { expect, test } from 'vitest';

import { needs, notUnderWine } from '../support/needs.ts';
import { missingFrom, readReleased, ROOT } from './released.ts';
import { surfaceOf } from './surface.ts';

const compiler = notUnderWine('node_modules has the compiler of TypeScript for Linux only');

test('everything that was released is still there', needs(compiler), async () => {
  expect(missingFrom(await surfaceOf(ROOT), readReleased())).toEqual([]);
});

test('a thing or a part of it that is gone is named', () => {
  const before = new Map([
    ['error ERR_A', new Set<string>()],
    ['kvorum LockOptions', new Set(['mode?', 'ttlMs?'])],
  ]);
  const now = new Map([['kvorum LockOptions', new Set(['mode', 'ttlMs?', 'owner?'])]]);
  expect(missingFrom(now, before)).toEqual(['error ERR_A', 'kvorum LockOptions: mode?']);
});
