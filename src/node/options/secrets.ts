/**
 * Secrets of a cluster. While the secret is changed, a node has several. It accepts each, and tries
 * each when it dials, so two nodes connect if they share any. The first one signs tokens.
 */
import { createHmac } from 'node:crypto';

import { KvorumError } from '../../errors.ts';
import { cleanText, trimText } from '../../base/user-input.ts';
import type { Credential } from '../../transport/types.ts';

export type SecretCredential = Extract<Credential, { readonly secret: string }>;

/** The old secret, the new one, and two more for changes that overlap. */
export const MAX_SECRETS = 4;
export const MIN_SECRET_BYTES = 16;
/** Of all numbers with 16 digits, only 0.3 % have fewer different ones. */
const MIN_DIFFERENT_CHARACTERS = 6;

/** Throws ERR_CONFIG. */
export function checkSecrets(given: unknown): asserts given is string | readonly string[] {
  const texts: readonly unknown[] = Array.isArray(given) ? given : [given];
  if (texts.length === 0 || texts.length > MAX_SECRETS) {
    throw new KvorumError('ERR_CONFIG', `secret must have 1 to ${MAX_SECRETS} texts, not ${texts.length}`);
  }
  for (const text of texts) {
    if (typeof text !== 'string') throw new KvorumError('ERR_CONFIG', 'secret must be text, or a list of texts');
    if (Buffer.byteLength(text) < MIN_SECRET_BYTES) {
      throw new KvorumError('ERR_CONFIG', `secret must have at least ${MIN_SECRET_BYTES} bytes`);
    }
    if (secretsIn(text).some(isRepetitive)) {
      const advice = 'make one with `openssl rand -hex 32`';
      throw new KvorumError('ERR_CONFIG', `secret repeats a few characters, so it can be guessed: ${advice}`);
    }
  }
}

/** Whether a secret repeats so few characters that it can be guessed, whatever its length. */
export function isRepetitive(secret: string): boolean {
  return new Set(secret).size < MIN_DIFFERENT_CHARACTERS;
}

/**
 * First line of a text with one secret in each further line. A text without it is one secret, also
 * if it has several lines.
 */
const LIST_MARK = '# kvorum secrets';

/**
 * Comment in a list. Everybody may know its text, so it is never a secret. The first line is one,
 * too: a second copy of it in a file that was put together by a script does no harm.
 */
const COMMENT = /^#(?:\s|$)/u;

/**
 * Returns the secrets in a text. Throws ERR_CONFIG for a malformed list, also if a line has `#`
 * directly before other text: most likely a secret that was removed by commenting it out.
 */
export function secretsIn(text: string): readonly string[] {
  const whole = cleanText(text).text;
  const [first = '', ...lines] = whole.split(/\r?\n/u);
  if (cleanText(first).text.toLowerCase() !== LIST_MARK) return [whole];
  const removed = lines.map((line) => trimText(line).text).findIndex((line) => isAmbiguous(line));
  if (removed !== -1) {
    const message = `line ${removed + 2} of the list of secrets begins with "#": delete a secret that is no longer valid, put a space after the "#" of a comment, or quotes around a secret that begins with "#"`;
    throw new KvorumError('ERR_CONFIG', message);
  }
  const secrets = lines.map((line) => cleanText(line).text).filter((line) => line !== '' && !COMMENT.test(line));
  const isValid = secrets.every((secret) => Buffer.byteLength(secret) >= MIN_SECRET_BYTES);
  if (isValid && secrets.length > 0 && secrets.length <= MAX_SECRETS) return secrets;
  const message = `expected 1 to ${MAX_SECRETS} secrets of at least ${MIN_SECRET_BYTES} bytes after the line "${LIST_MARK}"`;
  throw new KvorumError('ERR_CONFIG', message);
}

/** Whether a line of a list can be a secret, or one that was commented out. */
function isAmbiguous(line: string): boolean {
  return line.startsWith('#') && !COMMENT.test(line);
}

/**
 * Returns a text for `secretsIn`. Null: one of several secrets does not fit into a line of a list.
 * Its lines would count as secrets, and the first line of a private key is known to everybody.
 */
export function textOf(secrets: readonly string[]): string | null {
  const [first = ''] = secrets;
  if (secrets.length === 1) return first;
  const fits = secrets.every(
    (secret) => !/[\r\n]/u.test(secret) && !COMMENT.test(secret) && !(isAmbiguous(secret) && secret.includes('"')),
  );
  if (!fits) return null;
  return [LIST_MARK, ...secrets.map((secret) => (isAmbiguous(secret) ? `"${secret}"` : secret))].join('\n');
}

/** A list without its first line is one secret, which most likely no other node has. */
export function lacksListMark(text: string): boolean {
  return secretsIn(text).some((secret) => secret.includes('\n'));
}

/** Returns the credential of a node with these secrets. It tries the first one first. */
export function secretCredential(given: string | readonly string[]): SecretCredential {
  const texts = typeof given === 'string' ? [given] : given;
  const [secret = '', ...others] = new Set(texts.flatMap(secretsIn));
  return others.length === 0 ? { secret } : { secret, others };
}

/**
 * Returns a number from 0 to 65,535 that is equal on all nodes with this secret. It tells the
 * secrets of a change apart. It does not help against a random secret, but it lets its reader try
 * likely guesses of a secret that a person has chosen.
 */
export function secretFingerprint(secret: string): number {
  return createHmac('sha256', secret).update('kvorum/fingerprint/1').digest().readUInt16BE();
}
