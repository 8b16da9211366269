/** Makes CAs and the certificates of members. Only `kvorum init` loads the library for X.509. */
// The library needs this before it is loaded.
import 'reflect-metadata';

import { createPublicKey, generateKeyPairSync, subtle, type KeyObject, type X509Certificate } from 'node:crypto';
import { isIP } from 'node:net';

import * as x509 from '@peculiar/x509';

const DAY_MS = 86_400_000;
const CA_MS = 3650 * DAY_MS;
export const MEMBER_MS = 365 * DAY_MS;
/** A certificate is valid from before its creation, since a caller's clock may be behind. */
const BACKDATE_MS = 2 * DAY_MS;
const CURVES: Readonly<Record<string, string>> = { prime256v1: 'P-256', secp384r1: 'P-384', secp521r1: 'P-521' };

export interface Ca {
  readonly certificate: X509Certificate;
  readonly key: KeyObject;
}

/** Certificate and private key, in PEM. */
export interface Pair {
  readonly certificate: string;
  readonly key: string;
}

/** Each CA has a name of its own, by which clients and metrics tell old from new. */
export async function createCa(nowMs: number): Promise<Pair> {
  const subject = `CN=kvorum-ca-${new Date(nowMs).toISOString().replaceAll(/[-:.]/gu, '')}`;
  return await create(subject, null, nowMs, nowMs + CA_MS, [
    new x509.BasicConstraintsExtension(true, undefined, true),
    new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign | x509.KeyUsageFlags.cRLSign, true),
  ]);
}

/** `hosts`: IP addresses and host names at which clients reach the member. */
export async function issueCertificate(
  ca: Ca,
  name: string,
  hosts: readonly string[],
  nowMs: number,
  endMs: number,
): Promise<Pair> {
  return await create(`CN=${name}`, ca, nowMs, endMs, [
    new x509.BasicConstraintsExtension(false, undefined, true),
    new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, true),
    new x509.ExtendedKeyUsageExtension([x509.ExtendedKeyUsage.serverAuth]),
    new x509.SubjectAlternativeNameExtension(hosts.map((value) => ({ type: isIP(value) === 0 ? 'dns' : 'ip', value }))),
  ]);
}

/** Returns the IP addresses and host names of a certificate. */
export function hostsOf({ raw }: X509Certificate): readonly string[] {
  const names = new x509.X509Certificate(raw).getExtension(x509.SubjectAlternativeNameExtension)?.names.items ?? [];
  return names.filter(({ type }) => type === 'dns' || type === 'ip').map(({ value }) => value);
}

/** `ca` null: the certificate signs itself. */
async function create(
  subject: string,
  ca: Ca | null,
  nowMs: number,
  endMs: number,
  extensions: readonly x509.Extension[],
): Promise<Pair> {
  const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
  const publicKey = new x509.PublicKey(createPublicKey(privateKey).export({ type: 'spki', format: 'der' }));
  const issuer = ca && new x509.X509Certificate(ca.certificate.raw);
  // Strict verifiers, such as that of Python, demand both identifiers.
  const issuerKeyId = issuer?.getExtension(x509.SubjectKeyIdentifierExtension)?.keyId;
  const signer = ca?.key ?? privateKey;
  const algorithm = algorithmOf(signer);
  const pkcs8 = signer.export({ type: 'pkcs8', format: 'der' });
  const certificate = await x509.X509CertificateGenerator.create({
    subject,
    issuer: issuer?.subjectName ?? subject,
    notBefore: new Date(nowMs - BACKDATE_MS),
    notAfter: new Date(endMs),
    publicKey,
    signingKey: await subtle.importKey('pkcs8', pkcs8, algorithm, false, ['sign']),
    signingAlgorithm: algorithm,
    extensions: [
      ...extensions,
      await x509.SubjectKeyIdentifierExtension.create(publicKey),
      ...(issuerKeyId === undefined ? [] : [new x509.AuthorityKeyIdentifierExtension(issuerKeyId)]),
    ],
  });
  return {
    certificate: `${certificate.toString('pem').trimEnd()}\n`,
    key: privateKey.export({ type: 'pkcs8', format: 'pem' }),
  };
}

/** Throws for a key that cannot sign here. */
export function algorithmOf({ asymmetricKeyType: type, asymmetricKeyDetails: details }: KeyObject): {
  readonly name: string;
  readonly hash: string;
  readonly namedCurve?: string;
} {
  if (type === 'rsa') return { name: 'RSASSA-PKCS1-v1_5', hash: 'SHA-256' };
  const namedCurve = CURVES[details?.namedCurve ?? ''];
  if (namedCurve !== undefined) return { name: 'ECDSA', namedCurve, hash: 'SHA-256' };
  throw new Error(`is a key of the type ${type}: only RSA, P-256, P-384 and P-521 can sign`);
}
