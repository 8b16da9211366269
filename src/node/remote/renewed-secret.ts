/**
 * RenewedSecret tells a client of the peer port when its first secret is another one. The client
 * then connects again, so that `kvorum doctor` no longer names it as a user of the old secret.
 */
import { secretCredential } from '../options/secrets.ts';

export class RenewedSecret {
  readonly #read: () => string;
  #secret: string | null = null;

  constructor(read: () => string) {
    this.#read = read;
    this.readAgain();
  }

  /** Returns true if there is another first secret. */
  readAgain(): boolean {
    const before = this.#secret;
    try {
      this.#secret = secretCredential(this.#read()).secret;
    } catch {
      return false; // Open connections stay. The next handshake reports the error.
    }
    return this.#secret !== before;
  }
}
