/**
 * Settings of the store, and marks of time, that do not follow from its history. They are stored in
 * one record, at the state key `k`, which is written only when it changes.
 *
 * ```
 * u8 format = 1 · u32 checksum (XXH32 of all after it) · f64 keepMs · f64 quotaBytes · f64 floor
 * · for each mark: f64 time · f64 revision
 * ```
 *
 * Format 2 has `f64 importedRevision` before the marks. Only a store that began with the history of
 * an etcd is written in it.
 *
 * `keepRevisions` is in the meta record instead, beside the revision (`KvState`).
 */
import { KvorumError, invariant } from '../errors.ts';
import { xxh32 } from '../base/xxh32.ts';

const SETTINGS = 0x6b;
const FORMAT = 1;
const IMPORT_FORMAT = 2;
const CHECKED_FROM = 5;
const FIXED_BYTES = 29;
const IMPORT_BYTES = 8;
const MARK_BYTES = 16;

/**
 * Default number of revisions for which superseded versions are kept. Part of the state: a change
 * needs a command in the log.
 */
export const DEFAULT_KEEP_REVISIONS = 100_000;
/** Default time for which superseded versions are kept. */
export const DEFAULT_KEEP_MS = 24 * 60 * 60 * 1000;
export const DEFAULT_QUOTA_BYTES = 2 * 1024 ** 3;

/** Limits of the store and of its history. */
export interface StoreSettings {
  /**
   * Versions that were superseded more than this many revisions ago are dropped. Default 100,000.
   */
  readonly keepRevisions: number;
  /**
   * Versions that were superseded longer ago than this are dropped. State-machine time in
   * milliseconds, default 24 h; 0: no limit by time.
   */
  readonly keepMs: number;
  /**
   * Maximum size of all stored versions: key, value and 64 bytes each. Default 2 GiB; 0: no limit.
   */
  readonly quotaBytes: number;
}

/** Revision that was current at a moment of state-machine time. */
export interface Mark {
  readonly time: number;
  readonly revision: number;
}

export interface SettingsRecord {
  readonly keepMs: number;
  readonly quotaBytes: number;
  /** Oldest revision that can be read, whether or not older versions are dropped already. */
  readonly floor: number;
  /** Revision at which the store began with an imported history; unset without one. */
  readonly importedRevision?: number;
  /** Marks, oldest first. */
  readonly marks: readonly Mark[];
}

export function settingsKey(): Uint8Array {
  return Uint8Array.of(SETTINGS);
}

export function isSettingsKey(key: Uint8Array): boolean {
  return key.length === 1 && key[0] === SETTINGS;
}

/** Asserts valid settings. Proposers check them before. */
export function checkSettings(settings: Partial<StoreSettings>): void {
  const { keepRevisions = 0, keepMs = 0, quotaBytes = 0 } = settings;
  invariant(Number.isSafeInteger(keepRevisions) && keepRevisions >= 0, 'keepRevisions is a whole number');
  invariant(Number.isSafeInteger(keepMs) && keepMs >= 0, 'keepMs is a whole number');
  invariant(Number.isSafeInteger(quotaBytes) && quotaBytes >= 0, 'quotaBytes is a whole number');
}

export function encodeSettings({ keepMs, quotaBytes, floor, importedRevision = 0, marks }: SettingsRecord): Uint8Array {
  let at = importedRevision === 0 ? FIXED_BYTES : FIXED_BYTES + IMPORT_BYTES;
  const bytes = new Uint8Array(at + marks.length * MARK_BYTES);
  const view = new DataView(bytes.buffer);
  view.setUint8(0, importedRevision === 0 ? FORMAT : IMPORT_FORMAT);
  view.setFloat64(5, keepMs);
  view.setFloat64(13, quotaBytes);
  view.setFloat64(21, floor);
  if (importedRevision !== 0) view.setFloat64(FIXED_BYTES, importedRevision);
  for (const { time, revision } of marks) {
    view.setFloat64(at, time);
    view.setFloat64(at + 8, revision);
    at += MARK_BYTES;
  }
  view.setUint32(1, xxh32(view, CHECKED_FROM, bytes.length, SETTINGS));
  return bytes;
}

/**
 * Throws ERR_CORRUPT for a damaged record, ERR_DATA_VERSION for a later format. Keeps no reference
 * to the memory of `bytes`.
 */
export function decodeSettings(bytes: Uint8Array): SettingsRecord {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  if (bytes.length < FIXED_BYTES || view.getUint32(1) !== xxh32(view, CHECKED_FROM, bytes.length, SETTINGS)) {
    throw new KvorumError('ERR_CORRUPT', 'The settings record of the state fails its checksum');
  }
  const format = view.getUint8(0);
  if (format !== FORMAT && format !== IMPORT_FORMAT) {
    throw new KvorumError(
      'ERR_DATA_VERSION',
      `The settings record of the state has format ${format}; this version reads up to ${IMPORT_FORMAT}`,
    );
  }
  const marksAt = format === FORMAT ? FIXED_BYTES : FIXED_BYTES + IMPORT_BYTES;
  if ((bytes.length - marksAt) % MARK_BYTES !== 0) {
    throw new KvorumError('ERR_CORRUPT', 'The settings record of the state is malformed');
  }
  const marks: Mark[] = [];
  for (let at = marksAt; at < bytes.length; at += MARK_BYTES) {
    marks.push({ time: view.getFloat64(at), revision: view.getFloat64(at + 8) });
  }
  return {
    keepMs: view.getFloat64(5),
    quotaBytes: view.getFloat64(13),
    floor: view.getFloat64(21),
    marks,
    ...(format === IMPORT_FORMAT && { importedRevision: view.getFloat64(FIXED_BYTES) }),
  };
}
