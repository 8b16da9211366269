/**
 * Deletes the rows of kit_runs that are older than `keepRuns`, and the copies that their runs have
 * left. A restore may repeat a run for as long as kit_done has its transactions. So a younger row
 * leaves a tombstone there: how and when the run has ended, without its data.
 */
import type { Database } from '../../database/types.ts';
import { DONE_RETENTION_MS, inBatches } from '../../tx/cleaner.ts';
import type { KitContext } from '../../types.ts';
import { dropEnded, selectCopies } from '../copies/copies-table.ts';
import { isCopyOfRound } from '../stored/version-stamp.ts';
import { deleteOldTags, deleteRuns, refusalOf, selectOldRows, type EndedRow } from './runs-table.ts';

export async function deleteOldRuns(
  { environment, service }: Pick<KitContext, 'environment' | 'service'>,
  database: Database,
  keepMs: number,
  signal: AbortSignal,
): Promise<void> {
  const now = Math.floor(environment.wallNow());
  const mayRepeat = ({ description }: EndedRow): boolean => description.endedAt! >= now - DONE_RETENTION_MS;
  /** Flow and id of a parent → names of its copies. */
  const copiesOfParents = new Map<string, readonly string[]>();
  /** If the result of a child is gone, after a restore or a day, its parent needs the row. */
  const hasOpenParent = async ({ description, record }: EndedRow): Promise<boolean> => {
    // Older versions store no round.
    const parent = record?.caller ?? description.parent;
    if (parent === undefined) return false;
    const key = JSON.stringify([parent.flow, parent.id]);
    if (!copiesOfParents.has(key)) {
      const copies = await selectCopies(database, service, parent).catch(withoutTable);
      copiesOfParents.set(
        key,
        copies.map(({ copy }) => copy),
      );
    }
    const round = record?.caller?.run;
    return copiesOfParents.get(key)!.some((copy) => round === undefined || isCopyOfRound(copy, round));
  };
  let kept = 0;
  await inBatches(environment, signal, async (limit) => {
    const rows = await selectOldRows(database, service, now - keepMs, limit, kept);
    const old: EndedRow[] = [];
    for (const row of rows) if (!mayRepeat(row) || !(await hasOpenParent(row))) old.push(row);
    kept += rows.length - old.length;
    // First, since nothing finds these copies without their rows.
    const ends = old.map(({ description: { flow, id, endedAt }, record }) => ({
      flow,
      id,
      number: Math.max(endedAt!, record?.stamp ?? 0),
    }));
    await dropEnded(database, service, ends).catch(withoutTable);
    await deleteRuns(database, service, old, old.filter(mayRepeat));
    return rows.length;
  });
  await inBatches(environment, signal, (limit) => deleteOldTags(database, service, now - keepMs, limit)).catch(
    withoutTable,
  );
}

/** The owners of runs report a missing kit_journals. Only tags need kit_run_tags. */
function withoutTable(error: unknown): readonly never[] {
  if (refusalOf(error) !== 'table') throw error;
  return [];
}
