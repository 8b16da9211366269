/** Data directories of released versions can be opened with all their contents. */
import { execFileSync } from 'node:child_process';
import { globSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { startNode } from '../../src/index.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { addOnce, read } from './contents.ts';
import { fakeWallClock } from '../support/fake-timers.ts';

const FIXTURES = path.join(import.meta.dirname, 'fixtures');
const COMMITS = globSync('*.tar.gz', { cwd: FIXTURES }).map((file) => file.replace('.tar.gz', ''));

test.each(COMMITS.flatMap((commit) => [[commit, 'stopped'] as const, [commit, 'killed'] as const]))(
  'the data of a node of version %s that was %s works with this version',
  async (commit, copy) => {
    const home = testDirectory();
    execFileSync('tar', ['-xzf', path.join(FIXTURES, `${commit}.tar.gz`), '-C', home]);
    const { recordedMs, contents } = JSON.parse(readFileSync(path.join(FIXTURES, `${commit}.json`), 'utf8')) as {
      recordedMs: number;
      contents: object;
    };
    // History and idempotency keys expire by the wall clock.
    onTestFinished(fakeWallClock({ now: recordedMs }));

    const node = await startNode({ dataDir: path.join(home, copy), http: { port: 0 } });
    onTestFinished(async () => await node.close());
    expect(await read(node)).toMatchObject(contents);

    expect(await addOnce(node)).toBe(1);
    expect((await node.counters.get('once')).value).toBe(1);
    const { revision } = await node.put('orders/1', 'of this version');
    expect(revision).toBeGreaterThan((contents as { revision: number }).revision);
  },
);
