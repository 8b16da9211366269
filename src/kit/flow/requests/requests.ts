/** Starts runs and sends messages, from any process. The owner of the shard does the rest. */
import { createHash } from 'node:crypto';

import { randomId } from '../../../base/random-id.ts';
import { exists, get, missing, type Entry } from '../../../client/index.ts';
import { KvorumError } from '../../../errors.ts';
import { currentContext, traceOf } from '../../calls/call-context.ts';
import { currentStep } from '../../calls/attempt-calls.ts';
import { txnWithRoom } from '../../calls/room-wait.ts';
import { getMarks, notMoved, throwIfMoved } from '../../cells/moved-mark.ts';
import { checkPart } from '../../keys.ts';
import type { FlowItem, FlowItemWrite } from '../../tx/types.ts';
import type { RequestContext } from '../../types.ts';
import { QUEUED_MESSAGE } from '../stored/loop-messages.ts';
import { asJson, RUN_FORMAT, startFields } from '../stored/records.ts';
import type { CallingRun, FinishedRun, RunRecord, StoredMessage } from '../stored/records.ts';
import { MESSAGE_CAUSE, messageKey, putText, storeEarly } from './early-messages.ts';
import { newRunId } from '../stored/run-id.ts';
import { checkSameInput, type StoredStart } from './same-input.ts';

export interface RunStart {
  readonly flow: string;
  readonly id: string;
  readonly input: unknown;
  /** The caller waits for the result. */
  readonly isAwaited?: boolean | undefined;
  /** See `RunRecord`. */
  readonly caller?: CallingRun | undefined;
  /** W3C trace context. Default: that of the caller. */
  readonly trace?: string | undefined;
  readonly traceState?: string | undefined;
  /**
   * See `RunRecord`. Default: true in a handler, and in a step of a run that may have been
   * restored.
   */
  readonly mayRepeat?: boolean | undefined;
  readonly firstSentAt?: number | undefined;
  readonly acceptedAt?: number | undefined;
  readonly startVersion?: number | undefined;
  /** Ends the wait for the commit. */
  readonly signal?: AbortSignal | undefined;
}

export interface FoundRun {
  /** The call has started the run. */
  readonly isNew: boolean;
  /** Null if the run has not finished. */
  readonly result: FinishedRun | null;
  /** Record of the run that the call has found, open or finished. Null for a new run. */
  readonly record: StoredStart | null;
  /** Revision at which the run was started or found. */
  readonly revision: number;
}

export interface RunMessage {
  readonly flow: string;
  readonly id: string;
  readonly message: string;
  readonly data: unknown;
}

/** Cause of the timer that the decision of an operator sets. */
export const DECISION_CAUSE = 'decision';

/** Due time of a timer that wakes the owner at once, whatever the clocks say. */
export const NOW = 0;

/** `acceptedAt` of a caller that lacks the cluster's time. The run then dates itself. */
const NOT_KNOWN = Number.MAX_SAFE_INTEGER;

/** Starts a run if its id does not exist. */
export function startWrite(
  { keys, environment, instance, clusterTime }: RequestContext,
  start: RunStart,
  given?: string,
): FlowItemWrite {
  const { flow, id, input, isAwaited = false, caller, firstSentAt, startVersion } = start;
  const { mayRepeat = currentContext().idempotencyKey !== undefined && currentStep()?.mayBeRestored !== false } = start;
  const key = keys.run(checkPart('flow', flow), checkPart('id', id));
  const run = given ?? newRunId(environment, key);
  const at = Math.floor(environment.wallNow());
  const { acceptedAt = clusterTime === undefined ? at : Math.floor(clusterTime() ?? NOT_KNOWN) } = start;
  const record: RunRecord = {
    run,
    format: RUN_FORMAT,
    input: asJson('input', input),
    at,
    ...(acceptedAt !== at && { acceptedAt }),
    ...(isAwaited && { awaited: instance?.name ?? '' }),
    ...(caller !== undefined && { caller }),
    ...traceOf(start.trace === undefined ? currentContext() : start),
    ...(mayRepeat && { mayRepeat }),
    ...(firstSentAt !== undefined && { firstSentAt }),
    ...startFields(startVersion),
  };
  return {
    if: [missing(key), missing(keys.finished(flow, id))],
    then: [putText(key, JSON.stringify(record)), putText(keys.timer(NOW, flow, id, ''), '')],
  };
}

/** Adds a message to a run that exists. */
export function messageWrite(
  context: RequestContext,
  { flow, id, message, data }: RunMessage,
  messageId: string,
): FlowItemWrite {
  const { keys } = context;
  const run = keys.run(checkPart('flow', flow), checkPart('id', id));
  const stored: StoredMessage = { message: checkPart('message', message), data: asJson('data', data) };
  return {
    if: [exists(run)],
    then: [
      putText(messageKey(context, { flow, id }, messageId), JSON.stringify(stored)),
      putText(keys.timer(NOW, flow, id, `${MESSAGE_CAUSE}${messageId}`), ''),
    ],
  };
}

/**
 * Starts a run, unless the id exists: one commit. `given`: id that is unique for the start, and the
 * same if the start is repeated. Rejects with ERR_IDEMPOTENCY_MISMATCH for another input.
 */
export async function startRun(context: RequestContext, start: RunStart, given?: string): Promise<FoundRun> {
  const run = await ensureRun(context, start, given);
  checkSameInput(start, run.record);
  return run;
}

/** Like `startRun`, for the kit's own starts, which need a run of the id with any input. */
export async function ensureRun(context: RequestContext, start: RunStart, given?: string): Promise<FoundRun> {
  const write = startWrite(context, start, given);
  const { keys } = context;
  const finished = keys.finished(start.flow, start.id);
  const reads = [get(finished), get(keys.run(start.flow, start.id)), ...getMarks(keys)];
  const { succeeded, responses, revision } = await txnWithRoom(context)(
    { if: [...write.if, ...notMoved(keys)], then: write.then, else: reads },
    { signal: start.signal },
  );
  if (succeeded) return { isNew: true, result: null, record: null, revision };
  throwIfMoved(responses.slice(2));
  return foundRun(responses[0]!.entry, responses[1]!.entry, revision)!;
}

/** Resolves with null if there is no such run. */
export async function findRun(
  { client, keys }: RequestContext,
  { flow, id }: Pick<RunStart, 'flow' | 'id'>,
): Promise<FoundRun | null> {
  const key = keys.run(checkPart('flow', flow), checkPart('id', id));
  const open = await client.list({ start: key, end: `${key}\0` });
  // After the run itself: it may finish meanwhile.
  const finished = open.entries.length > 0 ? null : await client.get(keys.finished(flow, id));
  return foundRun(finished, open.entries[0] ?? null, open.revision);
}

function foundRun(finished: Entry | null, open: Entry | null, revision: number): FoundRun | null {
  const entry = finished ?? open;
  if (entry === null) return null;
  const record = JSON.parse(entry.value) as StoredStart;
  return { isNew: false, result: finished === null ? null : (record as FinishedRun), record, revision };
}

/** Returns the id of the messages with a name and an idempotency key. Undefined without a key. */
export function idOfMessage(message: string, once: string | undefined): string | undefined {
  if (once === undefined) return undefined;
  return createHash('sha256')
    .update(JSON.stringify([message, once]))
    .digest('base64url')
    .slice(0, 22);
}

/**
 * Sends a message to a run: one commit. A message for a run that has not started is kept for a day.
 * Rejects with ERR_RUN_FINISHED. `messageId` is unique for the message, and the same if the call is
 * repeated.
 */
export async function sendMessage(
  context: RequestContext,
  message: RunMessage,
  messageId: string = randomId(context.environment),
): Promise<void> {
  const { keys } = context;
  const { flow, id } = message;
  const write = messageWrite(context, message, messageId);
  // The caller may change its data from now on.
  const [{ value }] = write.then;
  if (message.message === QUEUED_MESSAGE) {
    // A run that exists or has ended needs no marker, and a repeated `add` is no error.
    await storeEarly(context, { flow, id }, messageId, JSON.parse(value) as StoredMessage);
    return;
  }
  const key = messageKey(context, message, messageId);
  for (;;) {
    // A repetition leaves the first message as it is. If the run has taken that, it drops this one.
    const { succeeded, responses } = await txnWithRoom(context)({
      if: [...write.if, missing(key), ...notMoved(keys)],
      then: write.then,
      else: [get(keys.finished(flow, id)), get(key), ...getMarks(keys)],
    });
    if (succeeded) return;
    throwIfMoved(responses.slice(2));
    if (responses[0].entry !== null) break;
    if (responses[1].entry !== null) return;
    // Fails only if one of the three keys has come meanwhile, or the run.
    if (await storeEarly(context, { flow, id }, messageId, JSON.parse(value) as StoredMessage)) return;
  }
  throw new KvorumError('ERR_RUN_FINISHED', `the run ${id} of ${flow} has finished, and takes no more messages`);
}

/** Returns the usual effect of an item, for a commit that it shares with others. */
export function flowItemWrite(
  context: RequestContext,
  item: FlowItem,
  itemId: string,
  firstSentAt?: number,
): FlowItemWrite {
  return item.type === 'start'
    ? startWrite(context, startOf(item, firstSentAt), itemId)
    : messageWrite(context, item, itemId);
}

function startOf(item: RunStart, firstSentAt: number | undefined): RunStart {
  return { ...item, mayRepeat: firstSentAt !== undefined, firstSentAt };
}

/**
 * Performs an item of the outbox. `itemId` is unique for the item and the same in a repetition,
 * which has no further effect. It is the position of the item, a time in microseconds, in base 36.
 * Rejects with ERR_IDEMPOTENCY_MISMATCH if the run has another input, and with ERR_RUN_FINISHED if
 * it has ended before the item was sent.
 *
 * After a restore, the cluster has runs as open that have ended since the backup. `hasEndedBefore`
 * asks the database whether a run of another start has ended before a time.
 */
export async function performFlowItem(
  context: RequestContext,
  item: FlowItem,
  itemId: string,
  firstSentAt?: number,
  hasEndedBefore?: (at: number) => Promise<boolean>,
): Promise<void> {
  if (item.type !== 'start') return await sendMessage(context, item, itemId);
  const { isNew, result } = await startRun(context, startOf(item, firstSentAt), itemId);
  if (isNew || result?.run === itemId) return;
  const committedAt = Math.floor(Number.parseInt(itemId, 36) / 1000);
  if (result === null && (await hasEndedBefore?.(committedAt)) !== true) return;
  // A repetition may find the run that was open at that time. Only then does a clock decide.
  if (result !== null && firstSentAt !== undefined && result.at >= committedAt) return;
  const message =
    `the run ${item.id} of ${item.flow} has finished before, so this start has no effect: ` +
    'give each run an id of its own';
  throw new KvorumError('ERR_RUN_FINISHED', message);
}
