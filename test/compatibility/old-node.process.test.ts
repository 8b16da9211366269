/**
 * Imports entry points in a process that imitates an old Node.js. test/suites/package uses a real
 * one.
 */
import { spawnSync } from 'node:child_process';
import { expect, test } from 'vitest';

/** Returns the code and message of the error of the import, or 'imported'. */
function importOn(version: string, entry: string): string {
  const program = `
    Object.defineProperty(process.versions, 'node', { value: '${version}' });
    if (parseInt('${version}') < 22) delete Promise.withResolvers;
    await import(${JSON.stringify(new URL(`../../src/${entry}`, import.meta.url))}).then(
      () => console.log('imported'),
      (error) => console.log(error.code, error.message),
    );`;
  return spawnSync(process.execPath, ['--input-type=module', '--eval', program], { encoding: 'utf8' }).stdout.trim();
}

const refusal = (version: string): string =>
  `ERR_CONFIG Node 26 or newer is needed; this is v${version} (${process.execPath})`;

test('on Node 20 the import of the client fails, and names the needed version', () => {
  expect(importOn('20.20.2', 'client/index.ts')).toBe(refusal('20.20.2'));
});

test('on an early Node 22 the client loads, while the other entry points are refused', () => {
  expect(importOn('22.14.0', 'client/index.ts')).toBe('imported');
  expect(importOn('22.14.0', 'base/node-version.ts')).toBe(refusal('22.14.0'));
});
