/**
 * StateSum verifies stored records one by one, and adds them up. Each record has a checksum, which
 * cannot show that the record is missing, superfluous or out of date. The sum shows that.
 *
 * Invariant: the records of a state add up to `Machine.sum()` at the position of that state. The
 * machine keeps its sum while it writes, and the store saves it with the position.
 */
import { KvorumError } from '../errors.ts';
import { storedChecksum } from '../kv/checksum.ts';
import { digestOfRecord, digestOfWindow } from '../kv/dedup-table.ts';
import { RecordReader, historyKeyRevision, historyKeySubOperation, isHistoryKey } from '../kv/record.ts';
import { decodeSettings, isSettingsKey } from '../kv/settings.ts';
import { decodeMeta, isMetaKey } from './meta.ts';
import { decodeRecord } from './record-table.ts';
import { restoreOnce, TABLES } from './tables.ts';
import type { StateRecord } from './types.ts';

export class StateSum {
  readonly #reader = new RecordReader();
  #sum = 0;

  /** An unsigned number of 32 bits. */
  get value(): number {
    return this.#sum >>> 0;
  }

  /** Throws ERR_CORRUPT for a damaged record, ERR_DATA_VERSION for a later format. */
  add(record: StateRecord): void {
    this.#sum = (this.#sum + this.#termOf(record)) | 0;
  }

  #termOf({ key, value }: StateRecord): number {
    if (isHistoryKey(key)) {
      this.#reader.read(historyKeyRevision(key), historyKeySubOperation(key), value);
      return this.#reader.headHash;
    }
    if (key[0] === TABLES.once) return termOfResults(key, value);
    if (isMetaKey(key)) decodeMeta(value);
    else if (isSettingsKey(key)) decodeSettings(value);
    else decodeRecord(key, value);
    return storedChecksum(value);
  }
}

/** Results of writes are encoded only when they are flushed, so the machine has no checksum. */
function termOfResults(key: Uint8Array, value: Uint8Array): number {
  let term = 0;
  restoreOnce(key, value, {
    restore: (name, record) => void (term = digestOfRecord(name, record)),
    restoreWindow: (session, window) => void (term = digestOfWindow(session, window)),
  });
  return term;
}

/**
 * Throws ERR_CORRUPT unless the records have the sum that was stored with them. A state that an
 * earlier release has written has no sum.
 */
export function checkSum(found: number, stored: { readonly index: number; readonly sum?: number | undefined }): void {
  if (stored.sum === undefined || stored.sum === found) return;
  throw new KvorumError(
    'ERR_CORRUPT',
    `the records of the state at log index ${stored.index} do not match their sum: one is missing, superfluous or ` +
      'out of date',
  );
}
