/**
 * Access policy of a cluster: the permissions of each principal. The policy is the JSON text at a
 * reserved key, so it is replicated and saved like every key.
 *
 * ```json
 * { "enforce": false,
 *   "principals": { "orders": { "write": ["orders/"] }, "root": { "roles": ["admin"] } } }
 * ```
 */
import { KvorumError } from '../../errors.ts';
import { REGISTRY_PREFIX, textToKey } from '../../kv/keys.ts';
import type { ByteKey } from '../../kv/types.ts';
import { PrefixSet } from './prefix-set.ts';

/** Key with the policy and the revoked tokens. Only the calls for access write it. */
export const ACCESS_KEY: ByteKey = '_kvorum/access';

export const ROLES = ['monitor', 'operate', 'admin'] as const;
export type Role = (typeof ROLES)[number];

/** Rules of a principal. Each text in `read` and `write` is the beginning of keys and names. */
export interface PrincipalRules {
  readonly read?: readonly string[];
  readonly write?: readonly string[];
  readonly roles?: readonly Role[];
  /** Requests a second to each member. Replicas ignore it. */
  readonly rate?: number;
}

export interface AccessPolicy {
  /** False: calls that the rules do not allow are only counted. */
  readonly enforce: boolean;
  readonly principals: Readonly<Record<string, PrincipalRules>>;
}

/** Content of the key. */
export interface AccessRecord {
  readonly policy: AccessPolicy;
  /** Id of each revoked token → its expiry, milliseconds since the epoch. */
  readonly revoked: Readonly<Record<string, number>>;
}

/** Caller of an operation, as it is written into its command. */
export interface Principal {
  readonly name: string;
  /** Id of its token; null for a caller without one. */
  readonly tokenId: string | null;
}

/** Permission that a call needs. */
export type Need =
  /** `leaseOf`: principal whose lease needs the role; null for a caller with full access. */
  | { readonly role: Role; readonly leaseOf?: string | null }
  /** Keys and names from `start` to `end`. `end` null: no end; unset: only `start`. */
  | { readonly access: 'read' | 'write'; readonly start: ByteKey; readonly end?: ByteKey | null };

export const PRINCIPAL_NAME = /^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$/;
const MAX_PRINCIPALS = 1000;
const MAX_PREFIXES = 100;
const MAX_PREFIX_LENGTH = 512;
const MAX_RATE = 1_000_000;

/** Parses a policy. Throws ERR_INVALID_ARGUMENT, which names the wrong field. */
export function parsePolicy(value: unknown): AccessPolicy {
  const { enforce = false, principals, ...others } = objectOf(value, 'the policy');
  checkNoOthers(others, 'the policy');
  if (typeof enforce !== 'boolean') throw invalid('enforce must be true or false');
  const entries = Object.entries(objectOf(principals, 'principals'));
  if (entries.length > MAX_PRINCIPALS) throw invalid(`at most ${MAX_PRINCIPALS} principals are allowed`);
  return { enforce, principals: Object.fromEntries(entries.map(([name, rules]) => [name, parseRules(name, rules)])) };
}

function parseRules(name: string, value: unknown): PrincipalRules {
  if (!PRINCIPAL_NAME.test(name)) {
    throw invalid(`principals: ${JSON.stringify(name)} must be 1 to 63 letters, digits, '-', '_' or '.'`);
  }
  const { read, write, roles, rate, ...others } = objectOf(value, `principals.${name}`);
  checkNoOthers(others, `principals.${name}`);
  const wrong = roles === undefined ? undefined : listOf(roles, `${name}.roles`).find((role) => !isRole(role));
  if (wrong !== undefined) throw invalid(`principals.${name}.roles: ${wrong} is none of ${ROLES.join(', ')}`);
  return {
    ...(read !== undefined && { read: listOf(read, `${name}.read`) }),
    ...(write !== undefined && { write: listOf(write, `${name}.write`) }),
    ...(roles !== undefined && { roles: roles as Role[] }),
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

/** Whether the value is a list of texts that have a UTF-8 form. */
function isTexts(value: unknown): value is readonly string[] {
  return Array.isArray(value) && value.every((text) => typeof text === 'string' && text.isWellFormed());
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

function objectOf(value: unknown, what: string): Record<string, unknown> {
  if (isObject(value)) return value;
  throw invalid(`${what} must be an object`);
}

function checkNoOthers(others: object, what: string): void {
  const [unknown] = Object.keys(others);
  if (unknown !== undefined) throw invalid(`${what} has the unknown field ${JSON.stringify(unknown)}`);
}

function invalid(message: string): KvorumError {
  return new KvorumError('ERR_INVALID_ARGUMENT', message);
}

/** Policy that is ready for checks. */
export class AccessRules {
  readonly record: AccessRecord;
  readonly #principals: ReadonlyMap<string, CompiledRules>;
  readonly #revoked: ReadonlySet<string>;

  constructor(record: AccessRecord) {
    this.record = record;
    this.#revoked = new Set(Object.keys(record.revoked));
    this.#principals = new Map(
      Object.entries(record.policy.principals).map(([name, rules]) => [name, new CompiledRules(rules)]),
    );
  }

  get enforce(): boolean {
    return this.record.policy.enforce;
  }

  isRevoked({ tokenId }: Principal): boolean {
    return this.#revoked.size > 0 && tokenId !== null && this.#revoked.has(tokenId);
  }

  /** Returns the first need that the principal does not meet; null if it meets all. */
  missing({ name }: Principal, needs: readonly Need[]): Need | null {
    if (needs.length === 0) return null;
    const rules = this.#principals.get(name);
    // Without closures, since this runs for each request.
    for (const need of needs) if (rules?.allows(need) !== true) return need;
    return null;
  }

  /** Returns why a call is refused; null if it is allowed, or if refusals are only counted. */
  refusal(caller: Principal, needs: readonly Need[]): string | null {
    if (this.isRevoked(caller)) return `the token ${caller.tokenId} of ${caller.name} was revoked`;
    const missing = this.enforce ? this.missing(caller, needs) : null;
    return missing === null ? null : this.explain(caller, missing);
  }

  /** Describes a refusal: caller, permission, key, and the line to add to the policy. */
  explain({ name }: Principal, need: Need): string {
    if ('role' in need && need.leaseOf !== undefined) {
      const owner = need.leaseOf ?? 'a caller with full access';
      return `${name} may not use leases of ${owner}; that needs the role ${need.role}`;
    }
    if ('role' in need) return `${name} needs the role ${need.role}. Add "roles": ["${need.role}"]`;
    const { access } = need;
    const key = ruleTextOf(need.start);
    const rules = this.record.policy.principals[name];
    const has = [...(rules?.[access] ?? []), ...(access === 'read' ? (rules?.write ?? []) : [])];
    const may = has.length === 0 ? `it may ${access} nothing` : `it may ${access} ${has.join(', ')}`;
    const prefix = key.slice(0, key.indexOf('/') + 1) || key;
    return `${name} may not ${access} ${key || 'all keys'}; ${may}. Add "${access}": [${JSON.stringify(prefix)}]`;
  }
}

class CompiledRules {
  /** Keys, and names of locks and others. */
  readonly #read: PrefixSet;
  readonly #write: PrefixSet;
  readonly #roles: ReadonlySet<Role>;
  readonly #isAdmin: boolean;

  constructor({ read = [], write = [], roles = [] }: PrincipalRules) {
    this.#write = new PrefixSet(write.flatMap(keyPrefixes));
    this.#read = new PrefixSet([...write, ...read].flatMap(keyPrefixes));
    this.#roles = new Set(roles);
    this.#isAdmin = this.#roles.has('admin');
  }

  allows(need: Need): boolean {
    if (this.#isAdmin) return true;
    if ('role' in need) {
      return this.#roles.has(need.role) || (need.role === 'monitor' && this.#roles.has('operate'));
    }
    const allowed = need.access === 'read' ? this.#read : this.#write;
    return need.end === undefined ? allowed.has(need.start) : allowed.hasRange(need.start, need.end);
  }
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
  if (!key.startsWith(REGISTRY_PREFIX)) return textOf(key);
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
    if (isRecord(record)) return { policy: record.policy, revoked: record.revoked };
  } catch {
    // Not JSON.
  }
  return { policy: { enforce: true, principals: {} }, revoked: {} };
}

function isRecord(value: unknown): value is AccessRecord {
  if (!isObject(value) || !isObject(value['policy']) || !isObject(value['revoked'])) return false;
  const { enforce, principals } = value['policy'];
  return typeof enforce === 'boolean' && isObject(principals) && Object.values(principals).every(isRules);
}

function isRules(value: unknown): boolean {
  if (!isObject(value)) return false;
  return [value['read'], value['write'], value['roles']].every((list) => list === undefined || isTexts(list));
}
