/**
 * Ends a `route` that a drain waits for, while the route waits for a drain.
 *
 * A transfer runs at the owner of one account, and routes the credit to the other. If both are in
 * one draining shard, the handoff waits for the transfer, and the transfer for the next owner. Only
 * the drain timeout would end that, and take the shard from a transfer that is half done. So the
 * route fails shortly before that deadline, while its caller can still take the debit back. It must
 * not fail earlier: the caller may not await the route, or the other handoff may only be slow.
 */
import { builtin } from '../transport/builtin.ts';

/** Shortest wait. A caller that does not await its route has mostly ended by then. */
const MIN_WAIT_MS = 1000;
/** Part of the drain timeout after which a route gives up. Its caller has the rest to clean up. */
const GIVE_UP_PART = 0.8;
/** Outer calls that count. Each call copies them, and a recursion may be thousands deep. */
const MAX_DEPTH = 16;

/** The drain of a shard in this process. */
interface DrainingShard {
  /** Part of the drain timeout that has passed. 0 unless the shard drains. */
  readonly drainedPart: number;
  /** Whether the drain may wait for the handler of a request until its deadline. */
  readonly hasHandlers: boolean;
}

const hooks = builtin('node:async_hooks');
/** The calls around the caller, the innermost last. `shard` is null once a call has ended. */
const enclosing = hooks && new hooks.AsyncLocalStorage<readonly { shard: DrainingShard | null }[]>();

/** Shards with requests that `forward` has admitted. Their handlers run outside of any context. */
const admitting = new WeakMap<object, Set<DrainingShard>>();

/** The shard whose `onAcquire` or `worker` has started the caller, perhaps through a timer. */
const working = hooks && new hooks.AsyncLocalStorage<object>();

/** Calls a function of the user that works on a shard. */
export function asWorkOn<T>(shard: object, work: () => T): T {
  return working === undefined ? work() : working.run(shard, work);
}

/** Whether the caller belongs to `run` or to a function of this shard. True if nothing can tell. */
export function isWorkOn(shard: DrainingShard): boolean {
  return working === undefined || working.getStore() === shard || isCallOf(shard);
}

export function shardsWithRequests(client: object): Set<DrainingShard> {
  return admitting.getOrInsertComputed(client, () => new Set());
}

/** Runs a call of `ShardInstance.run`. */
export async function asCallOf<S extends DrainingShard, T>(shard: S, call: (shard: S) => T | Promise<T>): Promise<T> {
  const store: { shard: S | null } = { shard };
  const outer =
    enclosing
      ?.getStore()
      ?.filter((each) => each.shard !== null)
      .slice(-MAX_DEPTH) ?? [];
  try {
    return await (enclosing === undefined ? call(shard) : enclosing.run([...outer, store], call, shard));
  } finally {
    store.shard = null;
  }
}

/** Whether the caller is inside a running call of this shard. */
export function isCallOf(shard: DrainingShard): boolean {
  return enclosing?.getStore()?.some((each) => each.shard === shard) === true;
}

/** Whether a route of `client` that has waited `waitedMs` for a draining shard should give up. */
export function blocksDrain(client: object, waitedMs: number): boolean {
  return waitedMs >= MIN_WAIT_MS && shardsOfCaller(client).some(({ drainedPart }) => drainedPart >= GIVE_UP_PART);
}

/** Returns the shards whose drain may wait for the caller. */
function shardsOfCaller(client: object): readonly DrainingShard[] {
  const own = enclosing?.getStore()?.flatMap(({ shard }) => shard ?? []) ?? [];
  return own.length > 0 ? own : [...shardsWithRequests(client)].filter(({ hasHandlers }) => hasHandlers);
}
