/** Programs written against released versions run with this one. `npm run types` compiles them. */
import { globSync, mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { onTestFinished, test } from 'vitest';

const PROGRAMS = path.join(import.meta.dirname, 'programs');

test.each(globSync('*.ts', { cwd: PROGRAMS }))(
  '%s works',
  async (file) => {
    const home = mkdtempSync(path.join(os.tmpdir(), 'kvorum-program-'));
    onTestFinished(() => rmSync(home, { recursive: true, force: true }));
    const { run } = (await import(pathToFileURL(path.join(PROGRAMS, file)).href)) as {
      run: (dataDir: string) => Promise<void>;
    };
    await run(path.join(home, 'data'));
  },
  60_000,
);
