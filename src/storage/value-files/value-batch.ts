/**
 * ValueBatch passes small records on to a batch of LevelDB, and collects the large ones for a value
 * file. They get their pointers when the batch is written.
 */
import { BlockWriter } from '../../base/block-writer.ts';
import { byteString } from '../bytes.ts';
import type { EngineBatch } from '../engine.ts';
import { KIND } from '../keys.ts';

/** The engine, as its batches see it. */
export interface ValueBatchOwner {
  /** Size from which a state record goes into a value file. */
  readonly largeBytes: number;
  /** Batches with `changes` that are not on disk yet. */
  readonly pending: Set<ValueBatch>;
  /** The record is in a value file, or a pending batch may put it there. */
  mayHavePointer(key: Uint8Array): boolean;
  write(batch: ValueBatch, callback: (error: Error | null) => void): void;
}

export class ValueBatch implements EngineBatch {
  readonly inner: EngineBatch;
  /** The large records, one after the other. */
  readonly records = new BlockWriter();
  /** By key: where its record is in `records`, or null if the record leaves the value files. */
  readonly changes = new Map<string, { readonly at: number; readonly length: number } | null>();
  readonly #owner: ValueBatchOwner;

  constructor(inner: EngineBatch, owner: ValueBatchOwner) {
    this.inner = inner;
    this.#owner = owner;
  }

  put(key: Uint8Array, value: Uint8Array): void {
    if (value.length >= this.#owner.largeBytes && key[0] === KIND.state) {
      this.putLarge(byteString(key), value);
    } else {
      this.inner.put(key, value);
      this.#dropPointer(key);
    }
  }

  putLarge(name: string, value: Uint8Array): void {
    this.changes.set(name, { at: this.records.length, length: value.length });
    this.records.write(value);
    this.#owner.pending.add(this);
  }

  delete(key: Uint8Array): void {
    this.inner.delete(key);
    this.#dropPointer(key);
  }

  /** Always syncs: a file is deleted as soon as a batch has dropped its last record. */
  write(_sync: boolean, callback: (error: Error | null) => void): void {
    this.#owner.write(this, callback);
  }

  discard(): void {
    this.#owner.pending.delete(this);
    this.inner.discard?.();
  }

  #dropPointer(key: Uint8Array): void {
    if (!this.#owner.mayHavePointer(key)) return;
    this.changes.set(byteString(key), null);
    this.#owner.pending.add(this);
  }
}
