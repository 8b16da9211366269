/**
 * Handles that stand for a connection or a prepared statement in the function of `withFence`.
 *
 * A connection has one handle for all its transactions, because programs use it as the key of a
 * WeakMap and keep its prepared statements. So the handle cannot tell to which transaction a
 * statement belongs. The async context of the caller does.
 */
import type { AsyncLocalStorage } from 'node:async_hooks';

import { builtin } from '../transport/builtin.ts';
import type { StatementGate } from './statement-gate.ts';

export type Call = (...args: unknown[]) => unknown;

export type Intercept = (name: PropertyKey, method: Call, args: unknown[]) => unknown;

/** The function of `withFence`. */
export type Work = (connection: never) => unknown;

/** Returns the gate for a statement of the caller. Null for code outside of any fence. */
export type GateOf = () => StatementGate | null;

/** Outer functions that count. A function may start its own successor without end. */
const MAX_DEPTH = 16;

/** Gates of the functions around the caller, the innermost last. Undefined before the first use. */
let enclosing: AsyncLocalStorage<readonly { readonly connection: object; readonly gate: StatementGate }[]> | undefined;

/** The handle of each connection, and the gate of its newest transaction. */
const handles = new WeakMap<object, { readonly handle: never; readonly newest: { gate: StatementGate } }>();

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
  /**
   * `shown` stands for the method `own` of the target. A program may replace `shown` by a wrapper
   * that calls it. That must not replace `own` too, or the two would call each other.
   */
  const methods = new Map<PropertyKey, { readonly own: unknown; readonly shown: unknown }>();
  const isMethod = (name: PropertyKey): boolean =>
    name !== 'constructor' && typeof Reflect.get(target, name) === 'function';
  const get = (name: PropertyKey): unknown => {
    const own: unknown = Reflect.get(target, name);
    if (name === parent?.name && own !== undefined) return parent.handle;
    if (typeof own !== 'function' || name === 'constructor') return own;
    if (methods.get(name)?.own !== own) {
      const method = (own as Call).bind(target);
      const shown: Call = (...args) => {
        const result = intercept(name, method, args);
        return result === target ? handle : result;
      };
      methods.set(name, { own, shown });
    }
    return methods.get(name)!.shown;
  };
  const replace = (name: PropertyKey, shown: unknown): true => {
    methods.set(name, { own: Reflect.get(target, name), shown });
    return true;
  };
  const handle: object = new Proxy(shell, {
    get: (_, name) => get(name),
    set(_, name, value): boolean {
      if (!isMethod(name) && !Reflect.set(target, name, value)) return false;
      // A function that the program adds stays as it is, and so gets the handle as `this`.
      return !isMethod(name) || replace(name, value);
    },
    defineProperty: (_, name, descriptor) =>
      isMethod(name) && 'value' in descriptor
        ? replace(name, descriptor.value)
        : Reflect.defineProperty(shell, name, descriptor),
    deleteProperty: (_, name) => (methods.delete(name), Reflect.deleteProperty(target, name)),
    // Test spies wrap the value of a descriptor. That of the prototype would pass no gate.
    getOwnPropertyDescriptor(_, name): PropertyDescriptor | undefined {
      const own = Reflect.getOwnPropertyDescriptor(shell, name);
      if (own !== undefined || !isMethod(name) || !Object.isExtensible(shell)) return own;
      return { value: get(name), writable: true, configurable: true };
    },
  });
  return handle as never;
}

/**
 * Calls `work` with the handle of `connection`, which `wrap` makes on first use.
 *
 * A late branch of an ended function finds its own, closed gate, even during the next transaction.
 * Other code, such as a callback of the driver, belongs to the running transaction if there is one.
 */
export function withHandle(
  connection: object,
  gate: StatementGate,
  wrap: (gateOf: GateOf) => never,
  work: Work,
): unknown {
  const hooks = builtin('node:async_hooks');
  if (hooks === undefined) return work(wrap(() => gate));
  const gates = (enclosing ??= new hooks.AsyncLocalStorage());
  if (!handles.has(connection)) {
    const newest = { gate };
    const gateOf: GateOf = () =>
      gates.getStore()?.findLast((each) => each.connection === connection)?.gate ??
      (newest.gate.hasEnded ? null : newest.gate);
    handles.set(connection, { handle: wrap(gateOf), newest });
  }
  const { handle, newest } = handles.get(connection)!;
  newest.gate = gate;
  return gates.run([...(gates.getStore() ?? []).slice(1 - MAX_DEPTH), { connection, gate }], work, handle);
}
