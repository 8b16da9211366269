/** Puts promises and declared changes at random places of the given rows of a program. */
import type { Random } from '../../../../../src/testing/index.ts';
import type { RaceProgramNode, RaceProgramWriter, Row } from './race-programs.ts';

/** `review`: an approval that all runs must await, and a step behind it. */
const CHANGES = ['skip', 'skip', 'run', 'run', 'approval', 'approval', 'review', 'review', 'rename', 'remove'] as const;

export function addPromise(random: Random, rows: readonly Row[], isSlow: boolean): void {
  insert(random, rows, { type: 'promise', isSlow });
}

/** Makes one change that `version` and all later versions have. */
export function addChange(random: Random, rows: readonly Row[], writer: RaceProgramWriter, version: number): void {
  const change = random.pick(CHANGES);
  if (change === 'skip' || change === 'run')
    return insert(random, rows, { ...writer.step(), since: version, added: change });
  if (change === 'approval') {
    const added = random.chance(0.8) ? 'skip' : 'run';
    return insert(random, rows, { ...writer.approval(), since: version, added });
  }
  if (change === 'review') {
    const approval = { ...writer.approval(), since: version, added: 'run' } as const;
    return insert(random, rows, approval, { ...writer.step(), since: version, added: 'skip' });
  }
  const steps = rows.flatMap((row) =>
    row.flatMap((node, at) => {
      if (node.type !== 'step' && node.type !== 'tx') return [];
      return (node.since ?? node.until ?? node.renamedIn) === undefined ? { row, at, node } : [];
    }),
  );
  if (steps.length === 0) return;
  const { row, at, node } = random.pick(steps);
  row[at] = change === 'rename' ? { ...node, renamedIn: version } : { ...node, until: version };
}

function insert(random: Random, rows: readonly Row[], ...nodes: readonly RaceProgramNode[]): void {
  const gaps = rows.flatMap((row) => Array.from({ length: row.length + 1 }, (_, at) => ({ row, at })));
  const { row, at } = random.pick(gaps);
  row.splice(at, 0, ...nodes);
}
