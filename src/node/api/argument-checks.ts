/** Checks of the arguments that many calls have. Each returns the value to use, or throws. */
import {
  DEFAULT_TIMEOUT_MS,
  DEFAULT_TTL_MS,
  MAX_NAME_BYTES,
  MAX_TEXT_BYTES,
  MAX_TIMEOUT_MS,
  MAX_TTL_MS,
  MIN_TTL_MS,
} from '../../api/limits.ts';
import { invalid, KvorumError } from '../../errors.ts';
import type { Once } from '../../machine/types.ts';

const MAX_ONCE_KEY = 255;

export function checkTimeout(timeoutMs: number | undefined): number {
  return checkMs('timeoutMs', timeoutMs, 0, MAX_TIMEOUT_MS, DEFAULT_TIMEOUT_MS);
}

/** Returns a number of milliseconds within bounds, or the default. */
export function checkMs(name: string, given: number | undefined, least: number, most: number, preset: number): number {
  if (given === undefined) return preset;
  if (typeof given !== 'number' || !(given >= least && given <= most)) {
    throw invalid(`${name} must be a number from ${least} to ${most}, not ${String(given)}`);
  }
  return given;
}

export function checkTtl(ttlMs: number | undefined): number {
  return Math.round(checkMs('ttlMs', ttlMs, MIN_TTL_MS, MAX_TTL_MS, DEFAULT_TTL_MS));
}

export function checkLeaseId(lease: string): string {
  if (typeof lease === 'string' && /^[0-9]{1,20}$/.test(lease)) return lease;
  throw invalid(`lease must be a decimal id, not ${JSON.stringify(lease)}`);
}

/** Checks the name of a lock, an election, a counter and so on. */
export function checkName(name: string): string {
  if (typeof name !== 'string' || name.length === 0) throw invalid('a name is a text of at least one character');
  if (!name.isWellFormed() || name.includes('\0')) throw invalid('a name is well-formed Unicode without NUL');
  const bytes = Buffer.byteLength(name);
  if (bytes > MAX_NAME_BYTES) throw invalid(`the name has ${bytes} bytes, ${MAX_NAME_BYTES} are allowed`);
  return name;
}

export function checkCount(name: string, value: number, least = 0, most = Number.MAX_SAFE_INTEGER): number {
  if (Number.isSafeInteger(value) && value >= least && value <= most) return value;
  throw invalid(`${name} must be a whole number from ${least} to ${most}, not ${String(value)}`);
}

/** Returns an owner description as JSON text, null for none. */
export function encodeOwner(owner: unknown): string | null {
  if (owner === undefined || owner === null) return null;
  let text: string | undefined;
  try {
    text = JSON.stringify(owner) as string | undefined;
  } catch (error) {
    throw new KvorumError('ERR_INVALID_ARGUMENT', 'owner must be JSON', { cause: error });
  }
  if (text === undefined) throw invalid('owner must be JSON');
  return checkText('owner', text);
}

/**
 * Parses text from `encodeOwner`. Text that is not JSON is returned as it is: another
 * implementation may have proposed it.
 */
export function decodeOwner(owner: unknown): unknown {
  if (typeof owner !== 'string') return null;
  try {
    return JSON.parse(owner) as unknown;
  } catch {
    return owner;
  }
}

export function checkText(name: string, text: string): string {
  if (typeof text !== 'string' || !text.isWellFormed()) throw invalid(`${name} must be text`);
  const bytes = Buffer.byteLength(text);
  if (bytes > MAX_TEXT_BYTES) throw invalid(`${name} has ${bytes} bytes, ${MAX_TEXT_BYTES} are allowed`);
  return text;
}

export function checkOnce(once: Once | string): Once {
  if (typeof once !== 'object' || once === null) return checkOnce({ key: once });
  if ('key' in once) {
    const { key } = once;
    if (typeof key === 'string' && key.length > 0 && key.length <= MAX_ONCE_KEY && key.isWellFormed()) return { key };
    throw invalid(`a key to do something once is 1 to ${MAX_ONCE_KEY} characters`);
  }
  const { session, sequence, lowestUnanswered } = once;
  checkCount('sequence', sequence, 1);
  checkCount('lowestUnanswered', lowestUnanswered, 0, sequence);
  return { session: checkLeaseId(session), sequence, lowestUnanswered };
}
