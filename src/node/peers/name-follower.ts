/**
 * NameFollower turns the peer addresses of the options into those to dial. A DNS name for several
 * nodes, such as a headless service of Kubernetes, stands for each of its addresses. These change
 * while nodes start and move, so the name is resolved again until `stop`.
 */
import type { Transport } from '../../transport/types.ts';

export interface NameFollowerOptions {
  readonly transport: Pick<Transport, 'lookUp'>;
  /** Takes all addresses of a name: the first 32 may all be instances that wait for a cluster. */
  readonly takesAll?: boolean | undefined;
  /** Runs `task` after `delayMs`; returns a function that cancels it. */
  after(delayMs: number, task: () => void): () => void;
  /** Called after `addresses` or `isComplete` has changed; never by the constructor. */
  changed(): void;
}

/** Pause between two lookups of a name. It doubles, because the nodes may stay away for long. */
const FIRST_PAUSE_MS = 1000;
const MAX_PAUSE_MS = 8000;

export class NameFollower {
  readonly #options: NameFollowerOptions;
  /** Given address → its addresses. A name stands for itself until it is resolved. */
  readonly #found: Map<string, readonly string[]>;
  /** Given addresses whose first lookup has not ended. */
  readonly #pending = new Set<string>();
  readonly #timers = new Map<string, () => void>();
  #state: 'starting' | 'running' | 'stopped' = 'starting';

  constructor(given: readonly string[], options: NameFollowerOptions) {
    this.#options = options;
    this.#found = new Map(given.map((address) => [address, [address]]));
    if (options.transport.lookUp !== undefined) {
      for (const address of this.#found.keys()) {
        this.#pending.add(address);
        this.#lookUp(address, FIRST_PAUSE_MS);
      }
    }
    this.#state = 'running';
  }

  get addresses(): readonly string[] {
    return [...new Set([...this.#found.values()].flat())];
  }

  /** Returns the addresses that one of the given addresses stands for. */
  addressesOf(given: string): readonly string[] {
    return this.#found.get(given) ?? [];
  }

  /** False while the first lookup of a name may still bring further addresses. */
  get isComplete(): boolean {
    return this.#pending.size === 0;
  }

  stop(): void {
    this.#state = 'stopped';
    for (const cancel of this.#timers.values()) cancel();
    this.#timers.clear();
  }

  #lookUp(address: string, pauseMs: number): void {
    const done = (found: readonly string[] | null): void => {
      if (this.#state === 'stopped') return;
      const before = this.#found.get(address)!;
      // A name server that is away for a moment does not take the nodes with it.
      const now = found?.toSorted() ?? before;
      this.#found.set(address, now);
      const hasChanged = this.#pending.delete(address) || now.join() !== before.join();
      // Only an IP address is answered at once, and it never changes.
      if (this.#state === 'starting') return;
      const again = (): void => this.#lookUp(address, Math.min(MAX_PAUSE_MS, 2 * pauseMs));
      this.#timers.set(address, this.#options.after(pauseMs, again));
      if (hasChanged) this.#options.changed();
    };
    this.#options.transport.lookUp?.(address, done, this.#options.takesAll === true ? Infinity : undefined);
  }
}
