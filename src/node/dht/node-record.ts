/**
 * Record of a node in the DHT, under `node/<id>` and where it provides a group: JSON that people
 * can read.
 */
import type { MemberRole } from '../../gossip/index.ts';
import { LIMITS } from '../../dht/index.ts';
import type { NodeCard } from '../../api/dht.ts';
import { isText } from '../../transport/handshake/hello.ts';
import { isAddress } from '../options/options.ts';

const MAX_HTTP_CHARS = 512;
const ROLES: readonly unknown[] = ['voter', 'learner', 'agent'] satisfies MemberRole[];

const encoder = new TextEncoder();
const decoder = new TextDecoder('utf-8', { fatal: true });

export function encodeNodeRecord({ id, name, role, addresses, http }: NodeCard): Uint8Array {
  return encoder.encode(JSON.stringify({ id, name, role, addresses: addresses.slice(0, LIMITS.addresses), http }));
}

/**
 * Returns null for a malformed record. Unknown fields of later versions are ignored. Never throws.
 */
export function decodeNodeRecord(bytes: Uint8Array): NodeCard | null {
  let value: unknown;
  try {
    value = JSON.parse(decoder.decode(bytes));
  } catch {
    // Somebody else wrote it: it may be anything.
    return null;
  }
  if (typeof value !== 'object' || value === null) return null;
  const { id, name, role, addresses, http } = value as Readonly<Record<string, unknown>>;
  if (!isText(id, 20) || !isText(name, LIMITS.nameChars) || !ROLES.includes(role)) return null;
  if (http !== null && !isText(http, MAX_HTTP_CHARS)) return null;
  if (!Array.isArray(addresses) || addresses.length > LIMITS.addresses || !addresses.every(isReachable)) return null;
  return { id, name, role: role as MemberRole, addresses: [...(addresses as string[])], http };
}

function isReachable(value: unknown): boolean {
  return isText(value, LIMITS.addressChars) && isAddress(value, false);
}
