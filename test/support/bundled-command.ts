/** Bundles the command line as the package does. It is not in dist/, which a build empties. */
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

const ROOT = join(import.meta.dirname, '../..');

export function bundleCommand(): { readonly entry: string; readonly remove: () => void } {
  const folder = mkdtempSync(join(tmpdir(), 'kvorum-command-'));
  for (const name of ['node_modules', 'dist', 'docs', 'ops', 'package.json'])
    symlinkSync(join(ROOT, name), join(folder, name));
  execFileSync(process.execPath, [join(ROOT, 'scripts/bundle-command.ts'), join(folder, 'cmd')]);
  return { entry: join(folder, 'cmd/kvorum.js'), remove: () => rmSync(folder, { recursive: true, force: true }) };
}
