/**
 * Derives a CRC-32 from known ones without reading the bytes again. The log entry and the state
 * record each have a checksum over the same large value, and zlib of Node.js needs 40 µs for
 * 128 KiB. A batch of the log must not derive its checksum (ADR 0117).
 *
 * A CRC is linear: crc(a + b) = crc(a) · x^(8 · length of b) + crc(b), in polynomials over GF(2)
 * modulo the generator. This is `crc32_combine` of zlib, which Node.js does not export.
 */
import { crc32 } from 'node:zlib';

/** Size from which a derivation takes less time than reading the bytes. */
export const DERIVED_FROM_BYTES = 8 * 1024;

/** Limits the bytes around a part, which `checksumOfPart` takes off bit by bit. */
const MAX_AROUND_BYTES = 1024;

/** In this order of bits, the highest one stands for x^0. */
const GENERATOR = 0xedb88320 | 0;

/** x^(8 · 2^n) for each bit n of a length. */
const POWERS = new Int32Array(32);
POWERS[0] = 1 << 23;
for (let bit = 1; bit < POWERS.length; bit++) POWERS[bit] = multiply(POWERS[bit - 1]!, POWERS[bit - 1]!);

/** Returns `crc32(bytes, seed)`, for bytes of which only `length` and `crc32(bytes)` are given. */
export function continueChecksum(seed: number, checksum: number, length: number): number {
  let shifted = seed | 0;
  for (let bit = 0, rest = length; rest > 0; bit++, rest >>>= 1) {
    if ((rest & 1) === 1) shifted = multiply(POWERS[bit]!, shifted);
  }
  return (shifted ^ checksum) >>> 0;
}

/** Returns `crc32(part)` if `part` is a view of nearly all of `whole`, and otherwise null. */
export function checksumOfPart(whole: Uint8Array, checksum: number, part: Uint8Array): number | null {
  const before = part.byteOffset - whole.byteOffset;
  const after = whole.length - before - part.length;
  if (part.buffer !== whole.buffer || before < 0 || after < 0 || before + after > MAX_AROUND_BYTES) return null;
  let rest = checksum ^ crc32(whole.subarray(before + part.length));
  // Each step divides by x.
  for (let bit = 0; bit < 8 * after; bit++) rest = rest < 0 ? ((rest ^ GENERATOR) << 1) | 1 : rest << 1;
  return continueChecksum(crc32(whole.subarray(0, before)), rest, part.length);
}

function multiply(left: number, right: number): number {
  let product = 0;
  for (let bits = left, term = right; bits !== 0; bits <<= 1) {
    if (bits < 0) product ^= term;
    term = (term >>> 1) ^ (-(term & 1) & GENERATOR);
  }
  return product;
}
