/**
 * Messages that come before their run. They have no lease, because a recovery of the cluster ends
 * all leases. A timer removes a message whose run never starts. A late timer does not: after an
 * outage or a restore, the start may still come.
 */
import { del, missing, put, text } from '../../../../client/index.ts';
import type { Operation, PutOperation, Shard } from '../../../../client/index.ts';
import { KvorumError } from '../../../../errors.ts';
import { ownedShard } from '../../../cells/cell-shard.ts';
import { notMoved } from '../../../cells/moved-mark.ts';
import type { KitContext, RequestContext } from '../../../types.ts';
import type { StoredMessage } from '../../records.ts';

interface RunId {
  readonly flow: string;
  readonly id: string;
}

/** Time for which a message waits for its run. */
const EXPIRY_MS = 24 * 3_600_000;
/** Delay after which a timer is late. Its message then waits as long again. */
const LATE_MS = 600_000;
/** Begins the cause of the timer. The id of the message follows. */
const EXPIRY_CAUSE = 'e-';

/** Stores a message. Resolves with false if its run, the message or a moved mark exists by now. */
export async function storeEarly(
  context: RequestContext,
  run: RunId,
  messageId: string,
  message: StoredMessage,
): Promise<boolean> {
  const { client, keys } = context;
  const expires = nextExpiry(context);
  const { succeeded } = await client.txn({
    if: [
      missing(keys.run(run.flow, run.id)),
      missing(keys.finished(run.flow, run.id)),
      missing(messageKey(context, run, messageId)),
      ...notMoved(keys),
    ],
    then: [
      putText(messageKey(context, run, messageId), JSON.stringify({ ...message, expires } satisfies StoredMessage)),
      putText(expiryTimer(context, run, messageId, expires), ''),
    ],
  });
  return succeeded;
}

export function expiryTimer({ keys }: RequestContext, { flow, id }: RunId, messageId: string, due: number): string {
  return keys.timer(due, flow, id, EXPIRY_CAUSE + messageId);
}

/**
 * Deletes due timers of a run that does not exist, and the messages that have waited long enough.
 * Resolves with false if the run exists now.
 */
export async function removeTimers(
  context: KitContext,
  shard: Shard,
  run: RunId,
  timers: readonly string[],
): Promise<boolean> {
  const { client, keys, environment } = context;
  const then: Operation[] = timers.map((key) => del(key));
  const dropped: string[] = [];
  for (const timer of timers) {
    const [due = '', , , cause = ''] = timer.slice(keys.timers(shard.number).length).split('/').map(decodeURIComponent);
    if (!cause.startsWith(EXPIRY_CAUSE)) continue;
    const messageId = cause.slice(EXPIRY_CAUSE.length);
    const entry = await client.get(messageKey(context, run, messageId));
    if (entry === null) continue;
    const isLate = environment.wallNow() - Number(due) > LATE_MS;
    if (isLate) {
      then.push(putText(expiryTimer(context, run, messageId, nextExpiry(context)), ''));
    } else {
      then.push(del(entry.key));
      dropped.push((JSON.parse(entry.value) as StoredMessage).message);
    }
  }
  // A new run of the same id may have begun meanwhile, and needs its timers and messages.
  const { succeeded } = await client.txn({ if: [ownedShard(shard), missing(keys.run(run.flow, run.id))], then });
  for (const message of succeeded ? dropped : []) {
    const error = new KvorumError('ERR_NOT_FOUND', `the message ${message} was dropped: no run has started for a day`);
    context.report(error, { part: `flow ${run.flow}`, key: run.id });
  }
  return succeeded;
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
