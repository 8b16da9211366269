/** Replaces all data of a data directory. After a crash it has either the old data or the new. */
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { DirectoryReplacement } from '../directory/directory-replacement.ts';
import type { Store } from '../types.ts';
import { openLevelStore } from './level-store.ts';

/** Folder of the old data. It stays until the next replacement, in case this one was a mistake. */
const REPLACED = 'replaced';

/** Closes `former`, the open store of the directory. `build` fills the new, empty store. */
export async function replaceLevelStore(
  former: Store,
  directory: string,
  build: (store: Store) => Promise<void>,
): Promise<void> {
  const replacement = await DirectoryReplacement.ofData(directory);
  try {
    const store = await openLevelStore({ directory: replacement.newPath });
    try {
      await build(store);
    } finally {
      await store.close();
    }
    await rm(join(replacement.path, REPLACED), { recursive: true, force: true });
    await replacement.commit(REPLACED);
    await former.close();
    await replacement.finish();
  } finally {
    await replacement.close();
  }
}
