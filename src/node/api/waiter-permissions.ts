/**
 * WaiterPermissions takes a waiter out of the queue if its permission ends between two of its
 * requests (`keepPlace`). The state has no token of a waiter, so the member of the last request
 * keeps it.
 *
 * It never releases a lock: the caller may have got that lock at another member, with a new token.
 * So if the grant comes first, or this member restarts, the lock ends only with its lease.
 */
import type { LockEffect } from '../../lock/types.ts';
import { needName } from '../../machine/access/needs.ts';
import type { Caller } from '../../api/access.ts';
import { currentCaller, runAs } from '../platform/caller.ts';
import type { RequestHandler } from './request-handler.ts';

interface Place {
  readonly name: string;
  readonly lease: string;
  readonly waitId: number;
}

export class WaiterPermissions {
  readonly #calls: RequestHandler;
  readonly #failed: (error: unknown) => void;
  /** At most one entry for each waiter of the state. */
  readonly #places = new Map<string, Place & { readonly caller: Caller }>();
  /** Revision of the policy by which all places were checked. */
  #revision = 0;

  constructor(calls: RequestHandler, failed: (error: unknown) => void) {
    this.#calls = calls;
    this.#failed = failed;
  }

  /** Called when a request of the current caller ends, and its place stays. Never rejects. */
  async keep(place: Place): Promise<void> {
    const caller = currentCaller();
    if (caller === null) return;
    if (this.#isRefused(place, caller)) await this.#cancel(place);
    else this.#places.set(idOf(place), { ...place, caller });
  }

  /** Forgets a place that has ended, or that another request has taken over. */
  effect(effect: LockEffect): void {
    if (this.#places.size > 0 && 'waitId' in effect) this.#places.delete(idOf(effect));
  }

  /** Called after entries were applied. */
  followPolicy(): void {
    if (this.#places.size === 0 || this.#calls.machine.accessRevision === this.#revision) return;
    this.#revision = this.#calls.machine.accessRevision;
    for (const [id, place] of this.#places) {
      if (!this.#isRefused(place, place.caller)) continue;
      this.#places.delete(id);
      this.#calls.env.soon(() => void this.#cancel(place));
    }
  }

  /** A snapshot does not tell which places other requests have taken over. */
  stateReplaced(): void {
    this.#places.clear();
  }

  #isRefused({ name }: Place, caller: Caller): boolean {
    return (this.#calls.machine.access?.refusal(caller, [needName('write', name)]) ?? null) !== null;
  }

  async #cancel({ name, lease, waitId }: Place): Promise<void> {
    try {
      await runAs(null, () => this.#calls.propose({ type: 'lockCancel', name, lease, waitId }, {}));
    } catch (error) {
      this.#failed(error);
    }
  }
}

function idOf({ name, waitId }: Omit<Place, 'lease'>): string {
  return `${name}\0${waitId}`;
}
