/**
 * Judges a run of the world of races by these rules:
 *
 * - The flow pays the branch that it first saw win, and no effect happens twice.
 * - No step acts on a sleep that has ended early, or on a skipped call that the run was not past.
 * - The run finishes. It may be held only if its code has changed or has a slow promise.
 */
import type { RunDescription } from '../../../../../src/kit/index.ts';
import { excused } from '../excuses.ts';
import type { RaceBooks } from './race-books.ts';
import type { RaceCase } from './race-plan.ts';
import { isCall, nodesOf } from './race-programs.ts';

export interface RaceOutcome {
  readonly run: Pick<RunDescription, 'state' | 'reason'> | null;
  readonly books: RaceBooks;
  /** Effects of the transactions that the database has. */
  readonly commits: readonly string[];
  readonly wasHeld: boolean;
}

export interface RaceVerdict {
  readonly id: string;
  readonly faults: readonly string[];
  readonly state: string;
  readonly wasHeld: boolean;
  /** See `RaceBooks`. */
  readonly isSkippedByRelease: boolean;
}

export function judgeRace({ id, program }: RaceCase, outcome: RaceOutcome): RaceVerdict {
  const { run, books, commits, wasHeld } = outcome;
  const { isSkippedByRelease } = books;
  const state = run?.state ?? 'missing';
  const nodes = nodesOf(program);
  const faults = [...books.faults];
  for (const [at, effect] of commits.entries())
    if (commits.indexOf(effect) < at) faults.push(`${effect} is committed twice`);
  const isSlow = nodes.some((node) => node.type === 'promise' && node.isSlow);
  const isChanged = nodes.some((node) => isCall(node) && (node.since ?? node.until ?? node.renamedIn) !== undefined);
  const mayBeHeld = isSlow || excused('Code changes without a version', isChanged);
  const mayStall = excused('A promise takes more than 10 s', isSlow);
  if (state === 'finished') {
    for (const node of nodes)
      if (node.type === 'race' && !books.isBooked(`payment of ${node.id}`)) faults.push(`${node.id} is not paid`);
  } else if (!(state === 'held' ? mayBeHeld : state === 'waiting' && mayStall)) {
    faults.push(`the run stays ${state}: ${run?.reason}`);
  }
  return { id, faults, state, wasHeld, isSkippedByRelease };
}
