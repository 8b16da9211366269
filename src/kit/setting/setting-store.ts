/** Stored settings of one service, kept up to date by a watch. */
import { followPrefix, type KeyBatch, type PrefixWatch } from '../follow-prefix.ts';
import type { KitContext } from '../types.ts';

interface Stored {
  readonly revision: number;
  /** Null if the setting was deleted. */
  readonly value: Uint8Array | null;
}

type Listener = (value: Uint8Array | null) => void;

export class SettingStore {
  /** The start of the service no longer waits for the settings of this store. */
  hasStarted = false;
  readonly #stopped = new AbortController();
  readonly #watch: PrefixWatch;
  readonly #stored = new Map<string, Stored>();
  readonly #listeners = new Map<string, Set<Listener>>();
  #hasEntries = false;

  constructor(context: KitContext, prefix: string) {
    this.#watch = followPrefix(context, { prefix, part: 'watch', take: (batch) => this.#take(batch) });
  }

  /** Resolves when the stored values are known. */
  start(): Promise<void> {
    return this.#watch.start();
  }

  get stopped(): AbortSignal {
    return this.#stopped.signal;
  }

  stop(): Promise<void> {
    this.#stopped.abort();
    return this.#watch.stop();
  }

  /** Calls `listener` with the stored value, if there is one, and after each change. */
  subscribe(key: string, listener: Listener): void {
    this.#listeners.getOrInsert(key, new Set()).add(listener);
    const stored = this.#stored.get(key);
    if (stored !== undefined) listener(stored.value);
  }

  /** Applies a change, unless a newer one is known: this instance may know its own put first. */
  apply(key: string, value: Uint8Array | null, revision: number): void {
    if (revision > (this.#stored.get(key)?.revision ?? 0)) this.#store(key, { revision, value });
  }

  /** Uses a value until the watch delivers the stored values, unless it has done so. */
  useCopy(key: string, value: Uint8Array): void {
    // No stored value has revision 0.
    if (!this.#hasEntries && !this.#stored.has(key)) this.#store(key, { revision: 0, value });
  }

  #store(key: string, stored: Stored): void {
    this.#stored.set(key, stored);
    for (const listener of this.#listeners.get(key) ?? []) listener(stored.value);
  }

  #take(batch: KeyBatch): void {
    if (!batch.resync) {
      for (const event of batch.events) {
        this.apply(event.key, event.type === 'put' ? event.value : null, event.modRevision);
      }
      return;
    }
    this.#hasEntries = true;
    const present = new Set(batch.entries.map(({ key }) => key));
    for (const { key, value, modRevision: revision } of batch.entries) {
      const known = this.#stored.get(key)?.revision ?? 0;
      // An older value is valid if the cluster was restored from a snapshot.
      if (revision !== known && known <= batch.revision) this.#store(key, { revision, value });
    }
    for (const key of this.#stored.keys()) if (!present.has(key)) this.apply(key, null, batch.revision);
  }
}
