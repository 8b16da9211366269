/**
 * Finds the races whose winner no order of calls and results can preserve, and stores their winner
 * in a step, as the manual advises. All other races must keep their winner without that help.
 *
 * The journal does not say that a branch has ended. It shows that only through the call that the
 * function makes next. Suppose that the branch `veto` ends with a cache lookup and wins, and the
 * function makes no call until the deadline has passed too. The journal then has the veto and the
 * deadline, just as if the lookup had been too slow.
 */
import { excused } from '../excuses.ts';
import { isCall, nodesOf, rowsOf } from './race-programs.ts';
import type { RaceNode, RaceProgramNode, Row } from './race-programs.ts';

export function storeFragileWinners(program: Row, hasRollback: boolean, hasReleasedKit: boolean): void {
  const mayVanish = (node: RaceProgramNode): boolean =>
    isCall(node) && (node.until !== undefined || (hasRollback && node.since !== undefined));
  for (const row of rowsOf(program)) {
    for (const [at, node] of row.entries()) {
      if (node.type !== 'race') continue;
      const isFragile =
        // A deploy or a rollback may shorten the loser.
        node.branches.flat().some(mayVanish) ||
        // A replay of 0.10.0 guesses while such a wait is open.
        (hasReleasedKit && nodesOf(program).some((each) => each.type === 'wait' && each.added === 'run')) ||
        mayHastenLoser(node, program) ||
        (node.branches.some((branch) => isDelay(branch.at(-1)!)) && !beginsWithCall(row.slice(at + 1), mayVanish));
      if (excused('The winner of a race is not stored', isFragile)) node.isStored = true;
    }
  }
}

/** A replay may spend time here that the journal does not show. */
function isDelay(node: RaceProgramNode): boolean {
  return node.type === 'promise' || (isCall(node) && node.since !== undefined);
}

/** A branch ends with a promise, which may resolve while another branch delays the replay. */
function mayHastenLoser({ branches }: RaceNode, program: Row): boolean {
  return [1, 2, 3].some((version) => {
    const exists = (node: RaceProgramNode): boolean => !isCall(node) || (node.since ?? 1) <= version;
    const delays = nodesOf(program).filter((node) => exists(node) && isDelay(node) && !program.includes(node));
    return branches.some(
      (branch) => branch.findLast(exists)?.type === 'promise' && delays.some((node) => !branch.includes(node)),
    );
  });
}

/** Whether each version of a row makes a call at once, which the later versions make too. */
function beginsWithCall([first, ...rest]: Row, mayVanish: (node: RaceProgramNode) => boolean): boolean {
  if (first === undefined || first.type === 'promise' || mayVanish(first)) return false;
  if ('branches' in first) return first.branches.some((branch) => beginsWithCall(branch, mayVanish));
  return !isDelay(first) || beginsWithCall(rest, mayVanish);
}
