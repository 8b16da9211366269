/** Reads the source files of this checkout. */
import { globSync, readFileSync } from 'node:fs';
import { join, sep } from 'node:path';

export const ROOT = join(import.meta.dirname, '..', '..');

/** Texts of the files that match `pattern`, by their path from the root. */
export function readSources(pattern: string): Map<string, string> {
  const files = globSync(pattern, { cwd: ROOT, exclude: ['**/node_modules'] }).map((file) => file.split(sep).join('/'));
  const own = files.filter((file) => !file.includes('/fixtures/'));
  return new Map(own.toSorted().map((file) => [file, readFileSync(join(ROOT, file), 'utf8')]));
}
