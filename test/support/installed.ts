/** Finds installed programs without starting a process, so that plain tests can use it too. */
import { existsSync, globSync } from 'node:fs';
import path from 'node:path';

const PATH_FOLDERS = (process.env['PATH'] ?? '').split(path.delimiter).filter((folder) => folder !== '');

/** Returns the path of a program in the PATH or in one of `otherFolders`; null if there is none. */
export function findProgram(name: string, ...otherFolders: readonly string[]): string | null {
  const file = process.platform === 'win32' ? `${name}.exe` : name;
  return [...PATH_FOLDERS, ...otherFolders].map((folder) => path.join(folder, file)).find(existsSync) ?? null;
}

/** Directory of PostgreSQL's programs. Debian has one for each version, and none in the PATH. */
export function findPostgres(): string | null {
  const folders = [...globSync('/usr/lib/postgresql/*/bin').toSorted().toReversed(), ...PATH_FOLDERS];
  return folders.find((folder) => ['initdb', 'postgres'].every((name) => existsSync(path.join(folder, name)))) ?? null;
}
