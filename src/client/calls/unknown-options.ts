/**
 * Warns of options that a call does not have. Many programs run without a type check, and a put
 * with a misspelled condition overwrites its key. Released programs may pass further fields, so the
 * call goes on.
 *
 * Each class lists the options of its calls. The compiler refuses a list that lacks a call or an
 * option of the class, or that has an option which the call lacks.
 */
import { warn } from '../../base/warning.ts';
import { invalidOption } from '../../errors.ts';
import { convertOptions } from './loose-values.ts';

/** Keys of all members of a union. */
type KeysOf<O> = O extends unknown ? keyof O : never;

/** Names of the options of a type. An option that consists of options has their names. */
export type OptionNames<O> = { readonly [K in KeysOf<O>]: 1 | Names };

interface Names {
  readonly [name: string]: 1 | Names;
}

/** Options of a call: its last argument, if that may have a `signal`. */
type OptionsOf<F> = F extends (...args: infer P) => unknown
  ? Required<P> extends readonly [...infer Before, infer Last]
    ? 'signal' extends keyof NonNullable<Last>
      ? { readonly at: Before['length']; readonly type: NonNullable<Last> }
      : never
    : never
  : never;

type CallsOf<T> = { [M in keyof T]: [OptionsOf<T[M]>] extends [never] ? never : M }[keyof T];

/** For each call of `T` that has options: their position among the arguments, and their names. */
type CallTable<T> = {
  readonly [M in CallsOf<T>]: readonly [OptionsOf<T[M]>['at'], OptionNames<OptionsOf<T[M]>['type']>];
};

/** Refuses names that a call lacks, except `once`: reads and writes may share their options. */
type Exact<T, Table> = {
  readonly [M in keyof Table & CallsOf<T>]: Table[M] extends readonly [number, infer N]
    ? readonly [number, Record<Exclude<keyof N, KeysOf<OptionsOf<T[M]>['type']> | 'once'>, never>]
    : never;
};

export const CALL = { timeout: 1, signal: 1, once: 1 } as const;
export const ACQUIRE = { ...CALL, ttl: 1, wait: 1, lease: 1, owner: 1 } as const;
export const OBSERVE = { signal: 1, idleTimeout: 1 } as const;

/** Limit on the warnings of a process, since a program may pass data as options. */
const MAX_WARNINGS = 100;
const warned = new Set<string>();

/** Warns once in a process for each call and unknown option. Undefined counts as absent. */
export function checkNames<O>(call: string, options: O, names: OptionNames<NoInfer<O>> & Names, path = ''): void {
  if (typeof options !== 'object') return;
  for (const name in options) {
    const known: unknown = names[name];
    if (known === 1) continue;
    // Runs no getter of the caller, and skips inherited fields.
    const value: unknown = Object.getOwnPropertyDescriptor(options, name)?.value;
    const what = `${call}() ${call === 'transact' ? 'refuses' : 'ignores'} the unknown option ${path}${name}`;
    if (Object.hasOwn(names, name)) checkNames(call, value, known as Names, `${name}.`);
    else if (value !== undefined && warned.size < MAX_WARNINGS && !warned.has(what)) {
      warned.add(what);
      const all = Object.keys(names);
      // The client has `ttl` where a node has `ttlMs`.
      const start = name.replace(/Ms$/u, '').slice(0, 4);
      const similar = all.find((each) => each.startsWith(start));
      warn(`${what}. ${similar ? `Did you mean ${similar}? ` : ''}Known are: ${all.join(', ')}`);
    }
  }
}

/** Throws ERR_INVALID_ARGUMENT for an unknown name, where a call that went on would do harm. */
export function refuseOthers(given: object, known: readonly string[]): void {
  for (const [name, value] of Object.entries(given)) {
    if (value !== undefined && !known.includes(name)) throw invalidOption(name, 'is unknown');
  }
}

/** Returns `method`, with a check of the options before it. */
export function withCheck<A extends unknown[], R>(
  call: string,
  method: (...args: A) => R,
  [at, names]: readonly [number, Names],
  convert?: typeof convertOptions,
): (...args: A) => R {
  return function checked(this: unknown, ...args) {
    const options = args[at];
    checkNames(call, options, names);
    if (convert && options && typeof options === 'object')
      args[at] = convert(options as Record<string, unknown>, names);
    return method.apply(this, args);
  };
}

/** Makes all calls of a class check and convert their options. */
export function checkCalls<T, const Table extends CallTable<T>>(
  prototype: T,
  table: Table & NoInfer<Exact<T, Table>>,
): void {
  const methods = prototype as Record<string, () => unknown>;
  for (const [name, row] of Object.entries<readonly [number, Names]>(table)) {
    methods[name] = withCheck(name, methods[name]!, row, convertOptions);
  }
}
