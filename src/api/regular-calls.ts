/**
 * Regular calls: the rows of the call table that have a route. A transport of the client makes all
 * of them with one method, with the arguments that they have on a node.
 */
import type { ArgumentKind, CallGroups, CallSpec } from './call-table/call-spec.ts';
import { ROUTED_GROUPS } from './call-table/routed-groups.ts';
import type { MutationOptions, Written } from './calls.ts';

type Table = typeof ROUTED_GROUPS;

export type Group = keyof Table;

/** Methods of a group that are regular calls. */
export type RegularMethod<G extends Group> = keyof CallGroups[G] &
  string &
  { [M in keyof Table[G]]: Table[G][M] extends { readonly http: string } ? M : never }[keyof Table[G]];

/** Options of a call, without those that every call has. */
export type OwnOptions<O> = Omit<NonNullable<O>, keyof MutationOptions>;

/** Arguments of a call, and its own options. Options may be left out if none is required. */
export type ArgumentsOf<F> = F extends (...args: infer P) => unknown
  ? Required<P> extends readonly [...infer Q, infer O]
    ? readonly [...Q, OwnOptions<O>] | (object extends OwnOptions<O> ? readonly [...Q] : never)
    : never
  : never;

/** Answer of a call, without the fields that HTTP sends as headers. */
export type AnswerOf<F> = F extends (...args: never[]) => Promise<infer A> ? Omit<A, keyof Written> : never;

export type RegularSpec = CallSpec & Required<Pick<CallSpec, 'http' | 'returns'>>;

export function regularSpec<G extends Group>(group: G, method: RegularMethod<G>): RegularSpec {
  return (ROUTED_GROUPS[group] as Readonly<Record<string, CallSpec>>)[method] as RegularSpec;
}

/** Arguments that consist of fields, as options do. */
const OBJECTS: readonly ArgumentKind[] = ['holder', 'holderToken', 'proclamation'];

/**
 * Returns the arguments and options of a call as the fields of one object.
 *
 * @example
 * argumentsByName(GROUP_CALLS.locks.renew, ['a', { token: 7 }]); // { name: 'a', token: 7 }
 */
export function argumentsByName({ takes }: CallSpec, args: readonly unknown[]): Record<string, unknown> {
  const fields: Record<string, unknown> = {};
  for (const [at, argument] of args.entries()) {
    const kind = takes[at];
    if (kind === undefined || OBJECTS.includes(kind)) Object.assign(fields, argument);
    else fields[kind] = argument;
  }
  return fields;
}

/** HTTP names a duration without its unit, because the value may have one: `ttlMs` is `ttl`. */
export function nameInHttp(field: string): string {
  return field.endsWith('Ms') ? field.slice(0, -2) : field;
}
