/** Runs the two commands of the README of examples/billing. */
import { execFile } from 'node:child_process';
import path from 'node:path';
import { promisify } from 'node:util';
import { expect, test } from 'vitest';

const cwd = path.join(import.meta.dirname, '../../examples/billing');
const node = async (...args: string[]): Promise<string> =>
  (await promisify(execFile)(process.execPath, args, { cwd })).stdout;

test('the simulated tests of the example pass', { timeout: 300_000 }, async () => {
  expect(await node('--test', '--test-reporter=tap', 'billing.test.ts')).toContain('# pass 3\n# fail 0');
});

test('the demo shows progress, a look-up and an alert, and pays each seller once', { timeout: 300_000 }, async () => {
  const output = await node('demo.ts', '200');
  expect(output).toContain('of 200 payouts have ended');
  expect(output).toContain('subscription bob is waiting');
  expect(output).toContain('Alert for payout 2020-01-01/seller-7');
  expect(output).toContain('Each seller was paid once');
});
