/**
 * The end of a child has three commits: its record, the outcome at its parent, and its last commit.
 * After the first commit, each owner ends the child in the same way. The last commit follows the
 * second, so the parent has the outcome however long it does not look.
 */
import { Backoff } from '../../../base/backoff.ts';
import { pause } from '../../../base/environment.ts';
import { isTransient } from '../../../base/retry.ts';
import { KvorumError } from '../../../errors.ts';
import type { FinishedRun, ParentLink } from '../stored/records.ts';
import type { OwnedRun, RunOwner } from '../run/run-types.ts';
import { contextOf, deliverOutcome } from './child-requests.ts';

export interface EndingChild extends OwnedRun {
  /** The cell of a parent may be away for long, so the child frees its slot meanwhile. */
  triedParent(isReached: boolean): void;
}

/** Resolves with false if the run has left the memory before. Its due timer brings it back. */
export async function tellParent(
  owner: RunOwner,
  run: EndingChild,
  parent: ParentLink,
  end: FinishedRun,
): Promise<boolean> {
  const { context, stopping, shard } = owner;
  const deliver = (): Promise<void> => deliverOutcome(context, parent, run.id, end, shard.signal);
  const backoff = new Backoff(context.environment);
  while (!run.hasLeft) {
    try {
      await run.inCell(contextOf(context, parent.id), deliver());
      run.triedParent(true);
      owner.busy(run);
      return !run.hasLeft;
    } catch (error) {
      const isExpected = shard.signal.aborted || (KvorumError.is(error) && isTransient(error));
      if (!isExpected) context.report(error, { part: `flow ${run.flow.name}, outcome for its parent`, key: run.id });
      if (KvorumError.is(error, 'ERR_QUOTA') && contextOf(context, parent.id) === context)
        await owner.withRoom(deliver);
    }
    run.triedParent(false);
    if (stopping.aborted) run.leave();
    else if (!run.hasLeft) owner.idle(run);
    await pause(context.environment, backoff.next(), stopping);
  }
  return false;
}
