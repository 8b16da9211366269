/** Seeded defects of the copies of journals: each takes a missing row for a proof again. */
import { inArea } from '../types.ts';

export const copies = inArea('kit', [
  {
    name: 'ended-run-comes-back',
    file: 'src/kit/flow/copies/put-back.ts',
    about: 'A run that the cluster lacks comes back only if the cluster cannot know it.',
    find: '!isOpen && stored.number <= owner.ends.last',
    replace: 'false',
  },
  {
    name: 'copy-takes-commit-after-hole',
    file: 'src/kit/flow/copies/copies-table.ts',
    about: 'A commit is added only to a copy that has the commit before it.',
    find: 'written?.after?.number ?? 0',
    replace: '0',
  },
  {
    name: 'older-pulse-is-no-loss',
    file: 'src/kit/flow/copies/database-losses.ts',
    about: 'A database that lacks the last pulse gets the open runs and the recent ends again.',
    find: ' || Number(at) < last',
    replace: '',
  },
  {
    name: 'row-leaves-no-tombstone',
    file: 'src/kit/flow/record/old-runs.ts',
    about: 'The database knows the end of a run for 30 days, also with a shorter keepRuns.',
    find: 'old.filter(mayRepeat)',
    replace: '[]',
  },
]);
