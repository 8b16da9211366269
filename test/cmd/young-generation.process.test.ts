import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it, vi } from 'vitest';

// Starts processes, which takes seconds on a busy machine.
vi.setConfig({ testTimeout: 40_000 });

const MODULE = join(import.meta.dirname, '..', '..', 'cmd', 'v8', 'young-generation.ts');

/**
 * Load of a server: many turns of the event loop, some with objects that survive a collection.
 * Without a limit, the generation grows beyond 32 MiB after 300 to 500 turns.
 */
const PROGRAM = `
  import { limitYoungGeneration, youngGenerationBytes } from ${JSON.stringify(MODULE)};
  if (process.argv[1] === 'limited') limitYoungGeneration();
  let largest = 0;
  let kept = [];
  for (let turn = 0; turn < 2500; turn++) {
    for (let i = 0; i < 3000; i++) kept.push({ i, text: 'x' + i });
    if (kept.length > 200_000) kept = [];
    largest = Math.max(largest, youngGenerationBytes());
    await new Promise(setImmediate);
  }
  console.log(largest / 2 ** 20);
`;

async function largestMiB(argument: string, flags: readonly string[] = []): Promise<number> {
  const { stdout, stderr } = await promisify(execFile)(
    process.execPath,
    [...flags, '--no-warnings', '--input-type=module', '--eval', PROGRAM, argument],
    { env: { ...process.env, NODE_OPTIONS: '' } },
  );
  expect(stderr).toBe('');
  return Number(stdout);
}

describe('the young generation of the heap', () => {
  it('stays small in the process of a node', async () => {
    expect(await largestMiB('limited')).toBeLessThanOrEqual(32);
    expect(await largestMiB('free')).toBeGreaterThan(32);
  });

  it('has the size that the user has set', async () => {
    expect(await largestMiB('limited', ['--max-semi-space-size=32'])).toBeGreaterThan(32);
  });
});
