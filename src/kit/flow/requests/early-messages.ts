/**
 * Messages that come before their run. They have no lease, because a recovery of the cluster ends
 * all leases. A timer removes a message whose run never starts. A late timer does not: after an
 * outage or a restore, the start may still come.
 */
import { del, missing, put, text, type Operation, type PutOperation, type Shard } from '../../../client/index.ts';
import { KvorumError } from '../../../errors.ts';
import { ownedShard } from '../../cells/cell-shard.ts';
import { txnWithRoom } from '../../calls/room-wait.ts';
import { notMoved } from '../../cells/moved-mark.ts';
import { floorOf } from '../../read-floor.ts';
import type { KitContext, RequestContext } from '../../types.ts';
import { isLoopMessage } from '../stored/loop-messages.ts';
import { markerOf, mayStart } from '../stored/queue-markers.ts';
import type { StoredMessage } from '../stored/records.ts';

interface RunId {
  readonly flow: string;
  readonly id: string;
}

/** Time for which a message waits for its run. */
const EXPIRY_MS = 24 * 3_600_000;
/** Delay after which a timer is late. Its message then waits as long again. */
const LATE_MS = 600_000;
/** Begins the cause of the timer. The id of the message follows. */
export const EXPIRY_CAUSE = 'e-';

/** Begins the cause of the timer with which a message wakes its run. Its id follows. */
export const MESSAGE_CAUSE = 'm-';

/** Returns null unless a message has set the timer to wake its run. */
export function messageIdOf(timer: string): string | null {
  const cause = decodeURIComponent(timer.slice(timer.lastIndexOf('/') + 1));
  return cause.startsWith(MESSAGE_CAUSE) ? cause.slice(MESSAGE_CAUSE.length) : null;
}

/** Stores a message. Resolves with false if its run, the message or a moved mark exists by now. */
export async function storeEarly(
  context: RequestContext,
  run: RunId,
  messageId: string,
  message: StoredMessage,
): Promise<boolean> {
  const { keys } = context;
  const { succeeded } = await txnWithRoom(context)({
    if: [
      missing(keys.run(run.flow, run.id)),
      missing(keys.finished(run.flow, run.id)),
      missing(messageKey(context, run, messageId)),
      ...notMoved(keys),
    ],
    then: earlyPuts(context, run, messageId, message),
  });
  return succeeded;
}

/** Returns the writes of a message whose run does not exist, and of the timer that removes it. */
export function earlyPuts(
  context: RequestContext,
  run: RunId,
  messageId: string,
  message: StoredMessage,
): readonly [PutOperation, PutOperation] {
  const expires = nextExpiry(context);
  return [
    putText(messageKey(context, run, messageId), JSON.stringify({ ...message, expires } satisfies StoredMessage)),
    putText(expiryTimer(context, run, messageId, expires), ''),
  ];
}

export function expiryTimer({ keys }: RequestContext, { flow, id }: RunId, messageId: string, due: number): string {
  return keys.timer(due, flow, id, EXPIRY_CAUSE + messageId);
}

/**
 * Deletes due timers of a run that does not exist. Also deletes and reports the messages that have
 * waited long enough, or have come during the end of the run. Resolves with false if the run exists
 * now.
 */
export async function removeTimers(
  context: KitContext,
  shard: Shard,
  run: RunId,
  timers: readonly string[],
): Promise<boolean> {
  const { client, keys, environment } = context;
  const then: Operation[] = timers.map((key) => del(key));
  const dropped: KvorumError[] = [];
  for (const timer of timers) {
    const [due = '', , , cause = ''] = timer.slice(keys.timers(shard.number).length).split('/').map(decodeURIComponent);
    const isEarly = cause.startsWith(EXPIRY_CAUSE);
    const messageId = isEarly ? cause.slice(EXPIRY_CAUSE.length) : messageIdOf(timer);
    const entry = messageId === null ? null : await client.get(messageKey(context, run, messageId));
    if (messageId === null || entry === null) continue;
    const stored = JSON.parse(entry.value) as StoredMessage;
    const { message } = stored;
    if (isEarly && (await isStillQueued(context, run, stored))) {
      // The marker names its new timer, so that the run deletes the timer when it starts.
      then.push(...earlyPuts(context, run, messageId, stored));
    } else if (isEarly && markerOf(stored) === null && environment.wallNow() - Number(due) > LATE_MS) {
      then.push(putText(expiryTimer(context, run, messageId, nextExpiry(context)), ''));
    } else {
      then.push(del(entry.key));
      if (isLoopMessage(message)) continue;
      dropped.push(
        isEarly
          ? new KvorumError('ERR_NOT_FOUND', `the message ${message} was dropped: no run has started for a day`)
          : new KvorumError('ERR_RUN_FINISHED', `the run has ended without reading its message ${message}`),
      );
    }
  }
  // Before the commit, so that a crash can repeat a report, and cannot lose it.
  for (const error of dropped) context.report(error, { part: `flow ${run.flow}`, key: run.id });
  // A new run of the same id may have begun meanwhile, and needs its timers and messages.
  const commit = client.txn({ if: [ownedShard(shard), missing(keys.run(run.flow, run.id))], then });
  return (await floorOf(shard).track(commit)).succeeded;
}

/** Whether a message is the marker of a run whose queue may take longer than a day. */
async function isStillQueued(context: KitContext, { id }: RunId, message: StoredMessage): Promise<boolean> {
  const loop = markerOf(message)?.loop;
  if (loop === undefined) return false;
  // If the cell of the loop does not answer, the marker waits for another day.
  return await mayStart(context.cell?.contextOf(loop.id) ?? context, loop, id).catch(() => true);
}

export function messageKey({ keys }: RequestContext, { flow, id }: RunId, messageId: string): string {
  return `${keys.run(flow, id)}m/${encodeURIComponent(messageId)}`;
}

/** A client of another codec writes the same, too. */
export function putText(key: string, value: string): PutOperation {
  return put(key, value, { contentType: text.contentType });
}

function nextExpiry({ environment }: RequestContext): number {
  return Math.ceil(environment.wallNow() + EXPIRY_MS);
}
