/** Validation of options. Many programs run without a type check. */
import { invalidOption, KvorumError } from '../errors.ts';

/** Names of all options of a type. */
export type OptionNames<Options> = Readonly<Record<keyof Options, true>>;

/**
 * Throws ERR_INVALID_ARGUMENT for an option that `caller` does not have, and names the most similar
 * one. `path` is the name of the option that contains these options.
 */
export function checkOptions<Options extends object>(
  caller: string,
  options: Options,
  names: OptionNames<Options>,
  path?: string,
): void {
  if (typeof options !== 'object' || options === null) {
    const problem = `the ${path === undefined ? 'options' : `option ${path}`} of ${caller} must be an object`;
    throw new KvorumError('ERR_INVALID_ARGUMENT', problem, { details: { option: path ?? 'options' } });
  }
  for (const [name, value] of Object.entries(options)) {
    if (value === undefined || Object.hasOwn(names, name)) continue;
    const full = (option: string): string => (path === undefined ? option : `${path}.${option}`);
    const known = Object.keys(names);
    const similar = similarTo(name, known);
    const hint = similar === null ? `known options are ${known.map(full).join(', ')}` : `use ${full(similar)}`;
    throw new KvorumError('ERR_INVALID_ARGUMENT', `${caller} has no option ${full(name)}: ${hint}`, {
      details: { option: full(name) },
    });
  }
}

/**
 * Returns the key of the option `once`, which is a string or `{ key }`. Undefined without the
 * option. `names`: the fields that the object may have. Throws ERR_INVALID_ARGUMENT.
 */
export function keyOfOnce(
  caller: string,
  once: unknown,
  names: { readonly key: true } = { key: true },
): string | undefined {
  if (once === undefined) return undefined;
  const isObject = typeof once === 'object' && once !== null && !Array.isArray(once);
  if (isObject) checkOptions<{ key?: unknown }>(caller, once, names, 'once');
  const key = isObject ? (once as { key?: unknown }).key : once;
  if (typeof key === 'string' && key !== '') return key;
  const problem = Array.isArray(key) ? 'a list: the request has the header more than once' : JSON.stringify(once);
  throw invalidOption(
    'once',
    `must be an idempotency key of at least one character, { key }, or undefined, not ${problem}`,
  );
}

/** Returns the name that differs least. Null if more than a third of the letters differ. */
function similarTo(wrong: string, names: readonly string[]): string | null {
  const [nearest] = names
    .map((name) => ({ name, changes: changesBetween(wrong.toLowerCase(), name.toLowerCase()) }))
    .filter(({ name, changes }) => changes * 3 <= Math.max(name.length, wrong.length))
    .toSorted((a, b) => a.changes - b.changes);
  return nearest?.name ?? null;
}

/** Returns the number of letters to add, remove or replace: the Levenshtein distance. */
function changesBetween(from: string, to: string): number {
  let row = Array.from({ length: to.length + 1 }, (_, j) => j);
  for (let i = 0; i < from.length; i++) {
    const next = [i + 1];
    for (let j = 0; j < to.length; j++) {
      const replaced = row[j]! + Number(from[i] !== to[j]);
      next.push(Math.min(replaced, row[j + 1]! + 1, next[j]! + 1));
    }
    row = next;
  }
  return row.at(-1)!;
}
