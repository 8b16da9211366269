/** A consistent view of the flushed state, sent to a member whose log is too far behind. */
import { KvorumError } from '../errors.ts';
import type { Engine, EngineIterator, EngineRecord } from './engine.ts';
import { KIND, STATE_PREFIX_BYTES, smallKey, keyAfter, stateKey, stateRange } from './keys.ts';
import { decodeNumbers, decodeState } from './record.ts';
import type { AppliedPosition, StateRecord, StateSnapshot } from './types.ts';

/** Number of records fetched at once. Even small ones make only a fraction of a chunk of 1 MiB. */
const FETCH_RECORDS = 1000;

/**
 * Decodes the records of position and sum. Earlier releases advance the position and leave the sum
 * as it is, so a sum counts only for the position that it names.
 */
export function decodePosition(record: Uint8Array, sumRecord: Uint8Array | undefined): Generation {
  const what = `the record of the applied position`;
  const [generation, index, term] = decodeNumbers(record, 3, what) as [number, number, number];
  if (sumRecord === undefined) return { generation, index, term };
  const [sumGeneration, sumIndex, sum] = decodeNumbers(sumRecord, 3, `the sum of the state`);
  return { generation, index, term, ...(sumGeneration === generation && sumIndex === index && { sum }) };
}

type Generation = AppliedPosition & { readonly generation: number };

/**
 * `current`: the generation in use if the log has an engine of its own. That log may continue after
 * a snapshot although the switch to its generation is not on disk yet.
 */
export function openStateSnapshot(engine: Engine, current: Generation | null): StateSnapshot {
  return engine.withSnapshot((reader) => {
    // Reads the position from the engine, because a batch in flight may be visible before its
    // callbacks run.
    const record = reader.get(smallKey(KIND.stateMeta));
    const stored =
      record === undefined
        ? { generation: 1, index: 0, term: 0 }
        : decodePosition(record, reader.get(smallKey(KIND.sum)));
    const { generation, ...position } = current === null || current.generation === stored.generation ? stored : current;
    const iterator = reader.iterate({ ...stateRange(generation), isLong: true });
    return new Snapshot(position, iterator, (key) => stateKey(generation, key));
  });
}

/** Opens a generation that is not in use yet. */
export function openGeneration(engine: Engine, { generation, ...position }: Generation): StateSnapshot {
  const iterator = engine.iterate({ ...stateRange(generation), isLong: true });
  return new Snapshot(position, iterator, (key) => stateKey(generation, key));
}

class Snapshot implements StateSnapshot {
  readonly position: AppliedPosition;
  readonly #iterator: EngineIterator;
  readonly #fullKey: (key?: Uint8Array) => Uint8Array;
  /** Records fetched and not returned yet. */
  #fetched: readonly EngineRecord[] = [];
  /** The last key returned; null at the beginning. */
  #last: Uint8Array | null = null;
  #open = true;

  constructor(position: AppliedPosition, iterator: EngineIterator, fullKey: (key?: Uint8Array) => Uint8Array) {
    this.position = position;
    this.#iterator = iterator;
    this.#fullKey = fullKey;
  }

  async read(after: Uint8Array | null, maxBytes: number): Promise<{ records: StateRecord[]; done: boolean }> {
    if (!this.#open) throw new KvorumError('ERR_CLOSED', 'the snapshot is closed');
    this.#goTo(after);
    const records: StateRecord[] = [];
    let bytes = 0;
    for (;;) {
      if (this.#fetched.length === 0) this.#fetched = await this.#iterator.next(FETCH_RECORDS);
      if (this.#fetched.length === 0) return { records, done: true };
      for (const [at, [full, stored]] of this.#fetched.entries()) {
        const key = full.subarray(STATE_PREFIX_BYTES);
        const value = decodeState(key, stored);
        bytes += key.length + value.length;
        if (bytes > maxBytes && records.length > 0) {
          this.#fetched = this.#fetched.slice(at);
          return { records, done: false };
        }
        records.push({ key, value });
        this.#last = key;
      }
      this.#fetched = [];
    }
  }

  /**
   * Continues with the first record after `after`. A receiver that was interrupted may have stored
   * fewer records than were read for it.
   */
  #goTo(after: Uint8Array | null): void {
    const last = this.#last;
    if (after === last || (after !== null && last !== null && Buffer.compare(after, last) === 0)) return;
    this.#iterator.seek(this.#fullKey(after === null ? undefined : keyAfter(after)));
    this.#fetched = [];
    this.#last = after;
  }

  close(): void {
    if (!this.#open) return;
    this.#open = false;
    this.#fetched = [];
    // Waits for a read in progress and cannot fail.
    void this.#iterator.close();
  }
}
