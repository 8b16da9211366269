/** Limits the instances of a service, because its callers hold all of them in memory. */
import { presentVersion, type Put } from './growth.ts';
import { isRegistryKey, prefixEnd, REGISTRY_PREFIX } from './keys.ts';
import type { ByteKey } from './types.ts';
import type { KeyIndex } from './versions/key-index.ts';

/** Belongs to feature level 11. Clients read no more instances of one service. */
export const MAX_SERVICE_INSTANCES = 10_000;

/** Returns the prefix of a service that the puts would take beyond the limit; otherwise null. */
export function overfullService(puts: readonly Put[], index: KeyIndex): ByteKey | null {
  const added = new Map<ByteKey, Set<ByteKey>>();
  for (const { key } of puts) {
    const nameEnd = isRegistryKey(key) ? key.indexOf('/', REGISTRY_PREFIX.length) : -1;
    if (nameEnd < 0 || presentVersion(index, key) !== undefined) continue;
    const prefix = key.slice(0, nameEnd + 1);
    const keys = added.getOrInsert(prefix, new Set()).add(key);
    if (index.count(prefix, prefixEnd(prefix)) + keys.size > MAX_SERVICE_INSTANCES) return prefix;
  }
  return null;
}
