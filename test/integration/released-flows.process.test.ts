/** Open runs of a released kit continue with this one, also side by side and after a rollback. */
import { execFile } from 'node:child_process';
import path from 'node:path';
import { promisify } from 'node:util';
import { expect, test } from 'vitest';

import { needs } from '../support/needs.ts';
import { history, KIT_RELEASES } from '../support/processes/released-version.ts';
import { IS_THOROUGH } from '../support/seed.ts';

const SEARCH = path.join(import.meta.dirname, '../kit/flow/generated/search.ts');

const PLAYED = IS_THOROUGH ? KIT_RELEASES : [KIT_RELEASES[0]!, KIT_RELEASES.at(-1)!];
const CASES = IS_THOROUGH ? 200 : 25;

for (const commit of PLAYED) {
  test(
    `unchanged flows of version ${commit} end with the right effects, and are never held`,
    { ...needs(history(commit)), timeout: 600_000 },
    async () => {
      const args = [SEARCH, '--release', commit, '--cases', String(CASES), '--seed', '4'];
      const { stdout } = await promisify(execFile)(process.execPath, args);
      expect(stdout).toContain(`${CASES} cases: 0 wrong, 0 held`);
    },
  );
}
