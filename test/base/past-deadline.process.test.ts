/** Timers for a deadline that has passed. Node.js warns once in a process, so each gets its own. */
import { spawnSync } from 'node:child_process';
import { expect, test } from 'vitest';

test.each([
  ['REAL_ENVIRONMENT', 'base/environment.ts'],
  ['EMBEDDED_ENVIRONMENT', 'client/transport/embedded-environment.ts'],
  ['realEnvironment', 'node/platform/env.ts'],
])('a timer of %s with a negative delay runs without a warning', (name, file) => {
  const program = `
    import { ${name} } from ${JSON.stringify(new URL(`../../src/${file}`, import.meta.url))};
    ${name}.after(-5, () => console.log('ran'));
  `;
  const { stdout, stderr } = spawnSync(process.execPath, ['--input-type=module', '--eval', program], {
    encoding: 'utf8',
  });
  expect(stdout).toBe('ran\n');
  expect(stderr).not.toContain('TimeoutNegativeWarning');
});
