/** Converts a key argument for the store. Not in keys.ts, since it loads a part of the node. */
import { bytesToKey, textToKey } from '../../src/kv/keys.ts';
import type { ByteKey } from '../../src/kv/types.ts';
import { keyOf, type KeyEncoding } from './keys.ts';

/** Returns the key as the store has it. @throws KvorumError ERR_BAD_KEY */
export function byteKeyOf(key: string, encoding: KeyEncoding): ByteKey {
  const given = keyOf(key, encoding);
  return typeof given === 'string' ? textToKey(given) : bytesToKey(given);
}
