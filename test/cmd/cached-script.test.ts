import { mkdtempSync, readdirSync, readFileSync, realpathSync, rmSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { afterEach, beforeEach, expect, test } from 'vitest';

import { loadCachedScript } from '../../cmd/v8/cached-script.ts';

let folder: string;
let script: string;

beforeEach(() => {
  folder = realpathSync(mkdtempSync(join(tmpdir(), 'kvorum-script-')));
  script = join(folder, 'script.cjs');
  writeScript(1);
});

afterEach(() => {
  delete createRequire(script).cache[script];
  rmSync(folder, { recursive: true, force: true });
});

function writeScript(answer: number): void {
  writeFileSync(script, `(function (exports) { exports.answer = ${answer}; })`);
}

/** Runs the script, and saves its cache. */
function run(cacheFolder: string | null = folder): [boolean, unknown] {
  const { isCached, exports, saveCache } = loadCachedScript(script, cacheFolder);
  saveCache();
  return [isCached, exports];
}

test('the second run of a script uses the cache of the first', () => {
  expect(run()).toEqual([false, { answer: 1 }]);
  expect(run()).toEqual([true, { answer: 1 }]);
});

test('a changed script of the same length does not use the old cache', () => {
  run();
  writeScript(2);
  expect(run()).toEqual([false, { answer: 2 }]);
  expect(run()).toEqual([true, { answer: 2 }]);
});

test.each([
  ['empty', () => Buffer.alloc(0)],
  ['cut off', (bytes: Buffer) => bytes.subarray(0, -8)],
  ['changed', (bytes: Buffer) => bytes.map((byte, at) => (at === 100 ? byte ^ 1 : byte))],
])('a cache that is %s is replaced', (_, damage) => {
  run();
  const cache = join(
    folder,
    readdirSync(folder).find((name) => name.startsWith('start-'))!,
  );
  writeFileSync(cache, damage(readFileSync(cache)));
  expect(run()).toEqual([false, { answer: 1 }]);
  expect(run()).toEqual([true, { answer: 1 }]);
});

test('a script runs without a folder, and if its cache cannot be written', () => {
  expect(run(null)).toEqual([false, { answer: 1 }]);
  expect(run(join(folder, 'missing'))).toEqual([false, { answer: 1 }]);
  expect(readdirSync(folder)).toEqual(['script.cjs']);
});
