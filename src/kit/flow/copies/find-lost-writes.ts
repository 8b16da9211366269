/**
 * Finds the transactions of steps that a restore has taken back, and marks them in the journals of
 * their runs. lost-writes.ts then holds these runs.
 *
 * The entry of a step records the last `service.transact` of the step. A snapshot is a prefix of
 * the history, so if it has that transaction, it has all earlier ones. For the same reason, the
 * next round of a run and its row in kit_runs need only the last write of the whole run.
 *
 * Invariant: the database learns of a write only after the cluster has it in the journal, under a
 * new version stamp. So if the database has a write that the journal lacks, the cluster was
 * restored. The snapshot may still have been taken between the transaction and the commit of the
 * journal. The record of `once` shows that. Without `once`, the write counts as lost.
 */
import { put, type Operation } from '../../../client/index.ts';
import type { KitContext } from '../../types.ts';
import type { WrittenRow } from '../record/runs-table.ts';
import { RUN_FORMAT, type RunRecord, type RunWrite } from '../stored/records.ts';
import { Journal } from '../stored/journal.ts';

/** Whether the cluster may lack a write of the database. `present`: the journal in the cluster. */
export async function isWriteLost(
  { client, keys }: KitContext,
  present: Journal | null,
  { revision, once, isLost: isMarked }: RunWrite,
): Promise<boolean> {
  const known = present?.writes.filter((write) => write.revision === revision) ?? [];
  // The snapshot may have been taken after an earlier restore.
  if (known.length > 0) return known.some(({ isLost }) => isLost);
  // The record may be that of a retry which has had another outcome.
  if (isMarked === true) return true;
  // An older record belongs to an earlier use of the key.
  return once === undefined || ((await client.get(keys.onceRecords + once))?.modRevision ?? 0) < revision;
}

/** Corrects the marks of a copy that is about to replace the journal `present`. */
export async function markCopy(context: KitContext, copy: Journal, present: Journal | null): Promise<void> {
  for (const write of copy.writes) {
    const isLost = await isWriteLost(context, present, write);
    // A restore may also have taken back what a retry has done.
    const { isLost: wasLost = false, isRepeated: _, problem, ...rest } = write;
    const isRetryKept = present?.writes.some((each) => each.revision === write.revision && each.problem === problem);
    if (isLost !== wasLost || (problem !== undefined && isRetryKept !== true))
      copy.setWrite({ ...rest, ...(isLost && { isLost }) });
  }
}

/**
 * Returns the operation that marks the write of a run which has ended since the snapshot, or null
 * if the write is not lost. If the cluster has no run of that id, the operation brings the run
 * back. That run finds its recorded end, so it executes nothing.
 */
export async function markEnded(context: KitContext, row: WrittenRow): Promise<Operation | null> {
  const key = context.keys.run(row.flow, row.id);
  const { journal } = await Journal.read(context.client, key);
  if (!(await isWriteLost(context, journal, row.lastWrite))) return null;
  const { run, origin, parent, startedAt: at } = row;
  const record: RunRecord = journal?.record ?? {
    run,
    ...(origin !== run && { origin }),
    ...(parent !== undefined && { parent }),
    format: RUN_FORMAT,
    mayRepeat: true,
    at,
  };
  return put(key, JSON.stringify({ ...record, lastWrite: { ...row.lastWrite, isLost: true } } satisfies RunRecord));
}
