/**
 * `npm run test:orm`: installs the ORMs into this folder, checks types and lint rules, and runs the
 * tests. Arguments go to vitest. It needs no host but the npm registry.
 */
import { spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

const FOLDER = import.meta.dirname;

function run(program: string, args: readonly string[], { cwd = FOLDER, env = {} } = {}): void {
  const { status, error } = spawnSync(program, args, {
    cwd,
    stdio: 'inherit',
    env: { ...process.env, ...env },
  });
  if (error !== undefined) throw error;
  if (status !== 0) process.exit(status ?? 1);
}

const INSTALL = ['install', '--ignore-scripts', '--no-package-lock', '--no-audit', '--no-fund', '--prefer-offline'];
for (const cwd of [FOLDER, join(FOLDER, 'next-majors')]) run('npm', INSTALL, { cwd });

// Prisma would download its engine for migrations, which `generate` does not use.
const engine = join(FOLDER, 'node_modules/unused-schema-engine');
writeFileSync(engine, '', { mode: 0o755 });
run(process.execPath, ['node_modules/prisma/build/index.js', 'generate', '--no-hints'], {
  env: { PRISMA_SCHEMA_ENGINE_BINARY: engine, CHECKPOINT_DISABLE: '1' },
});

run('tsc', ['--project', '.']);
run('oxlint', ['--deny-warnings', '--ignore-path', '.gitignore', 'test/suites/orm'], { cwd: join(FOLDER, '../../..') });
run('vitest', ['run', ...process.argv.slice(2)]);
