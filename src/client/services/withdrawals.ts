/**
 * Instances of a client that have withdrawn from their shard spaces. The registrations of that
 * client under the name of such a space are critical meanwhile.
 */
import type { ClientContext } from '../client-context.ts';

interface InstanceAddress {
  readonly space: string;
  /** Undefined: all addresses. */
  readonly address?: string | undefined;
}

interface State {
  readonly reasons: Map<string, string>;
  readonly listeners: Set<() => void>;
}

/** By the context that all scopes of a client share. */
const OF_CLIENT = new WeakMap<ClientContext, State>();

export class Withdrawals {
  readonly #scope: string;
  readonly #state: State;

  constructor({ root, scope }: ClientContext) {
    this.#scope = scope;
    this.#state = OF_CLIENT.getOrInsert(root, { reasons: new Map(), listeners: new Set() });
  }

  /** Null: the instance has joined the space, or was closed. */
  set({ space, address }: InstanceAddress, reason: string | null): void {
    const key = this.#keyOf({ space, address });
    if (reason === null) this.#state.reasons.delete(key);
    else this.#state.reasons.set(key, reason);
    for (const listener of Array.from(this.#state.listeners)) listener();
  }

  /** Returns why the instance behind a registration has withdrawn, null if it has not. */
  reasonOf(space: string, address: string): string | null {
    return (
      this.#state.reasons.get(this.#keyOf({ space, address })) ??
      this.#state.reasons.get(this.#keyOf({ space })) ??
      null
    );
  }

  /** Calls `listener` after each change, until `signal` aborts. */
  subscribe(listener: () => void, signal: AbortSignal): void {
    this.#state.listeners.add(listener);
    signal.addEventListener('abort', () => this.#state.listeners.delete(listener), { once: true });
  }

  #keyOf({ space, address }: InstanceAddress): string {
    return JSON.stringify([this.#scope + space, address]);
  }
}
