/**
 * CRC-32C (Castagnoli), the checksum of LevelDB's files. It comes from a package, because the
 * `node:zlib` of Bun and Deno lacks `crc32c`, and embedded nodes run there too.
 */
import CRC32C from 'crc-32/crc32c.js';

/** Computes the checksum of the bytes [from, to). */
export function crc32c(bytes: Uint8Array, from: number, to: number): number {
  return CRC32C.buf(bytes.subarray(from, to)) >>> 0;
}

/**
 * Restores a checksum that LevelDB stored masked (rotated and shifted). LevelDB masks checksums
 * because the CRC of data that contains CRCs is weak.
 */
export function unmask(masked: number): number {
  const rotated = (masked - 0xa282ead8) >>> 0;
  return ((rotated >>> 17) | (rotated << 15)) >>> 0;
}
