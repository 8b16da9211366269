/**
 * Client certificates of the HTTPS listener. OpenSSL verifies them during the handshake. A
 * connection lasts longer than that, so it is closed when its certificate expires, or when an
 * authority leaves the file.
 */
import { constants, type X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import type { SecureContextOptions, TLSSocket } from 'node:tls';

import type { Caller } from '../../api/access.ts';
import type { Logger } from '../../api/kvorum-node.ts';
import type { CredentialEnd, Lifetime } from '../../base/credential-ends.ts';
import { WITHOUT_TOKEN } from '../../machine/access/needs.ts';
import { PRINCIPAL_NAME } from '../../machine/access/policy.ts';
import { CredentialUses } from '../../node/api/access/credential-uses.ts';
import { connectionOf } from '../connection.ts';
import { RefusalLog } from '../refusal-log.ts';
import { certificatesIn } from './certificate.ts';
import { refuse } from './refused-certificate.ts';

/** Anybody can send a certificate, so its names are cut for the log. */
const MAX_NAME_LENGTH = 200;
/** Trust settings of OpenSSL, in DER: "trusted for the authentication of clients". */
const TRUSTED_FOR_CLIENTS = Buffer.from('300c300a06082b06010505070302', 'hex');
const UNKNOWN_AUTHORITY = 'it is of no authority in --tls-client-ca';
const REASONS: Readonly<Record<string, string>> = {
  CERT_HAS_EXPIRED: 'it has expired, or its authority has',
  CERT_NOT_YET_VALID: 'it is not valid yet, by the clock of the node',
  INVALID_PURPOSE: 'its extended key usage lacks clientAuth',
  CERT_SIGNATURE_FAILURE: UNKNOWN_AUTHORITY,
  DEPTH_ZERO_SELF_SIGNED_CERT: UNKNOWN_AUTHORITY,
  SELF_SIGNED_CERT_IN_CHAIN: UNKNOWN_AUTHORITY,
  UNABLE_TO_GET_ISSUER_CERT_LOCALLY: UNKNOWN_AUTHORITY,
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: UNKNOWN_AUTHORITY,
};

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
  readonly #refused: RefusalLog | null;
  readonly #nameless: RefusalLog | null;
  readonly #uses = new CredentialUses('client_certificate');

  /** `file`: certificates of the authorities in PEM format. Throws if it cannot be used. */
  constructor(file: string, logger: Logger | null) {
    this.#refused = logger && new RefusalLog(logger, undefined, ['warn', 'TLS client certificate refused']);
    // A proxy has such a certificate on purpose.
    this.#nameless = logger && new RefusalLog(logger, undefined, ['info', 'TLS client certificate names no principal']);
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
    return { ca: this.authorities.map(anchorOf), secureOptions: constants.SSL_OP_NO_TICKET };
  }

  /**
   * Verifies a new connection, and notes its principal. Returns false if it is refused, and closed.
   * This is done once: Node.js does not verify a certificate that a client presents in a
   * renegotiation.
   */
  accept(socket: TLSSocket): boolean {
    const { subject, issuer, valid_from: notBefore, valid_to: notAfter, fingerprint256 } = socket.getPeerCertificate();
    // Node.js counts a resumed session without a certificate as authorized.
    const hasCertificate = (fingerprint256 as string | undefined) !== undefined;
    if (!socket.authorized || !hasCertificate) {
      const reason = hasCertificate ? reasonOf(String(socket.authorizationError)) : 'the client has sent none';
      const names = hasCertificate ? { subject: showFields(subject), issuer: showFields(issuer) } : {};
      this.#refused?.record(socket.remoteAddress, () => ({ ...names, reason }));
      refuse(socket, `this port needs a valid client certificate: ${reason}`);
      return false;
    }
    const caller = callerOfName((subject as typeof subject | undefined)?.CN);
    connectionOf(socket).certified = caller;
    if (caller === null) {
      connectionOf(socket).namelessSubject = showFields(subject);
      this.#nameless?.record(socket.remoteAddress, () => ({ subject: showFields(subject) }));
    }
    const lifetime = { notAfterMs: Date.parse(notAfter), lifetimeMs: Date.parse(notAfter) - Date.parse(notBefore) };
    const presented = { principal: caller?.name, fingerprint: fingerprint256, lifetime };
    this.#open.set(socket, presented);
    this.#use(presented, Date.now());
    socket.once('close', () => this.#open.delete(socket));
    return true;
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

/**
 * Returns an authority in a form that needs no root above it. A TLS server of Node.js ignores
 * `allowPartialTrustChain`, but OpenSSL ends a chain at a certificate with trust settings.
 */
function anchorOf(authority: X509Certificate): string {
  if (!authority.ca || authority.checkIssued(authority)) return authority.toString();
  const lines = Buffer.concat([authority.raw, TRUSTED_FOR_CLIENTS])
    .toString('base64')
    .match(/.{1,64}/gu)!;
  return ['-----BEGIN TRUSTED CERTIFICATE-----', ...lines, '-----END TRUSTED CERTIFICATE-----', ''].join('\n');
}

function reasonOf(code: string): string {
  return Object.hasOwn(REASONS, code) ? `${REASONS[code]} (${code})` : code;
}

/** Returns a subject or an issuer in one line. A certificate may have no subject. */
function showFields(fields: object | undefined): string {
  const parts = Object.entries(fields ?? {}).flatMap(([name, values]) =>
    [values].flat().map((one) => `${name}=${one}`),
  );
  return parts.join(', ').slice(0, MAX_NAME_LENGTH);
}

function readAuthorities(file: string): ReadonlyMap<string, X509Certificate> {
  return new Map(certificatesIn(readFileSync(file, 'utf8')).map((authority) => [authority.toString(), authority]));
}
