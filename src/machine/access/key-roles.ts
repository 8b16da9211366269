/**
 * Key roles of the access policy: named lists of permissions for ranges of keys, as the roles of
 * etcd.
 *
 * ```json
 * "keyRoles": { "shop": [{ "access": "readwrite", "key": "shop/", "end": "shop0" }] }
 * ```
 */
import { invalid } from '../../errors.ts';
import { keyToBytes, textToKey } from '../../kv/keys.ts';
import type { ByteKey, KeyRange } from '../../kv/types.ts';
import { checkNoOthers, isObject, objectOf } from './policy-fields.ts';

/** Unlike `write` of a principal, `write` does not include `read`. */
export const KEY_ACCESS = ['read', 'write', 'readwrite'] as const;

/** A key as text, or in hexadecimal digits if it is no UTF-8. */
export type PolicyKey = string | { readonly hex: string };

export interface KeyPermission {
  readonly access: (typeof KEY_ACCESS)[number];
  readonly key: PolicyKey;
  /** First key after the range. Null: no end; unset: only `key`. */
  readonly end?: PolicyKey | null;
}

export type KeyRoles = Readonly<Record<string, readonly KeyPermission[]>>;

const MAX_ROLES = 1000;
const MAX_PERMISSIONS = 1000;
const MAX_KEY_BYTES = 4096;
/** No control characters, since the name appears in messages. */
export const KEY_ROLE_NAME = /^[^\p{Cc}\p{Cs}]{1,128}$/u;
const HEX = /^(?:[0-9a-f]{2})*$/u;

/** Throws ERR_INVALID_ARGUMENT, which names the wrong field. */
export function parseKeyRoles(value: unknown): KeyRoles {
  const entries = Object.entries(objectOf(value, 'keyRoles'));
  if (entries.length > MAX_ROLES) throw invalid(`at most ${MAX_ROLES} keyRoles are allowed`);
  return Object.fromEntries(entries.map(([name, permissions]) => [name, parseRole(name, permissions)]));
}

function parseRole(name: string, value: unknown): readonly KeyPermission[] {
  if (!KEY_ROLE_NAME.test(name)) {
    throw invalid(`keyRoles: ${JSON.stringify(name)} must be 1 to 128 characters, without control characters`);
  }
  if (!Array.isArray(value) || value.length > MAX_PERMISSIONS) {
    throw invalid(`keyRoles.${name} must be a list of up to ${MAX_PERMISSIONS} permissions`);
  }
  return value.map((permission, at) => parsePermission(permission, `keyRoles.${name}[${at}]`));
}

function parsePermission(value: unknown, field: string): KeyPermission {
  const { access, key, end, ...others } = objectOf(value, field);
  checkNoOthers(others, field);
  if (!isAccess(access)) throw invalid(`${field}.access must be one of ${KEY_ACCESS.join(', ')}`);
  const permission = { access, key: parseKey(key, `${field}.key`) };
  return end === undefined ? permission : { ...permission, end: end === null ? null : parseKey(end, `${field}.end`) };
}

function parseKey(value: unknown, field: string): PolicyKey {
  if (!isPolicyKey(value)) throw invalid(`${field} must be text, or {"hex": "…"} with lower-case digits`);
  if (byteKeyOf(value).length > MAX_KEY_BYTES) throw invalid(`${field} must have at most ${MAX_KEY_BYTES} bytes`);
  return typeof value === 'string' ? value : { hex: value.hex };
}

function isAccess(value: unknown): value is KeyPermission['access'] {
  return (KEY_ACCESS as readonly unknown[]).includes(value);
}

function isPolicyKey(value: unknown): value is PolicyKey {
  if (typeof value === 'string') return value.isWellFormed();
  return isObject(value) && typeof value['hex'] === 'string' && HEX.test(value['hex']);
}

/** Checks the shape only, without the limits of `parseKeyRoles`. */
export function isKeyRoles(value: unknown): value is KeyRoles {
  return isObject(value) && Object.values(value).every((role) => Array.isArray(role) && role.every(isPermission));
}

function isPermission(value: unknown): boolean {
  if (!isObject(value)) return false;
  const { access, key, end = null } = value;
  return isAccess(access) && isPolicyKey(key) && (end === null || isPolicyKey(end));
}

/** Returns the permissions of a role; null if there is no such role. */
export function permissionsOf(roles: KeyRoles | undefined, name: string): readonly KeyPermission[] | null {
  return roles !== undefined && Object.hasOwn(roles, name) ? roles[name]! : null;
}

export function rangeOf({ key, end }: KeyPermission): KeyRange {
  const start = byteKeyOf(key);
  if (end === undefined) return { start, end: `${start}\0` };
  // etcd's clients write the range of all keys as that from the key `\0` on. No key is empty.
  return { start: start === '\0' ? '' : start, end: end === null ? null : byteKeyOf(end) };
}

export function byteKeyOf(key: PolicyKey): ByteKey {
  if (typeof key === 'string') return textToKey(key);
  return key.hex.replaceAll(/../gu, (digits) => String.fromCharCode(Number.parseInt(digits, 16)));
}

export function policyKeyOf(key: ByteKey): PolicyKey {
  const bytes = keyToBytes(key);
  const text = new TextDecoder('utf-8', { ignoreBOM: true }).decode(bytes);
  if (textToKey(text) === key) return text;
  return { hex: Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('') };
}
