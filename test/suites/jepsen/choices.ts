/** Random choices of nodes and faults, from the seed of a run. */
import type { Chance, Lab, LabNode } from '../../../src/lab/types.ts';

export function shuffled<T>(chance: Chance, items: readonly T[]): T[] {
  const rest = [...items];
  for (let last = rest.length - 1; last > 0; last--) {
    const other = chance.between(0, last);
    const [a, b] = [rest[last], rest[other]];
    if (a === undefined || b === undefined) throw new Error('unreachable: both are in the list');
    [rest[last], rest[other]] = [b, a];
  }
  return rest;
}

/** The leader, or any node if there is none. */
export async function leaderOrAny(lab: Lab): Promise<LabNode> {
  // Always drawn, so that the run's later random numbers do not depend on whether there was a
  // leader.
  const any = lab.chance.pick(lab.nodes);
  return (await lab.leader()) ?? any;
}
