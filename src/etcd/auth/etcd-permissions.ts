/** Converts between the permissions of etcd's roles and those of the access policy. */
import { bytesToKey, keyToBytes } from '../../kv/keys.ts';
import { byteKeyOf, policyKeyOf, type KeyPermission } from '../../machine/access/key-roles.ts';
import type { Message, MessageInit } from '../messages.ts';

/** As `range_end`: the range has no end. */
const NO_END = '\0';
const ACCESS_BY_TYPE = { READ: 'read', WRITE: 'write', READWRITE: 'readwrite' } as const;
const TYPE_BY_ACCESS = { read: 'READ', write: 'WRITE', readwrite: 'READWRITE' } as const;

export type PermissionKeys = Pick<KeyPermission, 'key' | 'end'>;

export function keysOf({ key, rangeEnd }: Pick<Message<'Permission'>, 'key' | 'rangeEnd'>): PermissionKeys {
  const end = bytesToKey(rangeEnd);
  return {
    key: policyKeyOf(bytesToKey(key)),
    ...(end !== '' && { end: end === NO_END ? null : policyKeyOf(end) }),
  };
}

/** Returns null for a type of permission that etcd does not define. */
export function fromEtcdPermission(permission: Message<'Permission'>): KeyPermission | null {
  const { permType } = permission;
  return typeof permType === 'number' ? null : { access: ACCESS_BY_TYPE[permType], ...keysOf(permission) };
}

export function toEtcdPermission({ access, key, end = '' }: KeyPermission): MessageInit<'Permission'> {
  return {
    permType: TYPE_BY_ACCESS[access],
    key: keyToBytes(byteKeyOf(key)),
    rangeEnd: keyToBytes(end === null ? NO_END : byteKeyOf(end)),
  };
}
