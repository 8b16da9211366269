/** Calls for the access policy and its tokens. */
import type { CredentialEnd } from '../base/credential-ends.ts';
import type { AccessPolicy, Need, Principal } from '../machine/access/policy.ts';
import type { CallOptions } from './calls.ts';
import type { CallerLimits } from './caller-limits.ts';

/** Calls of a principal that the policy does not allow, as the answering node has counted them. */
export interface AccessRefusal {
  readonly principal: string;
  /** Refused call of the principal, and the line to add to the policy. */
  readonly reason: string;
  readonly count: number;
}

/** Use of a token that ends when its secret is deleted, as the answering node has seen it. */
export interface OldSecretUse {
  readonly principal: string;
  /** Milliseconds since the epoch. */
  readonly lastUsedMs: number;
}

export interface AccessAnswer {
  /** Null: there is no policy, and every caller may do everything. */
  readonly policy: AccessPolicy | null;
  /** Revision of the last change; 0 without a policy. */
  readonly revision: number;
  readonly refusals: readonly AccessRefusal[];
  /** Last use by each principal in the last 8 days, the most recent one first. */
  readonly oldSecret: readonly OldSecretUse[];
}

/** Caller for whom a request runs. */
export interface Caller extends Principal {
  /** When its token expires, milliseconds since the epoch. Unset for a caller without a token. */
  readonly expiresMs?: number;
  /** Only an enforced policy has admitted this caller, so its access ends with the enforcement. */
  readonly needsEnforcement?: boolean;
}

/** Change of a part of the policy. */
export interface PolicyEdit {
  /** Fields for the audit log, such as `{ change: 'UserAdd', name: 'alice' }`. */
  readonly subject: Readonly<Record<string, string>>;
  /**
   * Returns the new policy, or throws to refuse the change. Called again if another change comes
   * between. If it returns its argument and no password is set, nothing is written.
   */
  readonly apply: (policy: AccessPolicy) => AccessPolicy;
  /** New password of a principal. Tokens that were issued for the old password end. */
  readonly password?: { readonly name: string; readonly text: string };
}

/** Stands for a missing policy in a `PolicyEdit`. */
export const OPEN_POLICY: AccessPolicy = { enforce: false, open: true, principals: {} };

export interface LoginOptions extends CallOptions {
  /** Address of the caller. Addresses take turns for the checks of their passwords. */
  readonly from?: string | undefined;
}

export interface NodeAccess {
  /** Revision of the policy that this node knows; 0 without one. */
  readonly revision: number;
  /** True while a member does not know the policy yet. It refuses restricted callers. */
  readonly awaitsPolicy?: boolean;
  /** Limits of the callers of this node; null before it has joined its cluster. */
  readonly limits: CallerLimits | null;
  /** Time by which tokens expire; null before this node has joined its cluster. */
  now(): number | null;
  /** The policy that this node knows. */
  policy(): AccessPolicy | null;
  get(options?: CallOptions): Promise<AccessAnswer>;
  /**
   * Replaces the policy. `ifRevision`: only if its revision is this one (0: if there is none), else
   * ERR_CAS_FAILED. Rejects ERR_FORBIDDEN for a policy that enforces its rules and locks out the
   * caller.
   */
  apply(policy: unknown, options?: CallOptions & { readonly ifRevision?: number | undefined }): Promise<AccessAnswer>;
  /**
   * Changes a part of the policy, without losing concurrent changes. Needs the role `admin`, unless
   * the policy is open. Rejects ERR_CONFIG if it begins to enforce in a cluster without a secret.
   */
  edit(edit: PolicyEdit, options?: CallOptions): Promise<{ readonly revision: number }>;
  /**
   * Returns a token of one hour for the password of a principal. An access token of the principal
   * is accepted in place of the password, and returned. Rejects ERR_FORBIDDEN, the same for a wrong
   * name and a wrong password, or ERR_OVERLOADED.
   */
  logIn(
    name: string,
    password: string,
    options?: LoginOptions,
  ): Promise<{ readonly token: string; readonly id: string }>;
  /** Creates a token for a principal of the policy. Default TTL: 90 days. */
  createToken(
    name: string,
    options?: CallOptions & { readonly ttlMs?: number | undefined },
  ): Promise<{ readonly token: string; readonly id: string; readonly expiresMs: number }>;
  /** After this has resolved, no member applies a write with the token. `token`: its id or text. */
  revoke(token: string, options?: CallOptions): Promise<{ readonly id: string }>;
  /** Returns the principal of a token that is genuine and not expired; null for any other text. */
  authenticate(token: string): Caller | null;
  /**
   * Like `authenticate` for a token that `logIn` has made for a password, but ignores its expiry.
   * The caller still ends with the password, or when the token is revoked.
   */
  authenticateLogin(token: string): Caller | null;
  /** True until the node has joined its cluster. Until then, `authenticate` refuses every token. */
  readonly isPending?: boolean;
  /** Returns why `authenticate` refuses a token, and what to do. */
  whyInvalid(token: string): string;
  /** For each principal that calls this node, the token in use that must be renewed first. */
  tokenEnds(): readonly CredentialEnd[];
  /** True if the caller's token was valid and has expired since. */
  hasExpired(caller: Caller): boolean;
  /** Like `hasExpired`, but cheap enough for each request. Notices a jump of the clock later. */
  hadExpired(caller: Caller): boolean;
  /** Why the caller's token is not valid any more: it has expired or was revoked. Else null. */
  ended(caller: Caller): string | null;
  /** Why a principal may not do something; null if it may. Nothing is counted. */
  explain(principal: string, needs: readonly Need[]): string | null;
  /** Resolves when this node knows the newest policy. */
  refresh(options?: CallOptions): Promise<void>;
  /** True if the policy allows this to the caller, and its token is valid. Nothing is counted. */
  allows(caller: Caller, needs: readonly Need[]): boolean;
  /** False if `check` would throw. Nothing is counted. */
  permits(needs: readonly Need[]): boolean;
  /** Throws ERR_FORBIDDEN if the current caller does not meet the needs. */
  check(needs: readonly Need[]): void;
}

/** Members have the policy. Agents pass calls on to a member. */
export function accessOf(node: object): NodeAccess | null {
  return 'access' in node ? (node.access as NodeAccess) : null;
}

/** Adds the clock of the cluster to a response. A node caches the response without it. */
export function withClock<Info extends object>(node: object, info: Info): Info {
  const clockMs = accessOf(node)?.now() ?? null;
  return clockMs === null ? info : { ...info, clockMs: Math.round(clockMs) };
}

/** Rules for agents, as a member has last told them to an agent. */
export interface AgentRules {
  /** Returns ERR_FORBIDDEN, or null if no known rule refuses this. */
  refusal(needs: readonly Need[]): Error | null;
}

/** Returns null for a member, and for an agent that has not joined. */
export function agentRulesOf(node: object): AgentRules | null {
  return (node as { readonly agentRules?: AgentRules | null }).agentRules ?? null;
}
