/** Defects of the kit's reads after a watch event (ADR 0115). */
import { inArea } from '../types.ts';

const FEED = 'src/kit/topic/subscriber/topic-feed.ts';
const FLOOR = 'src/kit/read-floor.ts';
const MESSAGES = 'src/kit/flow/run/waits/message-reader.ts';
const OUTBOX = 'src/kit/topic/publisher/cluster-outbox.ts';
const SHARD_RUNS = 'src/kit/flow/shard/shard-runs.ts';

const NO_RESET_AFTER_FAILURE = {
  file: FLOOR,
  find: 'this.#openCommits--;\n        this.reset();',
  replace: 'this.#openCommits--;',
};

export const kitLocalReads = inArea('kit', [
  {
    name: 'floor-lacks-the-event-of-a-timer',
    file: SHARD_RUNS,
    about: 'A local read has the message whose timer has woken the run.',
    find: 'floorOf(this.shard).raise(revision);',
    replace: '',
  },
  {
    name: 'floor-ignores-a-gap-of-the-timers',
    file: SHARD_RUNS,
    about: 'A run that begins before the scan after a gap has ended has the messages of that gap.',
    find: 'floorOf(this.shard).reset();',
    replace: '',
  },
  {
    name: 'floor-lacks-the-event-of-the-outbox',
    file: OUTBOX,
    about: 'A local read has the row whose event has woken the relay.',
    find: 'this.#floor.raise(modRevision);',
    replace: 'void modRevision;',
  },
  {
    name: 'floor-lacks-the-takeover',
    file: FLOOR,
    about: 'A local read has the commits of earlier owners.',
    find: '  #isComplete = false;',
    replace: '  #isComplete = true;',
    also: [
      {
        file: SHARD_RUNS,
        find: 'floor.readLatest(() => timerReader.read(this.shard.number))',
        replace: 'timerReader.read(this.shard.number)',
      },
    ],
  },
  {
    name: 'floor-lacks-a-shared-commit',
    file: 'src/kit/flow/shard/write-batcher.ts',
    about: 'A local read has the commits of the runs, so that no round runs again.',
    find: 'for (const shard of shards) void floorOf(shard).track(commit);',
    replace: '',
  },
  {
    name: 'floor-lacks-a-commit-of-the-relay',
    file: 'src/kit/tx/relay.ts',
    about: 'A local read shows no row that the relay has published.',
    find: 'await floorOf(this.#shard).track(commit);',
    replace: 'await commit;',
  },
  {
    name: 'floor-ignores-an-unknown-outcome',
    about: 'After a commit without a response, the next read is linearizable.',
    ...NO_RESET_AFTER_FAILURE,
  },
  {
    name: 'relay-reads-locally-after-an-unknown-outcome',
    about: 'After a commit without a response, the relay lists the outbox linearizably.',
    ...NO_RESET_AFTER_FAILURE,
    also: [{ file: OUTBOX, find: 'Promise<number> {\n    this.#floor.reset();', replace: 'Promise<number> {' }],
  },
  {
    name: 'floor-ignores-an-open-commit',
    file: FLOOR,
    about: 'A commit may have taken effect before its response arrives.',
    find: 'this.#isComplete && this.#openCommits === 0',
    replace: 'this.#isComplete',
  },
  {
    name: 'floor-trusts-a-read-from-before-a-reset',
    file: FLOOR,
    about: 'Only a read that begins after a failed commit covers that commit.',
    find: 'if (resets === this.#resets) this.#isComplete = true;',
    replace: 'this.#isComplete = resets >= 0;',
  },
  {
    name: 'floor-lacks-a-local-read',
    file: FLOOR,
    about: 'No read is older than an earlier read, so an absent key was deleted.',
    find: 'const result = await read(options);\n    this.raise(result.revision);',
    replace: 'const result = await read(options);',
  },
  {
    name: 'timeout-trusts-a-local-read',
    file: MESSAGES,
    about: 'A wait times out only after a linearizable read of its messages.',
    find: 'floorOf(shard).readLatest(() => this.#journal.readMessages(context.client))',
    replace: 'floorOf(shard).read(context.client, (options) => this.#journal.readMessages(context.client, options))',
  },
  {
    name: 'subscriber-lists-below-its-watch',
    file: FEED,
    about: 'A list of events has all events that the watch has passed.',
    find: 'localRead(this.#context.client, this.#watch.revision)',
    replace: 'localRead(this.#context.client, 0)',
  },
]);
