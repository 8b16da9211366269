/**
 * The key of a handshake and the proofs made with it. Each side derives the key from its own
 * credential and the peer's challenge.
 *
 * The key is the cluster secret, the agent key, or the key of a join token or an access token. A
 * proof made with one kind of key is never valid for another: besides different keys, they have
 * different contexts.
 *
 * The agent key is derived from the secret, which cannot be computed from it. So an agent can prove
 * that it belongs to the cluster, but cannot pose as a member.
 */
import { createHmac } from 'node:crypto';
import { accessTokenKey, parseAccessClaims } from './access-token.ts';
import { joinTokenKey, parseClaims } from './join-token.ts';
import type { AccessToken, Credential, JoinClaims } from '../types.ts';

export interface ProofBasis {
  readonly context: string;
  readonly key: string | Uint8Array;
  /** Claims of the join token that the other side has; not proved yet. */
  readonly bearer: JoinClaims | null;
  /** Access token that the other side has; not proved yet. */
  readonly accessToken: AccessToken | null;
  /** One side has only the agent key. */
  readonly isAgentKey: boolean;
  /** Refusal for a proof made with another key. */
  readonly otherwise: CredentialRefusal;
}

export interface CredentialRefusal {
  readonly code: 'ERR_WRONG_SECRET' | 'ERR_BAD_TOKEN' | 'ERR_UNAUTHENTICATED' | 'ERR_UNAVAILABLE';
  readonly message: string;
}

const SECRET_CONTEXT = 'kvorum/admission/1';
const TOKEN_CONTEXT = 'kvorum/admission/token/1';
const AGENT_CONTEXT = 'kvorum/admission/agent/1';
const ACCESS_CONTEXT = 'kvorum/admission/access/1';
const AGENT_KEY = 'kvorum/agent/1';

/** Derives the agent key, the credential of agents, from the secret. */
export function agentKeyOf(secret: string): string {
  return createHmac('sha256', secret).update(AGENT_KEY).digest('base64url');
}

/**
 * Credential that the peer claims to have in its challenge: the secret, the agent key, or a join
 * token or an access token with these claims.
 */
export type PeerClaim = 'secret' | 'agentKey' | { readonly claims: Uint8Array } | { readonly accessClaims: Uint8Array };

const NO_TOKENS = { bearer: null, accessToken: null } as const;

export function proofBasis(own: Credential, theirs: PeerClaim): ProofBasis | CredentialRefusal {
  if (own === null) return NO_SECRET;
  if (typeof theirs === 'object' && 'accessClaims' in theirs) return accessBasis(own, theirs.accessClaims);
  const claims = typeof theirs === 'object' ? theirs.claims : null;
  if ('accessToken' in own) {
    if (theirs !== 'secret') return NOT_A_MEMBER;
    const { key } = own.accessToken;
    return { context: ACCESS_CONTEXT, key, ...NO_TOKENS, isAgentKey: false, otherwise: NOT_THE_CLUSTER_OF_ACCESS };
  }
  if ('token' in own) {
    if (claims !== null) return TWO_TOKENS;
    if (theirs === 'agentKey') return AGENT_AND_TOKEN;
    return {
      context: TOKEN_CONTEXT,
      key: own.token.key,
      ...NO_TOKENS,
      isAgentKey: false,
      otherwise: NOT_THE_CLUSTER,
    };
  }
  if (claims === null && ('agentKey' in own || theirs === 'agentKey')) {
    const key = 'agentKey' in own ? own.agentKey : agentKeyOf(own.secret);
    return { context: AGENT_CONTEXT, key, ...NO_TOKENS, isAgentKey: true, otherwise: WRONG_SECRET };
  }
  if ('agentKey' in own) return AGENT_AND_TOKEN;
  if (claims === null) {
    return { context: SECRET_CONTEXT, key: own.secret, ...NO_TOKENS, isAgentKey: false, otherwise: WRONG_SECRET };
  }
  const bearer = parseClaims(claims);
  if (typeof bearer === 'string') return { code: 'ERR_BAD_TOKEN', message: bearer };
  const key = joinTokenKey(own.secret, claims);
  return { context: TOKEN_CONTEXT, key, bearer, accessToken: null, isAgentKey: false, otherwise: NOT_GENUINE };
}

/** Basis for a peer with an access token. Only a node with the secret can derive its key. */
function accessBasis(own: NonNullable<Credential>, claimsBytes: Uint8Array): ProofBasis | CredentialRefusal {
  if (!('secret' in own)) return NOT_A_MEMBER;
  const claims = parseAccessClaims(claimsBytes);
  if (claims === null) return MALFORMED_ACCESS_CLAIMS;
  const key = accessTokenKey(own.secret, claimsBytes);
  const accessToken = { claims, claimsBytes, key };
  return { context: ACCESS_CONTEXT, key, bearer: null, accessToken, isAgentKey: false, otherwise: NOT_GENUINE_ACCESS };
}

/** Returns the keys of the handshakes that a credential accepts, without those of tokens. */
export function acceptedKeys(own: Credential): ReadonlySet<string | Uint8Array> {
  const keys = [own, ...otherForms(own)].flatMap((form) => {
    if (form === null || 'token' in form || 'accessToken' in form) return [];
    return 'secret' in form ? [form.secret, agentKeyOf(form.secret)] : [form.agentKey];
  });
  return new Set(keys);
}

/** Returns each other form of a credential as a credential of its own. */
export function otherForms(own: Credential): readonly Credential[] {
  if (own === null || 'token' in own || 'accessToken' in own) return [];
  return (own.others ?? []).map((text) => ('secret' in own ? { secret: text } : { agentKey: text }));
}

/** Keys that the other side may prove with instead, from other forms of the secret. */
export function otherBases(own: Credential, theirs: PeerClaim): readonly ProofBasis[] {
  const bases = otherForms(own).map((form) => proofBasis(form, theirs));
  return bases.filter((basis): basis is ProofBasis => !('code' in basis));
}

/** Nonce and peer id of one side, as noise authenticated it. */
export interface Prover {
  readonly nonce: Uint8Array;
  readonly peerId: string;
}

/** Computes the proof of the side in `role`. */
export function proof(
  { context, key }: ProofBasis,
  role: 'dialer' | 'listener',
  { dialer, listener }: { readonly dialer: Prover; readonly listener: Prover },
): Uint8Array {
  const hmac = createHmac('sha256', key);
  // Each part is preceded by its length, so that two different lists of parts never have the same
  // bytes.
  for (const part of [context, role, dialer.nonce, listener.nonce, dialer.peerId, listener.peerId]) {
    const bytes = typeof part === 'string' ? Buffer.from(part) : part;
    const length = Buffer.alloc(4);
    length.writeUInt32BE(bytes.byteLength);
    hmac.update(length).update(bytes);
  }
  return hmac.digest();
}

const WRONG_SECRET: CredentialRefusal = {
  code: 'ERR_WRONG_SECRET',
  message: 'the two nodes do not have the same cluster secret: start both with the same secret',
};
export const NO_SECRET: CredentialRefusal = {
  code: 'ERR_WRONG_SECRET',
  message:
    'a node without a cluster secret is a cluster of one and has no peers: start it with the secret of its cluster',
};
const NOT_GENUINE: CredentialRefusal = {
  code: 'ERR_BAD_TOKEN',
  message:
    'the join token was not made with the secret of this cluster, or was altered: create one on a member of this cluster',
};
const NOT_THE_CLUSTER: CredentialRefusal = {
  code: 'ERR_BAD_TOKEN',
  message:
    'the peer does not have the secret that the join token of this node was made with: check the address of the peer and the cluster of the token',
};
/** Neither side is at fault: each goes on to dial other nodes. */
const TWO_TOKENS: CredentialRefusal = {
  code: 'ERR_UNAVAILABLE',
  message: 'both nodes have only a join token, so neither can admit the other: use the address of a member',
};
const AGENT_AND_TOKEN: CredentialRefusal = {
  code: 'ERR_UNAVAILABLE',
  message: 'an agent cannot admit a node that has only a join token: use the address of a member',
};
const MALFORMED_ACCESS_CLAIMS: CredentialRefusal = {
  code: 'ERR_UNAUTHENTICATED',
  message: 'the access token was truncated or altered, or created by another version of Kvorum',
};
const NOT_GENUINE_ACCESS: CredentialRefusal = {
  code: 'ERR_UNAUTHENTICATED',
  message:
    'the access token was not made with the secret of this cluster, or was altered: create one with `kvorum access token`',
};
const NOT_THE_CLUSTER_OF_ACCESS: CredentialRefusal = {
  code: 'ERR_UNAUTHENTICATED',
  message: 'the peer does not have the secret that the access token was made with: check its address',
};
/** The client goes on to call other nodes. */
const NOT_A_MEMBER: CredentialRefusal = {
  code: 'ERR_UNAVAILABLE',
  message: 'only a member of the cluster can check an access token: use the address of a member',
};
