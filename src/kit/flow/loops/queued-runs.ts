/**
 * Looks up and cancels the runs that wait in `oneAtATime`. See queue-markers.ts.
 *
 * A cancel starts the run ahead of its turn, together with the request that cancels it. That commit
 * and the start by the loop both need the id to be free, so only one of them succeeds. From then
 * on, the run is like a restarted run that is cancelled while it waits: it ends without a step,
 * gets its result and its row, and can be restarted. The loop finds that result and passes on.
 */
import { REAL_ENVIRONMENT } from '../../../base/environment.ts';
import { missing, type Client } from '../../../client/index.ts';
import { endOf, joined, ServiceKeys } from '../../keys.ts';
import { BATCH_ROWS } from '../../tx/outbox.ts';
import type { KitContext } from '../../types.ts';
import { contextOf } from '../children/child-requests.ts';
import { describeOpenRun } from '../record/describe-run.ts';
import { readRun, type ServiceRun } from '../record/read-run.ts';
import type { RunDescription } from '../stored/run-description.ts';
import { RUN_FORMAT, startFields, type RunRecord } from '../stored/records.ts';
import { awaitAnswer, newRequest, putJson, refusalError, repairIfExists, repairRun } from '../repair/repair-calls.ts';
import type { RepairResult, RepairSettings } from '../repair/repair-calls.ts';
import type { Repair } from '../stored/repair-request.ts';
import { conflict } from '../repair/repair-rules.ts';
import { idOfMessage, NOW } from '../requests/requests.ts';
import { childRunId } from '../stored/run-id.ts';
import { putText } from '../requests/early-messages.ts';
import { NEXT_MESSAGE, NO_CALL, type NextRun } from '../stored/loop-messages.ts';
import {
  mayStart,
  nextRunOf,
  readMarkers,
  readQueued,
  type ServiceCell,
  type StoredMarker,
} from '../stored/queue-markers.ts';

/** Number of messages that a search for an input reads at a time. Each may be large. */
const SEARCH_PAGE = 16;

/** Returns the client of the cell that has the run of this id. */
export type ClientOf = (id: string) => Client | Promise<Client>;

export function clientsOf(context: KitContext): ClientOf {
  return (id) => contextOf(context, id).client;
}

/** Describes a run that `readRun` has not found. Resolves with null if it is in no queue either. */
export async function readQueuedRun(clientOf: ClientOf, run: ServiceRun): Promise<RunDescription | null> {
  const record = await queuedRecord(clientOf, run, false);
  // The run may have had its turn meanwhile.
  if (record === null) return await readRun(await clientOf(run.id), run);
  return { ...describeOpenRun(run, { record, entries: [], losses: 0 }), state: 'waiting' };
}

/** Like `repairRun`, and also finds a run that waits in a queue. */
export async function repairAcceptedRun(
  clientOf: ClientOf,
  run: ServiceRun,
  repair: Repair,
  settings: RepairSettings,
): Promise<RepairResult> {
  const client = await clientOf(run.id);
  const repaired = await repairIfExists(client, run, repair, settings);
  if (repaired !== null) return repaired;
  const record = await queuedRecord(clientOf, run, true);
  if (record !== null && repair.action !== 'cancel')
    throw refusalError(run, repair.action, conflict(`it waits for its turn in ${record.parent!.flow}`));
  const result = record === null ? null : await cancelQueued(client, run, record, repair, settings);
  // The run may have had its turn meanwhile.
  return result ?? (await repairRun(client, run, repair, settings));
}

/** Resolves with null if the run has started before the commit. */
async function cancelQueued(
  client: Client,
  run: ServiceRun,
  record: RunRecord,
  cancel: Repair,
  settings: RepairSettings,
): Promise<RepairResult | null> {
  const { service, flow, id } = run;
  const { environment = REAL_ENVIRONMENT } = settings;
  const keys = new ServiceKeys(service);
  const { key, fields } = newRequest(run, cancel, settings);
  const { succeeded } = await client.txn({
    if: [missing(keys.run(flow, id)), missing(keys.finished(flow, id))],
    then: [
      putJson(key, { ...fields, run: record.run }),
      putJson(keys.run(flow, id), { ...record, at: Math.floor(environment.wallNow?.() ?? Date.now()) }),
      putText(keys.timer(NOW, flow, id, ''), ''),
    ],
  });
  return succeeded ? { isApplied: await awaitAnswer(client, run, cancel.action, key, settings) } : null;
}

/** Returns the record that a queued run gets if it starts ahead of its turn. */
async function queuedRecord(clientOf: ClientOf, run: ServiceRun, isStored: boolean): Promise<RunRecord | null> {
  const keys = new ServiceKeys(run.service);
  const markers = await readMarkers({ client: await clientOf(run.id), keys }, run);
  if (markers.some(({ isCancelled }) => isCancelled)) return null;
  for (const marker of markers) {
    const { loop } = marker;
    const cell = { client: await clientOf(loop.id), keys };
    if (!(await mayStart(cell, loop, run.id))) continue;
    // Only the whole queue tells which of two inputs has come first.
    let queued: Pick<NextRun, 'input'> | null = { input: marker.input };
    if (!markers.every((other) => hasSameInput(marker, other))) queued = await readQueued(cell, loop, run.id);
    // A cancel stores the input, so it relies on the message to the loop, and not on the marker.
    else if (isStored || marker.hasLargeInput === true) queued = await findMessage(cell, marker, run.id);
    if (queued === null) continue;
    return {
      // If the id is a repetition, these two fields make the run end as kit_runs has recorded it.
      run: childRunId(joined(loop.flow, loop.id), run.id),
      mayRepeat: true,
      format: RUN_FORMAT,
      ...startFields(),
      input: queued.input,
      parent: { ...loop, run: NO_CALL, call: NO_CALL },
      formerParent: loop,
    };
  }
  return null;
}

function hasSameInput(one: StoredMarker, other: StoredMarker): boolean {
  if (one === other) return true;
  return (
    (one.hasLargeInput ?? other.hasLargeInput) !== true && JSON.stringify(one.input) === JSON.stringify(other.input)
  );
}

/**
 * Finds the message to the loop that belongs to a marker. The ids of the messages only say where to
 * look first, so a wrong guess costs a read of the whole queue.
 */
async function findMessage(cell: ServiceCell, { loop, key }: StoredMarker, id: string): Promise<NextRun | null> {
  const { client, keys } = cell;
  const prefix = `${keys.run(loop.flow, loop.id)}m/`;
  // If a service has added the run, the id of the message follows from that of the run.
  const sent = await client.get(prefix + idOfMessage(NEXT_MESSAGE, id)!);
  const found = sent === null ? null : nextRunOf(sent.value, id);
  if (found !== null) return found.next;
  const start = prefix + leastMessageId(key.slice(key.lastIndexOf('/') + 1));
  for await (const { value } of client.entries({ start, end: endOf(prefix), limit: SEARCH_PAGE })) {
    const near = nextRunOf(value, id);
    if (near !== null) return near.next;
  }
  return await readQueued(cell, loop, id);
}

/**
 * Returns a close lower bound for the id of the message that a transaction has sent just after a
 * marker. A transaction of keys numbers its messages in order. The ids of the outbox are positions
 * in base 36, and the relay reorders the rows of a batch.
 */
function leastMessageId(markerId: string): string {
  const position = Number.parseInt(markerId, 36);
  return Number.isSafeInteger(position) ? (position - BATCH_ROWS).toString(36) : markerId;
}
