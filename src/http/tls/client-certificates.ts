/**
 * Client certificates of the HTTPS listener. OpenSSL verifies them during the handshake. A
 * connection lasts longer than that, so it is closed when its certificate expires, or when an
 * authority leaves the file.
 */
import { constants, X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import type { SecureContextOptions, TLSSocket } from 'node:tls';

import type { Caller } from '../../api/access.ts';
import { WITHOUT_TOKEN } from '../../machine/access/needs.ts';
import { PRINCIPAL_NAME } from '../../machine/access/policy.ts';
import { connectionOf } from '../connection.ts';

/** Also matches a certificate whose end is missing, as in a file that is being written. */
const CERTIFICATE = /-----BEGIN CERTIFICATE-----[^-]*(?:-----END CERTIFICATE-----)?/gu;

export class ClientCertificates {
  readonly #file: string;
  /** Never empty: Node.js would trust the public authorities instead. */
  #authorities: readonly string[];
  /** Open connections, and the expiry time of their certificates. */
  readonly #notAfterMs = new Map<TLSSocket, number>();

  /** `file`: certificates of the authorities in PEM format. Throws if it cannot be used. */
  constructor(file: string) {
    this.#file = file;
    this.#authorities = readAuthorities(file);
  }

  get contextOptions(): SecureContextOptions {
    // A resumed session is not verified again.
    return { ca: [...this.#authorities], secureOptions: constants.SSL_OP_NO_TICKET };
  }

  /**
   * Gives a verified connection its principal. The name is read only now, because Node.js does not
   * verify a certificate that a client presents in a renegotiation.
   */
  accept(socket: TLSSocket): void {
    const { subject, valid_to: notAfter } = socket.getPeerCertificate();
    connectionOf(socket).certified = callerOfName((subject as typeof subject | undefined)?.CN);
    this.#notAfterMs.set(socket, Date.parse(notAfter));
    socket.once('close', () => this.#notAfterMs.delete(socket));
  }

  closeExpired(nowMs: number): void {
    for (const [socket, notAfterMs] of this.#notAfterMs) if (notAfterMs < nowMs) socket.destroy();
  }

  closeAll(): void {
    for (const socket of this.#notAfterMs.keys()) socket.destroy();
  }

  /**
   * Reads the file again. Returns how the authorities have changed; `removed` if any has left.
   * Throws if the file cannot be used, and keeps the former authorities then.
   */
  readAgain(): 'added' | 'removed' | null {
    const former = this.#authorities;
    this.#authorities = readAuthorities(this.#file);
    if (former.some((authority) => !this.#authorities.includes(authority))) return 'removed';
    return this.#authorities.length > former.length ? 'added' : null;
  }
}

/**
 * Returns null if a common name is no name that a certificate may claim. A subject with several
 * common names has a list here.
 */
function callerOfName(name: unknown): Caller | null {
  const isPrincipal = typeof name === 'string' && PRINCIPAL_NAME.test(name) && !WITHOUT_TOKEN.includes(name);
  return isPrincipal ? { name, tokenId: null } : null;
}

function readAuthorities(file: string): readonly string[] {
  const blocks = readFileSync(file, 'utf8').match(CERTIFICATE);
  if (blocks === null) throw new Error('the file has no certificate in PEM format');
  try {
    return [...new Set(blocks.map((block) => new X509Certificate(block).toString()))];
  } catch (cause) {
    throw new Error('the file has a damaged certificate', { cause });
  }
}
