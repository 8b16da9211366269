/**
 * The test in docs/workflows/tutorial.md finds the defect that its text names. Without the defect
 * it runs in test/integration/docs.process.test.ts.
 */
import { spawnSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { expect, test } from 'vitest';
import { testDirectory } from '../support/temporary-directory.ts';

const ROOT = path.join(import.meta.dirname, '../..');
const CHARGE = `bank.post('/charges', order)`;

/** Returns what the example prints if its step `charge` is this expression. */
function run(charge: string): string {
  const [, section = ''] = readFileSync(path.join(ROOT, 'docs/workflows/tutorial.md'), 'utf8').split('### 6. Tests\n');
  const [, code = ''] = /```ts\n(.*?)```/su.exec(section) ?? [];
  expect(code).toContain(CHARGE);
  const directory = testDirectory();
  const file = path.join(directory, 'orders.test.mts');
  const source = (entry: string): string => `'${pathToFileURL(path.join(ROOT, 'src', entry, 'index.ts')).href}'`;
  writeFileSync(
    file,
    code.replace(CHARGE, charge).replace(`'kvorum/kit'`, source('kit')).replace(`'kvorum/testing'`, source('testing')),
  );
  return spawnSync(process.execPath, [file], { encoding: 'utf8' }).stdout;
}

test('the example finds a charge without the idempotency key', () => {
  const charge = `options.environment!.fetch!('https://bank.example/charges', { method: 'POST' }).then(({ ok }) => ok)`;
  expect(run(charge)).toMatch(/with a crash of process 1, after POST .* \(seed 1, crashPoint \d+\)/u);
});
