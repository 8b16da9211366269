/**
 * Commits between a parent and its child. Each concerns only one side, because the two may be in
 * different cells, and each may be repeated without a further effect.
 */
import { createRevision, del, exists, get, missing, modRevision } from '../../../client/index.ts';
import type { Client, Entry, Operation, Shard } from '../../../client/index.ts';
import { joined } from '../../keys.ts';
import type { KitContext } from '../../types.ts';
import { isSameRun, NO_CALL, TURN_MESSAGE } from '../stored/loop-messages.ts';
import type { StoredRun } from '../record/recorded-end.ts';
import { bytesOf, RUN_FORMAT, startFields } from '../stored/records.ts';
import type { FinishedRun, ParentLink, RunRecord } from '../stored/records.ts';
import { putJson } from '../repair/repair-calls.ts';
import { requestsKey } from '../stored/repair-request.ts';
import { flowItemWrite, NOW } from '../requests/requests.ts';
import { childRunId } from '../stored/run-id.ts';
import { putText } from '../requests/early-messages.ts';
import { idInUse } from '../requests/same-input.ts';
import type { StoredError } from '../stored/stored-error.ts';
import { BARRIER_PART, BARRIER_TEXT, CallKeys, CHILD_CAUSE, END_PART, MAX_CHILD_BYTES } from '../stored/child-keys.ts';
import type { ChildSlot } from '../stored/child-keys.ts';
import { commitShared } from './shared-commits.ts';

export interface ChildStart extends ChildSlot {
  readonly flow: string;
  readonly parent: ParentLink;
  readonly trace: Pick<RunRecord, 'trace' | 'traceState'>;
  /** See `RunRecord`. */
  readonly mayRepeat: boolean;
  /** The parent has failed or is cancelled. */
  readonly isCancelled: boolean;
  /** The parent is a loop of `oneAtATime`, which executes each id once. */
  readonly isOfLoop: boolean;
  /** The loop has executed this id before, so it waits only for a run that exists. */
  readonly hasRun?: boolean;
}

/** Longest message of an error that is too large for an outcome, in characters. */
const MAX_MESSAGE = 1000;
/** Number of children that one commit starts: half a batch, with up to four operations each. */
const MAX_STARTS = 24;
const CHECK_CAUSE = 'check';

/** Starts children of one cell in few commits. Resolves with those that need `ensureChild`. */
export async function startChildren(
  cell: KitContext,
  shard: Shard,
  children: readonly ChildStart[],
): Promise<readonly ChildStart[]> {
  const { client, keys } = cell;
  const left: ChildStart[] = [];
  for (let first = 0; first < children.length; first += MAX_STARTS) {
    const batch = children.slice(first, first + MAX_STARTS);
    const guards = batch.flatMap(({ flow, id }) => [missing(keys.run(flow, id)), missing(keys.finished(flow, id))]);
    const then = batch.flatMap((child) => startOperations(cell, child));
    shard.guard();
    if (!(await client.txn({ if: guards, then }, { signal: shard.signal })).succeeded) left.push(...batch);
  }
  return left;
}

/**
 * Reads a child that probably exists, and writes only if it needs a cancel, or has to look for the
 * end that it has recorded before a restore. Resolves with false if it needs `ensureChild`.
 */
export async function checkChild(
  own: KitContext,
  shard: Shard,
  child: ChildStart,
  mayHaveEnded: (child: StoredRun) => Promise<boolean>,
): Promise<boolean> {
  const cell = contextOf(own, child.id);
  const key = cell.keys.run(child.flow, child.id);
  const { entries } = await cell.client.list({ start: key, end: `${key}${END_PART}\0`, signal: shard.signal });
  const [open] = entries;
  if (open?.key !== key || entries.at(-1)!.key === key + END_PART) return false;
  const record = JSON.parse(open.value) as RunRecord;
  if (record.parent?.call !== child.parent.call) return false;
  if (needsCancel(child, record)) await cancelChild(own, shard, child, open);
  else if (await mayHaveEnded({ record, entries: new Map(), createRevision: open.createRevision })) {
    const guard = createRevision(key).is(open.createRevision);
    await commitShared(cell, { if: [guard], then: [wakeUp(own, child)] }, shard.signal);
  }
  return true;
}

function needsCancel({ isCancelled }: ChildStart, { failure }: RunRecord): boolean {
  return isCancelled && failure === undefined;
}

/** `open`: record of the child. */
function cancelChild(own: KitContext, { signal }: Shard, child: ChildStart, open: Entry): Promise<void> {
  const request = cancelRequest(own, child, (JSON.parse(open.value) as RunRecord).run, open.createRevision);
  const write = { if: [createRevision(open.key).is(open.createRevision)], then: [request] };
  return commitShared(contextOf(own, child.id), write, signal);
}

/**
 * Makes sure that the slot of a child gets its outcome: starts the child unless it exists, and
 * passes a cancel on. A cancelled parent starts its child too, together with the cancel: a late
 * start of an earlier owner then finds the id in use. Resolves with false if the child of an
 * earlier run of the parent is just ending, or a restarted run has not taken its turn, so that the
 * call has to be repeated. `shard`: that of the parent.
 */
export async function ensureChild(own: KitContext, shard: Shard, child: ChildStart): Promise<boolean> {
  const { flow, id, parent, isOfLoop, hasRun = false } = child;
  const cell = contextOf(own, id);
  const { client, keys } = cell;
  const [key, finishedKey] = [keys.run(flow, id), keys.finished(flow, id)];
  const { signal } = shard;
  /** Revision of the result that the child of an earlier run of the parent has left. */
  let replaced = 0;
  for (;;) {
    // The cell of the child cannot check the owner of the parent.
    shard.guard();
    const guard = replaced === 0 ? missing(finishedKey) : modRevision(finishedKey).is(replaced);
    const old: Operation[] = replaced === 0 ? [] : [del(finishedKey), del(keys.wholeInput(flow, id))];
    const { succeeded, responses } = await client.txn(
      {
        if: [missing(key), guard],
        then: hasRun ? [] : [...old, ...startOperations(own, child)],
        else: [get(key), get(finishedKey), get(key + END_PART)],
      },
      { signal },
    );
    if (succeeded && hasRun) await deliverOutcome(own, parent, id, {}, signal);
    if (succeeded) return true;
    const [{ entry: open }, { entry: finished }, { entry: decided }] = responses;
    const found = JSON.parse((open ?? finished)?.value ?? 'null') as RunRecord | FinishedRun | null;
    const isOwn = found?.parent?.call === parent.call;
    const link = found?.parent;
    const isEarlier = isSameRun(link, parent) && link!.run !== parent.run;
    const stored = JSON.parse(decided?.value ?? 'null') as FinishedRun | null;
    // A late commit of an earlier run of this id may have left the key.
    const end = stored?.parent?.call === link?.call ? stored : null;
    if (open !== null && isOwn && end === null) {
      if (needsCancel(child, found)) await cancelChild(own, shard, child, open);
      return true;
    }
    const isRestarted = isOfLoop && (link?.call ?? NO_CALL) === NO_CALL && isSameRun(found?.formerParent, parent);
    if (isRestarted && open !== null) {
      const { then } = flowItemWrite(
        cell,
        { type: 'message', flow, id, message: TURN_MESSAGE, data: parent },
        parent.call,
      );
      await client.txn({ if: [createRevision(key).is(open.createRevision)], then }, { signal });
      return false;
    }
    if (isEarlier && open !== null) {
      // No run ends before its children, so this child is ending, or a restore has brought it back.
      if (end === null) await client.txn({ then: [wakeUp(own, child)] }, { signal });
      return false;
    }
    if (found !== null && (open !== null || !isEarlier || isOfLoop)) {
      const other = isEarlier || isRestarted ? {} : { error: idInUse(child) };
      await deliverOutcome(own, parent, id, isOwn ? (end ?? (found as FinishedRun)) : other, signal);
      return true;
    }
    replaced = finished?.modRevision ?? 0;
  }
}

/**
 * Replaces the slot of a child by its outcome, and wakes the parent if that was the last slot of
 * its call. Does nothing if the parent has no such call.
 */
export async function deliverOutcome(
  own: KitContext,
  { flow, id, call, index }: ParentLink,
  childId: string,
  end: Pick<FinishedRun, 'result' | 'lost' | 'error' | 'errorForParent' | 'isIrreversible' | 'lastingSteps'>,
  signal: AbortSignal,
): Promise<void> {
  const {
    result,
    lost,
    error,
    isIrreversible,
    lastingSteps = [],
  }: typeof end = end.errorForParent === undefined ? end : { error: end.errorForParent };
  const cell = contextOf(own, id);
  const { client, keys } = cell;
  const callKeys = new CallKeys(keys.run(flow, id), call);
  const [slot, outcomeKey] = [callKeys.slot(index ?? 0), callKeys.outcome(index ?? 0)];
  const isSingle = index === undefined;
  const outcome = {
    id: childId,
    result,
    lost,
    isIrreversible,
    ...(lastingSteps.length > 0 && { isLasting: true }),
    error: isSingle || error === undefined ? error : fitted(error),
  };
  const timer = keys.timer(NOW, flow, id, `${CHILD_CAUSE}${call}-${index ?? 0}`);
  const wake = [putText(callKeys.signal, ''), putText(timer, '')];
  const then = [del(slot), putText(outcomeKey, JSON.stringify(outcome)), ...(isSingle ? wake : [])];
  await commitShared(cell, { if: [exists(slot)], then }, signal);
  // Also in a repetition: the process may have died between the two commits.
  if (isSingle || (await hasSlots(client, callKeys, signal))) return;
  await commitShared(cell, { if: [exists(outcomeKey)], then: wake }, signal);
}

/** Returns the timer that makes the owner of a child look at it. */
export function wakeUp({ keys }: KitContext, { flow, id }: Pick<ChildStart, 'flow' | 'id'>): Operation {
  return putText(keys.timer(NOW, flow, id, CHECK_CAUSE), '');
}

export async function hasSlots(client: Client, { slots }: CallKeys, signal: AbortSignal): Promise<boolean> {
  return (await client.keys({ prefix: slots, limit: 1, signal })).entries.length > 0;
}

/** Returns the context of the cell that has the run of this id. */
export function contextOf(context: KitContext, id: string): KitContext {
  return context.cell?.contextOf(id) ?? context;
}

function startOperations(context: KitContext, child: ChildStart): readonly Operation[] {
  const { keys, environment } = context;
  const { flow, id, input, parent, trace, mayRepeat, isCancelled } = child;
  const key = keys.run(flow, id);
  const record: RunRecord = {
    // After a restore, another run of the loop may start the child, with the same idempotency keys.
    run: childRunId(child.isOfLoop ? joined(parent.flow, parent.id) : parent.call, id),
    format: RUN_FORMAT,
    ...startFields(child.version),
    input,
    at: Math.floor(environment.wallNow()),
    parent,
    ...trace,
    ...(mayRepeat && { mayRepeat }),
  };
  return [
    putJson(key, record),
    putText(key + BARRIER_PART, BARRIER_TEXT),
    ...(isCancelled ? [cancelRequest(context, child, record.run)] : []),
    putText(keys.timer(NOW, flow, id, ''), ''),
  ];
}

/** `revision`: that of the start of the child. Absent if the same commit starts it. */
function cancelRequest({ keys, service }: KitContext, child: ChildStart, run: string, revision?: number): Operation {
  return putJson(`${requestsKey(keys, child)}cancel-${child.parent.call}`, {
    action: 'cancel',
    author: service,
    run,
    note: 'its parent has failed or was cancelled',
    isOfParent: true,
    ...(revision !== undefined && { createRevision: revision }),
  });
}

/** A long error keeps the fields on which programs decide. */
function fitted(error: StoredError): StoredError {
  if (bytesOf(JSON.stringify(error)) <= MAX_CHILD_BYTES) return error;
  const { name, message, type, fields = {} } = error;
  const { code, status, statusCode, outcome } = fields;
  const kept = Object.entries({ code, status, statusCode, outcome }).filter(([, value]) => typeof value !== 'object');
  return {
    name,
    message: message.slice(0, MAX_MESSAGE).toWellFormed(),
    ...(type !== undefined && { type }),
    fields: Object.fromEntries(kept),
  };
}
