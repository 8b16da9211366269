/** One defect in each part of the product, which `npm test` alone must find. */
import { editsOf, type Edit } from '../types.ts';
import { DEFECTS } from './index.ts';

export interface QuickDefect {
  readonly part: string;
  readonly edits: readonly Edit[];
  /** Folder with the tests that find it. The other tests of `npm test` would only take time. */
  readonly tests: string;
}

function seeded(name: string): readonly Edit[] {
  const defect = DEFECTS.find((each) => each.name === name);
  if (defect === undefined) throw new Error(`there is no seeded defect ${name}`);
  return editsOf(defect);
}

export const QUICK_DEFECTS: readonly QuickDefect[] = [
  {
    part: 'export',
    edits: [{ file: 'src/client/index.ts', find: 'checkFence, FENCE_SQL }', replace: 'checkFence }' }],
    tests: 'test/compatibility/',
  },
  {
    part: 'route',
    edits: [{ file: 'src/http/routes/lock-routes.ts', find: 'handle: releaseLock,', replace: 'handle: acquireLock,' }],
    tests: 'test/http/',
  },
  { part: 'vote', edits: seeded('vote-twice'), tests: 'test/raft/' },
  { part: 'apply', edits: seeded('delete-does-not-remove'), tests: 'test/machine/' },
  {
    part: 'lock hand-over',
    edits: [
      {
        file: 'src/lock/lock-table.ts',
        find: 'next !== undefined && lock.hasRoom(next.mode); next = lock.next',
        replace: 'next !== undefined; next = lock.next',
      },
    ],
    tests: 'test/lock/',
  },
  { part: 'flow', edits: seeded('journal-without-shard-token'), tests: 'test/kit/flow/' },
  {
    part: 'command line',
    edits: [{ file: 'cmd/exit.ts', find: 'return EXIT.notFound;', replace: 'return EXIT.ok;' }],
    tests: 'test/cmd/',
  },
];
