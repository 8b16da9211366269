/**
 * Makes the nodes of a run start from the bundle, three times as fast as from the sources. Import
 * it first: test/support/cli.ts reads the variable when it is loaded.
 */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';

const ROOT = join(import.meta.dirname, '../../..');

if (process.env['BUNDLED_KVORUM'] === undefined) {
  execFileSync(process.execPath, [join(ROOT, 'scripts/bundle-command.ts'), join(ROOT, 'dist/cmd')]);
  process.env['BUNDLED_KVORUM'] = join(ROOT, 'dist/cmd/kvorum.js');
}
