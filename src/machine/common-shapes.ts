/** Shapes that commands, results and stored records have in common. */
import { bytes, converted, oneOf, orNull, text } from './shape.ts';
import { bytesToKey, keyToBytes } from '../kv/keys.ts';

export const key = converted(bytes, keyToBytes, (wire) => bytesToKey(wire));
export const RANGE = { start: key, end: orNull(key) };
export const textOrNull = orNull(text);
export const lockKind = oneOf('lock', 'semaphore', 'election', 'barrier');
export const lockMode = oneOf('read', 'write');
export const operator = oneOf('=', '!=', '<', '>');
