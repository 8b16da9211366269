import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it, vi } from 'vitest';

// Starts processes, which takes seconds on a busy machine.
vi.setConfig({ testTimeout: 40_000 });

const MODULE = JSON.stringify(join(import.meta.dirname, '..', '..', 'cmd', 'process', 'old-generation.ts'));

async function run(program: string, flags: readonly string[] = []): Promise<string> {
  const { stdout, stderr } = await promisify(execFile)(
    process.execPath,
    [...flags, '--no-warnings', '--input-type=module', '--eval', program],
    { env: { ...process.env, NODE_OPTIONS: '' } },
  );
  expect(stderr).toBe('');
  return stdout;
}

describe('the old generation of the heap', () => {
  // The size that a heap reaches depends on the speed of the collector. Its limit does not.
  it('has a limit of less than twice its live objects', async () => {
    const program = `
      import { limitOldGeneration } from ${MODULE};
      limitOldGeneration();
      globalThis.live = Array.from({ length: 6144 }, () => new Array(1024).fill(0.5));
      gc();
    `;
    const trace = await run(program, ['--expose-gc', '--trace-gc-verbose', '--max-semi-space-size=1']);
    const [, size, limit] = [...trace.matchAll(/HeapController.*old size: (\d+) KB, new limit: (\d+) KB/g)].at(-1)!;
    expect(Number(limit) / Number(size)).toBeLessThan(1.6);
  });
});
