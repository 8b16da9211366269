/**
 * Writes copies of journals from the database back into the cluster, if they are ahead of it. For
 * example, a restored snapshot has an order before its step `charge`, and the copy has the result
 * of `charge`. Once the copy is put back, the run continues as after a crash, and does not pay
 * again.
 *
 * The hard case is a copy whose run the cluster lacks. Either a restore has lost the run, which
 * must come back. Or the run has ended and its copy was left over, perhaps because the database has
 * lost its last commits. That run must not come back.
 *
 * The rule: such a run comes back only if its version stamp is above the last end number of its
 * shard (shard-ends.ts), and neither store has its end. A copy whose run has provably ended is
 * deleted. In doubt, the copy stays in the database, and is reported.
 */
import { del, delPrefix, put, type Entry, type Operation, type Shard } from '../../../client/index.ts';
import { KvorumError } from '../../../errors.ts';
import { inParallel } from '../../in-parallel.ts';
import { shardOf } from '../../keys.ts';
import { DONE_RETENTION_MS } from '../../tx/cleaner.ts';
import { takenAmong } from '../../tx/done.ts';
import type { KitContext } from '../../types.ts';
import { BARRIER_PART, BARRIER_TEXT, CallKeys, CHILDREN_PART, END_PART, SIGNAL_PART } from '../stored/child-keys.ts';
import type { RunHistory } from '../record/run-history.ts';
import type { WrittenRow } from '../record/runs-table.ts';
import type { RunName } from '../stored/records.ts';
import { NOW } from '../requests/requests.ts';
import { originOf } from '../stored/run-id.ts';
import { decisionsKey, Journal, readAll } from '../stored/journal.ts';
import { needsStopBarrier } from '../stored/stop-barrier.ts';
import { STOP_BARRIER_PART, STOP_BARRIER_TEXT } from '../stop/stored-stop.ts';
import { messageKey } from '../requests/early-messages.ts';
import { selectCopies, selectParts, type StoredCopy } from './copies-table.ts';
import { markCopy, markEnded } from './find-lost-writes.ts';
import { confirmGrant, hasBegunEmpty } from './marks.ts';
import type { ShardEnds } from './shard-ends.ts';
import { copiesByRun, listRuns } from './shard-list.ts';
import { isAhead, isOfEarlierRelease, parseStamp, STAMP_PART, stampText, type Parts } from '../stored/version-stamp.ts';

/** Services of the shard's owner that the return of lost runs needs. */
export interface CopyOwner {
  readonly context: KitContext;
  readonly shard: Shard;
  readonly ends: ShardEnds;
  /** Aborts when no further step may begin. */
  readonly stopping: AbortSignal;
  /** Takes back `RunOwner.isFirst` for the run with this key. */
  distrust(key: string): void;
  /**
   * Writes to the cluster. Resolves with false if the shard was lost. `isEnding`: whether the run
   * will end, so that the write must succeed in a full store, too. Called for each repetition.
   */
  write(operations: readonly Operation[], isEnding?: () => boolean): Promise<boolean>;
}

/** Operations of one commit, and the size of its values in characters. */
const COMMIT_OPERATIONS = 100;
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
      // Throw only when all runs are done: a retry must not write while this attempt still does.
      return [error];
    }
  });
  for (const error of errors.flat()) throw error;
  // A run with a stamp but no copy has probably ended since the snapshot. Wake it, so that it looks
  // for its end in kit_runs.
  const ended = [...stamped].filter(([key]) => !byRun.has(key));
  await write(
    owner,
    ended.map(([, name]) => wakeUp(owner, name)),
  );
}

/**
 * Marks the lost writes of the shard's runs that have ended since the snapshot. `rows`: of all
 * shards, the oldest first. Resolves with what it has done about such writes.
 *
 * A cluster that began empty has lost no part of a history, but all keys, for example when a
 * developer resets it. Ended runs then stay ended. An end number stores that decision in this
 * cluster, so its snapshots have the decision, and the snapshots of the former cluster do not.
 */
export async function putBackEnded(
  owner: CopyOwner,
  rows: readonly WrittenRow[],
): Promise<'none lost' | 'held' | 'left ended'> {
  const { context, ends, shard } = owner;
  // The last commit of a run stores an end number, so the cluster has seen no end of these runs.
  const ended = rows.filter(({ id, stamp }) => stamp > ends.last && shardOf(id) === shard.number);
  const newest = new Map(ended.map((row) => [context.keys.run(row.flow, row.id), row]));
  const found = await inParallel([...newest], async ([key, row]) => {
    const mark = await markEnded(context, row);
    return mark === null ? [] : [{ key, row, mark }];
  });
  const lost = found.flat();
  if (lost.length === 0) return 'none lost';
  // A shard with an end number has a history here, which an old copy of the disks has taken back.
  if (ends.last === 0 && (await hasBegunEmpty(owner))) {
    const number = ended.reduce((last, { stamp }) => Math.max(last, stamp), 0);
    await ends.end({ number }, (operations) => write(owner, operations));
    return 'left ended';
  }
  for (const { key } of lost) owner.distrust(key);
  await write(
    owner,
    lost.flatMap(({ row, mark }) => [wakeUp(owner, row), mark]),
  );
  return 'held';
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
  // A restore deletes all results, so a result proves an end that came after any restore. For an
  // end by an earlier release, the cluster has no other proof.
  const hasResult = present === null && (await client.get(keys.finished(flow, id))) !== null;
  for (const stored of copies) {
    if (present !== null && !isAhead(stored, present.stamp, present.entries.size)) return false;
    const parts = await history.read((sql) => selectParts(sql, service, stored), stopping);
    // A late statement may have written a part of a copy that was deleted.
    const copy = parts.has('') ? Journal.ofCopy(key, parts) : null;
    if (present !== null && hasGoneOn(present, stored, copy)) return false;
    // `isOpen`: the cluster has this run, in any round. `isKnown`: the cluster lacks the run
    // although its stamp is not above the last end number, so the run counts as ended.
    const isOpen = present !== null && copy !== null && originOf(present.record) === originOf(copy.record);
    const isKnown = !isOpen && stored.number <= owner.ends.last;
    const isProven = hasResult || (isKnown && !owner.ends.isInDoubt);
    if (copy === null || isProven || (await history.hasEnded(stored, copy, stopping))) {
      await confirmGrant(context, owner.shard, stopping);
      await history.copies.store(stored, { dropped: [stored.copy] }, stopping);
      // The snapshot may have the ended run as open. When woken, the run finds its recorded end.
      if (present !== null) await write(owner, [wakeUp(owner, stored)]);
      continue;
    }
    // An earlier release stores no end numbers, and the database forgets an end after 30 days. No
    // older snapshot may be restored, so a restore cannot have lost a run with so old a copy.
    const isOld = !isOpen && isOfEarlierRelease(stored) && stored.number < environment.wallNow() - DONE_RETENTION_MS;
    if (isKnown || isOld) {
      const doubt = isKnown ? 'its clock has gone back' : 'an earlier release has copied it more than 30 days ago';
      const text = `the cluster lacks the run, and ${doubt}. The run may have ended, so its copy stays out`;
      context.report(new KvorumError('ERR_NOT_FOUND', text), { part: `flow ${flow}`, key: id });
      continue;
    }
    // Steps of the run may have begun elsewhere, so this owner must not treat it as new.
    owner.distrust(key);
    const operations = await operationsOf(owner, history, { stored, parts, copy }, present);
    // No transaction may both delete and put a key.
    const puts = operations.filter(({ type }) => type === 'put');
    const deletions = operations.filter(({ type }) => type !== 'put');
    await write(owner, deletions);
    await write(owner, puts);
    const older = copies.slice(copies.indexOf(stored) + 1);
    await history.copies.store(stored, { dropped: older.map((each) => each.copy) }, stopping);
    return true;
  }
  return false;
}

/**
 * Whether a release that writes no copies has taken the journal further than this copy. The stamp
 * does not show that, and putting the copy back would lose results.
 */
function hasGoneOn(
  { stamp, needsNewCopy, record, entries }: Journal,
  { number }: StoredCopy,
  copy: Journal | null,
): boolean {
  const results = [...entries].filter(
    ([name, entry]) => entry.order !== undefined && JSON.stringify(entry) !== JSON.stringify(copy?.entries.get(name)),
  );
  // Under one stamp, entries are only added. So another round, or a result that the copy lacks,
  // shows progress without any clock.
  if (stamp?.number === number) return record.run !== copy?.record.run || results.length > 0;
  // Otherwise compare times with the stamp of the copy. The start of a later round counts as
  // progress. The start of the first round does not: it may be a repeated start, written beside the
  // entries of a copy that is half put back.
  const times = results.map(([, { end = 0, undoEnd = end }]) => undoEnd);
  return needsNewCopy && Math.max(record.origin === undefined ? 0 : (record.at ?? 0), ...times) > number;
}

/**
 * Returns the operations that replace the journal `present` by the copy. They may take several
 * commits. The record and the stamp come last: after a crash in between, the copy is still ahead,
 * and the next owner puts it back again.
 */
async function operationsOf(
  owner: CopyOwner,
  history: RunHistory,
  { stored, parts, copy }: { readonly stored: StoredCopy; readonly parts: Parts; readonly copy: Journal },
  present: Journal | null,
): Promise<readonly Operation[]> {
  const { context, stopping } = owner;
  const { key, record } = copy;
  const isSameRound = present?.record.run === record.run;
  await markCopy(context, copy, present);
  const values = new Map([...[...parts].map(([part, value]) => [key + part, value] as const), ...copy.unwritten]);
  // Keep the outcomes of children that the cluster has. If a child has ended long ago, its row in
  // kit_runs may be gone, and nothing else has its outcome.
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
    // Check the children at once: they may have ended since the snapshot, or their starts be lost.
    if (isOpen) values.set(`${key}s/${name}`, JSON.stringify({ ...entry, children: { ...children, checkAt: 0 } }));
  }
  operations.push(hasBarrier ? put(key + BARRIER_PART, BARRIER_TEXT) : del(key + BARRIER_PART));
  const stopBarrier = key + STOP_BARRIER_PART;
  operations.push(needsStopBarrier(record, copy.entries) ? put(stopBarrier, STOP_BARRIER_TEXT) : del(stopBarrier));
  // Delete the messages that the snapshot has as unread, but that a run has taken since.
  const ids = present?.messages.map(({ id }) => id) ?? (await earlyMessageIds(owner, key));
  const messages = ids.map((message) => ({ ...stored, message }));
  for (const { message } of await history.read((sql) => takenAmong(sql, context.service, messages), stopping)) {
    operations.push(del(messageKey(context, stored, message)));
  }
  const recordText = values.get(key)!;
  values.delete(key);
  for (const [each, value] of values) operations.push(put(each, value));
  return [...operations, put(key, recordText), wakeUp(owner, stored), put(key + STAMP_PART, stampText(stored))];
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
    if (i + 1 - first < COMMIT_OPERATIONS && length < MAX_LENGTH && i + 1 < operations.length) continue;
    // Write as if a run ended, which makes room in a full store. Waiting for room would not help:
    // no run of the shard can end before its copies are back.
    if (!(await owner.write(operations.slice(first, i + 1), () => true))) {
      throw new KvorumError('ERR_SHARD_LOST', 'the shard has another owner');
    }
    [first, length] = [i + 1, 0];
  }
}
