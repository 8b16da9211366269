/**
 * Puts the copies that are ahead of the cluster back into it. A run then continues as after a
 * crash. A run that the cluster lacks comes back only if the cluster cannot know it: see
 * shard-ends.ts. Its end in the database keeps it out.
 */
import { del, delPrefix, put } from '../../../client/index.ts';
import type { Entry, Operation } from '../../../client/index.ts';
import { KvorumError } from '../../../errors.ts';
import { inParallel } from '../../in-parallel.ts';
import { DONE_RETENTION_MS } from '../../tx/cleaner.ts';
import { takenAmong } from '../../tx/done.ts';
import { BARRIER_PART, BARRIER_TEXT, CallKeys, CHILDREN_PART, END_PART, SIGNAL_PART } from '../children/child-keys.ts';
import type { RunName } from '../record/describe-run.ts';
import type { RunHistory } from '../record/run-history.ts';
import { NOW } from '../requests.ts';
import { originOf } from '../run-id.ts';
import { decisionsKey, Journal, readAll } from '../run/journal.ts';
import type { RunOwner } from '../run/run-types.ts';
import { messageKey } from '../run/waits/early-messages.ts';
import { selectCopies, selectParts } from './copies-table.ts';
import type { StoredCopy } from './copies-table.ts';
import { confirmGrant } from './marks.ts';
import { copiesByRun, listRuns } from './shard-list.ts';
import { isAhead, isOfEarlierRelease, parseStamp, STAMP_PART, stampText } from './stamp.ts';
import type { Parts } from './stamp.ts';

export type CopyOwner = Pick<RunOwner, 'context' | 'shard' | 'stopping' | 'write' | 'distrust' | 'ends'>;

/** Operations of one commit, and the size of its values in characters. */
const MAX_OPERATIONS = 100;
const MAX_LENGTH = 1024 * 1024;

/** Compares all runs of the shard with their copies. Rejects if the owner has to stop before. */
export async function putBackShard(owner: CopyOwner, history: RunHistory): Promise<void> {
  const { context, shard, stopping } = owner;
  const { client, keys, service } = context;
  const all = await history.read((sql) => selectCopies(sql, service, shard.number), stopping);
  const byRun = copiesByRun(keys, all);
  const { stamped, entries } = await listRuns(context, shard.number, stopping);
  const errors = await inParallel([...byRun], async ([key, copies]) => {
    try {
      const stamp = stamped.has(key) ? await client.get(key + STAMP_PART, { signal: stopping }) : null;
      if (isAhead(copies[0]!, stamp && parseStamp(stamp.value), entries.get(key) ?? 0))
        await putBack(owner, history, copies);
      return [];
    } catch (error) {
      // Not before the others have ended: a second attempt must not write beside them.
      return [error];
    }
  });
  for (const error of errors.flat()) throw error;
  // A run without its copy has ended since the snapshot. It looks for that end when it is woken.
  const ended = [...stamped].filter(([key]) => !byRun.has(key));
  await write(
    owner,
    ended.map(([, name]) => wakeUp(owner, name)),
  );
}

/**
 * `copies`: those of one id, the newest first. Resolves with true if one was put back. The run must
 * not be in the memory.
 */
export async function putBack(owner: CopyOwner, history: RunHistory, copies: readonly StoredCopy[]): Promise<boolean> {
  const { context, stopping } = owner;
  const { client, environment, keys, service } = context;
  stopping.throwIfAborted();
  const { flow, id } = copies[0]!;
  const key = keys.run(flow, id);
  const { journal: present } = await Journal.read(client, key);
  // A restore deletes all results. An earlier release stores no other proof of an end.
  const hasResult = present === null && (await client.get(keys.finished(flow, id))) !== null;
  for (const stored of copies) {
    if (present !== null && !isAhead(stored, present.stamp, present.entries.size)) return false;
    const parts = await history.read((sql) => selectParts(sql, service, stored), stopping);
    // A late statement may have written a part of a copy that was deleted.
    const copy = parts.has('') ? Journal.ofCopy(key, parts) : null;
    if (present !== null && hasGoneOn(present, stored, copy)) return false;
    const isOpen = present !== null && copy !== null && originOf(present.record) === originOf(copy.record);
    const isKnown = !isOpen && stored.number <= owner.ends.last;
    const isProven = hasResult || (isKnown && !owner.ends.isInDoubt);
    if (copy === null || isProven || (await history.hasEnded(stored, copy, stopping))) {
      await confirmGrant(context, owner.shard, stopping);
      await history.copies.change(stored, { dropped: [stored.copy] });
      // The cluster may have the run as open.
      if (present !== null) await write(owner, [wakeUp(owner, stored)]);
      continue;
    }
    // No number proves the end of such a run, but each snapshot that may be restored has had it.
    const isOld = !isOpen && isOfEarlierRelease(stored) && stored.number < environment.wallNow() - DONE_RETENTION_MS;
    if (isKnown || isOld) {
      const doubt = isKnown ? 'its clock has gone back' : 'an earlier release has copied it more than 30 days ago';
      const text = `the cluster lacks the run, and ${doubt}. The run may have ended, so its copy stays out`;
      context.report(new KvorumError('ERR_NOT_FOUND', text), { part: `flow ${flow}`, key: id });
      continue;
    }
    owner.distrust(key);
    const operations = await operationsOf(owner, history, { stored, parts, copy }, present);
    // No transaction may both delete and put a key.
    const puts = operations.filter(({ type }) => type === 'put');
    const deletions = operations.filter(({ type }) => type !== 'put');
    await write(owner, deletions);
    await write(owner, puts);
    const older = copies.slice(copies.indexOf(stored) + 1);
    await history.copies.change(stored, { dropped: older.map((each) => each.copy) });
    return true;
  }
  return false;
}

/** Whether an older version has taken the run further than its copy. */
function hasGoneOn(
  { stamp, needsNewCopy, record, entries }: Journal,
  { number }: StoredCopy,
  copy: Journal | null,
): boolean {
  const results = [...entries].filter(
    ([name, entry]) => entry.order !== undefined && JSON.stringify(entry) !== JSON.stringify(copy?.entries.get(name)),
  );
  // Under one stamp, owners only add entries. So no clock is needed.
  if (stamp?.number === number) return record.run !== copy?.record.run || results.length > 0;
  // A new round counts too, but not a start: a repeated start may meet the entries of a copy that
  // is half put back.
  const times = results.map(([, { end = 0, undoEnd = end }]) => undoEnd);
  return needsNewCopy && Math.max(record.origin === undefined ? 0 : (record.at ?? 0), ...times) > number;
}

/** The record and the stamp come last, so that the next owner completes it after a crash. */
async function operationsOf(
  owner: CopyOwner,
  history: RunHistory,
  { stored, parts, copy }: { readonly stored: StoredCopy; readonly parts: Parts; readonly copy: Journal },
  present: Journal | null,
): Promise<readonly Operation[]> {
  const { context, stopping } = owner;
  const { key, record } = copy;
  const isSameRound = present?.record.run === record.run;
  const values = new Map([...parts].map(([part, value]) => [key + part, value]));
  // The rows of children that have ended long ago may be gone, so their outcomes must stay.
  const kept: readonly Entry[] = isSameRound
    ? (await readAll(context.client, { prefix: key + CHILDREN_PART })).entries
    : [];
  const keptKeys = new Set(kept.map((entry) => entry.key));
  const others = [...(present?.entries.keys() ?? [])].filter((name) => !copy.entries.has(name));
  const operations: Operation[] = [...others.map((name) => del(`${key}s/${name}`)), del(key + END_PART)];
  if (!isSameRound) {
    operations.push(delPrefix(key + CHILDREN_PART), delPrefix(key + SIGNAL_PART), del(decisionsKey(key)));
    // Requests of operators and rows of kit_runs tell the runs of an id apart by their revisions.
    if (present !== null && originOf(present.record) !== originOf(record)) operations.push(del(key));
  }
  let hasBarrier = record.parent !== undefined;
  for (const [name, entry] of copy.entries) {
    const { children } = entry;
    if (children === undefined) continue;
    hasBarrier = true;
    const call = new CallKeys(key, children.call);
    const isOpen = children.succeeded === undefined;
    if (!isOpen) operations.push(delPrefix(call.slots));
    for (let i = 0; i < children.count; i++) {
      if (!isOpen || values.has(call.outcome(i)) || keptKeys.has(call.outcome(i))) values.delete(call.slot(i));
    }
    // Children may have ended since the snapshot, or may be lost before they began.
    if (isOpen) values.set(`${key}s/${name}`, JSON.stringify({ ...entry, children: { ...children, checkAt: 0 } }));
  }
  operations.push(hasBarrier ? put(key + BARRIER_PART, BARRIER_TEXT) : del(key + BARRIER_PART));
  const ids = present?.messages.map(({ id }) => id) ?? (await earlyMessageIds(owner, key));
  const messages = ids.map((message) => ({ ...stored, message }));
  for (const { message } of await history.read((sql) => takenAmong(sql, context.service, messages), stopping)) {
    operations.push(del(messageKey(context, stored, message)));
  }
  values.delete(key);
  for (const [each, value] of values) operations.push(put(each, value));
  return [...operations, put(key, parts.get('')!), wakeUp(owner, stored), put(key + STAMP_PART, stampText(stored))];
}

/** The snapshot may have messages that were sent before the start of their run. */
async function earlyMessageIds({ context }: CopyOwner, run: string): Promise<readonly string[]> {
  const prefix = `${run}m/`;
  const { entries } = await readAll(context.client, { prefix });
  return entries.map(({ key }) => decodeURIComponent(key.slice(prefix.length)));
}

function wakeUp({ context }: CopyOwner, { flow, id }: RunName): Operation {
  return put(context.keys.timer(NOW, flow, id, ''), '');
}

/** Writes with as many commits as it takes. Rejects if the shard is lost. */
export async function write(owner: CopyOwner, operations: readonly Operation[]): Promise<void> {
  let first = 0;
  let length = 0;
  for (const [i, operation] of operations.entries()) {
    length += operation.type === 'put' ? operation.value.length : 0;
    if (i + 1 - first < MAX_OPERATIONS && length < MAX_LENGTH && i + 1 < operations.length) continue;
    // Makes room in a full store, since no run of the shard can end before.
    if (!(await owner.write(operations.slice(first, i + 1), () => true))) {
      throw new KvorumError('ERR_SHARD_LOST', 'the shard has another owner');
    }
    [first, length] = [i + 1, 0];
  }
}
