/**
 * Receiver writes a received snapshot as a generation of its own, beside the state in use, until
 * the switch to it is staged.
 */
import { KvorumError, invariant } from '../errors.ts';
import type { SnapshotMeta } from '../raft/types.ts';
import { CHAIN_KEY, stateKey } from './keys.ts';
import { encodeState } from './record.ts';
import { openGeneration } from './state-snapshot.ts';
import type { StorePart } from './store-part.ts';
import type { SnapshotId, SnapshotReceiver, StateRecord, StateSnapshot } from './types.ts';

/** Deferred records in one batch: about as many bytes as a chunk of a snapshot has. */
const DEFERRED_AT_ONCE = 5000;

export interface ReceiverOwner {
  /** Awaited after each write. Rejects if the reception must not go on. */
  written(): Promise<void> | undefined;
  /** The records go into a spare database. */
  readonly isSpare: boolean;
  install(): void;
  discard(): void;
}

export class Receiver implements SnapshotReceiver {
  readonly id: SnapshotId;
  readonly generation: number;
  /** The database in use, or a spare one. */
  readonly part: StorePart;
  readonly #owner: ReceiverOwner;
  #after: Uint8Array | null = null;
  #writing = 0;
  #isFlushed = false;
  #retired = false;

  constructor(part: StorePart, generation: number, id: SnapshotId, owner: ReceiverOwner) {
    this.part = part;
    this.generation = generation;
    this.id = id;
    this.#owner = owner;
  }

  get after(): Uint8Array | null {
    return this.#after;
  }

  resumeAfter(key: Uint8Array | null): void {
    this.#after = key;
  }

  /** Ends this receiver, which another one replaces: it writes no more. */
  retire(): void {
    this.#retired = true;
  }

  async write(records: readonly StateRecord[]): Promise<void> {
    if (this.#retired) throw new KvorumError('ERR_CLOSED', 'this snapshot receiver was superseded or is done');
    const last = records.at(-1);
    if (last === undefined) return;
    const prefix = stateKey(this.generation);
    for (const { key, value } of records) {
      // From the pool: native code would first move a small array out of the heap.
      const full = Buffer.allocUnsafe(prefix.length + key.length);
      full.set(prefix);
      full.set(key, prefix.length);
      this.part.queue.put(full, encodeState(key, value));
    }
    this.#after = last.key.slice();
    await this.#commit();
    await this.#owner.written();
  }

  #commit(): Promise<void> {
    this.#isFlushed = false;
    this.#writing++;
    return new Promise<void>((resolve, reject) => {
      this.part.queue.commit(false, (error) => {
        this.#writing--;
        if (error === null) resolve();
        else reject(error);
      });
    });
  }

  async finish(): Promise<void> {
    if (!this.#owner.isSpare) return;
    let count = 0;
    for (const [key, value] of this.part.engine.deferredRecords?.() ?? []) {
      this.part.queue.put(key, value);
      if (++count % DEFERRED_AT_ONCE === 0) await this.#commit();
    }
    await this.#commit();
    if (!(await this.part.queue.flush())) {
      // LevelDB tells the cause, such as a full disk, only to a write. This one changes nothing.
      this.part.queue.delete(CHAIN_KEY);
      await this.#commit();
      throw new KvorumError('ERR_OVERLOADED', 'LevelDB could not write the last table of a snapshot; retry');
    }
    this.#isFlushed = true;
    await this.#owner.written();
  }

  open(): StateSnapshot {
    const { index, term, sum } = this.id;
    return openGeneration(this.part.engine, { generation: this.generation, index, term, sum });
  }

  stageInstall(meta: SnapshotMeta): void {
    invariant(!this.#retired, 'install of a snapshot whose receiver is done');
    invariant(this.#writing === 0, 'install of a snapshot whose last records are still being written');
    invariant(this.#isFlushed || !this.#owner.isSpare, 'install of a spare database that is not flushed');
    invariant(
      meta.index === this.id.index && meta.term === this.id.term,
      'install of another snapshot than was received',
    );
    this.#retired = true;
    this.#owner.install();
  }

  discard(): void {
    if (this.#retired) return;
    this.#retired = true;
    this.#owner.discard();
  }
}
