/**
 * The line for cmd.exe, read by a model of its rules. test/suites/platforms runs the real thing.
 */
import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { beforeAll, expect, test } from 'vitest';

import { launchOnWindows } from '../../cmd/process/windows.ts';
import * as fc from '../support/property.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';

const folder = suiteDirectory();
beforeAll(() => {
  for (const file of ['a/npm', 'a/npm.cmd', 'a/both.exe', 'a/both.cmd', 'b/npm.exe', 'b/old.v2.bat']) {
    mkdirSync(path.dirname(path.join(folder, file)), { recursive: true });
    writeFileSync(path.join(folder, file), '');
  }
});
const environment = { Path: `${path.join(folder, 'a')};;"${path.join(folder, 'b')}"` };
const lineOf = (...command: string[]): string | undefined =>
  launchOnWindows(command, environment).environment['KVORUM_BATCH_LINE'];

/** Splits a line into arguments, as the C runtime of a program does. */
function argumentsOf(line: string): string[] {
  const args: string[] = [];
  let [current, isQuoted] = ['', false];
  for (let at = 0; at < line.length; at++) {
    const [, slashes] = /^(\\*)"/.exec(line.slice(at)) ?? [];
    if (slashes !== undefined) {
      current += '\\'.repeat(slashes.length >> 1);
      at += slashes.length;
      if (slashes.length % 2 === 1) current += '"';
      else if (isQuoted && line[at + 1] === '"') current += line[++at];
      else isQuoted = !isQuoted;
    } else if (!isQuoted && /[ \t]/.test(line[at]!)) {
      args.push(current);
      current = '';
    } else current += line[at];
  }
  return [...args, current];
}

test('the first match in the PATH decides whether cmd.exe is needed', () => {
  const [npm, old] = [path.join(folder, 'a', 'npm.cmd'), path.join(folder, 'b', 'old.v2.bat')];
  expect([lineOf('npm', 'run', 'x'), lineOf('npm.cmd'), lineOf(npm), lineOf('old.v2')]).toEqual([
    `"${npm}" run x`,
    `"${npm}"`,
    `"${npm}"`,
    `"${old}"`,
  ]);
  for (const program of ['both', 'npm.exe', 'missing', './npm']) {
    const args = ['a&b\n'];
    expect(launchOnWindows([program, ...args], environment)).toEqual({ program, args, environment, isVerbatim: false });
  }
});

test('any arguments reach the program unchanged, and cmd.exe sees no operator outside quotes', async () => {
  const unit = fc.constantFrom(...'ab \t"\\&|<>^%!(),;=ö'.split(''));
  await fc.assert(
    fc.property(fc.array(fc.string({ unit })), (args) => {
      const line = lineOf('npm', ...args)!;
      expect(argumentsOf(line).slice(1)).toEqual(args);
      expect(line.replaceAll(/"[^"]*"/g, '')).toMatch(/^[\w \\]*$/);
    }),
  );
});

test.each(['a\nb', 'a\r'])('the argument %j is refused for a batch file', (arg) => {
  expect(() => lineOf('npm', arg)).toThrow(/cannot contain a line break/);
});
