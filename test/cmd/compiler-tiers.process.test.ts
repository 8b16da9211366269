import { spawnSync } from 'node:child_process';
import { expect, test } from 'vitest';

const moduleOf = (name: string): string => JSON.stringify(new URL(`../../cmd/process/${name}`, import.meta.url));

/** Prints V8's hash of its flags: at first, after the tuning, while they are reset, and at last. */
const PROGRAM = `
  import { cachedDataVersionTag } from 'node:v8';
  import { tuneCompilerTiers } from ${moduleOf('compiler-tiers.ts')};
  import { withOriginalFlags } from ${moduleOf('v8-flags.ts')};
  const hashes = [];
  const note = () => hashes.push(cachedDataVersionTag());
  note();
  tuneCompilerTiers();
  note();
  withOriginalFlags(note);
  note();
  console.log(JSON.stringify(hashes));
`;

test('V8 knows the flags for its compilers, and they are reset for a code cache', () => {
  const { stdout, stderr } = spawnSync(process.execPath, ['--no-warnings', '--input-type=module', '--eval', PROGRAM], {
    env: { ...process.env, NODE_OPTIONS: '' },
    encoding: 'utf8',
  });
  expect(stderr).toBe('');
  const [original, tuned, reset, last] = JSON.parse(stdout) as number[];
  expect(tuned).not.toBe(original);
  expect([reset, last]).toEqual([original, tuned]);
});
