/** ValueIterator replaces the pointer records of another iterator by the records that they name. */
import { KvorumError } from '../../errors.ts';
import type { EngineIterator, EngineRecord } from '../engine.ts';

/** Limits the bytes that one step reads from value files, or moves between them. */
export const STEP_BYTES = 1024 * 1024;

/** The engine, as its iterators see it. */
export interface ValueSource {
  /** Returns the record that `stored` names, or `stored` itself if that is no pointer record. */
  resolve(key: Uint8Array, stored: Uint8Array): Uint8Array;
  nextTurn(): Promise<void>;
  /** Called once, when the iterator reads no file any more. */
  release(): void;
}

export class ValueIterator implements EngineIterator {
  readonly #inner: EngineIterator;
  readonly #source: ValueSource;
  /** Records of the other iterator that are not returned yet. Each may stand for megabytes. */
  #fetched: readonly EngineRecord[] = [];
  #reading: Promise<unknown> = Promise.resolve();
  #closed: Promise<void> | null = null;

  constructor(inner: EngineIterator, source: ValueSource) {
    this.#inner = inner;
    this.#source = source;
  }

  next(count: number): Promise<readonly EngineRecord[]> {
    // An empty result would look like the end of the range.
    if (this.#closed !== null) return Promise.reject(new KvorumError('ERR_CLOSED', 'the iterator is closed'));
    return (this.#reading = this.#next(count));
  }

  async #next(count: number): Promise<readonly EngineRecord[]> {
    // The files are read synchronously, so each step must give way to other work.
    if (this.#fetched.length > 0) await this.#source.nextTurn();
    // Checked again, since `seek` may have dropped the records meanwhile.
    if (this.#fetched.length === 0) this.#fetched = await this.#inner.next(count);
    const records: EngineRecord[] = [];
    let bytes = 0;
    for (const record of this.#fetched) {
      if (records.length === count || bytes >= STEP_BYTES) break;
      const [key, stored] = record;
      const value = this.#source.resolve(key, stored);
      if (value !== stored) bytes += value.length;
      records.push(value === stored ? record : [key, value]);
    }
    this.#fetched = this.#fetched.slice(records.length);
    return records;
  }

  seek(key: Uint8Array): void {
    this.#inner.seek(key);
    this.#fetched = [];
  }

  close(): Promise<void> {
    return (this.#closed ??= this.#close());
  }

  async #close(): Promise<void> {
    // The caller of `next` gets its error.
    await Promise.allSettled([this.#reading]);
    this.#fetched = [];
    this.#source.release();
    await this.#inner.close();
  }
}
