/** Open runs of a released kit continue with this one, also side by side and after a rollback. */
import { execFile } from 'node:child_process';
import path from 'node:path';
import { promisify } from 'node:util';
import { expect, test } from 'vitest';

import { needs } from '../support/needs.ts';
import { history } from '../support/processes/released-version.ts';

const SEARCH = path.join(import.meta.dirname, '../kit/flow/generated/search.ts');

const RELEASES = ['637b3d1', '1899bae', 'ed32444', '4ff985d', '7570615', 'b5c3880'];
/** `.ci/nightly` sets a seed, and plays all releases. */
const PLAYED = process.env['KVORUM_TEST_SEED'] === undefined ? [RELEASES[0]!, RELEASES.at(-1)!] : RELEASES;

for (const commit of PLAYED) {
  test(
    `unchanged flows of version ${commit} end with the right effects, and are never held`,
    { ...needs(history(commit)), timeout: 180_000 },
    async () => {
      const args = [SEARCH, '--release', commit, '--cases', '200', '--seed', '4'];
      const { stdout } = await promisify(execFile)(process.execPath, args);
      expect(stdout).toContain('200 cases: 0 wrong, 0 held');
    },
  );
}
