import { expect, test } from 'vitest';

import { missingFrom, readReleased, readUpgradeNotes, REMOVAL_RULE, ROOT } from './released.ts';
import { surfaceOf } from './surface.ts';

test('every name of the last release is still there, unless the upgrade notes name it', async () => {
  expect(missingFrom(await surfaceOf(ROOT), readReleased(), readUpgradeNotes()), REMOVAL_RULE).toEqual([]);
});

test('a thing or a part of it that is gone is named', () => {
  const before = new Map([
    ['error ERR_A', new Set<string>()],
    ['kvorum LockOptions', new Set(['mode?', 'ttlMs?'])],
  ]);
  const now = new Map([['kvorum LockOptions', new Set(['mode', 'ttlMs?', 'owner?'])]]);
  expect(missingFrom(now, before)).toEqual(['error ERR_A', 'kvorum LockOptions: mode?']);
});

test.each([
  ['error ERR_A', '`ERR_A`', '`ERR_AB` or ERR_A'],
  ['kvorum/kit percent', '`percent()`', '`percentOf()`'],
  ['metric kvorum_keys', '`kvorum_keys`', '`kvorum_keys_total`'],
  ['GET /v1/locks', '`GET /v1/locks`', '`GET /v1/locks/{name}`'],
  ['command kvorum kit runs', '`kvorum kit\nruns`', '`kvorum kit`'],
])('%s may be removed only if the notes for the last release name it', (thing, named, similar) => {
  const before = new Map([[thing, new Set<string>()]]);
  const missing = (last: string, older: string): string[] =>
    missingFrom(new Map(), before, `# Notes\n## From 0.2.0\n### Calls\n${last}\n## From 0.1.0\n${older}`);
  expect(missing(named, '')).toEqual([]);
  expect(missing(similar, named)).toEqual([thing]);
});

test('a removed field that another type still has must be named together with its type', () => {
  const surface = (...lockFields: string[]) =>
    new Map([
      ['kvorum LockOptions', new Set(lockFields)],
      ['kvorum LeaseOptions', new Set(['ttlMs?'])],
    ]);
  const missing = (notes: string): string[] =>
    missingFrom(surface(), surface('mode?', 'ttlMs?'), `## From 0.2.0\n${notes}`);
  expect(missing('`LockOptions`')).toEqual(['kvorum LockOptions: mode?', 'kvorum LockOptions: ttlMs?']);
  expect(missing('`mode` and `ttlMs`')).toEqual(['kvorum LockOptions: ttlMs?']);
  expect(missing('`mode` and `LockOptions.ttlMs`')).toEqual([]);
});
