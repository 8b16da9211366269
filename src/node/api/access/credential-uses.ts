/**
 * CredentialUses tells which tokens or client certificates the callers of this node still depend
 * on, so that their end can be announced. The cluster stores neither, so only their use shows this.
 */
import { isReplaced, stageOf, warnAfterMs, type CredentialEnd, type Lifetime } from '../../../base/credential-ends.ts';
import { MAX_PRINCIPALS } from '../../../machine/access/policy.ts';
import { KEEP_MS } from './token-uses.ts';

/** Time for which an expired credential is listed after a caller has tried it. */
const KEEP_EXPIRED_MS = 600_000;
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
      const uses = [...byId].flatMap(([id, { atMs, ...lifetime }]) =>
        isWithdrawn(name, id) ? [] : [{ ...lifetime, idleMs: Math.max(0, nowMs - atMs) }],
      );
      const [first] = uses
        .filter((use) => isInUse(use, nowMs) && !isReplaced(use, uses))
        .toSorted((one, other) => warnAfterMs(one) - warnAfterMs(other));
      return first === undefined ? [] : [{ kind: this.#kind, name, ...first }];
    });
  }
}

function isInUse(use: Lifetime & { readonly idleMs: number }, nowMs: number): boolean {
  const stage = stageOf(use, nowMs);
  if (use.idleMs >= (stage === 'expired' ? KEEP_EXPIRED_MS : KEEP_MS)) return false;
  // If it was last used before its end was due, its caller may have renewed it and moved on.
  return stage === 'valid' || stageOf(use, nowMs - use.idleMs) !== 'valid';
}

function setNewest<T>(map: Map<string, T>, key: string, value: T, maxSize: number): void {
  map.delete(key);
  map.set(key, value);
  if (map.size > maxSize) map.delete(map.keys().next().value!);
}
