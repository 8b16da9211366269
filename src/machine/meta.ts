/**
 * Meta record, at the state key `m`: position, time and other values of the machine that are not in
 * tables. It is written once for each batch of entries, so it has fixed binary fields, followed by
 * the bytes of the last configuration entry.
 *
 * ```
 * u8 format = 2 · u32 checksum (XXH32 of all after it) · u16 featureLevel · f64 appliedIndex
 * · f64 appliedTerm · f64 revision · f64 time · f64 compactedRevision · f64 keepRevisions
 * · u32 ×2 digest · configuration entry (may be empty)
 * ```
 *
 * Format 3 has `f64 numberOffset` before the configuration entry, and format 4 also
 * `f64 heapLimitBytes`. A state is written in the lowest format that has its fields.
 */
import { KvorumError } from '../errors.ts';
import { xxh32 } from '../base/xxh32.ts';
import type { KvState } from '../kv/types.ts';

const META = 0x6d;
/** Format of the whole state. Format 1 was never released. */
const FORMAT = 2;
const OFFSET_FORMAT = 3;
const HEAP_FORMAT = 4;
const CHECKED_FROM = 5;
const FIXED_BYTES = 63;
/** Each later format has one more field of this size. */
const FIELD_BYTES = 8;

export interface MetaRecord {
  readonly appliedIndex: number;
  readonly appliedTerm: number;
  readonly time: number;
  readonly featureLevel: number;
  /** See first-number.ts. */
  readonly numberOffset: number;
  /** See src/kv/heap-room.ts. Unset or 0: no limit. */
  readonly heapLimitBytes?: number;
  readonly kv: KvState;
  /** Data of the last configuration entry; empty before the first. */
  readonly configurationData: Uint8Array;
}

export function metaKey(): Uint8Array {
  return Uint8Array.of(META);
}

/**
 * Key after which a scan of the state finds the meta record first. Names are UTF-8, without 0xff.
 */
export function keyBeforeMeta(): Uint8Array {
  return Uint8Array.of(META - 1, 0xff);
}

export function isMetaKey(key: Uint8Array): boolean {
  return key.length === 1 && key[0] === META;
}

export function encodeMeta(meta: MetaRecord): Uint8Array {
  const { kv, configurationData, numberOffset, heapLimitBytes = 0 } = meta;
  const format = heapLimitBytes > 0 ? HEAP_FORMAT : numberOffset === 0 ? FORMAT : OFFSET_FORMAT;
  const fixedBytes = FIXED_BYTES + (format - FORMAT) * FIELD_BYTES;
  const bytes = new Uint8Array(fixedBytes + configurationData.length);
  const view = new DataView(bytes.buffer);
  view.setUint8(0, format);
  view.setUint16(5, meta.featureLevel);
  view.setFloat64(7, meta.appliedIndex);
  view.setFloat64(15, meta.appliedTerm);
  view.setFloat64(23, kv.revision);
  view.setFloat64(31, meta.time);
  view.setFloat64(39, kv.compactedRevision);
  view.setFloat64(47, kv.keepRevisions);
  view.setUint32(55, kv.digest[0]);
  view.setUint32(59, kv.digest[1]);
  if (format >= OFFSET_FORMAT) view.setFloat64(FIXED_BYTES, numberOffset);
  if (format >= HEAP_FORMAT) view.setFloat64(FIXED_BYTES + FIELD_BYTES, heapLimitBytes);
  bytes.set(configurationData, fixedBytes);
  view.setUint32(1, xxh32(view, CHECKED_FROM, bytes.length, META));
  return bytes;
}

/**
 * Throws ERR_CORRUPT for a damaged record, ERR_DATA_VERSION for a later format. Keeps no reference
 * to the memory of `bytes`.
 */
export function decodeMeta(bytes: Uint8Array): MetaRecord {
  if (bytes.length < FIXED_BYTES) throw new KvorumError('ERR_CORRUPT', 'The meta record of the state is too short');
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  if (view.getUint32(1) !== xxh32(view, CHECKED_FROM, bytes.length, META)) {
    throw new KvorumError('ERR_CORRUPT', 'The meta record of the state fails its checksum');
  }
  const format = view.getUint8(0);
  if (format < FORMAT || format > HEAP_FORMAT) {
    throw new KvorumError(
      'ERR_DATA_VERSION',
      `The meta record of the state has format ${format}; this version reads ${FORMAT} to ${HEAP_FORMAT}`,
    );
  }
  const fixedBytes = FIXED_BYTES + (format - FORMAT) * FIELD_BYTES;
  if (bytes.length < fixedBytes) throw new KvorumError('ERR_CORRUPT', 'The meta record of the state is too short');
  return {
    featureLevel: view.getUint16(5),
    appliedIndex: view.getFloat64(7),
    appliedTerm: view.getFloat64(15),
    time: view.getFloat64(31),
    numberOffset: format >= OFFSET_FORMAT ? view.getFloat64(FIXED_BYTES) : 0,
    ...(format >= HEAP_FORMAT && { heapLimitBytes: view.getFloat64(FIXED_BYTES + FIELD_BYTES) }),
    kv: {
      revision: view.getFloat64(23),
      compactedRevision: view.getFloat64(39),
      keepRevisions: view.getFloat64(47),
      digest: [view.getUint32(55), view.getUint32(59)],
    },
    // Copied, since `slice` of a Buffer would be a view.
    configurationData: new Uint8Array(bytes.subarray(fixedBytes)),
  };
}
