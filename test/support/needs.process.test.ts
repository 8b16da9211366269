/** A run of Vitest skips a test on a laptop, and in CI only if the skip is permitted. */
import { spawnSync } from 'node:child_process';
import { symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, test } from 'vitest';
import { testDirectory } from './temporary-directory.ts';

const MODULES = path.join(import.meta.dirname, '../../node_modules');
const moduleOf = (file: string): string => JSON.stringify(path.join(import.meta.dirname, file));

const CONFIG = `
import { SkipReporter } from ${moduleOf('skip-reporter.ts')};
export default { test: { reporters: ['default', new SkipReporter()] } };`;
const HEAD = `
import { beforeEach, describe, expect, test } from 'vitest';
import { canRun, eachTestNeeds, needs, program } from ${moduleOf('needs.ts')};
const never = () => expect.unreachable();
`;
const MISSING = "program('no-such-program')";
const PERMITTED = "{ name: 'kernel', obstacle: 'there is no loop device' }";
const OTHER_SKIPS = `
test.skipIf(true)('by a condition', never);
test('by its context', ({ skip }) => skip('a reason'));
describe.runIf(false)('by its suite', () => test('inner', never));
test.todo('unwritten');
test('chosen', () => {});`;

/** Returns tests that have the need in each of the possible ways, and one that has its need met. */
function testsWith(need: string): string {
  return `
    test('single', needs(${need}), never);
    describe('suite', needs(${need}), () => describe('nested', () => test.each([1])('%d', never)));
    describe('hook', () => {
      beforeEach(eachTestNeeds(${need}));
      test('inner', never);
    });
    test('part', needs({ name: 'met', obstacle: null }), () => expect(canRun(${need})).toBe(false));`;
}

function runVitest(tests: string, ci: string, ...args: readonly string[]): { status: number | null; output: string } {
  const cwd = testDirectory();
  symlinkSync(MODULES, path.join(cwd, 'node_modules'), 'junction');
  writeFileSync(path.join(cwd, 'vitest.config.mjs'), CONFIG);
  writeFileSync(path.join(cwd, 'a.test.mjs'), HEAD + tests);
  const command = [path.join(MODULES, 'vitest/vitest.mjs'), 'run', '--no-cache', '--configLoader=native', ...args];
  const env = { ...process.env, CI: ci, NO_COLOR: '1' };
  const { status, stdout, stderr } = spawnSync(process.execPath, command, { cwd, env, encoding: 'utf8' });
  return { status, output: stdout + stderr };
}

test('on a laptop, an unmet need skips its tests and prints the reason', () => {
  const { status, output } = runVitest(testsWith(MISSING) + OTHER_SKIPS, '');
  expect(output).toContain('skipped: no-such-program is not installed\n');
  expect(output).toContain('2 passed | 6 skipped | 1 todo');
  expect(status).toBe(0);
});

test('in CI, an unmet need fails, also beside a permitted one', () => {
  const { status, output } = runVitest(testsWith(`${PERMITTED}, ${MISSING}`), 'true');
  expect(output).toContain('cannot skip a test in CI: no-such-program is not installed');
  expect(status).toBe(1);
});

test('in CI, a permitted skip passes, and is printed with the reason for the permission', () => {
  const { status, output } = runVitest(testsWith(PERMITTED), 'true');
  expect(output).toContain('skipped: there is no loop device (permitted: the sandbox');
  expect(output).toContain('1 passed | 3 skipped');
  expect(status).toBe(0);
});

test('in CI, a skip by any other means fails', () => {
  const { status, output } = runVitest(OTHER_SKIPS, 'true');
  const failed = Array.from(output.matchAll(/^FAIL a\.test\.mjs > (.*): only needs/gmu), ([, name]) => name);
  expect(failed).toEqual(['by a condition', 'by its context', 'by its suite > inner', 'unwritten']);
  expect(status).toBe(1);
});

test('in CI, the tests that a filter of names leaves out are no failure', () => {
  expect(runVitest(OTHER_SKIPS, 'true', '-t', 'chosen').status).toBe(0);
});
