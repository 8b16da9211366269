/** Converts keys, ranges, lease ids and entries between etcd's messages and the node's calls. */
import { Buffer } from 'node:buffer';

import { bytesToKey } from '../../kv/keys.ts';
import type { ByteKey, KeyEntry, KeyRange, KvEntry } from '../../kv/types.ts';
import { ACCESS_KEY } from '../../machine/access/policy.ts';
import { etcdError } from '../errors.ts';
import type { MessageInit } from '../messages.ts';

export type Entry = KvEntry | KeyEntry;

export function bytesOf(key: ByteKey): Uint8Array {
  return Buffer.from(key, 'latin1');
}

/** Returns the key of a request, which must not be empty. */
export function requiredKey(key: Uint8Array): Uint8Array {
  if (key.length === 0) throw etcdError('emptyKey');
  return key;
}

export function isPolicyKey(key: Uint8Array): boolean {
  return key.length === ACCESS_KEY.length && bytesToKey(key) === ACCESS_KEY;
}

/** Returns the key of a put or of the deletion of one key. */
export function writtenKey(key: Uint8Array): Uint8Array {
  if (isPolicyKey(key)) throw etcdError('permissionDenied');
  return requiredKey(key);
}

/**
 * Returns the keys that a request names. Without `rangeEnd` this is one key, and with `\0` all keys
 * from `key` on. An end before the key gives an empty range.
 */
export function rangeOf(request: { readonly key: Uint8Array; readonly rangeEnd: Uint8Array }): KeyRange {
  const start = bytesToKey(requiredKey(request.key));
  const end = bytesToKey(request.rangeEnd);
  if (end === '') return { start, end: `${start}\0` };
  if (end === '\0') return { start, end: null };
  return { start, end: end < start ? start : end };
}

export function isSingleKey({ start, end }: KeyRange): boolean {
  return end === `${start}\0`;
}

/** Returns a range as the node's calls take it. */
export function spanOf({ start, end }: KeyRange): { readonly start: Uint8Array; readonly end: Uint8Array | null } {
  return { start: bytesOf(start), end: end === null ? null : bytesOf(end) };
}

/** Limits a 64-bit number of a request to the safe whole numbers from 0 on. */
export function clamp(value: number): number {
  return Math.max(0, Math.min(value, Number.MAX_SAFE_INTEGER));
}

/** Returns the node's id of a lease: etcd's ids are signed, those of the node are not. */
export function leaseIdOf(id: bigint): string {
  return BigInt.asUintN(64, id).toString();
}

/** Like `leaseIdOf`; the id 0 is no lease. */
export function optionalLeaseIdOf(id: bigint): string | null {
  return id === 0n ? null : leaseIdOf(id);
}

export function wireIdOf(lease: string): bigint {
  return BigInt.asIntN(64, BigInt(lease));
}

export function keyValueOf(entry: Entry, keysOnly = false): MessageInit<'KeyValue'> {
  return {
    key: bytesOf(entry.key),
    createRevision: entry.createRevision,
    modRevision: entry.modRevision,
    version: entry.version,
    value: keysOnly || !('value' in entry) ? undefined : entry.value,
    lease: entry.lease === null ? undefined : wireIdOf(entry.lease),
  };
}

export function optionalKeyValueOf(entry: Entry | null | undefined): MessageInit<'KeyValue'> | undefined {
  return entry === null || entry === undefined ? undefined : keyValueOf(entry);
}

/** Upper bound of the bytes that an entry takes in an answer besides its key and value. */
export const ENTRY_BYTES = 64;

/** Returns an upper bound of the encoded size of an entry. */
export function sizeOf(entry: Entry): number {
  return ENTRY_BYTES + entry.key.length + ('value' in entry ? entry.value.length : 0);
}
