/** Seeded defects of the kit's events: each lets them vanish or come twice. */
import { inArea } from '../types.ts';

export const events = inArea('kit', [
  {
    name: 'events-outlast-their-savepoint',
    file: 'src/kit/tx/savepoint-marks.ts',
    about: 'A return to a savepoint undoes the events, starts and messages since.',
    find: 'isUndone.fill(1, from, to);',
    replace: 'isUndone.fill(0, from, to);',
  },
  {
    name: 'absent-version-wants-no-events',
    file: 'src/kit/topic/versions/handled-events.ts',
    about: 'A version wants its events while all its instances are down.',
    find: ' || this.#wanted.has(idOf([topic, event]));',
    replace: ';',
  },
  {
    name: 'absent-cell-misses-new-handler',
    file: 'src/kit/topic/versions/unhandled-events.ts',
    about: 'An old instance keeps the events of a cell that was away for a handler deployed meanwhile.',
    find: 'this.#handledInCells.values().some((handled) => handled.isWanted(topic, event));',
    replace: 'this.#handled.isWanted(topic, event);',
  },
  {
    name: 'events-are-not-delegated',
    file: 'src/kit/topic/versions/unhandled-events.ts',
    about: 'An event reaches its handler in an instance that does not own its shard.',
    find: 'if (delegates.length === 0) return null;',
    replace: 'if (delegates.length >= 0) return null;',
  },
  {
    name: 'processed-events-are-deleted-at-once',
    file: 'src/kit/topic/subscriber-positions.ts',
    about: 'A topic keeps processed events while the database of a subscriber may lose their commits.',
    find: 'value.released ?? value.position',
    replace: 'value.position',
  },
  {
    name: 'subscriber-ignores-lost-commits',
    file: 'src/kit/topic/subscriptions.ts',
    about: 'An idle subscriber compares its progress with the database.',
    find: 'for (const check of checks) check(rowsOf);',
    replace: 'for (const check of checks.slice(checks.length)) check(rowsOf);',
  },
  {
    name: 'event-overtakes-lost-removal',
    file: 'src/kit/topic/subscriber/shard-subscriber.ts',
    about: 'A parked event whose removal the database has lost comes before the next event of its key.',
    find: 'const knownParked = this.#parked.size;',
    replace: 'const knownParked = MAX_PARKED;',
  },
  {
    name: 'relay-ignores-lost-positions',
    file: 'src/kit/tx/outbox.ts',
    about: 'The relay gives no positions while the database lacks one that it has committed.',
    find: '< this.expectedPosition) throw new LostPositionsError();',
    replace: '< 0) throw new LostPositionsError();',
  },
]);
