/** Handles that stand for a connection or a prepared statement in the function of `withFence`. */
import type { AsyncLocalStorage } from 'node:async_hooks';

import { builtin } from '../transport/builtin.ts';
import type { StatementGate } from './statement-gate.ts';

export type Call = (...args: unknown[]) => unknown;

export type Intercept = (name: PropertyKey, method: Call, args: unknown[]) => unknown;

/** The function of `withFence`. */
export type Work = (connection: never) => unknown;

/** Gates of the running functions, by connection. Undefined before the first use. */
let running: AsyncLocalStorage<ReadonlyMap<object, StatementGate>> | undefined;

/**
 * Returns an object that ORMs take for `target`. Each call of a method goes to `intercept`.
 * `parent` replaces a property that would lead back to the bare connection.
 */
export function handleOf(
  target: object,
  intercept: Intercept,
  parent?: { readonly name: string; readonly handle: unknown },
): never {
  // A proxy cannot replace a frozen property of its own target, as `better-sqlite3` has them.
  const shell = parent && Object.hasOwn(target, parent.name) ? (Object.create(target) as object) : target;
  const handle: object = new Proxy(shell, {
    set: (_, name, value) => Reflect.set(target, name, value),
    get(_, name): unknown {
      const value: unknown = Reflect.get(target, name);
      if (name === parent?.name && value !== undefined) return parent.handle;
      if (typeof value !== 'function' || name === 'constructor') return value;
      return (...args: unknown[]) => {
        const result = intercept(name, (value as Call).bind(target), args);
        return result === target ? handle : result;
      };
    },
  });
  return handle as never;
}

/**
 * Calls `use` with a function that finds the gate for a statement on a single connection.
 *
 * A program may keep a prepared statement for its next transactions. So a statement belongs to the
 * function that runs it, not to the function that got the handle. A late branch of an ended
 * function still finds its own, closed gate.
 */
export function withGate(
  connection: object,
  gate: StatementGate,
  use: (gateOf: () => StatementGate) => unknown,
): unknown {
  const hooks = builtin('node:async_hooks');
  if (hooks === undefined) return use(() => gate);
  const gates = (running ??= new hooks.AsyncLocalStorage());
  const gateOf = (): StatementGate => (gate.hasEnded ? (gates.getStore()?.get(connection) ?? gate) : gate);
  return gates.run(new Map(gates.getStore()).set(connection, gate), use, gateOf);
}
