/** Hash of the sources of the web console. A build with another hash is outdated. */
import { createHash } from 'node:crypto';
import { existsSync, globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

const INPUTS =
  '{console/**/*,src/client/**/*.ts,src/kit/**/*.ts,src/errors.ts,src/base/*.ts,package-lock.json,scripts/*console.ts}';

/** `root`: folder of the checkout. Null in a package, which has only the built files. */
export function sourceVersion(root: string): string | null {
  if (!existsSync(join(root, 'console', 'main.tsx'))) return null;
  const sources = createHash('sha256');
  for (const file of globSync(INPUTS, { cwd: root, withFileTypes: true })) {
    if (file.isFile()) sources.update(file.name).update(readFileSync(join(file.parentPath, file.name)));
  }
  return sources.digest('hex');
}
