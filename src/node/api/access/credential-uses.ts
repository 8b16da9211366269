/**
 * CredentialUses tells which tokens or client certificates the callers of this node still depend
 * on, so that their end can be announced. The cluster stores neither, so only their use shows this.
 */
import { stageOf, warnAfterMs, type CredentialEnd, type Lifetime } from '../../../credential-ends.ts';

/** Time after which a use is forgotten: jobs that run once a week are still listed. */
const KEEP_MS = 8 * 86_400_000;
/** Time for which an expired credential is listed after a caller has tried it. */
const KEEP_EXPIRED_MS = 600_000;
/** Idle time after which a credential counts as replaced. Open streams use it every 10 s. */
const REPLACED_AFTER_MS = 30_000;
/** As many as a policy can have. The least recent one is forgotten first. */
const MAX_PRINCIPALS = 1000;
const MAX_OF_PRINCIPAL = 16;

interface Use extends Lifetime {
  readonly atMs: number;
}

export class CredentialUses {
  readonly #kind: CredentialEnd['kind'];
  /** Principal → id of the credential → its last use; the least recent ones first. */
  readonly #uses = new Map<string, Map<string, Use>>();

  constructor(kind: CredentialEnd['kind']) {
    this.#kind = kind;
  }

  record(principal: string, id: string, lifetime: Lifetime, nowMs: number): void {
    const uses = this.#uses.get(principal) ?? new Map<string, Use>();
    setNewest(uses, id, { ...lifetime, atMs: nowMs }, MAX_OF_PRINCIPAL);
    setNewest(this.#uses, principal, uses, MAX_PRINCIPALS);
  }

  /**
   * Returns, for each principal, the credential in use that must be renewed first. `isWithdrawn`:
   * an operator has ended the credential on purpose.
   */
  ends(nowMs: number, isWithdrawn: (principal: string, id: string) => boolean = () => false): CredentialEnd[] {
    return [...this.#uses].flatMap(([name, byId]) => {
      const uses = [...byId].flatMap(([id, use]) => (isWithdrawn(name, id) ? [] : [use]));
      const [first] = uses
        .filter((use) => isInUse(use, uses, nowMs))
        .toSorted((one, other) => warnAfterMs(one) - warnAfterMs(other));
      if (first === undefined) return [];
      return [{ kind: this.#kind, name, notAfterMs: first.notAfterMs, lifetimeMs: first.lifetimeMs }];
    });
  }
}

function isInUse(use: Use, ofPrincipal: readonly Use[], nowMs: number): boolean {
  const stage = stageOf(use, nowMs);
  const idleMs = nowMs - use.atMs;
  if (idleMs >= (stage === 'expired' ? KEEP_EXPIRED_MS : KEEP_MS)) return false;
  // Its caller may have renewed it in time, and call another member now.
  if (stage !== 'valid' && stageOf(use, use.atMs) === 'valid') return false;
  const hasSuccessor = ofPrincipal.some((other) => other.notAfterMs > use.notAfterMs && other.atMs >= use.atMs);
  return !hasSuccessor || idleMs < REPLACED_AFTER_MS;
}

function setNewest<T>(map: Map<string, T>, key: string, value: T, maxSize: number): void {
  map.delete(key);
  map.set(key, value);
  if (map.size > maxSize) map.delete(map.keys().next().value!);
}
