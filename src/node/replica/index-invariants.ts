/**
 * IndexInvariants asserts how the indexes of core, log, state machine and disk relate. Each of
 * these parts checks itself, but only the replica sees them all:
 *
 *     compacted <= flushed <= applied <= min(committed, synced)
 *
 * Say the log is compacted up to 900 while the state on disk is at 800. All works until the next
 * start, which lacks 100 entries. An assertion stops the member near the cause instead.
 *
 * No message of a peer and no damaged file can fail these assertions. A damaged state has no valid
 * position, so `flushed` is compared only when the state machine has just applied entries.
 */
import { KvorumError } from '../../errors.ts';
import type { Ready } from '../../raft/types.ts';
import type { ReplicaStore } from '../../storage/types.ts';

export class IndexInvariants {
  readonly #store: ReplicaStore;
  /** Highest index that the log on disk has ever reached. A truncation does not lower it. */
  #syncedIndex: number;
  #commitIndex: number;

  constructor(store: ReplicaStore, appliedIndex: number) {
    this.#store = store;
    this.#syncedIndex = store.log.lastIndex();
    // The stored commit index may be older than the state, since it is never written alone.
    this.#commitIndex = Math.max(store.log.hardState.commit, appliedIndex);
  }

  /** Checks a Ready before any part of it is staged or sent. */
  checkReady(ready: Ready, appliedIndex: number): void {
    if (ready.entries.length > 0) {
      assertOrder(this.#commitIndex, ready.entries[0]!.index - 1, 'committed <= last kept entry');
    }
    if (ready.hardState !== null) {
      assertOrder(this.#store.log.hardState.term, ready.hardState.term, 'stored term <= new term');
      assertOrder(this.#commitIndex, ready.hardState.commit, 'committed <= new commit index');
      this.#commitIndex = ready.hardState.commit;
    }
    const snapshot = ready.snapshot ?? ready.restored;
    if (snapshot !== null) {
      assertOrder(appliedIndex, snapshot.index, 'applied <= snapshot');
      assertOrder(snapshot.index, this.#commitIndex, 'snapshot <= committed');
    }
    if (ready.committed.length > 0) {
      const { index } = ready.committed.at(-1)!;
      assertOrder(index, this.#commitIndex, 'entry to apply <= committed');
      assertOrder(index, this.#syncedIndex, 'entry to apply <= synced');
    }
    // These messages do not wait for the write of this Ready.
    for (const message of ready.messages) {
      if (message.type !== 'AppendResponse' || message.rejected) continue;
      assertOrder(message.index, this.#syncedIndex, 'acknowledged <= synced');
    }
  }

  /** A write has ended, with which the log on disk reaches `index`. */
  recordSynced(index: number): void {
    this.#syncedIndex = Math.max(this.#syncedIndex, index);
  }

  /** Checks that a start could reach the applied state from the stored state and the log. */
  checkApplied(appliedIndex: number): void {
    const { log, state } = this.#store;
    assertOrder(log.firstIndex() - 1, state.flushed.index, 'compacted <= flushed');
    assertOrder(state.flushed.index, appliedIndex, 'flushed <= applied');
    assertOrder(appliedIndex, log.lastIndex(), 'applied <= last entry');
  }
}

function assertOrder(lower: number, upper: number, rule: string): void {
  if (lower > upper) throw new KvorumError('ERR_INVARIANT', `the replica relies on ${rule}, but ${lower} > ${upper}`);
}
