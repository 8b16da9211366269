/**
 * Binds tokens to passwords. A token that a principal gets for its password has the id of that
 * password at the end of its own id. Each new password has a new id. So every replica can tell from
 * a command alone that its token has ended with a change of the password.
 */

/** Password of a principal, as the cluster stores it. */
export interface StoredPassword {
  /** Random hexadecimal digits. */
  readonly id: string;
  readonly hash: string;
}

const SEPARATOR = '-';

export function passwordTokenId(tokenId: string, passwordId: string): string {
  return tokenId + SEPARATOR + passwordId;
}

/** Returns the id of the password for which a token was issued; null for other tokens. */
export function passwordIdOf(tokenId: string): string | null {
  const at = tokenId.indexOf(SEPARATOR);
  return at === -1 ? null : tokenId.slice(at + 1);
}
