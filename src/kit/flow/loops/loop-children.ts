/**
 * A loop starts an id only if the service knows no earlier run of it. The loop itself cannot tell:
 * it is deleted when its key has no work.
 */
import { del, type Operation } from '../../../client/index.ts';
import type { KitContext } from '../../types.ts';
import { contextOf, ensureChild, type ChildStart } from '../children/child-requests.ts';
import { recoveredShards } from '../copies/marks.ts';
import { refusalOf, selectRows } from '../record/runs-table.ts';
import type { RunName } from '../stored/records.ts';
import type { Journal } from '../stored/journal.ts';
import type { RunOwner } from '../run/run-types.ts';
import { earlyPuts, expiryTimer } from '../requests/early-messages.ts';
import { shardOf } from '../../keys.ts';
import { isSameRun, NO_CALL, QUEUED_MESSAGE, RESTARTED } from '../stored/loop-messages.ts';
import { markerOf, readMarkers, type QueueMarker, type StoredMarker } from '../stored/queue-markers.ts';

/** Number of the newest rows of an id in which the loop looks for itself. */
const MAX_ROWS = 50;

/** Like `ensureChild`. `isCheck`: a restore may have lost the child. */
export async function ensureChildOfLoop(owner: RunOwner, child: ChildStart, isCheck: boolean): Promise<boolean> {
  const { context, history, keptIds, shard } = owner;
  const cell = contextOf(context, child.id);
  const markers = await readMarkers(cell, child, shard.signal);
  const hasRun =
    child.input === RESTARTED ||
    markers.some(({ isCancelled }) => isCancelled) ||
    (await keptIds.read(child.parent)).includes(child.id) ||
    (await hasRow(owner, child));
  if (hasRun === null) return false;
  // The next run must not begin beside a restarted run that its owner has not put back yet.
  const mayBeLost = hasRun && isCheck && history !== null;
  if (mayBeLost && !(await recoveredShards(cell)).has(shardOf(child.id))) return false;
  if (!(await ensureChild(context, shard, { ...child, hasRun }))) return false;
  // Not before the loop has the outcome: after a crash, the next owner would start a cancelled run.
  // A run that has started deletes its markers itself.
  const passed = hasRun ? markers.filter(({ loop }) => isSameRun(loop, child.parent)) : [];
  for (const marker of passed)
    await cell.client.txn({ then: deletionOf(cell, child, marker) }, { signal: shard.signal });
  return true;
}

/**
 * Returns the writes with which a run that ends before its turn keeps its loop from starting it.
 * Its result is not enough, because that may expire before the queue reaches the run.
 */
export function cancelMarker(context: KitContext, run: RunName, journal: Journal): readonly Operation[] {
  const { parent } = journal.record;
  if (parent?.call !== NO_CALL || !journal.messages.some((message) => markerOf(message) !== null)) return [];
  const data: QueueMarker = { loop: { flow: parent.flow, id: parent.id }, isCancelled: true };
  // The same commit deletes the earlier markers, so this marker needs a key of its own.
  return earlyPuts(context, run, `cancelled-${journal.createRevision}`, { message: QUEUED_MESSAGE, data });
}

function deletionOf(cell: KitContext, run: RunName, { key, expires }: StoredMarker): readonly Operation[] {
  const messageId = decodeURIComponent(key.slice(key.lastIndexOf('/') + 1));
  return expires === undefined ? [del(key)] : [del(key), del(expiryTimer(cell, run, messageId, expires))];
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
