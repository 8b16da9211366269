/**
 * Handles that stand for a connection or a prepared statement in the function of `withFence`.
 *
 * Programs use the handle as the key of a WeakMap, so it should stay the same. But only the handle
 * tells a late write of an ended function from a job of the running function: if the ended function
 * has started the loop of a queue, both have its async context. So a holder keeps its handle of a
 * connection until a call fails. Meanwhile, a statement from the context of an ended function is
 * refused, because it may be a late write. A queue must bind its jobs to their own contexts.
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

/** The holder as the program has passed it, and its present tokens. */
export interface HandleOwner {
  readonly holder: object;
  readonly tokens: string;
}

interface KeptHandle {
  readonly connection: object;
  readonly handle: never;
  readonly tokens: string;
  /** Gate of the newest function that has got the handle. */
  gate: StatementGate;
}

/** Gates of the functions around the caller, the innermost last. Undefined before the first use. */
let enclosing: AsyncLocalStorage<readonly { readonly kept: KeptHandle; readonly gate: StatementGate }[]> | undefined;

/** Handles by connection and holder. */
const handles = new WeakMap<object, WeakMap<object, KeptHandle>>();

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
 * Calls `work` with the owner's handle of `connection`, which `wrap` makes if there is none.
 *
 * A statement belongs to the running function of its handle. Without such a function, it belongs to
 * the function around its caller: a program may keep a prepared statement for other holders, and a
 * late branch finds its own, closed gate.
 */
export function withHandle(
  connection: object,
  { holder, tokens }: HandleOwner,
  gate: StatementGate,
  wrap: (gateOf: GateOf) => never,
  work: Work,
): unknown {
  const hooks = builtin('node:async_hooks');
  if (hooks === undefined) return work(wrap(() => gate));
  const gates = (enclosing ??= new hooks.AsyncLocalStorage());
  const byHolder = handles.get(connection) ?? new WeakMap<object, KeptHandle>();
  let kept = byHolder.get(holder);
  if (kept?.tokens !== tokens || kept.gate.hasFailed) {
    const made: KeptHandle = { connection, tokens, gate, handle: wrap(() => gateOfCaller(made)) };
    handles.set(connection, byHolder.set(holder, (kept = made)));
  }
  kept.gate = gate;
  return gates.run([...(gates.getStore() ?? []).slice(1 - MAX_DEPTH), { kept, gate }], work, kept.handle);
}

function gateOfCaller(kept: KeptHandle): StatementGate | null {
  const around = enclosing!.getStore()?.findLast((each) => each.kept.connection === kept.connection);
  if (kept.gate.hasEnded) return around?.gate ?? null;
  return around?.kept === kept ? around.gate : kept.gate;
}
