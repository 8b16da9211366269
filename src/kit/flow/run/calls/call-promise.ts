/**
 * CallPromise is the promise of a step or wait. It knows how the function of the flow uses it, and
 * so whether it has lost a race.
 *
 * `await` and the combinators, such as `Promise.race`, read `constructor`. If that is `Promise`, a
 * combinator calls `then` with its own resolving functions (ECMAScript, PerformPromiseRace). All
 * members of a race get the same functions. The race is over when a member has called one of them.
 */
import { ObservedPromise } from '../../../observed-promise.ts';

/** `member`: the promise itself was passed to a combinator. */
export type Use = 'await' | 'then' | 'member';

/** Resolving functions that were called. */
const called = new WeakSet<object>();
/** Reject function of a combinator → the resolve functions of its members. */
const members = new WeakMap<object, Set<object>>();

export class CallPromise<T> extends ObservedPromise<T> {
  /** Called for each use. */
  onUse: (() => void) | null = null;
  /** The promise of a wait was passed to `Promise.all` or `allSettled`, and so is in no race. */
  isGathered = false;
  readonly #uses: { readonly use: Use; readonly resolvers?: readonly [resolve: object, reject: object] }[] = [];
  /** `constructor` was just read. A combinator calls `then` next. */
  #isRead = false;
  /** `then` of the base class runs, which reads `constructor`, too. */
  #isInside = false;

  static {
    void Object.defineProperty(this.prototype, 'constructor', {
      get(this: object): PromiseConstructor {
        if (#uses in this && !this.#isInside) this.#read();
        return Promise;
      },
    });
  }

  get lastUse(): Use | null {
    return this.#uses.at(-1)?.use ?? null;
  }

  /** The promise is used only by combinators that are over, so nothing would see its outcome. */
  get isAbandoned(): boolean {
    return this.#uses.length > 0 && this.#uses.every(({ resolvers }) => resolvers?.some((each) => called.has(each)));
  }

  /** The promise is known to be in a `Promise.all`: its members share only the reject function. */
  get isInAll(): boolean {
    return this.#uses.some(({ resolvers }) => resolvers !== undefined && members.get(resolvers[1])!.size > 1);
  }

  // oxlint-disable-next-line unicorn/no-thenable
  override then<A = T, B = never>(
    onResult?: ((value: T) => A | PromiseLike<A>) | null,
    onError?: ((reason: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    const isMember = this.#isRead && isResolver(onResult) && isResolver(onError);
    this.#isRead = false;
    if (isMember) {
      this.#uses.pop();
      if (this.onUse !== null) this.isGathered ||= isCalledByAll();
      members.getOrInsert(onError, new Set()).add(onResult);
    }
    this.#uses.push(isMember ? { use: 'member', resolvers: [onResult, onError] } : { use: 'then' });
    this.onUse?.();
    if (!isMember) return this.#inside(() => super.then(onResult, onError));
    const noteResult = (result: T): T => {
      called.add(onResult);
      return result;
    };
    const noteError = (error: unknown): never => {
      called.add(onError);
      throw error;
    };
    return this.#inside(() => super.then(noteResult, noteError)).then(onResult, onError);
  }

  override fails(error: unknown): void {
    this.#inside(() => super.fails(error));
  }

  #read(): void {
    this.isObserved = true;
    this.#uses.push({ use: 'await' });
    this.#isRead = true;
    void Promise.resolve().then(() => (this.#isRead = false));
    this.onUse?.();
  }

  #inside<R>(call: () => R): R {
    this.#isInside = true;
    try {
      return call();
    } finally {
      this.#isInside = false;
    }
  }
}

/** Whether the runtime has made the function. A function of the program may serve many promises. */
function isResolver<F extends object>(callback: F | null | undefined): callback is F {
  if (typeof callback !== 'function' || Reflect.get(callback, 'name') !== '') return false;
  return Function.prototype.toString.call(callback).includes('[native code]');
}

/**
 * Whether `Promise.all` or `allSettled` has called `then`. If all other members are promises of the
 * program, only the stack tells these combinators from a race. False if the program hides stacks.
 */
function isCalledByAll(): boolean {
  const trace: { stack?: unknown } = {};
  // oxlint-disable-next-line typescript/unbound-method
  Error.captureStackTrace(trace, CallPromise.prototype.then);
  return typeof trace.stack === 'string' && /^.*\n\s*at \w+\.all(?:Settled)? /u.test(trace.stack);
}
