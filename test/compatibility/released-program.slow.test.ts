/** A program that follows the last release's manual still runs. `npm run types` compiles it. */
import { globSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { test } from 'vitest';
import { testDirectory } from '../support/temporary-directory.ts';

const PROGRAMS = path.join(import.meta.dirname, 'programs');

test.each(globSync('*.ts', { cwd: PROGRAMS }))('%s works', async (file) => {
  const home = testDirectory();
  const { run } = (await import(pathToFileURL(path.join(PROGRAMS, file)).href)) as {
    run: (dataDir: string) => Promise<void>;
  };
  await run(path.join(home, 'data'));
});
