/** The private folder in which commands keep copies of keys while they work. */
import os from 'node:os';
import path from 'node:path';

import { KvorumError } from '../../src/errors.ts';
import { firstWritable, inUserCache } from '../v8/compile-cache.ts';

/** Prefers the user's cache, since the temporary directory may be in memory. */
export function workFolder(): string {
  const parents = [inUserCache(process.env), path.join(os.tmpdir(), `kvorum-${process.getuid?.() ?? 'user'}`)];
  const folder = firstWritable(parents.map((parent) => parent && path.join(parent, 'undo')));
  if (folder !== null) return folder;
  throw new KvorumError('ERR_CONFIG', 'the command copies keys to disk: name a writable directory in XDG_CACHE_HOME');
}
