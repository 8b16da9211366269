/**
 * OwnWrites counts the writes of a client to each key, so that a cached entity never hides one.
 *
 * It watches the transports, which all calls and scopes share. Keys share a fixed number of
 * counters. That bounds the memory, and a collision only costs a read.
 */
import { shardOfKey } from '../../base/key-hash.ts';
import { KvorumError } from '../../errors.ts';
import { tidyKey } from '../bytes.ts';
import type { Send, WriteObserver } from '../calls/caller.ts';
import type { ClientContext } from '../client-context.ts';
import type { Attempt, ClientTransport, Key, KeySpan, TxnRequest } from '../transport/api.ts';
import type { CallName } from '../transport/forwarding-transport.ts';

const COUNTERS = 16_384;
/** Index of the counter for deletions of a range, which count for every key. */
const RANGES = COUNTERS;
/**
 * Time for which a write with an unknown outcome keeps its key out of the cache. Nothing reports
 * its end. If it takes effect even later, it is seen as late as the write of another client.
 */
export const UNKNOWN_OUTCOME_MS = 60_000;

type Target = { readonly key: Key } | KeySpan;

/** Calls that name no key to write. Any other call does not compile until `#watch` counts it. */
type OtherCall =
  | ('get' | 'list' | 'watch' | 'compact' | 'call' | 'cluster' | 'upgrade')
  | `${'lease' | 'lock' | 'election' | 'members' | 'shards'}${string}`;

export class OwnWrites implements WriteObserver {
  readonly #context: ClientContext;
  readonly #counts = new Uint32Array(COUNTERS + 1);
  /** By counter: time until which a write may still take effect. */
  readonly #unknownUntil = new Map<number, number>();
  /** Counters of the keys that the call of an attempt writes. */
  readonly #countersOf = new WeakMap<Attempt, Set<number>>();
  readonly #watched = new WeakMap<ClientTransport, ClientTransport>();

  private constructor(context: ClientContext) {
    this.#context = context;
  }

  static of({ root }: ClientContext): OwnWrites {
    return (root.caller.writeObserver ??= new OwnWrites(root)) as OwnWrites;
  }

  /**
   * Returns a number that rises by 1 at the end of each write to the key, which includes its scope.
   * NaN, which equals no earlier number, if a write has an unknown outcome.
   */
  count(key: string): number {
    return this.#countAt(shardOfKey(key, COUNTERS)) + this.#countAt(RANGES);
  }

  async observe<T>(send: Send<T>, run: (send: Send<T>) => Promise<T>): Promise<T> {
    const counters = new Set<number>();
    try {
      return await run((transport, attempt) => {
        this.#countersOf.set(attempt, counters);
        return send(this.#watch(transport), attempt);
      });
    } catch (error) {
      if (!KvorumError.is(error) || error.outcome !== 'none') {
        for (const at of counters) this.#unknownUntil.set(at, this.#context.now() + UNKNOWN_OUTCOME_MS);
      }
      throw error;
    } finally {
      for (const at of counters) this.#counts[at]!++;
    }
  }

  #countAt(at: number): number {
    const until = this.#unknownUntil.get(at);
    return until !== undefined && this.#context.now() < until ? Number.NaN : this.#counts[at]!;
  }

  #watch(transport: ClientTransport): ClientTransport {
    const known = this.#watched.get(transport);
    if (known !== undefined) return known;
    const noting =
      <R, A>(targetsOf: (request: R) => readonly Target[], call: (request: R, attempt: Attempt) => A) =>
      (request: R, attempt: Attempt): A => {
        for (const target of targetsOf(request)) this.#countersOf.get(attempt)?.add(counterOf(target));
        return call(request, attempt);
      };
    const writes: Pick<ClientTransport, Exclude<CallName, OtherCall>> = {
      put: noting(itself, transport.put.bind(transport)),
      delete: noting(itself, transport.delete.bind(transport)),
      deleteRange: noting(itself, transport.deleteRange.bind(transport)),
      txn: noting(targetsOfTxn, transport.txn.bind(transport)),
    };
    const watched = new Proxy(transport, {
      get(_, name): unknown {
        if (Object.hasOwn(writes, name)) return Reflect.get(writes, name);
        const member: unknown = Reflect.get(transport, name);
        return typeof member === 'function' ? member.bind(transport) : member;
      },
    });
    this.#watched.set(transport, watched);
    return watched;
  }
}

function itself<T extends Target>(request: T): readonly T[] {
  return [request];
}

function targetsOfTxn(request: TxnRequest): readonly Target[] {
  return [...request.then, ...request.else].flatMap((step): Target[] =>
    'put' in step ? [step.put] : 'add' in step ? [step.add] : 'delete' in step ? [step.delete] : [],
  );
}

function counterOf(target: Target): number {
  if (!('key' in target)) return RANGES;
  // A key that is no text belongs to no entity, so any counter will do.
  return shardOfKey(String(tidyKey(target.key)), COUNTERS);
}
