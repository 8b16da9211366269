/** Pending writes of attempts and commits, and how a later write of a key joins an earlier one. */
import { storedInteger } from '../../base/stored-integer.ts';
import { byteKeyOfText } from '../bytes.ts';
import { json } from '../codec.ts';
import type { RawEntry } from '../transport/api.ts';

export const JSON_CODEC = json();
export const MAX_INTEGER = BigInt(Number.MAX_SAFE_INTEGER);
/** Size of the longest safe integer. */
const INTEGER_BYTES = 17;

export interface KeyTtl {
  readonly ttlMs: number;
  /** The key is a record of `once`. */
  readonly isRecord: boolean;
}

export interface Put {
  /** Null deletes the key. */
  readonly text: string | null;
  readonly contentType: string;
  /** Size of the key and the value. */
  readonly bytes: number;
  /** `kept`: that of the stored key. */
  readonly lease: 'kept' | 'none' | KeyTtl;
}

/** Change of a stored number. The sum of several amounts need not be a safe integer. */
export interface Addition {
  readonly amount: bigint;
  readonly bytes: number;
}

export type Write = Put | Addition;

/** Numbers of a key for which its additions have the same results. Both ends are included. */
export interface Interval {
  readonly low: bigint;
  readonly high: bigint;
}

export const SAFE_INTEGERS: Interval = { low: -MAX_INTEGER, high: MAX_INTEGER };

export function putOf(
  key: string,
  text: string | null,
  lease: Put['lease'],
  contentType = JSON_CODEC.contentType,
): Put {
  return { text, contentType, bytes: byteKeyOfText(key).length + byteKeyOfText(text ?? '').length, lease };
}

export function additionOf(key: string, amount: bigint): Addition {
  return { amount, bytes: byteKeyOfText(key).length + INTEGER_BYTES };
}

export function isPut(write: Write | undefined): write is Put {
  return write !== undefined && 'text' in write;
}

/** 0 unless the write is an addition. */
export function amountOf(write: Write | undefined): bigint {
  return write !== undefined && 'amount' in write ? write.amount : 0n;
}

/**
 * Additions add up, and a put keeps the lease that an earlier write has left. No addition follows a
 * put, because an attempt that knows the number puts the sum.
 */
export function overwritten(earlier: Write | undefined, later: Write): Write {
  if (!isPut(later)) return { amount: amountOf(earlier) + later.amount, bytes: later.bytes };
  return later.lease === 'kept' && isPut(earlier) ? { ...later, lease: earlier.lease } : later;
}

/** Narrows `known` to the numbers that are in `wanted` after the addition of `amount`. */
export function narrowed(known: Interval | undefined, wanted: Interval, amount: bigint): Interval {
  const { low, high } = known ?? SAFE_INTEGERS;
  const [from, to] = [wanted.low - amount, wanted.high - amount];
  return { low: from > low ? from : low, high: to < high ? to : high };
}

export function contains({ low, high }: Interval, number: bigint | null): boolean {
  return number !== null && number >= low && number <= high;
}

/** Returns 0 for a missing key, and null unless the value is a safe integer. */
export function integerOf(entry: Pick<RawEntry, 'value'> | null): bigint | null {
  const number = storedInteger(entry?.value);
  return number === null ? null : BigInt(number);
}
