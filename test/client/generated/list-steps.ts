/**
 * Random transactions for the checker's model `txn`, and their execution with `transact`. The value
 * of a key is a list. Half of the transactions read through `tx.list`, in which a key without
 * elements is missing, so its first append is a phantom.
 */
import type { KeyTransaction } from '../../../src/client/index.ts';
import type { Chance } from '../../../src/lab/types.ts';

export const MEMBERS = ['a', 'b', 'c', 'd', 'e'] as const;

export type Step =
  | readonly ['append', key: string, element: number]
  | readonly ['r', key: string, list: readonly number[] | null];

/** Returns up to four steps on the keys of a group. A key may have several. */
export function randomSteps(chance: Chance, group: string, nextElement: () => number): Step[] {
  return Array.from({ length: chance.between(1, 4) }, (): Step => {
    const key = `${group}/${chance.pick(MEMBERS)}`;
    return chance.chance(0.5) ? ['append', key, nextElement()] : ['r', key, null];
  });
}

/** Resolves with the steps and the lists that they have read. `pause` precedes each step. */
export async function performSteps(
  tx: KeyTransaction,
  steps: readonly Step[],
  lists: boolean,
  pause?: () => Promise<void> | undefined,
): Promise<Step[]> {
  const read = async (key: string): Promise<number[] | null> => {
    if (!lists) return await tx.get<number[]>(key);
    const entries = await tx.list<number[]>({ prefix: key.slice(0, -1) });
    return entries.find((entry) => entry.key === key)?.value ?? null;
  };
  const output: Step[] = [];
  for (const step of steps) {
    await pause?.();
    const list = await read(step[1]);
    if (step[0] === 'append') tx.put(step[1], [...(list ?? []), step[2]]);
    output.push(step[0] === 'append' ? step : ['r', step[1], list]);
  }
  return output;
}
