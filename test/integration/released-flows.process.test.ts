/** Open runs of the last release continue with this kit, also side by side and after a rollback. */
import { execFile } from 'node:child_process';
import path from 'node:path';
import { promisify } from 'node:util';
import { expect, test } from 'vitest';

import { needs } from '../support/needs.ts';
import { history, LAST_RELEASE } from '../support/processes/released-version.ts';
import { IS_THOROUGH } from '../support/seed.ts';

const SEARCH = path.join(import.meta.dirname, '../kit/flow/generated/search.ts');

const CASES = IS_THOROUGH ? 200 : 25;

test(
  `unchanged flows of version ${LAST_RELEASE.version} end with the right effects, and are never held`,
  { ...needs(history(LAST_RELEASE.commit)), timeout: 600_000 },
  async () => {
    const args = [SEARCH, '--release', LAST_RELEASE.commit, '--cases', String(CASES), '--seed', '4'];
    const { stdout } = await promisify(execFile)(process.execPath, args);
    expect(stdout).toContain(`${CASES} cases: 0 wrong, 0 held`);
  },
);
