/** Verifies the checksum of a record, whichever kind it has. */
import { KIND, STATE_PREFIX_BYTES, keyExtent } from '../keys.ts';
import { decodeRun, decodeState, verifyValue } from '../record.ts';
import { decodePointer, isPointer } from '../value-files/pointer-record.ts';

/** Returns why the record is damaged, or null if it is intact. */
export function damageOf(key: Uint8Array, value: Uint8Array): string | null {
  try {
    if (key[0] === KIND.pointer || (key[0] === KIND.state && isPointer(value))) decodePointer(key, value);
    else if (key[0] === KIND.state) decodeState(key.subarray(STATE_PREFIX_BYTES), value);
    else if (key[0] === KIND.entry)
      decodeRun(value, 0, keyExtent(key).count, () => new Error('a run of entries is cut off'));
    else verifyValue(value, 'a record');
    return null;
  } catch {
    return `the record ${Buffer.from(key.subarray(0, SHOWN_BYTES)).toString('hex')} does not match its checksum`;
  }
}

/** The kind, the group, and the generation or the index: no part of a key of a user. */
const SHOWN_BYTES = STATE_PREFIX_BYTES;
