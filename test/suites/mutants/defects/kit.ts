/** Seeded defects of the kit: each removes one of the protections against lost and doubled work. */
import { inArea } from '../types.ts';
import type { Edit } from '../types.ts';

export const kit = inArea('kit', [
  {
    name: 'journal-without-shard-token',
    file: 'src/kit/flow/write-batcher.ts',
    about: 'The cluster refuses journal writes of an owner whose shard has a newer token.',
    find: 'const guards = [...shards].map((shard) => ownedShard(shard));',
    replace: 'const guards = [...shards].map((shard) => ownedShard(shard)).slice(shards.size);',
    also: [
      {
        file: 'src/kit/flow/owned-writes.ts',
        find: '= [ownedShard(shard)]',
        replace: '= [ownedShard(shard)].slice(1)',
      },
    ],
  },
  {
    name: 'database-without-shard-token',
    file: 'src/kit/database/sqlite.ts',
    about: 'The database refuses transactions of an owner whose shard has a newer token.',
    find: 'if (shard !== undefined) checkFence(this.#fences, shard);',
    replace: '',
  },
  {
    name: 'row-with-position-counts-as-published',
    file: 'src/kit/tx/relay.ts',
    about: 'A new relay publishes the rows after `o` again, since the last relay may have failed to.',
    find: 'if (this.#mayHaveRepetitions) {',
    replace: 'if (this.#mayHaveRepetitions && published < 0) {',
  },
  {
    name: 'stopped-relay-publishes-later-rows',
    file: 'src/kit/tx/relay.ts',
    about: 'A relay that stops leaves all rows after `o` to the next owner.',
    find: 'if (this.#end.signal.aborted) return;\n    this.#publishing = this.#publishWithQueued(placed);',
    replace: 'this.#publishing = this.#publishWithQueued(placed);',
  },
  {
    name: 'transaction-without-stored-result',
    file: 'src/kit/tx/transactions.ts',
    about: 'A repeated transaction takes effect once: kit_done has the result of the first one.',
    find: 'key === null ? null : await insertDone(sql, key, doneAt);',
    replace: 'key === null || at > 0 ? null : await insertDone(sql, key, doneAt);',
  },
  {
    name: 'flow-changes-stored-input',
    file: 'src/kit/flow/run/live-run.ts',
    about: 'A flow gets a copy of its input: a failure stores the record again.',
    find: 'ownCopy(input)',
    replace: 'input',
  },
  {
    name: 'flow-changes-stored-result',
    file: 'src/kit/flow/run/call-results.ts',
    about: 'A flow gets a copy of a result: an undo stores the entry again.',
    find: 'lost === undefined ? ownCopy(result)',
    replace: 'lost === undefined ? result',
  },
  {
    name: 'lost-wait-takes-message-during-step',
    file: 'src/kit/flow/run/waits/wait-races.ts',
    about: 'A wait that may have lost a race takes no message while a step runs.',
    find: "hasOpenStep && wait.outrunBy === 'alike'",
    replace: 'false',
  },
  {
    name: 'abandoned-wait-takes-message',
    file: 'src/kit/flow/run/waits/call-promise.ts',
    about: 'A wait that has lost a race takes no message.',
    find: 'called.add(onResult);',
    replace: '',
  },
  {
    name: 'oldest-wait-takes-message',
    file: 'src/kit/flow/run/waits/wait-races.ts',
    about: 'The wait that the flow has awaited last gets a message.',
    find: 'b.round - a.round',
    replace: 'a.round - b.round',
  },
  {
    name: 'changed-code-is-not-held',
    file: 'src/kit/flow/run/run-calls.ts',
    about: 'A replay begins no new step before the code has asked for all steps of the journal.',
    find: 'this.#replay.permit(call, this.#isAborting, this.#run.now()) ?? (await this.#defer(call));',
    replace:
      "this.#replay.permit(call, this.#isAborting, this.#run.now()) ?? (added === undefined ? 'begin' : await this.#defer(call));",
  },
  {
    name: 'replay-is-always-complete',
    file: 'src/kit/flow/run/replay/replay.ts',
    about: 'A run neither waits nor ends before the code has asked for all steps of the journal.',
    find: 'return this.#unasked.size === 0 && this.#owed.size === 0 && this.#conflict === null;',
    replace: 'return true;',
  },
  {
    name: 'message-changes-key-of-open-step',
    file: 'src/kit/flow/run/message-counts.ts',
    about: 'A step that is open when the run takes a message keeps its idempotency key.',
    find: 'for (const [name, fields] of openSteps) this.keep(name, fields);',
    replace: '',
  },
  {
    name: 'begun-step-is-not-named',
    file: 'src/kit/flow/run/run-calls.ts',
    about: 'The journal names a step before it begins, so that other code does not repeat it.',
    find: 'if (!this.#replay.hasBegun(name)) this.#journal.begins(name, open);',
    replace: '',
  },
  {
    name: 'aborted-step-counts',
    file: 'src/kit/flow/run/run-attempts.ts',
    about: 'A step that the loss of its shard has cut short is repeated.',
    find: 'result?.isAborted === false && ',
    replace: '',
  },
  {
    name: 'key-of-older-run-changes',
    file: 'src/kit/flow/run/step-key.ts',
    about: 'A step that an older version may have begun keeps its long idempotency key.',
    find: 'return isShort ? ',
    replace: 'return isShort || messages >= 0 ? ',
  },
  {
    name: 'early-message-expires-in-outage',
    file: 'src/kit/flow/run/waits/early-messages.ts',
    about: 'A message waits for its run again after an outage: the start may still come.',
    find: 'environment.wallNow() - Number(due) > LATE_MS',
    replace: 'due === timer',
  },
  {
    name: 'cancel-forgets-untraced-step',
    file: 'src/kit/flow/run/run-calls.ts',
    about: 'A cancel undoes the step that a lost owner may have begun without a trace.',
    find: 'if (this.#run.isTakenOver) this.#uncertain.set(name, fields);',
    replace: '',
  },
  {
    name: 'settle-takes-own-row-for-commit',
    file: 'src/kit/flow/repair/run-repairs.ts',
    about: 'A transaction does not count as committed because an interrupted settle has stored its row.',
    find: 'insertDone(tx, mark, UNDATED).then(() => result)',
    replace: 'isDone(tx, mark).then(() => result)',
  },
  {
    name: 'last-commit-deletes-restarted-run',
    file: 'src/kit/flow/shard-runs.ts',
    about: 'A repeated or late last commit of a run spares the run that a restart has stored.',
    find: 'this.#write(make, () => true, once)',
    replace: 'this.#write(make, () => true)',
  },
  {
    name: 'restart-passes-its-loop',
    file: 'src/kit/flow/loops/restarted-run.ts',
    about: 'A restarted run of oneAtATime waits for its turn.',
    find: 'if (!needsTurn) return null;',
    replace: 'if (!needsTurn || isUnbegun(journal)) return null;',
  },
  {
    name: 'loop-forgets-its-ids',
    file: 'src/kit/flow/loops/loop-children.ts',
    about: 'A loop does not start an id that kit_runs has.',
    find: '{ ...child, hasRun }',
    replace: '{ ...child, hasRun: child.input === RESTARTED }',
  },
  {
    name: 'message-starts-no-loop',
    file: 'src/kit/flow/loops/idle-loops.ts',
    about: 'A message that finds no loop starts one.',
    find: 'if (entries.length === 0) return false;',
    replace: 'if (entries.length >= 0) return false;',
  },
  {
    name: 'steps-take-whole-pool',
    file: 'src/kit/database/postgres.ts',
    about: 'Steps and handlers leave connections to requests.',
    find: 'const BACKGROUND_SHARE = 0.8;',
    replace: 'const BACKGROUND_SHARE = 1;',
  },
]);

/**
 * Runs of flows do not notice the loss of their shard. By itself, this has no effect on the data,
 * because the shard token stops them.
 */
export const DEAF_RUNS: readonly Edit[] = [
  {
    file: 'src/kit/flow/flows.ts',
    find: 'shard,\n      flows: this.#flows,',
    replace: `flows: this.#flows,
      shard: {
        space: shard.space, scope: shard.scope ?? '', number: shard.number, token: shard.token,
        draining: new AbortController().signal, signal: new AbortController().signal,
        ...{ guard: () => undefined, countWork: () => undefined, release: () => shard.release() },
      },`,
  },
  {
    file: 'src/kit/flow/flows.ts',
    find: 'await Promise.all([runs.stop(), ...schedules]);',
    replace: 'if (!shard.signal.aborted) await Promise.all([runs.stop(), ...schedules]);',
  },
];
