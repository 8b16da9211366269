/**
 * Calls that go to an object that may not exist yet: a node that has not joined its cluster, or the
 * member that serves an agent.
 */
import {
  buildGroups,
  makeCall,
  type AnyCall,
  type Call,
  type CallGroups,
  type CallSpec,
} from '../../api/call-table.ts';

/** A call with its arguments. The options follow the arguments that its row takes. */
export interface PendingCall extends Call {
  readonly args: readonly unknown[];
}

/** Runs a call when its target is there, or rejects. `call` is absent for a stream. */
type Serve<Api> = <T>(action: (api: Api) => Promise<T>, call?: PendingCall) => Promise<T>;

export function pendingGroups<G extends keyof CallGroups>(
  groups: readonly G[],
  serve: Serve<Pick<CallGroups, G>>,
): Pick<CallGroups, G> {
  return buildGroups(groups, pendingCalls(serve));
}

/** Returns a builder of calls, for `buildGroups` and `addCalls`. */
export function pendingCalls<Api extends object>(serve: Serve<Api>) {
  return (group: Call['group'], method: string, spec: CallSpec): AnyCall => {
    if (spec.kind === 'streams') {
      return (...args) =>
        new PendingIterator(serve((api) => Promise.resolve(makeCall(api, group, method, args) as Closable<unknown>)));
    }
    return (...args) =>
      serve((api) => makeCall(api, group, method, args) as Promise<unknown>, { group, method, spec, args });
  };
}

type Closable<T> = AsyncIterableIterator<T> & { close(): void };

class PendingIterator<T> implements Closable<T> {
  readonly #inner: Promise<Closable<T>>;

  constructor(inner: Promise<Closable<T>>) {
    this.#inner = inner;
    // `next` rejects with the error. If it is never called, the error has no effect.
    inner.catch(() => {});
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  async next(): Promise<IteratorResult<T>> {
    return (await this.#inner).next();
  }

  async return(): Promise<IteratorResult<T>> {
    this.close();
    return Promise.resolve({ done: true, value: undefined });
  }

  close(): void {
    this.#inner.then((inner) => inner.close()).catch(() => {});
  }
}
