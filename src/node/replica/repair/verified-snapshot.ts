/** Verifies a snapshot while it is read: each record by its checksum, and all by their sum. */
import { compareBytes } from '../../../base/bytes.ts';
import { KvorumError } from '../../../errors.ts';
import { claimedOwner, nameOfRecord } from '../../../machine/record-name.ts';
import { checkSum, StateSum } from '../../../machine/state-sum.ts';
import { RecordDamage, type DamagedRecord } from '../../../storage/record.ts';
import type { StateRecord, StateSnapshot } from '../../../storage/types.ts';

/** Bytes of records that are verified in one step: a few milliseconds of work. */
const STEP_BYTES = 128 * 1024;

/**
 * Returns a snapshot whose `read` rejects with ERR_CORRUPT instead of returning a damaged record.
 * If the records are read from the first one on, it also rejects instead of returning the last ones
 * of a state with a wrong sum. So no reader gets a whole state that is damaged.
 */
export function verified(snapshot: StateSnapshot): StateSnapshot {
  const sum = new StateSum();
  /** All records up to this key are in the sum. */
  let summed: Uint8Array = new Uint8Array(0);
  return {
    position: snapshot.position,
    async read(after, maxBytes) {
      const read = await snapshot.read(after, maxBytes);
      const isGapless = after === null || compareBytes(after, summed) <= 0;
      for (const record of read.records) {
        const isNext = isGapless && compareBytes(record.key, summed) > 0;
        // A record out of turn is verified all the same.
        add(isNext ? sum : new StateSum(), record);
        if (isNext) summed = record.key;
      }
      if (read.done && isGapless) checkSum(sum.value, snapshot.position);
      return read;
    },
    close: () => snapshot.close(),
  };
}

function add(sum: StateSum, record: StateRecord): void {
  try {
    sum.add(record);
  } catch (error) {
    throw KvorumError.is(error, 'ERR_CORRUPT') ? new RecordDamage(error.message, record) : error;
  }
}

/** Reads a whole snapshot in short steps. Does not close it. */
export async function* readSteps(snapshot: StateSnapshot): AsyncGenerator<readonly StateRecord[], void, undefined> {
  for (let after: Uint8Array | null = null, done = false; !done;) {
    const read = await snapshot.read(after, STEP_BYTES);
    after = read.records.at(-1)?.key ?? after;
    ({ done } = read);
    yield read.records;
  }
}

/** Returns the message of an ERR_CORRUPT, with the name of its record if that is known. */
export function describeDamage(error: Error): string {
  return withRecord(error.message, error instanceof RecordDamage ? error.record : undefined);
}

export function withRecord(finding: string, record: DamagedRecord | undefined): string {
  if (record === undefined) return finding;
  const name = nameOfRecord(record.key, claimedOwner(record.key, record.value));
  return `${finding} (${record.isBefore === true ? 'after ' : ''}${name})`;
}
