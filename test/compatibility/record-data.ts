/**
 * Writes a data directory with a released version, for released-data.process.test.ts:
 *
 *     node test/compatibility/record-data.ts COMMIT
 *
 * fixtures/COMMIT.tar.gz contains two copies of the directory: `killed`, of the running node, and
 * `stopped`, after close(). fixtures/COMMIT.json lists the contents.
 */
import { execFileSync } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { pathToFileURL } from 'node:url';

import type * as index from '../../src/index.ts';
import { releasedVersion } from '../support/processes/released-version.ts';
import { fill, read, STORE } from './contents.ts';

const FIXTURES = path.join(import.meta.dirname, 'fixtures');

const [commit = ''] = process.argv.slice(2);
const released = releasedVersion(commit);
const home = mkdtempSync(path.join(os.tmpdir(), 'kvorum-record-'));
try {
  const entry = path.join(released.root, 'src/index.ts');
  const { startNode } = (await import(pathToFileURL(entry).href)) as typeof index;
  const dataDir = path.join(home, 'stopped');
  const node = await startNode({ dataDir, store: STORE, http: { port: 0 } });
  await fill(node);
  const contents = { recordedMs: Date.now(), contents: await read(node) };
  // Opening and closing the lock file here would release the node's lock on it.
  cpSync(dataDir, path.join(home, 'killed'), { recursive: true, filter: (file) => path.basename(file) !== 'LOCK' });
  await node.close();
  // At this start LevelDB moves its write-ahead log into a table file.
  await (await startNode({ dataDir })).close();
  for (const copy of ['stopped', 'killed']) rmSync(path.join(home, copy, 'kvorum.pid'), { force: true });
  mkdirSync(FIXTURES, { recursive: true });
  execFileSync('tar', ['-czf', path.join(FIXTURES, `${commit}.tar.gz`), '-C', home, 'stopped', 'killed']);
  writeFileSync(path.join(FIXTURES, `${commit}.json`), `${JSON.stringify(contents, null, 2)}\n`);
} finally {
  rmSync(home, { recursive: true, force: true });
  released.remove();
}
