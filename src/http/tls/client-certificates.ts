/**
 * Client certificates of the HTTPS listener. OpenSSL verifies them during the handshake. A
 * connection lasts longer than that, so it is closed when its certificate expires, or when an
 * authority leaves the file.
 */
import { constants, type X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import type { SecureContextOptions, TLSSocket } from 'node:tls';

import type { Caller } from '../../api/access.ts';
import type { CredentialEnd, Lifetime } from '../../credential-ends.ts';
import { WITHOUT_TOKEN } from '../../machine/access/needs.ts';
import { PRINCIPAL_NAME } from '../../machine/access/policy.ts';
import { CredentialUses } from '../../node/api/access/credential-uses.ts';
import { connectionOf } from '../connection.ts';
import { certificatesIn } from './certificate.ts';

interface Presented {
  readonly principal: string | undefined;
  readonly fingerprint: string;
  readonly lifetime: Lifetime;
}

export class ClientCertificates {
  readonly #file: string;
  /** By their text. Never empty: Node.js would trust the public authorities instead. */
  #authorities: ReadonlyMap<string, X509Certificate>;
  /** Open connections, and their certificates. */
  readonly #open = new Map<TLSSocket, Presented>();
  readonly #uses = new CredentialUses('client_certificate');

  /** `file`: certificates of the authorities in PEM format. Throws if it cannot be used. */
  constructor(file: string) {
    this.#file = file;
    this.#authorities = readAuthorities(file);
  }

  get authorities(): readonly X509Certificate[] {
    return [...this.#authorities.values()];
  }

  /** For each principal, the certificate in use that must be renewed first. */
  ends(nowMs: number): readonly CredentialEnd[] {
    return this.#uses.ends(nowMs);
  }

  get contextOptions(): SecureContextOptions {
    // A resumed session is not verified again.
    return { ca: [...this.#authorities.keys()], secureOptions: constants.SSL_OP_NO_TICKET };
  }

  /**
   * Gives a verified connection its principal. The name is read only now, because Node.js does not
   * verify a certificate that a client presents in a renegotiation.
   */
  accept(socket: TLSSocket): void {
    const { subject, valid_from: notBefore, valid_to: notAfter, fingerprint256 } = socket.getPeerCertificate();
    const caller = callerOfName((subject as typeof subject | undefined)?.CN);
    connectionOf(socket).certified = caller;
    const lifetime = { notAfterMs: Date.parse(notAfter), lifetimeMs: Date.parse(notAfter) - Date.parse(notBefore) };
    const presented = { principal: caller?.name, fingerprint: fingerprint256, lifetime };
    this.#open.set(socket, presented);
    this.#use(presented, Date.now());
    socket.once('close', () => this.#open.delete(socket));
  }

  /** Closes the connections whose certificates have expired. The others count as a use. */
  checkOpen(nowMs: number): void {
    for (const [socket, presented] of this.#open) {
      if (presented.lifetime.notAfterMs < nowMs) socket.destroy();
      else this.#use(presented, nowMs);
    }
  }

  #use({ principal, fingerprint, lifetime }: Presented, nowMs: number): void {
    if (principal !== undefined) this.#uses.record(principal, fingerprint, lifetime, nowMs);
  }

  closeAll(): void {
    for (const socket of this.#open.keys()) socket.destroy();
  }

  /**
   * Reads the file again. Returns how the authorities have changed; `removed` if any has left.
   * Throws if the file cannot be used, and keeps the former authorities then.
   */
  readAgain(): 'added' | 'removed' | null {
    const former = this.#authorities;
    this.#authorities = readAuthorities(this.#file);
    if ([...former.keys()].some((authority) => !this.#authorities.has(authority))) return 'removed';
    return this.#authorities.size > former.size ? 'added' : null;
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

function readAuthorities(file: string): ReadonlyMap<string, X509Certificate> {
  return new Map(certificatesIn(readFileSync(file, 'utf8')).map((authority) => [authority.toString(), authority]));
}
