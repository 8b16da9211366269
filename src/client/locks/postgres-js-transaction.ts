/**
 * Runs a transaction of the driver `postgres` that sends nothing after its connection has closed.
 *
 * The server closes the connection of a paused holder. Version 3 of the driver then rejects
 * `begin`, but the function runs on. Its next statement, and the driver's own commit, would go to
 * the connection that the pool has opened in its place, past the fence.
 */
import type { PostgresDatabase } from './fence.ts';

/** The `sql` of `postgres`. */
export type Sql = PostgresDatabase & { begin<T>(work: (sql: PostgresDatabase) => Promise<T>): PromiseLike<T> };

type Call = (...args: unknown[]) => unknown;

/** The driver's queries begin when they are awaited, and a function may return a list of them. */
export function awaitAll(result: unknown): unknown {
  return Array.isArray(result) ? Promise.all(result) : result;
}

/** `onBreak` is called if the connection closes before `work` has ended, and may throw. */
export async function inTransaction(
  sql: Sql,
  work: (sql: PostgresDatabase) => Promise<unknown>,
  onBreak: () => void,
): Promise<unknown> {
  let isWorking = false;
  let broken: { readonly error: unknown } | null = null;
  const refuse = (): void => {
    if (broken !== null) throw broken.error;
  };
  /** Guards the function of the transaction, or of a savepoint. */
  const scoped =
    (body: Call) =>
    async (scope: object): Promise<unknown> => {
      try {
        return await awaitAll(body(guarded(scope)));
      } finally {
        // The driver sends `commit` or `rollback` as soon as this promise settles.
        if (broken !== null) await new Promise(() => undefined);
      }
    };
  /** A query may be built before a pause, and awaited after it. */
  const query = (made: unknown): unknown => {
    if (!(made instanceof Promise)) return made;
    const then = made.then.bind(made) as Call;
    return Object.defineProperty(made, 'then', { value: (...args: unknown[]) => (refuse(), then(...args)) });
  };
  const guarded = (scope: object): object =>
    new Proxy(scope as Call, {
      apply: (target, _, args: unknown[]) => (refuse(), query(target(...args))),
      get: (target, name): unknown => {
        const method = Reflect.get(target, name) as Call;
        if (name !== 'unsafe' && name !== 'file' && name !== 'savepoint') return method;
        const wrapped = (arg: unknown): unknown => (typeof arg === 'function' ? scoped(arg as Call) : arg);
        return (...args: unknown[]) => (refuse(), query(method(...args.map(wrapped))));
      },
    });
  const tracked: Call = (scope) => {
    isWorking = true;
    return work(scope as PostgresDatabase).finally(() => (isWorking = false));
  };
  try {
    return await sql.begin(scoped(tracked));
  } catch (error) {
    broken = { error };
    if (isWorking) onBreak();
    throw error;
  }
}
