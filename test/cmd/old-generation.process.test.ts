import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it, vi } from 'vitest';

// Starts processes, which takes seconds on a busy machine.
vi.setConfig({ testTimeout: 40_000 });

const MODULE = JSON.stringify(join(import.meta.dirname, '..', '..', 'cmd', 'v8', 'old-generation.ts'));

async function run(program: string, flags: readonly string[] = []): Promise<string> {
  const { stdout, stderr } = await promisify(execFile)(
    process.execPath,
    [...flags, '--no-warnings', '--input-type=module', '--eval', program],
    { env: { ...process.env, NODE_OPTIONS: '' } },
  );
  expect(stderr).toBe('');
  return stdout;
}

/** Returns the size of a heap with this many MiB of live objects, and its limit, in MiB. */
async function heapWith(liveMiB: number, before = ''): Promise<{ size: number; limit: number }> {
  const program = `
    import { limitOldGeneration } from ${MODULE};
    globalThis.live = Array.from({ length: ${liveMiB * 128} }, () => new Array(1024).fill(0.5));
    gc();
    limitOldGeneration();
    ${before}
    gc();
  `;
  const trace = await run(program, ['--expose-gc', '--trace-gc-verbose', '--max-semi-space-size=1']);
  const [, size, limit] = [...trace.matchAll(/HeapController.*old size: (\d+) KB, new limit: (\d+) KB/g)].at(-1)!;
  return { size: Number(size) / 1024, limit: Number(limit) / 1024 };
}

// The size that a heap reaches depends on the speed of the collector. Its limit does not.
describe('the old generation of the heap', () => {
  it('may grow by about 64 MiB if it is small', async () => {
    const { size, limit } = await heapWith(24);
    expect(limit - size).toBeGreaterThan(56);
    expect(limit - size).toBeLessThan(72);
  });

  it('grows less while the process has little to do, and as before once it works', async () => {
    const pause = (ms: number): string => `await new Promise((resolve) => setTimeout(resolve, ${ms}));`;
    const observed = `gc({ type: 'minor' }); ${pause(50)}`;
    const rest = `${pause(2100)} ${observed}`;
    const work = `for (const from = process.cpuUsage(); process.cpuUsage(from).user < 600_000; ); ${observed}`;
    const [quiet, busy] = await Promise.all([heapWith(24, rest), heapWith(24, rest + work)]);
    expect(quiet.limit - quiet.size).toBeLessThan(20);
    expect(busy.limit - busy.size).toBeGreaterThan(56);
  });

  it('is not collected for buffers that die young', async () => {
    const program = `
      import { limitOldGeneration } from ${MODULE};
      limitOldGeneration();
      gc();
      for (let count = 0; count < 2000; count++) {
        new Uint8Array(256 * 1024);
        await new Promise(setImmediate);
      }
    `;
    // The sweeper frees buffers on another thread, which a busy machine would delay.
    const trace = await run(program, ['--expose-gc', '--trace-gc', '--no-concurrent-array-buffer-sweeping']);
    // One is the call of `gc`, and V8 may shrink the heap of a new process once or twice.
    expect(trace.split('Mark-Compact').length - 1).toBeLessThanOrEqual(3);
  });

  it('has a limit of less than twice its live objects if it is large', async () => {
    const { size, limit } = await heapWith(160);
    expect(limit / size).toBeLessThan(1.6);
  });
});
