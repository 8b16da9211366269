/**
 * A promise that knows whether the program looks at its outcome.
 *
 * Steps and statements may run in parallel, and the program awaits them later. One of them may fail
 * before that, and Node.js would end the process because of an unhandled rejection. So such a
 * failure counts as handled, and the run or transaction fails with it at its end if the program has
 * ignored it.
 */
export class ObservedPromise<T> extends Promise<T> {
  isObserved = false;
  /** Null if the promise does not reject. */
  failure: { readonly error: unknown } | null = null;

  /** `then` returns plain promises. */
  static override get [Symbol.species](): PromiseConstructor {
    return Promise;
  }

  /** Also called by `await` and `Promise.all`, since this is no plain promise. */
  // oxlint-disable-next-line unicorn/no-thenable
  override then<A = T, B = never>(
    onResult?: ((value: T) => A | PromiseLike<A>) | null,
    onError?: ((reason: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    this.isObserved = true;
    return super.then(onResult, onError);
  }

  /** Called before the promise rejects. */
  fails(error: unknown): void {
    this.failure = { error };
    void super.then(undefined, () => undefined);
  }
}
