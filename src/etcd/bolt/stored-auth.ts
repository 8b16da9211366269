/**
 * Converts between the users and roles in a file of etcd and an access policy. Passwords move in
 * neither direction: etcd has bcrypt hashes, and Kvorum has scrypt hashes.
 */
import { prefixEnd, textToKey } from '../../kv/keys.ts';
import { policyKeyOf, type KeyPermission } from '../../machine/access/key-roles.ts';
import { WITHOUT_TOKEN } from '../../machine/access/needs.ts';
import { parsePolicy, type AccessPolicy, type PrincipalRules } from '../../machine/access/policy.ts';
import { fromEtcdPermission, toEtcdPermission } from '../auth/etcd-permissions.ts';
import { faultOfRoleName, faultOfUserName, roleNamesOf, ROOT, sortedNames } from '../auth/policy-edits.ts';
import type { Message, MessageInit } from '../messages.ts';

export interface StoredAuth {
  readonly isEnabled: boolean;
  readonly users: readonly Message<'User'>[];
  readonly roles: readonly Message<'Role'>[];
}

export interface ConvertedAuth {
  /** Null if etcd had neither users nor roles. */
  readonly policy: AccessPolicy | null;
  /** Users and roles that the policy cannot have, with the reasons. */
  readonly omitted: readonly string[];
  /** Users of the policy that had a password. */
  readonly withPassword: readonly string[];
}

/** Throws ERR_INVALID_ARGUMENT if the users and roles exceed the limits of a policy. */
export function policyOf({ isEnabled, users, roles }: StoredAuth): ConvertedAuth {
  const omitted: string[] = [];
  const keeps = (kind: string, name: string, fault: string | null): boolean => {
    if (fault !== null) omitted.push(`the ${kind} ${JSON.stringify(name)} was left out: ${fault}`);
    return fault === null;
  };
  const keyRoles = new Map<string, readonly KeyPermission[]>();
  for (const role of roles) {
    const name = textOf(role.name);
    // A permission of an unknown type allows nothing in etcd.
    const permissions = role.keyPermission.flatMap((permission) => fromEtcdPermission(permission) ?? []);
    if (keeps('role', name, faultOfRoleName(name))) keyRoles.set(name, permissions);
  }
  const principals = new Map<string, PrincipalRules>();
  const withPassword: string[] = [];
  for (const user of users) {
    const name = textOf(user.name);
    if (!keeps('user', name, faultOfUserName(name))) continue;
    const granted = user.roles.filter((role) => role !== ROOT && keyRoles.has(role));
    principals.set(name, {
      ...(user.roles.includes(ROOT) && { roles: ['admin'] }),
      ...(granted.length > 0 && { keyRoles: granted }),
    });
    if (user.password.length > 0) withPassword.push(name);
  }
  if (!isEnabled && principals.size + keyRoles.size === 0) return { policy: null, omitted, withPassword };
  const policy = parsePolicy({
    enforce: isEnabled,
    open: !isEnabled,
    principals: Object.fromEntries(principals),
    keyRoles: Object.fromEntries(keyRoles),
  });
  return { policy, omitted, withPassword };
}

/**
 * Returns users and roles in the order of their names. The prefixes of a principal become the role
 * `principal:NAME`.
 */
export function usersAndRolesOf({ principals, keyRoles = {} }: AccessPolicy): {
  readonly users: readonly (MessageInit<'User'> & { readonly name: Uint8Array })[];
  readonly roles: readonly (MessageInit<'Role'> & { readonly name: Uint8Array })[];
} {
  const roles = new Map(Object.entries(keyRoles));
  const names = sortedNames(Object.keys(principals)).filter((name) => !WITHOUT_TOKEN.includes(name));
  const users = names.map((name) => {
    const rules = principals[name]!;
    const granted = [...roleNamesOf(rules)];
    const own = [...permissionsFor('read', rules.read), ...permissionsFor('readwrite', rules.write)];
    if (own.length > 0) {
      let role = `principal:${name}`;
      while (roles.has(role)) role += "'";
      roles.set(role, own);
      granted.push(role);
    }
    return { name: Buffer.from(name), roles: sortedNames(granted), options: { noPassword: false } };
  });
  const roleOf = (name: string) => ({
    name: Buffer.from(name),
    // etcd finds a permission by binary search.
    keyPermission: roles
      .get(name)!
      .map(toEtcdPermission)
      .toSorted((a, b) => Buffer.compare(a.key!, b.key!)),
  });
  return { users, roles: sortedNames([...roles.keys()]).map(roleOf) };
}

function permissionsFor(access: KeyPermission['access'], prefixes: readonly string[] = []): readonly KeyPermission[] {
  return prefixes.map((prefix) => {
    const end = prefixEnd(textToKey(prefix));
    return { access, key: prefix || '\0', end: end === null ? null : policyKeyOf(end) };
  });
}

function textOf(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('utf8');
}
