/** Lists all combinations of the facts of a pure decision. */

export const BOTH = [false, true];

/** Returns all combinations. The type demands a list for each fact. */
export function enumerate<T>(values: { readonly [K in keyof T]: readonly T[K][] }): T[] {
  let all = [{}];
  for (const [name, list] of Object.entries<readonly unknown[]>(values))
    all = all.flatMap((facts) => list.map((value) => ({ ...facts, [name]: value })));
  return all as T[];
}
