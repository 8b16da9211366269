/** The rule by which logs, `kvorum doctor` and alerts announce the end of a credential. */

/**
 * Share of the lifetime that is left when the warning begins. Platforms renew a certificate when a
 * third is left at the latest, so their certificates are quiet, even those of a day.
 */
const WARNING_SHARE = 1 / 4;
/** Limits the warning: an authority of ten years is no reason to act for over two years. */
const MAX_WARNING_MS = 30 * 86_400_000;

/** Idle time after which a credential counts as replaced. Open streams use it every 10 s. */
export const REPLACED_AFTER_MS = 30_000;

export interface Lifetime {
  /** When the credential ends, in milliseconds since the epoch. */
  readonly notAfterMs: number;
  /** Time for which it was issued. */
  readonly lifetimeMs: number;
}

/** Credential that a node has, or that its callers use. */
export interface CredentialEnd extends Lifetime {
  /** `certificate`: that of the node. `authority`: an issuer of it, or of client certificates. */
  readonly kind: 'certificate' | 'authority' | 'client_certificate' | 'token';
  /** Principal of a token or a client certificate; else the subject. */
  readonly name: string;
  /** Time since a caller has last used it at this node. Absent for the node's own credentials. */
  readonly idleMs?: number;
}

/** Returns the time from which a person must renew the credential. */
export function warnAfterMs({ notAfterMs, lifetimeMs }: Lifetime): number {
  return notAfterMs - Math.min(lifetimeMs * WARNING_SHARE, MAX_WARNING_MS);
}

export function stageOf(lifetime: Lifetime, nowMs: number): 'valid' | 'ending' | 'expired' {
  if (nowMs >= lifetime.notAfterMs) return 'expired';
  return nowMs >= warnAfterMs(lifetime) ? 'ending' : 'valid';
}

/** Last use of a token or a client certificate. */
export interface LastUse {
  readonly notAfterMs: number;
  readonly idleMs: number;
}

/** Returns true if the callers have changed to another credential of the same principal. */
export function isReplaced(use: LastUse, ofPrincipal: readonly LastUse[]): boolean {
  if (use.idleMs < REPLACED_AFTER_MS) return false;
  return ofPrincipal.some((other) => other.notAfterMs > use.notAfterMs && other.idleMs <= use.idleMs);
}
