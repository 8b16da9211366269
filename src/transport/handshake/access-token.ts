/**
 * Access tokens: credentials of principals.
 *
 *     kva1.<base64url of the claims>.<base64url of the key>
 *     claims  {"v":1,"cluster":"<cluster id>","name":"<principal>","id":"<token id>","exp":<ms>}
 *     key     HMAC-SHA256(secret, "kvorum/access-token/1" ‖ claims)
 *     id      16 hexadecimal digits: 11 random ones, 2 for the lifetime, and "11f"
 *
 * Members store nothing about tokens: they derive the key again. The claims have exactly one
 * encoding, the fields above in this order. So released members refuse a further field, and the
 * lifetime, which only decides when the end of a token is announced, is a part of the id.
 *
 * Over HTTP the token is a bearer token. A client of the peer port shows the claims and proves that
 * it has the key (`handshake.ts`), which it never sends.
 */
import { createHmac, randomBytes, timingSafeEqual } from 'node:crypto';
import { PRINCIPAL_NAME } from '../../machine/access/policy.ts';
import type { AccessClaims, AccessToken } from '../types.ts';

const VERSION = 1;
const PREFIX = `kva${VERSION}`;
const CONTEXT = 'kvorum/access-token/1';
const MAX_LENGTH = 512;
const KEY_BYTES = 32;
const DAY_MS = 86_400_000;
export const DEFAULT_TOKEN_TTL_MS = 90 * DAY_MS;
/** A revoked token is remembered for this time, after which it has expired. */
export const MAX_TOKEN_TTL_MS = 366 * DAY_MS;
/**
 * Cluster id in a token that `kvorum init` makes before the cluster and its id exist. Each cluster
 * with that secret accepts it, unless a restore has ended the tokens.
 */
export const UNFORMED_CLUSTER_ID = '0';
/** An id has two hexadecimal digits for each byte. */
const TOKEN_ID_BYTES = 8;
/** End of an id that has a lifetime. In the id of any other token, all digits are random. */
const LIFETIME_MARK = '11f';
/** The lifetime is 2^(digits / 8) seconds, which is right within 5 %. */
const STEPS_A_DOUBLING = 8;

export interface NewAccessToken {
  readonly token: string;
  readonly id: string;
  readonly expiresMs: number;
}

export function newTokenId(): string {
  return randomBytes(TOKEN_ID_BYTES).toString('hex');
}

/** Creates a token with a new id. */
export function newAccessToken(
  secret: string,
  claims: Omit<AccessClaims, 'id'>,
  lifetimeMs = DEFAULT_TOKEN_TTL_MS,
): NewAccessToken {
  const steps = Math.round(Math.log2(Math.max(1, lifetimeMs / 1000)) * STEPS_A_DOUBLING);
  const id = newTokenId().slice(0, 11) + steps.toString(16).padStart(2, '0') + LIFETIME_MARK;
  return { token: createAccessToken(secret, { ...claims, id }), id, expiresMs: claims.expiresMs };
}

/** Returns about the time for which a token was issued; the default if its id does not tell. */
export function lifetimeOfToken(id: string): number {
  if (id.slice(13) !== LIFETIME_MARK) return DEFAULT_TOKEN_TTL_MS;
  return Math.round(1000 * 2 ** (Number.parseInt(id.slice(11, 13), 16) / STEPS_A_DOUBLING));
}

export function createAccessToken(secret: string, claims: AccessClaims): string {
  const claimsBytes = encodeClaims(claims);
  return accessTokenText({ claimsBytes, key: accessTokenKey(secret, claimsBytes) });
}

export function accessTokenText({ claimsBytes, key }: Pick<AccessToken, 'claimsBytes' | 'key'>): string {
  return `${PREFIX}.${Buffer.from(claimsBytes).toString('base64url')}.${Buffer.from(key).toString('base64url')}`;
}

/** Returns null for text that is no access token. Only a member can check whether it is genuine. */
export function parseAccessToken(text: string): AccessToken | null {
  if (text.length > MAX_LENGTH) return null;
  const [prefix, claimsText = '', keyText = '', ...rest] = text.split('.');
  const claimsBytes = Buffer.from(claimsText, 'base64url');
  const key = Buffer.from(keyText, 'base64url');
  if (prefix !== PREFIX || rest.length > 0 || key.length !== KEY_BYTES) return null;
  const claims = parseAccessClaims(claimsBytes);
  return claims === null ? null : { claims, claimsBytes, key };
}

/** Returns null for bytes that are not the claims of an access token. */
export function parseAccessClaims(bytes: Uint8Array): AccessClaims | null {
  try {
    const { cluster, name, id, exp } = JSON.parse(Buffer.from(bytes).toString('utf8')) as Record<string, unknown>;
    if (typeof cluster !== 'string' || typeof name !== 'string' || !PRINCIPAL_NAME.test(name)) return null;
    if (typeof id !== 'string' || !Number.isSafeInteger(exp)) return null;
    const claims = { clusterId: cluster, name, id, expiresMs: exp as number };
    return encodeClaims(claims).equals(bytes) ? claims : null;
  } catch {
    return null; // no JSON object
  }
}

/**
 * Returns the claims of a genuine token, and the position of the secret that it was made with. Null
 * for any other text. Cluster and expiry are not checked.
 */
export function verifyAccessToken(
  text: string,
  secrets: readonly string[],
): { readonly claims: AccessClaims; readonly secret: number } | null {
  const token = parseAccessToken(text);
  if (token === null) return null;
  const { claims, claimsBytes, key } = token;
  const secret = secrets.findIndex((each) => timingSafeEqual(accessTokenKey(each, claimsBytes), key));
  return secret === -1 ? null : { claims, secret };
}

/** Derives the key of the token with these claims. */
export function accessTokenKey(secret: string, claimsBytes: Uint8Array): Uint8Array {
  return createHmac('sha256', secret).update(CONTEXT).update(claimsBytes).digest();
}

function encodeClaims({ clusterId, name, id, expiresMs }: AccessClaims): Buffer {
  return Buffer.from(JSON.stringify({ v: VERSION, cluster: clusterId, name, id, exp: expiresMs }), 'utf8');
}
