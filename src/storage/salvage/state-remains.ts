/** Finds the state in the remains of a damaged database. */
import { closeSync, openSync, readSync } from 'node:fs';
import { join } from 'node:path';
import { NO_BYTES } from '../../base/bytes.ts';
import { byteString } from '../bytes.ts';
import { DATABASE } from '../directory/directory-marker.ts';
import { damageOf } from '../file-check/record-check.ts';
import { KIND, STATE_PREFIX_BYTES, smallKey, stateKey } from '../keys.ts';
import { VALUE_FILES } from '../log-files/log-files.ts';
import { RECORD_HEADER_BYTES } from '../record.ts';
import { decodePosition } from '../state-snapshot.ts';
import type { AppliedPosition } from '../types.ts';
import { decodePointer, isPointer } from '../value-files/pointer-record.ts';
import { LevelRemains, UNVERIFIED, isLoss, type LostRange } from './level-remains.ts';

export interface FoundRecord {
  /** The state machine's key. */
  readonly key: Uint8Array;
  /** A checksum confirms the key. */
  readonly isKeyVerified: boolean;
  /** A `LostRange` covers the place of this record, whose key may be nonsense. */
  readonly isOfDamagedBlock: boolean;
  /** Returns the value, which may be damaged; empty if it is gone. */
  readonly read: () => Uint8Array;
  /** Name of the value file with the offset; null for a record that LevelDB has. */
  readonly place: string | null;
}

export interface StateRemains {
  /** Null if its record is lost. An earlier position if only its newest record is. */
  readonly position: AppliedPosition | null;
  /** In key order. */
  readonly records: readonly FoundRecord[];
  /** By the state machine's keys. */
  readonly lost: readonly LostRange[];
  readonly findings: readonly string[];
}

/**
 * `logBase`: index before the first entry of the log. If the state before the damage of a
 * write-ahead file reaches it, the log has all that follows, so the rest of the file is ignored.
 */
export async function readStateRemains(dataDir: string, logBase: number): Promise<StateRemains> {
  const directory = join(dataDir, DATABASE);
  const remains = await LevelRemains.read(directory);
  if ((positionIn(remains)?.index ?? 0) < logBase) remains.addLaterBatches();
  const position = positionIn(remains);
  const prefix = position === null ? newestPrefix(remains) : byteString(stateKey(position.generation));
  const records: FoundRecord[] = [];
  for (const name of [...remains.records.keys()].filter((one) => one.startsWith(prefix)).toSorted()) {
    const { stored, sequence } = remains.records.get(name)!;
    if (stored === null) continue;
    const full = Buffer.from(name, 'latin1');
    const isKeyVerified = damageOf(full, stored) === null;
    const common = { key: full.subarray(STATE_PREFIX_BYTES), isKeyVerified, isOfDamagedBlock: sequence === UNVERIFIED };
    if (isKeyVerified && isPointer(stored)) {
      const { number, at, length } = decodePointer(full, stored);
      const file = VALUE_FILES.nameOf({ number, mark: 0 });
      const read = (): Uint8Array => readPart(join(directory, file), at, length).subarray(RECORD_HEADER_BYTES);
      records.push({ ...common, read, place: `${file} at offset ${at}` });
    } else {
      records.push({ ...common, read: () => stored.subarray(RECORD_HEADER_BYTES), place: null });
    }
  }
  const own = (key: string): string => (key.startsWith(prefix) ? key.slice(prefix.length) : key < prefix ? '' : '\xff');
  const lost = remains.lost.map((range) => ({ ...range, from: own(range.from), to: own(range.to) }));
  return {
    position,
    records,
    lost: lost.filter(({ from, to }) => to !== '' && from !== '\xff'),
    findings: remains.findings,
  };
}

function positionIn({ records }: LevelRemains): ReturnType<typeof decodePosition> | null {
  const [record, sum] = [KIND.stateMeta, KIND.sum].map((kind) => {
    const key = smallKey(kind);
    const stored = records.get(byteString(key))?.stored ?? null;
    return stored !== null && damageOf(key, stored) === null ? stored : undefined;
  });
  return record === undefined ? null : decodePosition(record, sum);
}

/** Returns the prefix of the generation that was written last. */
function newestPrefix({ records }: LevelRemains): string {
  const ofState = byteString(smallKey(KIND.state));
  let newest = { name: byteString(stateKey(1)), sequence: UNVERIFIED };
  for (const [name, { stored, sequence }] of records) {
    if (stored !== null && sequence > newest.sequence && name.startsWith(ofState)) newest = { name, sequence };
  }
  return newest.name.slice(0, STATE_PREFIX_BYTES);
}

function readPart(path: string, at: number, length: number): Uint8Array {
  let file: number | null = null;
  try {
    file = openSync(path, 'r');
    const bytes = new Uint8Array(length);
    return bytes.subarray(0, readSync(file, bytes, 0, length, at));
  } catch (error) {
    if (!isLoss(error)) throw error;
    return NO_BYTES;
  } finally {
    if (file !== null) closeSync(file);
  }
}
