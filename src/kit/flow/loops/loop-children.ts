/**
 * A loop starts an id only if the service knows no earlier run of it. The loop itself cannot tell:
 * it is deleted when its key has no work.
 */
import type { ChildStart } from '../children/child-requests.ts';
import { contextOf, ensureChild } from '../children/child-requests.ts';
import { recoveredShards } from '../copies/marks.ts';
import { refusalOf, selectRows } from '../record/runs-table.ts';
import type { RunOwner } from '../run/run-types.ts';
import { shardOf } from '../../keys.ts';
import { isSameRun, RESTARTED } from './loop-messages.ts';

/** Number of the newest rows of an id in which the loop looks for itself. */
const MAX_ROWS = 50;

/** Like `ensureChild`. `isCheck`: a restore may have lost the child. */
export async function ensureChildOfLoop(owner: RunOwner, child: ChildStart, isCheck: boolean): Promise<boolean> {
  const { context, history, keptIds, shard } = owner;
  const hasRun =
    child.input === RESTARTED || (await keptIds.read(child.parent)).includes(child.id) || (await hasRow(owner, child));
  if (hasRun === null) return false;
  // The next run must not begin beside a restarted run that its owner has not put back yet.
  const mayBeLost = hasRun && isCheck && history !== null;
  if (mayBeLost && !(await recoveredShards(contextOf(context, child.id))).has(shardOf(child.id))) return false;
  return await ensureChild(context, shard, { ...child, hasRun });
}

/**
 * Whether kit_runs has an earlier run of the child. A tombstone names no parent, so it does not
 * count. Null while the database does not answer.
 */
async function hasRow({ context, history, stopping }: RunOwner, child: ChildStart): Promise<boolean | null> {
  if (history === null) return false;
  try {
    const rows = await history.read((sql) => selectRows(sql, context.service, child, MAX_ROWS), stopping);
    return rows.some(({ description }) => isSameRun(description.parent, child.parent));
  } catch (error) {
    // Other parts of the service report a missing table and an outage.
    if (refusalOf(error) === 'table') return false;
    if (stopping.aborted || context.database!.isUnavailable(error)) return null;
    throw error;
  }
}
