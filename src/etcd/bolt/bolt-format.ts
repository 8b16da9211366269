/**
 * Layout of bbolt files, in which etcd keeps its data. All numbers are little-endian.
 *
 * A file is an array of pages. Pages 0 and 1 are meta pages; the valid one with the higher
 * transaction id names the root of a B+tree. The values of that tree are the buckets, and each
 * bucket names the root of a B+tree of its own.
 *
 * ```
 * page    u64 id · u16 type · u16 count of elements · u32 number of further pages that it fills
 * meta    page · u32 magic · u32 version · u32 page size · u32 flags · bucket · u64 freelist page
 *         · u64 number of pages · u64 transaction id · u64 FNV-1a of these fields
 * branch  page · for each child: u32 offset · u32 key size · u64 page id · the keys
 * leaf    page · for each entry: u32 flags · u32 offset · u32 key size · u32 value size
 *         · the keys, each followed by its value
 * bucket  u64 root page · u64 sequence · if the root is 0: the only leaf
 * ```
 *
 * An offset counts from the start of its element. A snapshot is such a file, and then its SHA-256.
 */

export const PAGE_HEADER_BYTES = 16;
export const ELEMENT_BYTES = 16;
export const BUCKET_BYTES = 16;
export const SHA256_BYTES = 32;

export const PAGE_TYPE = { branch: 0x01, leaf: 0x02, meta: 0x04, freelist: 0x10 } as const;
/** Flag of a leaf element whose value is a bucket. */
export const BUCKET_FLAG = 0x01;

export const MAGIC = 0xed0cdaed;
export const VERSION = 2;

/** Offsets in a meta page. */
export const META = {
  magic: 16,
  version: 20,
  pageBytes: 24,
  root: 32,
  freelist: 48,
  pages: 56,
  transaction: 64,
  checksum: 72,
  end: 80,
} as const;

export interface BoltEntry {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
}

export function metaChecksum(page: Uint8Array): bigint {
  let hash = 0xcbf29ce484222325n;
  for (const byte of page.subarray(META.magic, META.checksum)) {
    hash = BigInt.asUintN(64, (hash ^ BigInt(byte)) * 0x100000001b3n);
  }
  return hash;
}
