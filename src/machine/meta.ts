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
 * Format 3 has `f64 numberOffset` before the configuration entry. A state without an offset is
 * written in format 2.
 */
import { KvorumError } from '../errors.ts';
import { xxh32 } from '../base/xxh32.ts';
import type { KvState } from '../kv/types.ts';

const META = 0x6d;
/** Format of the whole state. Format 1 was never released. */
const FORMAT = 2;
const OFFSET_FORMAT = 3;
const CHECKED_FROM = 5;
const FIXED_BYTES = 63;
const OFFSET_BYTES = 8;

export interface MetaRecord {
  readonly appliedIndex: number;
  readonly appliedTerm: number;
  readonly time: number;
  readonly featureLevel: number;
  /** See first-number.ts. */
  readonly numberOffset: number;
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
  const { kv, configurationData, numberOffset } = meta;
  const fixedBytes = numberOffset === 0 ? FIXED_BYTES : FIXED_BYTES + OFFSET_BYTES;
  const bytes = new Uint8Array(fixedBytes + configurationData.length);
  const view = new DataView(bytes.buffer);
  view.setUint8(0, numberOffset === 0 ? FORMAT : OFFSET_FORMAT);
  view.setUint16(5, meta.featureLevel);
  view.setFloat64(7, meta.appliedIndex);
  view.setFloat64(15, meta.appliedTerm);
  view.setFloat64(23, kv.revision);
  view.setFloat64(31, meta.time);
  view.setFloat64(39, kv.compactedRevision);
  view.setFloat64(47, kv.keepRevisions);
  view.setUint32(55, kv.digest[0]);
  view.setUint32(59, kv.digest[1]);
  if (numberOffset !== 0) view.setFloat64(FIXED_BYTES, numberOffset);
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
  if (format !== FORMAT && format !== OFFSET_FORMAT) {
    throw new KvorumError(
      'ERR_DATA_VERSION',
      `The meta record of the state has format ${format}; this version reads ${FORMAT} and ${OFFSET_FORMAT}`,
    );
  }
  const hasOffset = format === OFFSET_FORMAT;
  const fixedBytes = hasOffset ? FIXED_BYTES + OFFSET_BYTES : FIXED_BYTES;
  if (bytes.length < fixedBytes) throw new KvorumError('ERR_CORRUPT', 'The meta record of the state is too short');
  return {
    featureLevel: view.getUint16(5),
    appliedIndex: view.getFloat64(7),
    appliedTerm: view.getFloat64(15),
    time: view.getFloat64(31),
    numberOffset: hasOffset ? view.getFloat64(FIXED_BYTES) : 0,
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
