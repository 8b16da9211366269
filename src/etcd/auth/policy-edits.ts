/**
 * The changes of etcd's Auth service, as functions from an access policy to the next one. A user is
 * a principal, and a role is a key role. The role `root` of a user is the role `admin`. Each
 * function throws the error of etcd, or returns its argument if nothing changes.
 */
import { byteKeyOf, KEY_ROLE_NAME, permissionsOf, type KeyPermission } from '../../machine/access/key-roles.ts';
import { WITHOUT_TOKEN } from '../../machine/access/needs.ts';
import { PRINCIPAL_NAME, rulesOf, type AccessPolicy, type PrincipalRules } from '../../machine/access/policy.ts';
import { EtcdError, etcdError } from '../errors.ts';
import type { PermissionKeys } from './etcd-permissions.ts';

/** Name of the user and of the role that may do everything. */
export const ROOT = 'root';

export function enable(policy: AccessPolicy): AccessPolicy {
  if (policy.enforce) return policy;
  const root = rulesOf(policy, ROOT);
  if (root === null) throw etcdError('rootUserMissing');
  if (!isAdmin(root)) throw etcdError('rootRoleMissing');
  return { ...policy, enforce: true, open: false };
}

export function disable(policy: AccessPolicy): AccessPolicy {
  return policy.open === true ? policy : { ...policy, enforce: false, open: true };
}

/** Returns why a user cannot have this name; null if it can. */
export function faultOfUserName(name: string): string | null {
  if (WITHOUT_TOKEN.includes(name)) return `the name ${name} stands for callers without a token`;
  if (PRINCIPAL_NAME.test(name)) return null;
  return "the name of a user has 1 to 63 letters, digits, '-', '_' or '.', and begins with a letter or a digit";
}

export function faultOfRoleName(name: string): string | null {
  return KEY_ROLE_NAME.test(name) ? null : 'the name of a role has 1 to 128 characters, and no control characters';
}

export function addUser(policy: AccessPolicy, name: string): AccessPolicy {
  if (name === '') throw etcdError('userEmpty');
  if (rulesOf(policy, name) !== null) throw etcdError('userExists');
  checkName(faultOfUserName(name));
  return withUser(policy, name, {});
}

export function deleteUser(policy: AccessPolicy, name: string): AccessPolicy {
  if (name === ROOT) checkOpen(policy);
  userOf(policy, name);
  return keepingAdmin(policy, { ...policy, principals: without(policy.principals, name) });
}

export function grantRole(policy: AccessPolicy, name: string, role: string): AccessPolicy {
  const user = userOf(policy, name);
  if (role !== ROOT) roleOf(policy, role);
  if (roleNamesOf(user).includes(role)) return policy;
  if (role === ROOT) return withUser(policy, name, { ...user, roles: [...(user.roles ?? []), 'admin'] });
  return withUser(policy, name, { ...user, keyRoles: sortedNames([...(user.keyRoles ?? []), role]) });
}

export function revokeRole(policy: AccessPolicy, name: string, role: string): AccessPolicy {
  if (name === ROOT && role === ROOT) checkOpen(policy);
  const user = userOf(policy, name);
  if (!roleNamesOf(user).includes(role)) throw etcdError('roleNotGranted');
  return keepingAdmin(policy, withUser(policy, name, withoutRole(user, role)));
}

export function addRole(policy: AccessPolicy, role: string): AccessPolicy {
  if (role === '') throw etcdError('roleEmpty');
  if (permissionsOf(policy.keyRoles, role) !== null) throw etcdError('roleExists');
  checkName(faultOfRoleName(role));
  return withRole(policy, role, []);
}

export function deleteRole(policy: AccessPolicy, role: string): AccessPolicy {
  if (role === ROOT) checkOpen(policy);
  roleOf(policy, role);
  const users = Object.entries(policy.principals).map(([name, user]) => [name, withoutRole(user, role)] as const);
  return { ...policy, principals: Object.fromEntries(users), keyRoles: without(policy.keyRoles ?? {}, role) };
}

/** Replaces the permission for the same keys. Permissions stay in the order of their first keys. */
export function grantPermission(policy: AccessPolicy, role: string, granted: KeyPermission): AccessPolicy {
  const permissions = [...roleOf(policy, role)];
  const same = permissions.findIndex((each) => hasSameKeys(each, granted));
  const next = permissions.findIndex(({ key }) => byteKeyOf(key) > byteKeyOf(granted.key));
  if (same !== -1) permissions[same] = granted;
  else permissions.splice(next === -1 ? permissions.length : next, 0, granted);
  return withRole(policy, role, permissions);
}

export function revokePermission(policy: AccessPolicy, role: string, keys: PermissionKeys): AccessPolicy {
  const permissions = roleOf(policy, role);
  const kept = permissions.filter((each) => !hasSameKeys(each, keys));
  if (kept.length === permissions.length) throw etcdError('permissionNotGranted');
  return withRole(policy, role, kept);
}

export function userOf(policy: AccessPolicy, name: string): PrincipalRules {
  const user = rulesOf(policy, name);
  if (user === null) throw etcdError('userNotFound');
  return user;
}

export function roleOf(policy: AccessPolicy, role: string): readonly KeyPermission[] {
  const permissions = permissionsOf(policy.keyRoles, role);
  if (permissions === null) throw etcdError('roleNotFound');
  return permissions;
}

/** Returns the roles of a user as etcd names them. */
export function roleNamesOf(user: PrincipalRules): readonly string[] {
  const keyRoles = (user.keyRoles ?? []).filter((role) => role !== ROOT);
  return sortedNames(isAdmin(user) ? [...keyRoles, ROOT] : keyRoles);
}

/** Returns each name once, in the order of the bytes of their UTF-8. */
export function sortedNames(names: readonly string[]): readonly string[] {
  return [...new Set(names)].toSorted((a, b) => Buffer.compare(Buffer.from(a), Buffer.from(b)));
}

function isAdmin({ roles = [] }: PrincipalRules): boolean {
  return roles.includes('admin');
}

function checkOpen({ open }: AccessPolicy): void {
  if (open !== true) throw etcdError('invalidAuthManagement');
}

/** A policy of `kvorum access apply` may have no `root`, so the last admin is protected, too. */
function keepingAdmin(before: AccessPolicy, after: AccessPolicy): AccessPolicy {
  const hasAdmin = ({ principals }: AccessPolicy): boolean => Object.values(principals).some(isAdmin);
  if (hasAdmin(before) && !hasAdmin(after)) checkOpen(before);
  return after;
}

function checkName(fault: string | null): void {
  if (fault !== null) throw new EtcdError('INVALID_ARGUMENT', `kvorum: ${fault}`);
}

function hasSameKeys(one: PermissionKeys, other: PermissionKeys): boolean {
  const endOf = ({ end = '' }: PermissionKeys): string | null => (end === null ? null : byteKeyOf(end));
  return byteKeyOf(one.key) === byteKeyOf(other.key) && endOf(one) === endOf(other);
}

function withUser(policy: AccessPolicy, name: string, user: PrincipalRules): AccessPolicy {
  return { ...policy, principals: { ...policy.principals, [name]: user } };
}

function withRole(policy: AccessPolicy, role: string, permissions: readonly KeyPermission[]): AccessPolicy {
  return { ...policy, keyRoles: { ...policy.keyRoles, [role]: permissions } };
}

function withoutRole({ roles = [], keyRoles = [], ...others }: PrincipalRules, role: string): PrincipalRules {
  const keptRoles = roles.filter((each) => role !== ROOT || each !== 'admin');
  const keptKeyRoles = keyRoles.filter((each) => each !== role);
  return {
    ...others,
    ...(keptRoles.length > 0 && { roles: keptRoles }),
    ...(keptKeyRoles.length > 0 && { keyRoles: keptKeyRoles }),
  };
}

function without<T>(fields: Readonly<Record<string, T>>, name: string): Record<string, T> {
  return Object.fromEntries(Object.entries(fields).filter(([each]) => each !== name));
}
