/**
 * Names in the DHT. The key of a record is the hash of a name, and the name decides who may write
 * it:
 *
 * - `node/<id>`, a value: addresses of a node. Written by that node.
 * - `group/<n>`, providers: nodes with a replica of the group. Each writes its own record.
 * - `service/<name>`, providers: nodes with instances of the service. Each writes its own record.
 * - `user/<key>`, a value: data of users. Written by any node.
 */
import { createHash } from 'node:crypto';
import type { DhtId, RecordKind } from '../../dht/index.ts';

export type DhtName =
  | { readonly space: 'node'; readonly id: string }
  | { readonly space: 'group'; readonly group: number }
  | { readonly space: 'service'; readonly service: string }
  | { readonly space: 'user'; readonly key: string };

/** Longest name of a service, and longest key of users, in bytes. */
export const MAX_PART_BYTES = 512;

const KINDS: Readonly<Record<DhtName['space'], RecordKind>> = {
  node: 'value',
  group: 'provider',
  service: 'provider',
  user: 'value',
};

const encoder = new TextEncoder();

/** Returns null for a malformed name. Each name has one spelling. */
export function parseName(text: string): DhtName | null {
  const slash = text.indexOf('/');
  if (slash < 0) return null;
  const part = text.slice(slash + 1);
  switch (text.slice(0, slash)) {
    case 'node':
      return /^(?:0|[1-9]\d{0,19})$/.test(part) ? { space: 'node', id: part } : null;
    case 'group':
      return /^[1-9]\d{0,8}$/.test(part) ? { space: 'group', group: Number(part) } : null;
    case 'service':
      return isPart(part) ? { space: 'service', service: part } : null;
    case 'user':
      return isPart(part) ? { space: 'user', key: part } : null;
    default:
      return null;
  }
}

export function kindOf({ space }: DhtName): RecordKind {
  return KINDS[space];
}

/**
 * Key of a name's record. A peer id has no slash, so no name has the same hash as the position of a
 * node.
 */
export function keyOf(name: string): DhtId {
  return new Uint8Array(createHash('sha256').update(name, 'utf8').digest());
}

/** Position of a node in the DHT. It follows from the peer id, so it cannot be chosen. */
export function dhtIdOf(peerId: string): DhtId {
  return new Uint8Array(createHash('sha256').update(peerId, 'utf8').digest());
}

function isPart(part: string): boolean {
  if (part === '' || part.length > MAX_PART_BYTES || !part.isWellFormed()) return false;
  return encoder.encode(part).length <= MAX_PART_BYTES;
}
