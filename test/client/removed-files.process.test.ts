/** A running process needs no further file of the client: a deploy may remove `node_modules`. */
import { execFile } from 'node:child_process';
import { cpSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, test } from 'vitest';

import { startNode } from '../../src/index.ts';
import { testDirectory } from '../support/temporary-directory.ts';

const ROOT = join(import.meta.dirname, '../..');

test('all features and their failure paths work after the files of the client are removed', async () => {
  const folder = testDirectory();
  const copy = join(folder, 'kvorum');
  for (const name of ['src', 'package.json']) cpSync(join(ROOT, name), join(copy, name), { recursive: true });
  symlinkSync(join(ROOT, 'node_modules'), join(copy, 'node_modules'), 'junction');
  const secret = 'a secret only for this test';
  await using node = await startNode({ dataDir: join(folder, 'node'), secret, http: { port: 0 } });
  await node.put('ready', '1');
  const args = [copy, node.url!, `kvorum://${node.cluster().members[0]!.addresses[0]}`, secret];
  const program = join(import.meta.dirname, 'without-files.ts');
  const { stdout } = await promisify(execFile)(process.execPath, [program, ...args]);
  expect(JSON.parse(stdout)).toEqual({});
});
