import { spawnSync } from 'node:child_process';
import { readdirSync } from 'node:fs';
import { expect, test } from 'vitest';

import { testDirectory } from '../support/temporary-directory.ts';

const LIBRARY = new URL('../../src/index.ts', import.meta.url).href;
const FLAGS = [
  '--permission',
  '--allow-fs-read=*',
  '--allow-fs-write=*',
  '--allow-net',
  '--allow-worker',
  '--allow-addons',
];

test('under --permission, a node says that it cannot run, and creates no files', () => {
  const cwd = testDirectory();
  const program = `const { startNode } = await import(${JSON.stringify(LIBRARY)});
    for (const isolate of [false, true]) await startNode({ isolate }).catch((error) => console.log(error.code, error.message));`;
  const { stdout } = spawnSync(process.execPath, [...FLAGS, '--input-type=module', '--eval', program], {
    cwd,
    encoding: 'utf8',
  });
  expect(stdout.match(/^ERR_CONFIG a node cannot run under --permission/gmu)).toHaveLength(2);
  expect(readdirSync(cwd)).toEqual([]);
});
