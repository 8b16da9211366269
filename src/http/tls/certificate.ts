/** Certificate and private key of the HTTPS listener, from files in PEM format. */
import { createPrivateKey, X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { createSecureContext } from 'node:tls';

import type { CredentialEnd, Lifetime } from '../../base/credential-ends.ts';

/** Also matches a certificate whose end is missing, as in a file that is being written. */
const CERTIFICATE = /-----BEGIN CERTIFICATE-----[^-]*(?:-----END CERTIFICATE-----)?/gu;

export interface CertificateFiles {
  readonly certFile: string;
  readonly keyFile: string;
}

export interface CertificatePair {
  /** The certificate of the node, and then those of its issuers. */
  readonly cert: string;
  readonly key: string;
}

/** Time in which clients accept a certificate, in milliseconds since the epoch. */
export interface Validity {
  readonly notBeforeMs: number;
  readonly notAfterMs: number;
}

export function readPair({ certFile, keyFile }: CertificateFiles): CertificatePair {
  return { cert: readFileSync(certFile, 'utf8'), key: readFileSync(keyFile, 'utf8') };
}

/** Returns the validity of the certificate. Throws if the pair cannot be used. */
export function checkPair({ cert, key }: CertificatePair): Validity {
  const certificate = parsed('certificate', () => new X509Certificate(cert));
  if (!certificate.checkPrivateKey(parsed('private key', () => createPrivateKey(key))))
    throw new Error('the key does not belong to the certificate');
  // Also reads the certificates of the issuers.
  createSecureContext({ cert, key });
  return { notBeforeMs: certificate.validFromDate.getTime(), notAfterMs: certificate.validToDate.getTime() };
}

/** Returns why clients refuse the certificate at this time, null if they accept it. */
export function whyInvalid({ notBeforeMs, notAfterMs }: Validity, nowMs: number): string | null {
  if (notAfterMs <= nowMs) return `the certificate expired at ${new Date(notAfterMs).toISOString()}`;
  if (notBeforeMs > nowMs) return `the certificate is not valid before ${new Date(notBeforeMs).toISOString()}`;
  return null;
}

/** Returns all certificates in a text. Throws if it has none, or a damaged one. */
export function certificatesIn(text: string): readonly X509Certificate[] {
  const blocks = text.match(CERTIFICATE);
  if (blocks === null) throw new Error('the file has no certificate in PEM format');
  try {
    return blocks.map((block) => new X509Certificate(block));
  } catch (cause) {
    throw new Error('the file has a damaged certificate', { cause });
  }
}

function lifetimeOf({ validFromDate, validToDate }: X509Certificate): Lifetime {
  return { notAfterMs: validToDate.getTime(), lifetimeMs: validToDate.getTime() - validFromDate.getTime() };
}

/** Returns a subject or an issuer in one line, such as `O=shop, CN=orders`. It may be absent. */
export function showName(name: string | undefined): string {
  return (name ?? '').replaceAll('\n', ', ');
}

/**
 * Returns the ends of a node's certificate, of its issuers, and of the authorities of its clients.
 * Of several authorities with one subject, the latest is the renewal of the others.
 */
export function endsOfCertificates(
  { cert }: CertificatePair,
  authorities: readonly X509Certificate[],
): CredentialEnd[] {
  const endOf = (kind: CredentialEnd['kind'], certificate: X509Certificate): CredentialEnd => ({
    kind,
    name: showName(certificate.subject),
    ...lifetimeOf(certificate),
  });
  const [own, ...issuers] = certificatesIn(cert);
  const ends = [...issuers, ...authorities]
    .map((certificate) => endOf('authority', certificate))
    .toSorted((one, other) => one.notAfterMs - other.notAfterMs);
  return [endOf('certificate', own!), ...new Map(ends.map((end) => [end.name, end])).values()];
}

function parsed<T>(what: string, parse: () => T): T {
  try {
    return parse();
  } catch (cause) {
    throw new Error(`the file has no valid ${what} in PEM format`, { cause });
  }
}
