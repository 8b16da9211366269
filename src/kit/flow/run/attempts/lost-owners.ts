/**
 * A step can end its process or block its event loop, for example with too much memory or work. The
 * next owner of the run repeats it, and may be lost, too. So an owner that repeats a step or an
 * undo counts itself before, and removes the count when an attempt has ended. If three owners in a
 * row were lost meanwhile, the next one pauses, and other runs continue.
 *
 * The pause is random: the same losses may have interrupted many innocent runs, and some of them
 * then end before the next loss.
 */
import { exists } from '../../../../client/index.ts';
import { ownedShard } from '../../../cells/cell-shard.ts';
import { floorOf } from '../../../read-floor.ts';
import { lossesText, MAX_LOSSES } from '../../record/describe-run.ts';
import type { AttemptControl } from '../../repair/attempt-control.ts';
import type { Journal } from '../../stored/journal.ts';
import type { RunOwner } from '../run-types.ts';

/** Mean of the first pause. Each further one is four times as long, up to the limit. */
const FIRST_PAUSE_MS = 10_000;
const MAX_PAUSE_MS = 200_000;
const COUNT_TIMEOUT = '5s';

interface RepeatedRun {
  readonly flow: { readonly name: string };
  readonly journal: Journal;
  report(error: unknown): void;
}

/**
 * Resolves with true when the run may repeat its step or undo, and with false if the owner has to
 * stop before.
 */
export async function pauseAfterLosses(owner: RunOwner, run: RepeatedRun, control: AttemptControl): Promise<boolean> {
  if (run.journal.losses >= MAX_LOSSES && !(await pauseRun(owner, run, control))) return false;
  // Not before the pause: processes that end meanwhile do not end because of this run.
  await countOwner(owner, run.journal);
  return true;
}

async function pauseRun(
  { context, failingSteps, stopping }: RunOwner,
  run: RepeatedRun,
  control: AttemptControl,
): Promise<boolean> {
  const { environment } = context;
  const { losses } = run.journal;
  const meanMs = Math.min(MAX_PAUSE_MS, FIRST_PAUSE_MS * 4 ** (losses - MAX_LOSSES));
  const pauseMs = meanMs * (0.5 + environment.random());
  const error = new Error(`${lossesText(losses)}: the run continues in ${Math.round(pauseMs / 1000)} s`);
  run.report(error);
  const observed = failingSteps.observe(run.flow.name, () => undefined);
  observed.failed({ error, attempts: losses, isAttempt: true, isLast: false });
  await control.pause(pauseMs, stopping);
  observed.end();
  return !stopping.aborted;
}

/** Never rejects: without the count, the next pause is only shorter. */
async function countOwner({ context, shard, stopping }: RunOwner, journal: Journal): Promise<void> {
  // The run may have ended when a late request arrives.
  const guards = [ownedShard(shard), exists(journal.key)];
  const then = [journal.countOwner()];
  const commit = context.client.txn({ if: guards, then }, { timeout: COUNT_TIMEOUT, signal: stopping });
  await floorOf(shard)
    .track(commit)
    .catch(() => undefined);
}
