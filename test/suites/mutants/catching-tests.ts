/**
 * `catching-tests.txt` names the test file that has last caught each defect. That file takes
 * seconds, and the tests of an area take minutes. A missing or outdated line only costs time.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { DEFECTS } from './defects/index.ts';

const FILE = new URL('catching-tests.txt', import.meta.url);

export function readCatchingTests(): Map<string, string> {
  const lines = readFileSync(FILE, 'utf8').matchAll(/^(\S+) (\S+)/gmu);
  return new Map(Array.from(lines, ([, name, file]) => [name!, file!]));
}

export function writeCatchingTests(tests: ReadonlyMap<string, string | undefined>): void {
  const caught = DEFECTS.filter(({ name }) => tests.get(name) !== undefined);
  writeFileSync(FILE, caught.map(({ name }) => `${name} ${tests.get(name)}\n`).join(''));
}
