/** Brings a journal that was just read and its copy to the same state, before the run acts. */
import type { RunName } from '../record/describe-run.ts';
import type { RunHistory } from '../record/run-history.ts';
import { refusalOf } from '../record/runs-table.ts';
import type { Journal } from '../run/journal.ts';
import { selectCopies } from './copies-table.ts';
import type { StoredCopy } from './copies-table.ts';
import { putBack, write } from './put-back.ts';
import type { CopyOwner } from './put-back.ts';
import { isAhead, isCopyOfRound } from './stamp.ts';

/**
 * Resolves with false if the journal has to be read again. `hadOtherOwner`: that owner may have
 * ended between a commit and its copy. Rejects then while the database does not answer.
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
    // The relay or a parent may repeat a start. The run goes on from a copy that has stayed out.
    const own = (await copiesOf(owner, history, name)).filter(({ copy }) => isCopyOfRound(copy, record.run));
    return own.length === 0 || !(await putBack(owner, history, own));
  }
  if (!needsNewCopy && (stamp === null || !hadOtherOwner)) return true;
  const copies = hadOtherOwner ? await copiesOf(owner, history, name) : [];
  if (copies.length > 0 && isAhead(copies[0]!, stamp, entries.size) && (await putBack(owner, history, copies)))
    return false;
  const own = copies.find(({ copy }) => copy === stamp?.copy);
  // The last owner may still add the result of a step to its copy: see
  // `JournalWrite.mayCopyBeside`.
  const isCurrent =
    !needsNewCopy && !journal.hasNamedStep && own?.number === stamp!.number && own.entries === entries.size;
  if (!isCurrent) {
    // A new copy, since a late statement of the last owner must not get into it.
    const stamping = journal.restamp(owner.ends.now(), journal.record);
    await write(owner, [stamping]);
  }
  const known = new Set([...copies, ...(stamp === null ? [] : [stamp])].map(({ copy }) => copy));
  known.delete(journal.stamp!.copy);
  // The marks of the last round would have come with the first copy of this round.
  const lacking = isCurrent ? {} : { commit: { stamp: journal.stamp! }, taken: journal.record.taken ?? [] };
  await history.copies.change(name, { ...lacking, dropped: [...known] });
  return true;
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
