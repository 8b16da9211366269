/**
 * Call groups whose calls go to an object that may not exist yet: a node that has not joined its
 * cluster, or the member that serves an agent.
 */
import { buildGroups, callGroup, type CallGroups, type CallSpec } from '../../api/group-calls.ts';

/** A call in a group. The options follow the arguments that its row in the call table takes. */
export interface GroupCall {
  readonly group: string;
  readonly method: string;
  readonly spec: CallSpec;
  readonly args: readonly unknown[];
}

type Serve<G extends keyof CallGroups> = <T>(
  action: (api: Pick<CallGroups, G>) => Promise<T>,
  call?: GroupCall,
) => Promise<T>;

/** `serve` runs each call when the groups are there, or rejects. */
export function pendingGroups<G extends keyof CallGroups>(groups: readonly G[], serve: Serve<G>): Pick<CallGroups, G> {
  return buildGroups(groups, (group, method, spec) => {
    if (spec.kind === 'streams') {
      return (...args) =>
        new PendingIterator(serve((api) => Promise.resolve(callGroup(api, group, method, args) as Closable<unknown>)));
    }
    return (...args) =>
      serve((api) => callGroup(api, group, method, args) as Promise<unknown>, { group, method, spec, args });
  });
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
