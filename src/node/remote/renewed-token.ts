/** RenewedToken is the access token of a client of the peer port. It may be replaced. */
import { KvorumError, messageOf } from '../../errors.ts';
import { parseAccessToken } from '../../transport/handshake/access-token.ts';
import type { AccessToken } from '../../transport/types.ts';

export class RenewedToken {
  credential: { readonly accessToken: AccessToken };
  readonly #read: () => string | null;
  #text: string | null;
  /** Why the token could not be read again; reported once. */
  #problem: string | null = null;

  /** Throws ERR_CONFIG if `read` returns no access token. */
  constructor(read: () => string | null) {
    this.#read = read;
    this.#text = read();
    this.credential = credentialOf(this.#text);
  }

  /** Returns true if there is another token. The former token stays if the new one is malformed. */
  readAgain(): boolean {
    try {
      const text = this.#read();
      if (text === this.#text) return false;
      this.credential = credentialOf(text);
      this.#text = text;
      this.#problem = null;
      return true;
    } catch (error) {
      const problem = messageOf(error);
      if (problem !== this.#problem) process.emitWarning(`${problem}; the former token stays in use`, 'KvorumWarning');
      this.#problem = problem;
      return false;
    }
  }
}

function credentialOf(text: string | null): { readonly accessToken: AccessToken } {
  const accessToken = parseAccessToken(text ?? '');
  if (accessToken !== null) return { accessToken };
  throw new KvorumError(
    'ERR_CONFIG',
    'token is no access token, or was truncated: `kvorum access token` prints one word that begins with kva1.',
  );
}
