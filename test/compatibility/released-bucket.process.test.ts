/** The command reads the backups of the releases from a real server of S3. */
import { execFileSync } from 'node:child_process';
import { globSync, readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { expect, onTestFinished, test, vi } from 'vitest';

import { openRepository } from '../../src/node/backup/repository/open-repository.ts';
import { write } from '../../src/node/backup/store-backup.ts';
import { inProcess } from '../support/in-process-cli.ts';
import { needs } from '../support/needs.ts';
import { SEAWEED, startSeaweed } from '../support/s3/seaweed-server.ts';
import { testDirectory } from '../support/temporary-directory.ts';

const FIXTURES = path.join(import.meta.dirname, 'fixtures/backups');
const QUIET = { step() {}, warn() {} };

test(
  'each recorded backup is the same in a bucket as in its folder',
  { ...needs(SEAWEED), timeout: 400_000 },
  async () => {
    const s3 = await startSeaweed();
    onTestFinished(() => s3.stop());
    onTestFinished(() => void vi.unstubAllEnvs());
    const archives = globSync('*.tar.gz', { cwd: FIXTURES });
    expect(archives).not.toEqual([]);
    for (const archive of archives) {
      const home = testDirectory();
      execFileSync('tar', ['-xzf', path.join(FIXTURES, archive), '-C', home]);
      const folder = path.join(home, 'backups');
      for (const [name, value] of Object.entries(s3.variables)) vi.stubEnv(name, value);
      const repository = await openRepository({ bucket: s3.bucket, key: archive });
      for (const name of readdirSync(folder))
        await write(repository, name, [readFileSync(path.join(folder, name))], QUIET);
      const prefix = `s3://${s3.bucket}/${archive}`;
      for (const command of ['list', 'verify']) {
        const expected = await inProcess(['snapshot', command, folder, '-o', 'json']);
        const found = await inProcess(['snapshot', command, prefix, '-o', 'json'], s3.variables);
        expect([found.code, found.stdout.replaceAll(prefix, folder)]).toEqual([0, expected.stdout]);
      }
    }
  },
);
