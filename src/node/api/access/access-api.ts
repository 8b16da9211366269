/** Reads and changes the access policy, and creates, checks and revokes access tokens. */
import type { CredentialEnd } from '../../../base/credential-ends.ts';
import { invalid, KvorumError } from '../../../errors.ts';
import {
  ACCESS_KEY,
  hasEtcdFields,
  parsePolicy,
  readRecord,
  rulesOf,
  type AccessPolicy,
  type AccessRecord,
  type Need,
} from '../../../machine/access/policy.ts';
import { isIdentified } from '../../../machine/access/needs.ts';
import { passwordIdOf, passwordTokenId, type StoredPassword } from '../../../machine/access/password-tokens.ts';
import { ACCESS_FEATURE_LEVEL, ETCD_FEATURE_LEVEL, featureLevelMessage } from '../../../machine/feature-level.ts';
import {
  createAccessToken,
  DEFAULT_TOKEN_TTL_MS,
  lifetimeOfToken,
  MAX_TOKEN_TTL_MS,
  newAccessToken,
  newTokenId,
  parseAccessToken,
  verifyAccessToken,
} from '../../../transport/handshake/access-token.ts';
import { currentCaller, runAs } from '../../platform/caller.ts';
import {
  OPEN_POLICY,
  type AccessAnswer,
  type Caller,
  type LoginOptions,
  type NodeAccess,
  type PolicyEdit,
} from '../../../api/access.ts';
import type { CallOptions } from '../../../api/calls.ts';
import { MAX_POLICY_BYTES } from '../../../api/limits.ts';
import { checkMs } from '../argument-checks.ts';
import type { RequestHandler } from '../request-handler.ts';
import type { AccessGate } from './access-gate.ts';
import { CallerLimiter } from './caller-limiter.ts';
import { CredentialUses } from './credential-uses.ts';
import { PasswordHasher } from './password-hasher.ts';
import { TokenUses, type TokenUse } from './token-uses.ts';

/**
 * Time for which a verified token is accepted without a look at the secrets, which may be in a
 * file. So tokens of a deleted secret work for this time, too.
 */
const TRUST_MS = 1000;
/** Limit on remembered tokens that were verified. */
const MAX_VERIFIED = 10_000;
/**
 * Number of revocations that stay after their tokens have expired. The clock of the cluster is
 * wrong if most voters' clocks are, and a forgotten revocation lets a stolen token work again.
 */
const KEPT_REVOCATIONS = 1000;
const TOKEN_ID = /^[0-9a-f]{16}(?:-[0-9a-f]{16})?$/u;
/** Lifetime of a token for a password. Clients of etcd log in again when it has expired. */
const PASSWORD_TOKEN_TTL_MS = 3_600_000;
const ADMIN: readonly Need[] = [{ role: 'admin' }];

export interface AccessApiOptions {
  readonly calls: RequestHandler;
  readonly gate: AccessGate;
  readonly clusterId: string;
  /** Other clusters whose access tokens are valid here. Default: none. */
  readonly tokenIssuers?: readonly string[];
  /** Cluster id in new tokens, which stays the same at each resumption. Default: `clusterId`. */
  readonly lineId?: string;
  /** Secrets that this node accepts; the first one makes tokens. */
  readonly secrets: () => readonly string[];
}

interface Verified {
  readonly caller: Caller & { readonly tokenId: string; readonly expiresMs: number };
  readonly secret: string;
  /** When the secrets are read again, by the monotonic clock. */
  checkAtMs: number;
}

export class AccessApi implements NodeAccess {
  readonly limits: CallerLimiter;
  readonly #options: AccessApiOptions;
  /** Text of a token → its claims, so that a request costs no HMAC. */
  readonly #verified = new Map<string, Verified>();
  readonly #uses = new TokenUses();
  readonly #ends = new CredentialUses('token');
  readonly #hasher = new PasswordHasher();
  /** Secrets when they were last read. All verified tokens share this. */
  #read: { readonly accepted: readonly string[]; readonly checkAtMs: number } = { accepted: [], checkAtMs: -Infinity };

  constructor(options: AccessApiOptions) {
    this.#options = options;
    const { calls, gate } = options;
    this.limits = new CallerLimiter({
      now: () => calls.env.now(),
      policy: () => this.policy(),
      refused: (principal, reason) => gate.count(principal, reason),
    });
  }

  get revision(): number {
    return this.#options.calls.machine.accessRevision;
  }

  refresh(options: CallOptions = {}): Promise<void> {
    return this.#options.calls.confirm(options);
  }

  now(): number {
    return this.#options.gate.now();
  }

  policy(): AccessPolicy | null {
    return this.#options.gate.rules?.record.policy ?? null;
  }

  async get(options: CallOptions = {}): Promise<AccessAnswer> {
    await this.#options.calls.confirm(options);
    const caller = currentCaller();
    if (caller !== null && !isIdentified(caller)) this.check(ADMIN);
    else this.#checkAdmin();
    return this.#answer();
  }

  #answer(): AccessAnswer {
    const { calls, gate, secrets } = this.#options;
    const { access, accessRevision: revision } = calls.machine;
    return {
      policy: access?.record.policy ?? null,
      revision,
      refusals: gate.refusals,
      oldSecret: this.#uses.ofOldSecrets(secrets(), gate.now()),
    };
  }

  async apply(
    given: unknown,
    { ifRevision, ...options }: CallOptions & { readonly ifRevision?: number | undefined } = {},
  ): Promise<AccessAnswer> {
    const policy = parsePolicy(given);
    const caller = currentCaller();
    await this.#change(options, (record, revision) => {
      if (ifRevision !== undefined && ifRevision !== revision) {
        const message = `the policy has revision ${revision}, not ${ifRevision}`;
        throw new KvorumError('ERR_CAS_FAILED', message, { details: { revision } });
      }
      const isAdmin = caller === null || policy.principals[caller.name]?.roles?.includes('admin') === true;
      if (policy.enforce && !isAdmin) {
        const message = `this policy would lock out its sender: give ${caller.name} the role admin, or use \`kvorum access apply FILE --secret-file SECRET\``;
        throw new KvorumError('ERR_FORBIDDEN', message, { details: { principal: caller.name, permission: 'admin' } });
      }
      return withPolicy(record, policy);
    });
    // This node may not have applied the change yet.
    await this.#options.calls.confirm(options);
    return this.#answer();
  }

  async edit({ apply, password }: PolicyEdit, options: CallOptions = {}): Promise<{ readonly revision: number }> {
    const { calls, secrets } = this.#options;
    let newPasswords = {};
    if (password !== undefined) {
      // Only an admin may spend the time for a hash.
      await calls.confirm(options);
      this.#checkAdmin();
      newPasswords = { [password.name]: await this.#hasher.hash(password.text, options) };
    }
    await this.#change(options, (record) => {
      const before = record?.policy ?? OPEN_POLICY;
      const edited = apply(before);
      if (edited === before && password === undefined) return null;
      const policy = parsePolicy(edited);
      if (policy.enforce && !before.enforce && secrets().length === 0) throw noSecret();
      if (Buffer.byteLength(JSON.stringify(policy)) > MAX_POLICY_BYTES) {
        throw invalid(`the access policy would have more than ${MAX_POLICY_BYTES} bytes`);
      }
      return withPolicy(record, policy, newPasswords);
    });
    await calls.confirm(options);
    return { revision: calls.machine.revision };
  }

  async logIn(
    name: string,
    password: string,
    options: LoginOptions = {},
  ): Promise<{ readonly token: string; readonly id: string }> {
    const { calls, clusterId, gate, lineId = clusterId, secrets } = this.#options;
    await runAs(null, () => calls.confirm(options));
    const bearer = this.authenticate(password);
    const isPrincipal = rulesOf(this.policy() ?? OPEN_POLICY, name) !== null;
    if (bearer?.name === name && isPrincipal && gate.ended(bearer) === null) {
      return { token: password, id: bearer.tokenId! };
    }
    const stored = calls.machine.access?.passwordOf(name) ?? null;
    const matches = await this.#hasher.verify(password, stored, options);
    if (!matches || stored === null) throw new KvorumError('ERR_FORBIDDEN', 'the name or the password is wrong');
    const [secret] = secrets();
    if (secret === undefined) throw noSecret();
    // If the password has changed since the read, this token has ended already.
    const id = passwordTokenId(newTokenId(), stored.id);
    const expiresMs = Math.round(gate.now() + PASSWORD_TOKEN_TTL_MS);
    return { token: createAccessToken(secret, { clusterId: lineId, name, id, expiresMs }), id };
  }

  async createToken(
    name: string,
    { ttlMs, ...options }: CallOptions & { readonly ttlMs?: number | undefined } = {},
  ): Promise<{ readonly token: string; readonly id: string; readonly expiresMs: number }> {
    const { calls, clusterId, gate, lineId = clusterId, secrets } = this.#options;
    const lifetime = checkMs('ttlMs', ttlMs, 1000, MAX_TOKEN_TTL_MS, DEFAULT_TOKEN_TTL_MS);
    await calls.confirm(options);
    this.#checkAdmin();
    const [secret] = secrets();
    if (secret === undefined)
      throw new KvorumError('ERR_FORBIDDEN', 'tokens are made with the secret of the cluster, which has none');
    const { access } = calls.machine;
    if (access === null || !Object.hasOwn(access.record.policy.principals, name)) {
      throw new KvorumError('ERR_NOT_FOUND', `the access policy has no principal ${JSON.stringify(name)}`);
    }
    return newAccessToken(secret, { clusterId: lineId, name, expiresMs: Math.round(gate.now() + lifetime) }, lifetime);
  }

  async revoke(token: string, options: CallOptions = {}): Promise<{ readonly id: string }> {
    const { calls, gate } = this.#options;
    const { id, expiresMs } = parseAccessToken(token)?.claims ?? { id: token, expiresMs: 0 };
    if (!TOKEN_ID.test(id)) throw invalid('expected an access token or its id, which has 16 digits');
    await this.#change(options, (record) => {
      if (record === null) throw new KvorumError('ERR_NOT_FOUND', 'there is no access policy, and so no token');
      const now = gate.now();
      // State-machine time never goes back, so it is right if the clock of the cluster is behind.
      const latest = Math.round(Math.max(now, calls.machine.time) + MAX_TOKEN_TTL_MS);
      const until = Math.max(latest, expiresMs, record.revoked[id] ?? 0);
      return { ...record, revoked: { ...withoutExpired(record.revoked, now), [id]: until } };
    });
    return { id };
  }

  authenticate(token: string): Caller | null {
    const { calls, gate, secrets } = this.#options;
    const now = gate.now();
    const monotonicMs = calls.env.now();
    const known = this.#verified.get(token);
    const isTrusted = known !== undefined && monotonicMs < known.checkAtMs;
    if (isTrusted) return known.caller.expiresMs > now ? known.caller : this.#use(known, now);
    // A new token may have been made with a new secret.
    if (known === undefined || monotonicMs >= this.#read.checkAtMs)
      this.#read = { accepted: secrets(), checkAtMs: monotonicMs + TRUST_MS };
    const { accepted, checkAtMs } = this.#read;
    if (known !== undefined && accepted.includes(known.secret)) {
      known.checkAtMs = checkAtMs;
      return this.#use(known, now);
    }
    const verified = verifyAccessToken(token, accepted);
    if (verified === null || !this.#isIssuer(verified.claims.clusterId)) return null;
    const { name, id, expiresMs } = verified.claims;
    const found = { caller: { name, tokenId: id, expiresMs }, secret: accepted[verified.secret]!, checkAtMs };
    if (this.#verified.size >= MAX_VERIFIED) this.#verified.clear();
    this.#verified.set(token, found);
    return this.#use(found, now);
  }

  authenticateLogin(token: string): Caller | null {
    const claims = verifyAccessToken(token, this.#options.secrets())?.claims;
    if (claims === undefined || !this.#isIssuer(claims.clusterId) || passwordIdOf(claims.id) === null) return null;
    return { name: claims.name, tokenId: claims.id };
  }

  #isIssuer(id: string): boolean {
    const { clusterId, tokenIssuers = [] } = this.#options;
    return id === clusterId || tokenIssuers.includes(id);
  }

  whyInvalid(token: string): string {
    const { clusterId, secrets } = this.#options;
    if (parseAccessToken(token) === null) return 'the access token was truncated or altered';
    const advice = 'create another one with `kvorum access token`, which needs a valid token or --secret-file';
    // Only a genuine token gets details: anybody can write claims.
    const claims = verifyAccessToken(token, secrets())?.claims;
    if (claims === undefined)
      return `the access token was not made with a secret that this node accepts, or was altered: ${advice}`;
    const what = `the token ${claims.id} of ${claims.name}`;
    if (!this.#isIssuer(claims.clusterId))
      return `${what} is for cluster ${claims.clusterId}, this is cluster ${clusterId}, as after a restore with --end-tokens: ${advice}`;
    return `${what} expired at ${new Date(claims.expiresMs).toISOString()}: ${advice}`;
  }

  tokenEnds(): readonly CredentialEnd[] {
    const { gate } = this.#options;
    const { rules } = gate;
    if (rules === null) return [];
    return this.#ends.ends(
      gate.now(),
      (name, tokenId) => rulesOf(rules.record.policy, name) === null || rules.isRevoked({ name, tokenId }),
    );
  }

  /** Returns the uses of tokens by the principals of the policy. */
  tokenUses(): readonly TokenUse[] {
    const { gate, secrets } = this.#options;
    const policy = this.policy() ?? OPEN_POLICY;
    return this.#uses.all(secrets(), gate.now()).filter(({ principal }) => rulesOf(policy, principal) !== null);
  }

  /** Remembers the use of a genuine token. Returns null for an expired one. */
  #use({ caller, secret }: Verified, now: number): Caller | null {
    const { name, tokenId, expiresMs } = caller;
    // Clients of etcd replace the token of a login by themselves, after it has expired.
    if (passwordIdOf(tokenId) === null) {
      this.#ends.record(name, tokenId, { notAfterMs: expiresMs, lifetimeMs: lifetimeOfToken(tokenId) }, now);
    }
    if (caller.expiresMs <= now) return null;
    if (this.#options.gate.ended(caller) === null) this.#uses.record(secret, caller.name, now);
    return caller;
  }

  hasExpired(caller: Caller): boolean {
    return this.#options.gate.hasExpired(caller);
  }

  hadExpired(caller: Caller): boolean {
    return this.#options.gate.hadExpired(caller);
  }

  ended(caller: Caller): string | null {
    return this.#options.gate.ended(caller)?.message ?? null;
  }

  explain(name: string, needs: readonly Need[]): string | null {
    const access = this.#options.gate.rules;
    const principal = { name, tokenId: null };
    const missing = access?.missing(principal, needs) ?? null;
    return missing === null || access === null ? null : access.explain(principal, missing);
  }

  allows(caller: Caller, needs: readonly Need[]): boolean {
    return this.#options.gate.allows(caller, needs);
  }

  permits(needs: readonly Need[]): boolean {
    const caller = currentCaller();
    if (caller === null) return true;
    if (this.hasExpired(caller) || this.#options.gate.hasLostAdmission(caller)) return false;
    const access = this.#options.gate.rules;
    // Tokens are created under a policy, so this node lags.
    if (access === null) return caller.tokenId === null || needs.length === 0;
    return access.refusal(caller, needs) === null;
  }

  check(needs: readonly Need[]): void {
    this.#options.gate.check(needs);
  }

  /**
   * Refuses also while other refusals are only counted: a token outlives that time. Called after a
   * confirmed read. If there is no policy then, the caller's token was made with the secret.
   */
  #checkAdmin(): void {
    const caller = currentCaller();
    this.check(this.policy() === null ? [] : ADMIN);
    if (caller === null) return;
    const reason = this.explain(caller.name, ADMIN);
    if (reason !== null)
      throw new KvorumError('ERR_FORBIDDEN', reason, { details: { principal: caller.name, permission: 'admin' } });
  }

  /**
   * Changes the record, unless `change` returns null. Another change in between is repeated on top
   * of it.
   */
  async #change(
    options: CallOptions,
    change: (record: AccessRecord | null, revision: number) => AccessRecord | null,
  ): Promise<void> {
    const { calls } = this.#options;
    for (;;) {
      await calls.confirm(options);
      this.#checkAdmin();
      const { machine } = calls;
      if (machine.featureLevel < ACCESS_FEATURE_LEVEL) {
        const message = featureLevelMessage('access control', ACCESS_FEATURE_LEVEL, machine.featureLevel);
        throw new KvorumError('ERR_FEATURE_LEVEL', message);
      }
      const entry = machine.kv.get(ACCESS_KEY);
      const revision = entry?.modRevision ?? 0;
      const record = change(entry === null ? null : readRecord(entry.value), revision);
      if (record === null) return;
      if (machine.featureLevel < ETCD_FEATURE_LEVEL && hasEtcdFields(record)) {
        const what = 'a policy with passwords, keyRoles or "open"';
        throw new KvorumError('ERR_FEATURE_LEVEL', featureLevelMessage(what, ETCD_FEATURE_LEVEL, machine.featureLevel));
      }
      const value = new TextEncoder().encode(JSON.stringify(record));
      const condition = entry === null ? ({ type: 'absent' } as const) : ({ type: 'modRevision', revision } as const);
      try {
        // Checked above. The command itself is that of the node.
        await runAs(null, () =>
          calls.propose(
            {
              type: 'put',
              key: ACCESS_KEY,
              value,
              contentType: 'application/json',
              lease: null,
              prev: false,
              condition,
            },
            options,
          ),
        );
        return;
      } catch (error) {
        if (!KvorumError.is(error, 'ERR_CAS_FAILED')) throw error;
      }
    }
  }
}

/** Returns the record with another policy. Principals that stay keep their passwords. */
function withPolicy(
  record: AccessRecord | null,
  policy: AccessPolicy,
  newPasswords: Readonly<Record<string, StoredPassword>> = {},
): AccessRecord {
  const revoked = record?.revoked ?? {};
  const passwords = Object.entries({ ...record?.passwords, ...newPasswords });
  if (passwords.length === 0 && record?.passwords === undefined) return { policy, revoked };
  const kept = passwords.filter(([name]) => rulesOf(policy, name) !== null);
  return { policy, revoked, passwords: Object.fromEntries(kept) };
}

function noSecret(): KvorumError {
  const advice = 'restart the node with --secret-file FILE';
  return new KvorumError('ERR_CONFIG', `authentication needs a cluster secret, which signs the tokens: ${advice}`);
}

/** Removes the oldest revocations above KEPT_REVOCATIONS, if their tokens have expired. */
function withoutExpired(revoked: AccessRecord['revoked'], now: number): AccessRecord['revoked'] {
  const newestFirst = Object.entries(revoked).toSorted(([, one], [, other]) => other - one);
  return Object.fromEntries(newestFirst.filter(([, until], i) => i < KEPT_REVOCATIONS || until > now));
}
