import { mkdirSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test, vi } from 'vitest';

import { cachedBuild, KEPT_BUILDS } from '../../scripts/cached-build.ts';
import { testDirectory } from '../support/temporary-directory.ts';

const write = (folder: string): void => writeFileSync(join(folder, 'result'), 'built');

function setting() {
  const [cache, sources] = [testDirectory(), testDirectory()];
  mkdirSync(join(sources, 'deep'));
  const file = join(sources, 'deep', 'a.ts');
  writeFileSync(file, '1');
  return { cache, file, run: (build = write) => cachedBuild(cache, [sources], build) };
}

test.for<[string, (file: string) => void]>([
  ['edited', (file) => writeFileSync(file, '2')],
  ['added', (file) => writeFileSync(`${file}x`, '')],
  ['renamed', (file) => renameSync(file, `${file}x`)],
  ['removed', (file) => rmSync(file)],
])('a build is reused until a source is %s, and then stays for its running programs', ([, change]) => {
  const { file, run } = setting();
  const build = vi.fn<typeof write>(write);
  const first = run(build);
  expect(run(build)).toBe(first);
  change(file);
  expect(run(build)).not.toBe(first);
  expect(build).toHaveBeenCalledTimes(2);
  expect(readdirSync(first)).toEqual(['result']);
});

test('a failed build leaves nothing behind', () => {
  const { cache, run } = setting();
  expect(() =>
    run((folder) => {
      write(folder);
      throw new Error('syntax error');
    }),
  ).toThrow('syntax error');
  expect(readdirSync(cache)).toEqual([]);
});

test('of two builds at once, both callers get the first that has finished', () => {
  const { cache, run } = setting();
  const folder = run((slower) => {
    writeFileSync(join(slower, 'result'), 'late');
    run();
  });
  expect(readFileSync(join(folder, 'result'), 'utf8')).toBe('built');
  expect(readdirSync(cache)).toHaveLength(1);
});

test('old builds are removed', () => {
  const { cache, file, run } = setting();
  for (let version = 0; version < KEPT_BUILDS + 3; version++) {
    writeFileSync(file, String(version));
    run();
  }
  expect(readdirSync(cache)).toHaveLength(KEPT_BUILDS + 1);
});
