/**
 * Starts the entry points in a process that imitates an old Node.js. test/suites/package uses real
 * ones.
 */
import { spawnSync } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { expect, test } from 'vitest';

const OLD_NODE = 'data:text/javascript,delete Map.prototype.getOrInsert';

test.each(['src/index.ts', 'src/client/index.ts', 'src/kit/index.ts', 'cmd/kvorum.ts'])(
  'on an old Node.js, %s fails and names the needed version',
  (entry) => {
    const file = fileURLToPath(new URL(`../../${entry}`, import.meta.url));
    const { status, stderr } = spawnSync(process.execPath, ['--import', OLD_NODE, file], { encoding: 'utf8' });
    expect(status).toBe(1);
    expect(stderr).toMatch(/Kvorum needs Node\.js 26 or newer.*this runtime is Node\.js\/\d+/u);
  },
);
