/**
 * Enables the compile cache of Node.js, which shortens the start of each command. The cache is
 * executed, so it must not be in a temporary directory to which others can write.
 */
import module from 'node:module';
import { homedir } from 'node:os';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

// `import` would evaluate all lazy exports of this module, and so load further modules.
const { accessSync, constants, lstatSync, mkdirSync, statSync } = process.getBuiltinModule('node:fs');

/** Write permission of the group and of all. */
const WRITABLE_BY_OTHERS = 0o022;

/**
 * Keeps the cache beside the dependencies, or in the user's cache directory if the installation is
 * read-only. `NODE_COMPILE_CACHE` takes precedence. Returns a private folder for further compiled
 * code; null if there is none, or if `NODE_DISABLE_COMPILE_CACHE` is set.
 */
export function enableCompileCache(environment: NodeJS.ProcessEnv): string | null {
  if (environment['NODE_DISABLE_COMPILE_CACHE'] !== undefined) return null;
  const given = environment['NODE_COMPILE_CACHE'];
  if (given !== undefined && given !== '') return firstWritable([path.resolve(given, 'kvorum')]);
  const folder = firstWritable([besideDependencies(), inUserCache(environment)]);
  if (folder !== null) module.enableCompileCache(folder);
  return folder;
}

/**
 * Returns the first folder that only this user can write, as far as the system tells. Creates it if
 * it is missing.
 */
export function firstWritable(folders: readonly (string | null)[]): string | null {
  for (const folder of folders) {
    if (folder === null) continue;
    try {
      mkdirSync(folder, { recursive: true, mode: 0o700 });
      accessSync(folder, constants.W_OK);
      if (isPrivate(folder)) return folder;
    } catch {
      // The next folder may be writable. Without any, commands only start more slowly.
    }
  }
  return null;
}

/** Another user must be able neither to write into the folder nor to replace it. */
function isPrivate(folder: string): boolean {
  const user = process.getuid?.();
  if (user === undefined) return true; // Windows: access rights come from the parent folder
  const own = lstatSync(folder);
  const parent = statSync(path.dirname(folder));
  const isClosed = ((own.mode | parent.mode) & WRITABLE_BY_OTHERS) === 0;
  return own.isDirectory() && isClosed && own.uid === user && [user, 0].includes(parent.uid);
}

function besideDependencies(): string | null {
  const dependency = fileURLToPath(import.meta.resolve('classic-level'));
  const end = dependency.lastIndexOf(`node_modules${path.sep}`);
  return end === -1 ? null : path.join(dependency.slice(0, end), 'node_modules', '.cache', 'kvorum');
}

/** Returns Kvorum's folder in the cache directory of the user; null if there is none. */
export function inUserCache(environment: NodeJS.ProcessEnv): string | null {
  const given = process.platform === 'win32' ? environment['LOCALAPPDATA'] : environment['XDG_CACHE_HOME'];
  if (given !== undefined && path.isAbsolute(given)) return path.join(given, 'kvorum');
  const home = homeOfUser();
  return home !== null && path.isAbsolute(home) ? path.join(home, '.cache', 'kvorum') : null;
}

function homeOfUser(): string | null {
  try {
    return homedir();
  } catch {
    return null; // `HOME` is not set, and the system does not know the user, as in a container
  }
}
