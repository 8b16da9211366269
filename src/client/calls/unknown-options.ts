/**
 * Refuses options that a call does not have. Many programs run without a type check, and a put with
 * a misspelled condition would overwrite its key.
 *
 * Each class lists the options of its calls. The compiler refuses a list that lacks a call or an
 * option of the class, or that has an option which the call lacks.
 */
import { invalidOption } from '../../errors.ts';
import { convertOptions } from './loose-values.ts';

/** Keys of all members of a union. */
type KeysOf<O> = O extends unknown ? keyof O : never;

/**
 * Marks an option that limits its call, such as a condition or a prefix. It may be omitted, but it
 * must not be undefined or null: `{ condition: entry?.modRevision }` would overwrite any value.
 */
export const GUARD = 2;

/** Names of the options of a type. An option that consists of options has their names. */
export type OptionNames<O> = { readonly [K in KeysOf<O>]: Names[string] };

export interface Names {
  readonly [name: string]: 1 | typeof GUARD | Names;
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

/** Position of the options of a call, their names, and `sync` if the call returns no promise. */
export type CallRow = readonly [at: number, names: Names, kind?: 'sync'];

type CallTable<T> = {
  readonly [M in CallsOf<T>]: readonly [
    OptionsOf<T[M]>['at'],
    OptionNames<OptionsOf<T[M]>['type']>,
    ...(T[M] extends (...args: never[]) => Promise<unknown> ? [] : ['sync']),
  ];
};

/** Refuses names that a call lacks, except `once`: reads and writes may share their options. */
type Exact<T, Table> = {
  readonly [M in keyof Table & CallsOf<T>]: Table[M] extends readonly [number, infer N, ...infer Kind]
    ? readonly [number, Record<Exclude<keyof N, KeysOf<OptionsOf<T[M]>['type']> | 'once'>, never>, ...Kind]
    : never;
};

export const CALL = { timeout: 1, signal: 1, once: { key: 1 } } as const;
export const ACQUIRE = { ...CALL, ttl: 1, wait: 1, lease: 1, owner: 1 } as const;
export const OBSERVE = { signal: 1, idleTimeout: 1 } as const;

/**
 * Throws ERR_INVALID_ARGUMENT for an unknown option with a value, for a `GUARD` without a value,
 * and for anything else in place of the options.
 */
export function checkNames<O>(call: string, options: O, names: OptionNames<NoInfer<O>> & Names, path = ''): void {
  if (typeof options !== 'object') {
    if (options === undefined || path !== '') return;
    throw invalidOption('options', `of ${call}() must be an object, not a ${typeof options}`);
  }
  for (const name in options) {
    const known = Object.hasOwn(names, name) ? names[name] : undefined;
    if (known === 1) continue;
    if (known === GUARD) {
      if ((options[name] ?? null) !== null) continue;
      throw invalidOption(name, `of ${call}() is ${String(options[name])}: pass a value, or omit the option`);
    }
    // Runs no getter of the caller, and skips inherited fields.
    const value: unknown = Object.getOwnPropertyDescriptor(options, name)?.value;
    if (known !== undefined) checkNames(call, value, known, `${name}.`);
    else if (value !== undefined) {
      const all = Object.keys(names);
      // The client has `ttl` where a node has `ttlMs`.
      const start = name.replace(/Ms$/u, '').slice(0, 4);
      const similar = all.find((each) => each.startsWith(start));
      const hint = similar ? `Did you mean ${similar}? ` : '';
      throw invalidOption(path + name, `is unknown to ${call}(). ${hint}Known are: ${all.join(', ')}`);
    }
  }
}

/**
 * Returns `method`, with a check of the options before it. `prepare` may check and replace further
 * arguments. A call that returns a promise rejects with its refusal.
 */
export function withCheck<A extends unknown[], R>(
  call: string,
  method: (...args: A) => R,
  [at, names, kind]: CallRow,
  prepare?: (args: unknown[]) => void,
): (...args: A) => R {
  return function checked(this: unknown, ...args) {
    try {
      checkNames(call, args[at], names);
      prepare?.(args);
    } catch (error) {
      if (kind === 'sync') throw error;
      return rejected(error) as R;
    }
    return method.apply(this, args);
  };
}

async function rejected(error: unknown): Promise<never> {
  throw error;
}

/** Makes all calls of a class check and convert their options. */
export function checkCalls<T, const Table extends CallTable<T>>(
  prototype: T,
  table: Table & NoInfer<Exact<T, Table>>,
): void {
  const methods = prototype as Record<string, () => unknown>;
  for (const [name, row] of Object.entries<CallRow>(table)) {
    const [at, names] = row;
    methods[name] = withCheck(name, methods[name]!, row, (args) => {
      if (args[at]) args[at] = convertOptions(args[at] as Record<string, unknown>, names);
    });
  }
}
