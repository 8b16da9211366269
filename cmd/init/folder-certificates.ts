/**
 * Keeps the CA of a cluster's folder, and the certificates of its members.
 *
 * Callers must trust a new CA before a member uses it. So `--new ca` only adds the CA to ca.crt,
 * the next run signs the certificates with it, and `--drop-old ca` ends the trust in the old one.
 */
import { createPrivateKey, X509Certificate } from 'node:crypto';

import { UsageError } from '../exit.ts';
import { FILES, type ClusterFolder } from './cluster-folder.ts';
import type { MemberConfig } from './member-configs.ts';
import { algorithmOf, createCa, hostsOf, issueCertificate, MEMBER_MS, type Ca } from './x509.ts';

export type Step = 'new' | 'drop-old' | null;

/** Stages ca.crt, ca.key, and each member's certificate and key. Returns what it has done. */
export async function stageCertificates(
  folder: ClusterFolder,
  members: readonly MemberConfig[],
  step: Step,
  nowMs: number,
): Promise<readonly string[]> {
  const trusted = folder.parse(FILES.caCertificates, certificatesIn) ?? [];
  const present = readCa(folder, trusted);
  const ofOldCa = members.filter(({ address }) => {
    const [own] = folder.parse(`${address.name}/kvorum.crt`, certificatesIn) ?? [];
    const issuer = trusted.find(({ publicKey }) => own?.verify(publicKey));
    return present !== null && issuer !== undefined && !chainOf(present.certificate, trusted).includes(issuer);
  });
  // A repeated `--new ca` would replace ca.key.old, the key of the CA that is still in use.
  const isNew = trusted.length === 0 || (step === 'new' && ofOldCa.length === 0);
  const ca = isNew ? await stageNewCa(folder, trusted, nowMs) : present;
  const chain = ca === null ? [] : chainOf(ca.certificate, trusted);
  // Callers refuse a certificate as soon as one of its issuers has ended.
  const endMs = Math.min(nowMs + MEMBER_MS, ...chain.map((issuer) => endOf(issuer, trusted)));
  if (endMs <= nowMs) {
    throw folder.error(FILES.caCertificates, 'the CA has expired: make another one with --new ca');
  }
  if (step === 'drop-old') {
    if (ca === null) throw folder.error(FILES.caKey, 'is missing, so nothing tells which CA is the new one');
    if (ofOldCa.length > 0) {
      const { name } = ofOldCa[0]!.address;
      throw new UsageError(`${name} has a certificate of the old CA: run kvorum init, and install its files first`);
    }
    folder.stage(FILES.caCertificates, chain.join(''));
  }
  const issued: string[] = [];
  const notes: string[] = [];
  for (const { address, hosts } of members) {
    const { name } = address;
    const [certificateFile, keyFile] = [`${name}/kvorum.crt`, `${name}/kvorum.key`];
    const [before] = folder.parse(certificateFile, certificatesIn) ?? [];
    const issuer = trusted.find(({ publicKey }) => before?.verify(publicKey));
    if (ca === null || (before !== undefined && issuer === undefined)) {
      const reason = ca === null ? `there is no ${FILES.caKey}` : `no CA of ${FILES.caCertificates} has signed it`;
      notes.push(`${certificateFile} is ${before === undefined ? 'missing' : 'not renewed'}: ${reason}`);
    } else if (before === undefined || step === null) {
      const kept = before === undefined ? [] : hostsOf(before);
      const { certificate, key } = await issueCertificate(ca, name, [...new Set([...hosts, ...kept])], nowMs, endMs);
      // With the CA in its file, the member warns of the expiry of both.
      folder.stage(certificateFile, [certificate, ...chain].join(''));
      folder.stage(keyFile, key);
      issued.push(name);
    }
  }
  return [
    ...(isNew ? [`made a CA for 10 years`] : []),
    ...(step === 'drop-old' ? [`${FILES.caCertificates} has only the new CA`] : []),
    ...(issued.length > 0 ? [describeIssued(issued.join(', '), nowMs, endMs)] : []),
    ...(step === 'new' && !isNew ? [`${FILES.caCertificates} has a new CA already`] : []),
    ...(ofOldCa.length > 0 && issued.length > 0
      ? [`the new CA has signed them: install them only when all callers have ${FILES.caCertificates}`]
      : []),
    ...notes,
  ];
}

function describeIssued(names: string, nowMs: number, endMs: number): string {
  if (endMs === nowMs + MEMBER_MS) return `made certificates for a year: ${names}`;
  const day = new Date(endMs).toISOString().slice(0, 10);
  return `warning: the new certificates of ${names} end with their CA, on ${day}: make another CA with --new ca`;
}

/** Returns null without a key. An operator may keep it elsewhere, or buy certificates. */
function readCa(folder: ClusterFolder, trusted: readonly X509Certificate[]): Ca | null {
  return folder.parse(FILES.caKey, (text) => {
    if (text.includes('ENCRYPTED')) throw new Error('has a passphrase: remove it with `openssl pkey`');
    if (!text.includes('PRIVATE KEY-----')) throw new Error('has no private key in PEM format');
    const key = createPrivateKey(text);
    algorithmOf(key);
    const certificate = trusted.find((each) => each.ca && each.checkPrivateKey(key));
    if (certificate === undefined) throw new Error(`is the key of no CA in ${FILES.caCertificates}`);
    return { certificate, key };
  });
}

async function stageNewCa(folder: ClusterFolder, trusted: readonly X509Certificate[], nowMs: number): Promise<Ca> {
  const { certificate, key } = await createCa(nowMs);
  const oldKey = folder.read(FILES.caKey);
  if (oldKey !== null) folder.stage(FILES.oldCaKey, oldKey);
  // In this order, ca.crt has the CA of ca.key at any time.
  folder.stage(FILES.caCertificates, [certificate, ...trusted].join(''));
  folder.stage(FILES.caKey, key);
  return { certificate: new X509Certificate(certificate), key: createPrivateKey(key) };
}

/** A CA that was renewed with the same key lasts as long as its last certificate. */
function endOf(ca: X509Certificate, others: readonly X509Certificate[]): number {
  const renewals = others.filter(({ publicKey }) => publicKey.equals(ca.publicKey));
  return Math.max(...[ca, ...renewals].map(({ validToDate }) => validToDate.getTime()));
}

/** Returns a CA and its issuers, as far as they are among `others`. */
function chainOf(ca: X509Certificate, others: readonly X509Certificate[]): readonly X509Certificate[] {
  const rest = others.filter((other) => other !== ca);
  const issuer = rest.find(({ publicKey }) => ca.verify(publicKey));
  return issuer === undefined ? [ca] : [ca, ...chainOf(issuer, rest)];
}

function certificatesIn(text: string): readonly X509Certificate[] {
  const blocks = text.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/gu);
  if (blocks === null) throw new Error('has no certificate in PEM format');
  return blocks.map((block) => new X509Certificate(block));
}
