/**
 * Remembers when each principal last used a token of each secret. An operator can delete an old
 * secret when all services have new tokens.
 */
import type { OldSecretUse } from '../../../api/access.ts';

/** Time after which a use is forgotten: jobs that run once a week are still listed. */
export const KEEP_MS = 8 * 86_400_000;
/** Limit on the principals of each secret. The least recent use is forgotten first. */
const MAX_PRINCIPALS = 10_000;

export interface TokenUse {
  readonly secret: string;
  readonly principal: string;
  readonly idleMs: number;
}

export class TokenUses {
  /** Secret → principal → time of the last use, ms since the epoch; the least recent one first. */
  readonly #uses = new Map<string, Map<string, number>>();

  record(secret: string, principal: string, nowMs: number): void {
    const uses = this.#uses.getOrInsertComputed(secret, () => new Map());
    uses.delete(principal);
    uses.set(principal, nowMs);
    if (uses.size > MAX_PRINCIPALS) uses.delete(uses.keys().next().value!);
  }

  /** Returns the last use of each accepted secret by each principal. */
  all(accepted: readonly string[], nowMs: number): readonly TokenUse[] {
    return accepted.flatMap((secret) =>
      Array.from(this.#uses.get(secret) ?? [], ([principal, atMs]) => ({
        secret,
        principal,
        idleMs: nowMs - atMs,
      })).filter(({ idleMs }) => idleMs < KEEP_MS),
    );
  }

  /**
   * Returns the uses of all secrets but the first, by principal. `accepted`: secrets of this node.
   * The uses of other secrets are forgotten, because their tokens have ended.
   */
  ofOldSecrets(accepted: readonly string[], nowMs: number): readonly OldSecretUse[] {
    for (const secret of this.#uses.keys()) if (!accepted.includes(secret)) this.#uses.delete(secret);
    const last = new Map<string, number>();
    for (const secret of accepted.slice(1)) {
      for (const [principal, atMs] of this.#uses.get(secret) ?? []) {
        if (nowMs - atMs < KEEP_MS) last.set(principal, Math.max(atMs, last.get(principal) ?? 0));
      }
    }
    return Array.from(last, ([principal, lastUsedMs]) => ({ principal, lastUsedMs })).toSorted(
      (one, other) => other.lastUsedMs - one.lastUsedMs,
    );
  }
}
