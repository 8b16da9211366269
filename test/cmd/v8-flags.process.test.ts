import { spawnSync } from 'node:child_process';
import { expect, test } from 'vitest';

const moduleOf = (name: string): string => JSON.stringify(new URL(`../../cmd/v8/${name}`, import.meta.url));

/** Prints V8's hash of its flags: at first, after a change, while they are reset, and at last. */
const PROGRAM = `
  import { cachedDataVersionTag } from 'node:v8';
  import { limitOldGeneration } from ${moduleOf('old-generation.ts')};
  import { withOriginalFlags } from ${moduleOf('v8-flags.ts')};
  const hashes = [];
  const note = () => hashes.push(cachedDataVersionTag());
  note();
  limitOldGeneration();
  note();
  withOriginalFlags(note);
  note();
  console.log(JSON.stringify(hashes));
`;

test.each([
  ['v26.0.0', true],
  ['v99.0.0', false],
])('Node.js %s gets the heap flags: %s', (version, isTried) => {
  const program = `Object.defineProperty(process, 'version', { value: '${version}' });${PROGRAM}`;
  const { stdout } = spawnSync(process.execPath, ['--no-warnings', '--input-type=module', '--eval', program], {
    env: { ...process.env, NODE_OPTIONS: '' },
    encoding: 'utf8',
  });
  const [original, changed] = JSON.parse(stdout) as number[];
  expect(changed !== original).toBe(isTried);
});

test('a changed flag of V8 is reset while a code cache is created', () => {
  const { stdout, stderr } = spawnSync(process.execPath, ['--no-warnings', '--input-type=module', '--eval', PROGRAM], {
    env: { ...process.env, NODE_OPTIONS: '' },
    encoding: 'utf8',
  });
  expect(stderr).toBe('');
  const [original, changed, reset, last] = JSON.parse(stdout) as number[];
  expect(changed).not.toBe(original);
  expect([reset, last]).toEqual([original, changed]);
});

test('a process with a full heap survives collections that take all of its time', () => {
  const program = `
    import { setImmediate } from 'node:timers/promises';
    import { getHeapStatistics } from 'node:v8';
    import { tolerateFullHeap } from ${moduleOf('full-heap.ts')};
    tolerateFullHeap();
    const kept = [];
    while (getHeapStatistics().used_heap_size < 56 * 2 ** 20) {
      kept.push(Array.from({ length: 50_000 }, (_, at) => ({ at })));
      gc({ type: 'minor' });
      await setImmediate();
      await setImmediate();
    }
    for (let left = 12; left > 0; left--) gc();
    console.log(kept.length);
  `;
  const flags = ['--max-old-space-size=64', '--expose-gc', '--no-warnings', '--input-type=module'];
  const { status } = spawnSync(process.execPath, [...flags, '--eval', program], {
    env: { ...process.env, NODE_OPTIONS: '' },
  });
  expect(status).toBe(0);
});
