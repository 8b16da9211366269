/**
 * `catchUp` brings a journal that was just read and its copy in the database to the same state,
 * before the run acts.
 *
 * A commit goes to two stores, and an owner can crash between them. For example, it commits the
 * timeout of a wait to the cluster, and dies before the copy. If the next owner acted on that
 * timeout, a later restore could lose a decision that has had an effect. The copy can be ahead too,
 * since some results of steps are copied in parallel with their commits.
 *
 * The rule: a copy that is ahead is put back into the cluster. If the copy is behind, missing or
 * may still change, the journal gets a new version stamp and is copied whole under a new name.
 * The other copies of the id are then deleted.
 */
import type { RunHistory } from '../record/run-history.ts';
import { refusalOf } from '../record/runs-table.ts';
import type { RunName, RunRecord } from '../stored/records.ts';
import type { Journal } from '../stored/journal.ts';
import { selectCopies, selectParts, type StoredCopy } from './copies-table.ts';
import { putBack, write, type CopyOwner } from './put-back.ts';
import { isAhead, isCopyOfRound } from '../stored/version-stamp.ts';

/**
 * Resolves with false if a copy was put back, so that the journal has to be read again, or if the
 * owner stops before the run has its copy.
 * `hadOtherOwner`: another owner may have written the journal, so the copies have to be read.
 * Rejects if they have to be read and the database does not answer.
 */
export async function catchUp(
  owner: CopyOwner,
  history: RunHistory,
  name: RunName,
  journal: Journal,
  hadOtherOwner: boolean,
): Promise<boolean> {
  const { stamp, needsNewCopy, entries, record } = journal;
  if (!needsNewCopy && stamp === null && record.mayRepeat === true) {
    // The run looks new, but the outbox or a parent may have repeated its start after a restore. If
    // `putBack` has left a copy of this run in the database, the run continues from it.
    const own: StoredCopy[] = [];
    for (const stored of await copiesOf(owner, history, name)) {
      if (isCopyOfRound(stored.copy, record.run) || (await originOfCopy(owner, history, stored)) === record.run)
        own.push(stored);
    }
    return own.length === 0 || !(await putBack(owner, history, own));
  }
  if (!needsNewCopy && (stamp === null || !hadOtherOwner)) return true;
  const copies = hadOtherOwner ? await copiesOf(owner, history, name) : [];
  if (copies.length > 0 && isAhead(copies[0]!, stamp, entries.size) && (await putBack(owner, history, copies)))
    return false;
  const own = copies.find(({ copy }) => copy === stamp?.copy);
  // If the journal names an open step, a late statement of the last owner may still add that step's
  // result to the copy: see `JournalWrite.mayCopyBeside`.
  const isCurrent =
    !needsNewCopy && !journal.hasNamedStep && own?.number === stamp!.number && own.entries === entries.size;
  if (!isCurrent) {
    // A new copy, since a late statement of the last owner must not get into it.
    const stamping = journal.restamp(owner.ends.now(), journal.record);
    await write(owner, [stamping]);
  }
  const known = new Set([...copies, ...(stamp === null ? [] : [stamp])].map(({ copy }) => copy));
  known.delete(journal.stamp!.copy);
  // The first copy of a round also marks the messages of earlier rounds as taken. That write may be
  // the missing one, so the marks are written again.
  const missing = isCurrent ? {} : { commit: { stamp: journal.stamp! }, taken: journal.record.taken ?? [] };
  return await history.copies.store(name, { ...missing, dropped: [...known] }, owner.stopping);
}

/** Returns the id of the first round of a run that has continued as new. */
async function originOfCopy(owner: CopyOwner, history: RunHistory, stored: StoredCopy): Promise<string | undefined> {
  const parts = await history.read((sql) => selectParts(sql, owner.context.service, stored), owner.stopping);
  return (JSON.parse(parts.get('') ?? '{}') as Partial<RunRecord>).origin;
}

async function copiesOf(owner: CopyOwner, history: RunHistory, name: RunName): Promise<readonly StoredCopy[]> {
  try {
    return await history.read((sql) => selectCopies(sql, owner.context.service, name), owner.stopping);
  } catch (error) {
    if (refusalOf(error) !== 'table') throw error;
    history.copies.refuseTable(error);
    return [];
  }
}
