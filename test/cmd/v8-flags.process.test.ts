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
