/** Lists locks with numbers instead of queues, which can have a thousand waiters each. */
import type { LockState } from '../../lock/lock-state.ts';
import type { LockTable } from '../../lock/lock-table.ts';
import { decodeOwner } from '../api/argument-checks.ts';
import type { EntryTimes } from './entry-times.ts';
import type { LocksAnswer, LocksOptions, LockSummary } from '../../api/inspect.ts';

/** Names that a single page looks at. */
const MAX_VISITED = 10_000;

export function summarizeLocks(
  locks: LockTable,
  { prefix = '', after, kind, exclude, sort, limit }: LocksOptions & { readonly limit: number },
  times: EntryTimes,
): LocksAnswer {
  const isWanted = ({ name, record }: LockState): boolean =>
    (kind === undefined || record.kind === kind) && record.kind !== exclude && name.startsWith(prefix);
  const totals = locks.totals.counts;
  if (sort === 'waiting') {
    const found = locks.totals.mostContended().filter(isWanted);
    return { locks: found.slice(0, limit).map((lock) => summaryOf(lock, times)), next: null, totals };
  }
  const page: LockSummary[] = [];
  let visited = 0;
  let last = '';
  for (const lock of locks.from(prefix, after ?? null)) {
    // A rare kind among many names: the caller goes on there.
    if (++visited > MAX_VISITED) return { locks: page, next: last, totals };
    last = lock.name;
    if (!isWanted(lock)) continue;
    if (page.length === limit) return { locks: page, next: page.at(-1)!.name, totals };
    page.push(summaryOf(lock, times));
  }
  return { locks: page, next: null, totals };
}

export function withoutOwners({ holder, next, ...lock }: LockSummary): LockSummary {
  return { ...lock, holder: holder && { ...holder, owner: null }, next: next && { ...next, owner: null } };
}

function summaryOf(
  { name, record, holderCount, waiting, firstHolder, next }: LockState,
  times: EntryTimes,
): LockSummary {
  const { kind, limit, value } = record;
  return {
    name,
    kind,
    limit,
    held: holderCount,
    waiting,
    value,
    holder:
      firstHolder === null
        ? null
        : {
            token: firstHolder.token,
            lease: firstHolder.lease,
            mode: firstHolder.mode,
            owner: decodeOwner(firstHolder.owner),
            since: firstHolder.since,
          },
    next:
      next === undefined
        ? null
        : { lease: next.lease, mode: next.mode, owner: decodeOwner(next.owner), sinceMs: times.timeOf(next.waitId) },
  };
}
