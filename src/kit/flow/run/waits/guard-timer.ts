/**
 * GuardTimer makes the next owner replay a run that has only just begun to wait.
 *
 * The kit cannot see a promise of the function itself. Suppose that an order races a wait for
 * `cancel` against its work, and the work awaits a cache before it ships. The run then seems only
 * to wait. If its owner stopped at that moment, no timer would lead the next owner to the order.
 *
 * So the commit of a wait also writes a timer that is due in 10 to 20 s. An owner that outlives its
 * guard deletes it without a replay. A promise that takes longer than 10 s is not covered.
 */
import { del, put, type Operation, type Shard } from '../../../../client/index.ts';
import { REPLAY_MS } from '../replay/replay.ts';
import type { OwnedRun, RunOwner } from '../run-types.ts';

/** Begins the cause of a guard. */
export const GUARD_CAUSE = 'guard-';

/** Returns the cause in the keys of the guards that the owner of this grant writes. */
export function guardCause({ token }: Shard): string {
  return GUARD_CAUSE + token;
}

export class GuardTimer {
  readonly #owner: RunOwner;
  readonly #run: OwnedRun;
  #timer: { readonly key: string; readonly due: number } | null = null;

  constructor(owner: RunOwner, run: OwnedRun) {
    this.#owner = owner;
    this.#run = run;
  }

  /** Null until this call of the function has had a guard. */
  get key(): string | null {
    return this.#timer?.key ?? null;
  }

  /** Returns the operations for a run that begins to rest. `wakesAt`: due time of its own timer. */
  renew(wakesAt: number | null): readonly Operation[] {
    const { context, shard } = this.#owner;
    const { flow, id } = this.#run;
    const needed = Math.ceil(context.environment.wallNow()) + REPLAY_MS;
    const before = this.#timer;
    if (flow.isLoop || (wakesAt ?? Infinity) <= needed || (before?.due ?? 0) >= needed) return [];
    // Later than needed, so that the waits of a busy run share a guard. In whole seconds, so that
    // the deletions of many guards share commits.
    const due = 1000 * Math.floor((needed + REPLAY_MS) / 1000);
    const key = context.keys.timer(due, flow.name, id, guardCause(shard));
    this.#timer = { key, due };
    return [put(key, ''), ...(before !== null && before.due > needed - REPLAY_MS ? [del(before.key)] : [])];
  }
}
