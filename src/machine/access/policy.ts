/**
 * Access policy of a cluster: the permissions of each principal. The policy is the JSON text at a
 * reserved key, so it is replicated and saved like every key.
 *
 * ```json
 * { "enforce": false,
 *   "principals": { "orders": { "write": ["orders/"] }, "root": { "roles": ["admin"] } } }
 * ```
 */
import { invalid } from '../../errors.ts';
import { prefixEnd, REGISTRY_PREFIX, textToKey } from '../../kv/keys.ts';
import type { ByteKey } from '../../kv/types.ts';
import { advisedPrefix } from './advised-prefix.ts';
import { isKeyRoles, parseKeyRoles, permissionsOf, rangeOf, type KeyPermission, type KeyRoles } from './key-roles.ts';
import { passwordIdOf, type StoredPassword } from './password-tokens.ts';
import { checkNoOthers, isObject, isTexts, objectOf } from './policy-fields.ts';
import { PrefixSet } from './prefix-set.ts';
import { RangeSet } from './range-set.ts';

/** Key with the policy, revoked tokens and passwords. Only the calls for access write it. */
export const ACCESS_KEY: ByteKey = '_kvorum/access';

export const ROLES = ['monitor', 'operate', 'admin'] as const;
export type Role = (typeof ROLES)[number];

/** Rules of a principal. Each text in `read` and `write` is the beginning of keys and names. */
export interface PrincipalRules {
  readonly read?: readonly string[];
  readonly write?: readonly string[];
  readonly roles?: readonly Role[];
  /** Names of key roles of the policy. */
  readonly keyRoles?: readonly string[];
  /** Requests a second to each member. Replicas ignore it. */
  readonly rate?: number;
}

export interface AccessPolicy {
  /** False: calls that the rules do not allow are only counted. */
  readonly enforce: boolean;
  /**
   * True: every caller may do everything, even change the policy, as in etcd before `auth enable`.
   * Excludes `enforce`.
   */
  readonly open?: boolean;
  readonly principals: Readonly<Record<string, PrincipalRules>>;
  readonly keyRoles?: KeyRoles;
}

/** Content of the key. */
export interface AccessRecord {
  readonly policy: AccessPolicy;
  /** Id of each revoked token → its expiry, milliseconds since the epoch. */
  readonly revoked: Readonly<Record<string, number>>;
  /**
   * Passwords by principal. They are outside `policy`, so no call that returns the policy has them.
   * Once set, the field stays, since older versions of the key have hashes.
   */
  readonly passwords?: Readonly<Record<string, StoredPassword>>;
  /** The policy has the users and roles of an etcd, and nobody has changed it since. */
  readonly isImported?: true;
}

/** Caller of an operation, as it is written into its command. */
export interface Principal {
  readonly name: string;
  /** Id of its token; null for a caller without one. */
  readonly tokenId: string | null;
}

/** Permission that a call needs. */
export type Need =
  /**
   * `leaseOf`: principal whose lease needs the role; null for a caller with full access.
   * `isNewLease`: a caller that the policy does not name asks for a lease.
   * `isRenewal`: every principal that the policy names meets this need, whatever its roles.
   */
  | { readonly role: Role; readonly leaseOf?: string | null; readonly isNewLease?: true; readonly isRenewal?: true }
  /**
   * Keys and names from `start` to `end`. `end` null: no end; unset: only `start`. `write` includes
   * `read`, unless `isBlind`: the write returns nothing that was stored.
   */
  | {
      readonly access: 'read' | 'write';
      readonly start: ByteKey;
      readonly end?: ByteKey | null;
      readonly isBlind?: boolean;
    };

export const PRINCIPAL_NAME = /^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$/;
export const MAX_PRINCIPALS = 1000;
const MAX_PREFIXES = 100;
const MAX_PREFIX_LENGTH = 512;
const MAX_RATE = 1_000_000;

/** Parses a policy. Throws ERR_INVALID_ARGUMENT, which names the wrong field. */
export function parsePolicy(value: unknown): AccessPolicy {
  const { enforce = false, open = false, principals, keyRoles, ...others } = objectOf(value, 'the policy');
  checkNoOthers(others, 'the policy');
  if (typeof enforce !== 'boolean') throw invalid('enforce must be true or false');
  if (typeof open !== 'boolean') throw invalid('open must be true or false');
  if (open && enforce) throw invalid('an open policy cannot be enforced: remove "open": true');
  const roles = keyRoles === undefined ? undefined : parseKeyRoles(keyRoles);
  const entries = Object.entries(objectOf(principals, 'principals'));
  if (entries.length > MAX_PRINCIPALS) throw invalid(`at most ${MAX_PRINCIPALS} principals are allowed`);
  return {
    enforce,
    ...(open && { open }),
    principals: Object.fromEntries(entries.map(([name, rules]) => [name, parseRules(name, rules, roles)])),
    ...(roles !== undefined && { keyRoles: roles }),
  };
}

/** Returns true if a record has fields that members below feature level 5 would ignore. */
export function hasEtcdFields({ policy, passwords }: AccessRecord): boolean {
  if (passwords !== undefined || policy.open === true || policy.keyRoles !== undefined) return true;
  return Object.values(policy.principals).some(({ keyRoles }) => keyRoles !== undefined);
}

/** Returns null if the policy has no such principal. */
export function rulesOf({ principals }: AccessPolicy, name: string): PrincipalRules | null {
  return Object.hasOwn(principals, name) ? principals[name]! : null;
}

function parseRules(name: string, value: unknown, definedRoles: KeyRoles | undefined): PrincipalRules {
  if (!PRINCIPAL_NAME.test(name)) {
    throw invalid(`principals: ${JSON.stringify(name)} must be 1 to 63 letters, digits, '-', '_' or '.'`);
  }
  const { read, write, roles, keyRoles, rate, ...others } = objectOf(value, `principals.${name}`);
  checkNoOthers(others, `principals.${name}`);
  const wrong = roles === undefined ? undefined : listOf(roles, `${name}.roles`).find((role) => !isRole(role));
  if (wrong !== undefined) throw invalid(`principals.${name}.roles: ${wrong} is none of ${ROLES.join(', ')}`);
  const granted = keyRoles === undefined ? undefined : listOf(keyRoles, `${name}.keyRoles`);
  const unknown = granted?.find((role) => permissionsOf(definedRoles, role) === null);
  if (unknown !== undefined) {
    throw invalid(`principals.${name}.keyRoles: the policy has no key role ${JSON.stringify(unknown)}`);
  }
  return {
    ...(read !== undefined && { read: listOf(read, `${name}.read`) }),
    ...(write !== undefined && { write: listOf(write, `${name}.write`) }),
    ...(roles !== undefined && { roles: roles as Role[] }),
    ...(granted !== undefined && { keyRoles: granted }),
    ...(rate !== undefined && { rate: rateOf(name, rate) }),
  };
}

function rateOf(name: string, value: unknown): number {
  if (Number.isSafeInteger(value) && (value as number) >= 1 && (value as number) <= MAX_RATE) return value as number;
  throw invalid(`principals.${name}.rate must be a number of requests a second, 1 to ${MAX_RATE}`);
}

function isRole(text: string): text is Role {
  return (ROLES as readonly string[]).includes(text);
}

function listOf(value: unknown, field: string): readonly string[] {
  if (isTexts(value) && value.length <= MAX_PREFIXES && value.every(({ length }) => length <= MAX_PREFIX_LENGTH)) {
    return value;
  }
  throw invalid(`principals.${field} must be a list of up to ${MAX_PREFIXES} texts`);
}

/** Policy that is ready for checks. */
export class AccessRules {
  readonly record: AccessRecord;
  /** Rules of the principals that have called. Many principals may share large key roles. */
  readonly #compiled = new Map<string, CompiledRules>();
  readonly #revoked: ReadonlySet<string>;
  readonly #passwords: ReadonlyMap<string, StoredPassword>;

  constructor(record: AccessRecord) {
    this.record = record;
    this.#revoked = new Set(Object.keys(record.revoked));
    this.#passwords = new Map(Object.entries(record.passwords ?? {}));
  }

  get enforce(): boolean {
    return this.record.policy.enforce;
  }

  passwordOf(name: string): StoredPassword | null {
    return this.#passwords.get(name) ?? null;
  }

  /** A token is also revoked if it was issued for a password that the principal no longer has. */
  isRevoked({ name, tokenId }: Principal): boolean {
    if (tokenId === null) return false;
    if (this.#revoked.size > 0 && this.#revoked.has(tokenId)) return true;
    const passwordId = passwordIdOf(tokenId);
    return passwordId !== null && passwordId !== this.#passwords.get(name)?.id;
  }

  /** Returns the first need that the principal does not meet; null if it meets all. */
  missing({ name }: Principal, needs: readonly Need[]): Need | null {
    if (needs.length === 0 || this.record.policy.open === true) return null;
    const rules = this.#compiled.get(name) ?? this.#compile(name);
    // Without closures, since this runs for each request.
    for (const need of needs) if (rules?.allows(need) !== true) return need;
    return null;
  }

  #compile(name: string): CompiledRules | null {
    const { policy } = this.record;
    const rules = rulesOf(policy, name);
    if (rules === null) return null;
    const permissions = (rules.keyRoles ?? []).flatMap((role) => permissionsOf(policy.keyRoles, role) ?? []);
    const compiled = new CompiledRules(rules, permissions);
    this.#compiled.set(name, compiled);
    return compiled;
  }

  /**
   * Like `missing`, without the needs whose refusals are only counted. An admin can read the hashes
   * of passwords, so a policy with passwords always enforces that role.
   */
  refused(caller: Principal, needs: readonly Need[]): Need | null {
    if (this.enforce) return this.missing(caller, needs);
    if (this.record.passwords === undefined) return null;
    const ofAdmin = needs.filter((need) => 'role' in need && need.role === 'admin');
    return this.missing(caller, ofAdmin);
  }

  /** Returns why a call is refused; null if it is allowed, or if refusals are only counted. */
  refusal(caller: Principal, needs: readonly Need[]): string | null {
    if (this.isRevoked(caller)) return `the token ${caller.tokenId} of ${caller.name} was revoked`;
    const missing = this.refused(caller, needs);
    return missing === null ? null : this.explain(caller, missing);
  }

  /** Describes a refusal: caller, permission, key, and the line to add to the policy. */
  explain({ name }: Principal, need: Need): string {
    if ('isNewLease' in need) return `${name} may not create leases: the policy has no principal ${name}`;
    if ('isRenewal' in need) return `${name} may not renew leases: the policy has no principal ${name}`;
    if ('role' in need && need.leaseOf !== undefined) {
      const owner = need.leaseOf ?? 'a caller with full access';
      return `${name} may not use leases of ${owner}; that needs the role ${need.role}`;
    }
    if ('role' in need) return `${name} needs the role ${need.role}. Add "roles": ["${need.role}"]`;
    const { access } = need;
    const key = ruleTextOf(need.start);
    const rules = this.record.policy.principals[name];
    const has = [...(rules?.[access] ?? []), ...(access === 'read' ? (rules?.write ?? []) : [])];
    has.push(...(rules?.keyRoles ?? []).map((role) => `as the key role ${role} allows`));
    const may = has.length === 0 ? `it may ${access} nothing` : `it may ${access} ${has.join(', ')}`;
    return `${name} may not ${access} ${key || 'all keys'}; ${may}. ${adviceFor(need)}`;
  }
}

/** Only a key role can allow binary keys, or a range such as `a` to `c`, without all other keys. */
function adviceFor(need: Exclude<Need, { role: Role }>): string {
  const prefix = ruleTextOf(advisedPrefix(need.access, need.start, need.end));
  const isTooWide = prefix === '' && (need.start > '\0' || need.end !== null);
  if (isTooWide || prefix.length > MAX_PREFIX_LENGTH || !covers(new PrefixSet(keyPrefixes(prefix)), need)) {
    return 'Add a key role for these keys';
  }
  return `Add "${need.access}": [${JSON.stringify(prefix)}]`;
}

class CompiledRules {
  /** Keys, and names of locks and others. */
  readonly #read: PrefixSet | RangeSet;
  readonly #write: PrefixSet | RangeSet;
  /** True if a key role allows writes without reads. */
  readonly #hasWriteOnly: boolean;
  readonly #roles: ReadonlySet<Role>;
  readonly #isAdmin: boolean;

  constructor({ read = [], write = [], roles = [] }: PrincipalRules, permissions: readonly KeyPermission[]) {
    const without = (excluded: string) => permissions.filter(({ access }) => access !== excluded);
    this.#write = keySetOf(write.flatMap(keyPrefixes), without('read'));
    this.#read = keySetOf([...write, ...read].flatMap(keyPrefixes), without('write'));
    this.#hasWriteOnly = permissions.some(({ access }) => access === 'write');
    this.#roles = new Set(roles);
    this.#isAdmin = this.#roles.has('admin');
  }

  allows(need: Need): boolean {
    if (this.#isAdmin) return true;
    if ('role' in need) {
      if (need.isRenewal === true) return true;
      return this.#roles.has(need.role) || (need.role === 'monitor' && this.#roles.has('operate'));
    }
    if (!covers(need.access === 'read' ? this.#read : this.#write, need)) return false;
    return !this.#hasWriteOnly || need.isBlind === true || covers(this.#read, need);
  }
}

function covers(allowed: PrefixSet | RangeSet, need: Exclude<Need, { role: Role }>): boolean {
  return need.end === undefined ? allowed.has(need.start) : allowed.hasRange(need.start, need.end);
}

/** Adjacent ranges add up, as in etcd. Prefixes alone do not, as on replicas of feature level 4. */
function keySetOf(prefixes: readonly ByteKey[], permissions: readonly KeyPermission[]): PrefixSet | RangeSet {
  if (permissions.length === 0) return new PrefixSet(prefixes);
  return new RangeSet([...prefixes.map((start) => ({ start, end: prefixEnd(start) })), ...permissions.map(rangeOf)]);
}

/**
 * Keys and names with this beginning, and the instances of services whose names have it. `orders/`
 * also stands for the service `orders`.
 */
function keyPrefixes(prefix: string): readonly ByteKey[] {
  const starts = [prefix, REGISTRY_PREFIX + escapeName(prefix)];
  if (prefix.endsWith('/')) starts.push(`${REGISTRY_PREFIX}${escapeName(prefix.slice(0, -1))}/`);
  return starts.map(textToKey);
}

/** Returns the beginning of the keys of all instances of a service. */
export function keyOfService(name: string): ByteKey {
  return textToKey(`${REGISTRY_PREFIX}${escapeName(name)}/`);
}

/** Writes the name of a service as in the keys of its instances. */
function escapeName(name: string): string {
  return name.replaceAll('%', '%25').replaceAll('/', '%2F');
}

/** Returns what a rule must begin with to allow this key, as text. */
function ruleTextOf(key: ByteKey): string {
  if (!key.startsWith(REGISTRY_PREFIX) || key === REGISTRY_PREFIX) return textOf(key);
  return textOf(key.slice(REGISTRY_PREFIX.length)).replaceAll('%2F', '/').replaceAll('%25', '%');
}

/** Returns a key as text, for messages. */
export function textOf(key: ByteKey): string {
  return new TextDecoder().decode(Uint8Array.from(key, (char) => char.charCodeAt(0)));
}

/** Writes a principal into a command: its name, and `#` with the id of its token. */
export function encodePrincipal({ name, tokenId }: Principal): string {
  return tokenId === null ? name : `${name}#${tokenId}`;
}

export function decodePrincipal(text: string): Principal {
  const at = text.indexOf('#');
  return at === -1 ? { name: text, tokenId: null } : { name: text.slice(0, at), tokenId: text.slice(at + 1) };
}

/**
 * Reads the value of the key. Every version must read it in the same way, so only its shape is
 * checked, and not the limits of `parsePolicy`. A value of another shape allows nothing. Only a
 * faulty program, or one of an older version, can have written it.
 */
export function readRecord(value: Uint8Array): AccessRecord {
  try {
    const record: unknown = JSON.parse(new TextDecoder().decode(value));
    if (isRecord(record)) {
      const { policy, revoked, passwords, isImported } = record;
      return {
        policy,
        revoked,
        ...(passwords !== undefined && { passwords }),
        ...(isImported === true && { isImported }),
      };
    }
  } catch {
    // Not JSON.
  }
  return { policy: { enforce: true, principals: {} }, revoked: {} };
}

function isRecord(value: unknown): value is AccessRecord {
  if (!isObject(value) || !isObject(value['policy']) || !isObject(value['revoked'])) return false;
  const { enforce, principals, keyRoles = {} } = value['policy'];
  const { passwords = {} } = value;
  if (!isKeyRoles(keyRoles) || !isObject(passwords) || !Object.values(passwords).every(isPassword)) return false;
  return typeof enforce === 'boolean' && isObject(principals) && Object.values(principals).every(isRules);
}

function isRules(value: unknown): boolean {
  if (!isObject(value)) return false;
  const { read, write, roles, keyRoles } = value;
  return [read, write, roles, keyRoles].every((list) => list === undefined || isTexts(list));
}

function isPassword(value: unknown): boolean {
  return isObject(value) && typeof value['id'] === 'string' && typeof value['hash'] === 'string';
}
