/**
 * AccessGate checks calls against the access policy: reads for `GuardedNode`, before and after they
 * are made, and writes for `RequestHandler.propose`. The state machine checks a write again if the
 * policy has changed since.
 */
import { KvorumError } from '../../../errors.ts';
import type { AccessRules, Need, Principal } from '../../../machine/access/policy.ts';
import type { AccessRefusal, Caller } from '../../../api/access.ts';
import { currentCaller } from '../../platform/caller.ts';

/** Limit on remembered reasons. Further ones are not listed. */
const MAX_REASONS = 1000;

/** Time before the expiry of a token from which each request reads the clock. */
const NEAR_EXPIRY_MS = 1000;

export class AccessGate {
  readonly #rules: () => AccessRules | null;
  readonly #wallTime: () => number;
  readonly #refusals = new Map<string, { principal: string; reason: string; count: number }>();
  /** Time of the last tick. Reading the clock costs as much as the rest of `allows`. */
  #recentMs: number;
  /** Rules under which `#refusals` were counted. */
  #countedRules: AccessRules | null = null;

  /** `wallTime`: clock of the cluster, in milliseconds since the epoch. */
  constructor(rules: () => AccessRules | null, wallTime: () => number) {
    this.#rules = rules;
    this.#wallTime = wallTime;
    this.#recentMs = wallTime();
  }

  /** Policy in force; null without one. */
  get rules(): AccessRules | null {
    return this.#rules();
  }

  /** Returns the time by which tokens expire. */
  now(): number {
    return this.#wallTime();
  }

  /** Called at least five times a second. */
  tick(): void {
    this.#recentMs = this.#wallTime();
  }

  get refusals(): readonly AccessRefusal[] {
    this.#followPolicy();
    return [...this.#refusals.values()].toSorted((one, other) => other.count - one.count);
  }

  /**
   * Forgets the refusals of an older policy: the new policy may allow these calls. The revocation
   * of a token changes the revision, but not the policy.
   */
  #followPolicy(): void {
    const rules = this.#rules();
    if (rules === this.#countedRules) return;
    if (policyText(rules) !== policyText(this.#countedRules)) this.#refusals.clear();
    this.#countedRules = rules;
  }

  /** Throws ERR_FORBIDDEN if the policy does not allow this to the caller. */
  check(needs: readonly Need[], caller: Caller | null = currentCaller()): void {
    const error = caller === null ? null : this.refusal(caller, needs);
    if (error !== null) throw error;
  }

  hasExpired({ expiresMs }: Caller): boolean {
    return expiresMs !== undefined && expiresMs <= this.#wallTime();
  }

  /** Like `hasExpired`, but cheap enough for each request: reads the clock only near the expiry. */
  hadExpired({ expiresMs }: Caller): boolean {
    return expiresMs !== undefined && expiresMs <= this.#recentMs + NEAR_EXPIRY_MS && expiresMs <= this.#wallTime();
  }

  /**
   * Whether an enforced policy has admitted this caller, but no policy is enforced now. A lagging
   * member admits the caller by its old policy, and then reads the newest policy before it refuses
   * a call. That policy would permit everything.
   */
  hasLostAdmission({ needsEnforcement }: Caller): boolean {
    return needsEnforcement === true && this.#rules()?.enforce !== true;
  }

  /** Returns the error for a caller whose token or admission has ended; null for a valid caller. */
  ended(caller: Caller): KvorumError | null {
    if (this.hasLostAdmission(caller)) return lostAdmission(caller);
    if (this.hasExpired(caller)) return ended(caller, 'has expired');
    return this.#rules()?.isRevoked(caller) === true ? ended(caller, 'was revoked') : null;
  }

  /** Returns true if the policy allows this, and the token is valid. Nothing is counted. */
  allows(caller: Caller, needs: readonly Need[]): boolean {
    const rules = this.#rules();
    if (rules === null || rules.missing(caller, needs) !== null) return false;
    return !rules.isRevoked(caller) && !this.hadExpired(caller) && !this.hasLostAdmission(caller);
  }

  /** Counts what the policy does not allow. Returns null if that is only counted. */
  refusal(caller: Caller, needs: readonly Need[]): KvorumError | null {
    const rules = this.#rules();
    const hasEnded = this.ended(caller);
    if (hasEnded !== null) return hasEnded;
    if (rules === null) return caller.tokenId === null || needs.length === 0 ? null : unknownPolicy();
    const missing = rules.missing(caller, needs);
    if (missing === null) return null;
    const reason = rules.explain(caller, missing);
    this.count(caller.name, reason);
    if (rules.enforce) return forbidden(caller, missing, reason);
    const refused = rules.refused(caller, needs);
    return refused === null ? null : forbidden(caller, refused, rules.explain(caller, refused));
  }

  /** Remembers a refusal for `refusals`. */
  count(principal: string, reason: string): void {
    this.#followPolicy();
    const known = this.#refusals.get(reason);
    if (known !== undefined) known.count++;
    else if (this.#refusals.size < MAX_REASONS) this.#refusals.set(reason, { principal, reason, count: 1 });
  }
}

function policyText(rules: AccessRules | null): string {
  return JSON.stringify(rules?.record.policy ?? null);
}

function ended({ name, tokenId }: Principal, how: string): KvorumError {
  return new KvorumError('ERR_FORBIDDEN', `the token ${tokenId} of ${name} ${how}`, { details: { principal: name } });
}

function lostAdmission({ name }: Principal): KvorumError {
  const message = 'the access policy is no longer enforced, so this request needs a token';
  return new KvorumError('ERR_FORBIDDEN', message, { details: { principal: name } });
}

/** Either this node lags, or the token was made with the secret before the first policy. */
function unknownPolicy(): KvorumError {
  const advice = 'retry soon, or apply the first policy with `kvorum access apply`';
  return new KvorumError('ERR_OVERLOADED', `this node has no access policy yet, which a token needs: ${advice}`);
}

export function forbidden({ name }: Principal, need: Need, reason: string): KvorumError {
  const permission = 'role' in need ? need.role : need.access;
  return new KvorumError('ERR_FORBIDDEN', reason, { details: { principal: name, permission } });
}
