/**
 * Calls on this node that wait for a lock. The state machine alone grants locks. This class passes
 * its decisions on to the calls when entries are applied, and when a snapshot has replaced the
 * state.
 */
import type { LockTable } from '../../lock/lock-table.ts';
import type { LockEffect } from '../../lock/types.ts';

export type WaitResult =
  | { readonly type: 'granted'; readonly token: number }
  /**
   * The waiter is no longer in the queue. `isDropped`: this node has seen it leave without a grant.
   * Otherwise it may also have passed a barrier, which keeps no holders.
   */
  | { readonly type: 'gone'; readonly isDropped: boolean }
  /** The node closes, or is stalled. The lease keeps the position in the queue. */
  | { readonly type: 'closed' };

/**
 * Limit on decisions without a waiting call. An entry can be applied before the answer with its
 * wait id arrives at this class.
 */
const MAX_REMEMBERED = 10_000;

interface Wait {
  readonly name: string;
  readonly waitId: number;
  /** Several, if a retry arrives before this node has noticed that the first connection broke. */
  readonly calls: Set<(decision: WaitResult) => void>;
}

export class LockWaits {
  readonly #waits = new Map<string, Wait>();
  #closed = false;
  readonly #remembered = new Map<string, WaitResult>();
  readonly #observers = new Map<string, Set<() => void>>();

  get size(): number {
    return this.#waits.size;
  }

  get closed(): boolean {
    return this.#closed;
  }

  /**
   * Calls `settle` once, and not before this method returns. The returned function cancels the
   * call.
   */
  wait(name: string, waitId: number, settle: (decision: WaitResult) => void): () => void {
    const id = idOf(name, waitId);
    const wait = this.#waits.getOrInsert(id, { name, waitId, calls: new Set() });
    wait.calls.add(settle);
    return () => {
      wait.calls.delete(settle);
      if (wait.calls.size === 0 && this.#waits.get(id) === wait) this.#waits.delete(id);
    };
  }

  /**
   * Calls `changed` whenever the holders, the queue or the value of a lock may have changed, until
   * the returned function is called.
   */
  observe(name: string, changed: () => void): () => void {
    const observers = this.#observers.getOrInsert(name, new Set());
    observers.add(changed);
    return () => {
      observers.delete(changed);
      if (observers.size === 0 && this.#observers.get(name) === observers) this.#observers.delete(name);
    };
  }

  effect(effect: LockEffect): void {
    switch (effect.type) {
      case 'granted':
        this.#settle(effect.name, effect.waitId, { type: 'granted', token: effect.token });
        return;
      case 'dropped':
        this.#settle(effect.name, effect.waitId, { type: 'gone', isDropped: true });
        return;
      case 'changed':
        for (const changed of this.#observers.get(effect.name) ?? []) changed();
        return;
      case 'resumed':
      case 'delayed':
    }
  }

  #settle(name: string, waitId: number, decision: WaitResult): void {
    const id = idOf(name, waitId);
    const wait = this.#waits.get(id);
    if (wait === undefined) return this.remember(name, waitId, decision);
    this.#waits.delete(id);
    for (const settle of wait.calls) settle(decision);
  }

  /** Keeps a decision for a call that comes later. */
  remember(name: string, waitId: number, decision: WaitResult): void {
    this.#remembered.set(idOf(name, waitId), decision);
    if (this.#remembered.size > MAX_REMEMBERED) this.#remembered.delete(this.#remembered.keys().next().value as string);
  }

  /** Grant that was applied here while no call waited for it; null for none. */
  rememberedGrant(name: string, waitId: number): WaitResult | null {
    const decision = this.#remembered.get(idOf(name, waitId));
    return decision?.type === 'granted' ? decision : null;
  }

  /**
   * Decision on a wait; null while it is in the queue. Valid only if this node has applied the
   * request.
   */
  decisionOn(locks: LockTable, name: string, waitId: number): WaitResult | null {
    // The answer with the wait id can arrive while the node closes. Nothing would end that wait
    // later.
    if (this.#closed) return { type: 'closed' };
    return this.#remembered.get(idOf(name, waitId)) ?? decisionOf(locks, name, waitId);
  }

  /** Ends all waits of this node, and those that come later. */
  close(): void {
    this.#closed = true;
    this.interrupt();
    this.wakeObservers();
  }

  /** Ends the present waits. */
  interrupt(): void {
    const waits = [...this.#waits.values()];
    this.#waits.clear();
    for (const { calls } of waits) for (const settle of calls) settle({ type: 'closed' });
  }

  /**
   * Decides the waits again after a snapshot has replaced the state. The leader answers a request
   * while this node catches up, so a wait may be missing only because the snapshot is older.
   */
  stateReplaced(locks: LockTable, appliedNumber: number): void {
    this.#remembered.clear();
    for (const { name, waitId } of this.#waits.values()) {
      const decision = decisionOf(locks, name, waitId);
      if (decision === null || (decision.type === 'gone' && waitId > appliedNumber)) continue;
      this.#settle(name, waitId, decision);
    }
    this.wakeObservers();
  }

  wakeObservers(): void {
    for (const observers of this.#observers.values()) for (const changed of observers) changed();
  }
}

function decisionOf(locks: LockTable, name: string, waitId: number): WaitResult | null {
  const holder = locks.get(name)?.holders.find((one) => one.waitId === waitId);
  if (holder !== undefined) return { type: 'granted', token: holder.token };
  return locks.queue(name).some((waiter) => waiter.waitId === waitId) ? null : { type: 'gone', isDropped: false };
}

function idOf(name: string, waitId: number): string {
  return `${name}\0${waitId}`;
}
