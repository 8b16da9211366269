/** Defects in waits for locks and barriers across restarts and broken connections. */
import { inArea } from '../types.ts';

const CLIENT = 'src/client/locks/grant-wait.ts';
const ACQUIRER = 'src/node/api/lock-acquirer.ts';

export const waits = inArea('replica', [
  {
    name: 'retry-waits-anew',
    file: CLIENT,
    about: 'A retry asks only for the time that is left.',
    find: 'waitMs > 0 ? { ...request, waitMs: leftMs() } : request',
    replace: 'request',
  },
  {
    name: 'barrier-opens-between-rounds',
    file: CLIENT,
    about: 'All rounds of a party have one key, so it does not enter a barrier that it has passed.',
    find: '`kvorum-barrier-${ownLease.id}`',
    replace: '`kvorum-barrier-${ownLease.id}-${round.number}`',
  },
  {
    name: 'cut-wait-queues-twice',
    file: ACQUIRER,
    about: 'A request that queues again after a cut is found by the next retry.',
    find: 'replays < MAX_REPLAYS ?',
    replace: 'replays < 0 ?',
  },
  {
    name: 'barrier-token-forgotten',
    file: ACQUIRER,
    about: 'A node keeps the token of a barrier for a party whose answer was lost.',
    find: "if (wanted.kind === 'barrier') this.#waits.remember(",
    replace: "if (name === '') this.#waits.remember(",
  },
  {
    name: 'cut-request-ends-its-retry',
    file: 'src/node/api/lock-waits.ts',
    about: 'A retry is told of its grant although the first request has ended after its arrival.',
    find: 'wait.calls.size === 0 && ',
    replace: '',
  },
  {
    name: 'older-snapshot-ends-a-wait',
    file: 'src/node/api/lock-waits.ts',
    about: 'A wait that is missing in a snapshot from before its request is still in the queue.',
    find: 'waitId > appliedNumber',
    replace: 'appliedNumber < 0',
  },
]);
