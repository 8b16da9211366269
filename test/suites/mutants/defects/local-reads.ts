/** Defects of local reads, and of the first attempts that use them (ADR 0114). */
import { inArea } from '../types.ts';

const ATTEMPT = 'src/client/transactions/attempt.ts';
const BATCHER = 'src/client/transport/batcher.ts';
const CALLER = 'src/client/calls/caller.ts';
const HANDLER = 'src/node/api/request-handler.ts';
const KEY_PLACE = 'src/client/updates/key-place.ts';
const SNAPSHOT = 'src/client/transactions/snapshot.ts';
const TRANSACTOR = 'src/client/transactions/transactor.ts';

export const localReads = inArea('transactions', [
  {
    name: 'local-result-is-not-confirmed',
    file: TRANSACTOR,
    about: 'A result without writes leaves only after a linearizable read.',
    find: 'if (attempt.isLocal && attempt.writes.size === 0 &&',
    replace: "if (attempt.isLocal && attempt.writes.size === 0 && 'error' in attempt.outcome &&",
  },
  {
    name: 'local-error-is-not-confirmed',
    file: TRANSACTOR,
    about: 'The error of a function leaves only after a linearizable read.',
    find: 'if (attempt.isLocal && attempt.writes.size === 0 &&',
    replace: "if (attempt.isLocal && attempt.writes.size === 0 && 'value' in attempt.outcome &&",
  },
  {
    name: 'local-bound-is-not-confirmed',
    file: ATTEMPT,
    about: 'The confirmation covers the number that has refused an addition.',
    find: 'isCurrentIn(later, this.keys,',
    replace: 'isCurrentIn(later, this.reads,',
  },
  {
    name: 'local-record-is-not-confirmed',
    file: ATTEMPT,
    about: 'The stored result of `once` is confirmed like any read.',
    find: 'return this.#snapshot?.isLocal === true;',
    replace: 'return this.#snapshot?.isLocal === true && this.#found === null;',
  },
  {
    name: 'local-read-confirms-a-local-read',
    file: TRANSACTOR,
    about: 'The confirmation is linearizable.',
    find: "kind === 'local')",
    replace: 'true)',
  },
  {
    name: 'local-list-misses-a-later-key',
    file: SNAPSHOT,
    about: 'The confirmation of a whole range looks for keys behind its last one.',
    find: 'count === length ? length : length - 1',
    replace: 'length - 1',
  },
  {
    name: 'local-list-is-not-marked',
    file: SNAPSHOT,
    about: 'A snapshot whose first request is a list can be local too.',
    find: 'this.isLocal ||= listed.isLocal === true;',
    replace: '',
  },
  {
    name: 'local-refusal-of-a-read-is-final',
    file: ATTEMPT,
    about: 'An attempt whose local read was refused is repeated linearizably.',
    find: 'if (this.#hasFailedRead) return false;',
    replace: 'if (this.#hasFailedRead) return true;',
  },
  {
    name: 'local-refusal-of-a-commit-is-final',
    file: TRANSACTOR,
    about: 'A local attempt whose commit was refused is repeated linearizably.',
    find: 'if (isRefusal && isLocal) putBack(call);',
    replace: 'if (false) putBack(call);',
  },
  {
    name: 'local-refusal-of-an-update-is-final',
    file: KEY_PLACE,
    about: 'A refused update fails only if it rests on the current value.',
    find: 'if (current.revision !== before.revision) return { conflict: current };',
    replace: '',
  },
  {
    name: 'local-read-of-an-entity',
    file: KEY_PLACE,
    about: 'No commit checks the read of an entity, so it is linearizable.',
    find: 'return this.#read({ timeoutMs });',
    replace: 'return this.#read({ timeoutMs, minRevision: 0 });',
  },
  {
    name: 'local-text-is-checked-by-existence',
    file: ATTEMPT,
    about: 'The commit checks the revision of a text that the kit has used.',
    find: 'this.#find(key, isUnlikely, false)',
    replace: 'this.#find(key, isUnlikely, true)',
  },
  {
    name: 'local-read-misses-own-writes',
    file: CALLER,
    about: 'A local read has the writes of its client.',
    find: 'Math.max(options.minRevision, this.#writtenRevision)',
    replace: 'options.minRevision',
  },
  {
    name: 'local-reads-end-with-a-new-cluster',
    file: CALLER,
    about: 'A client adopts the lower revisions of a new cluster.',
    find: ' || before === this.#writtenRevision',
    replace: '',
  },
  {
    name: 'local-read-below-its-revision',
    file: HANDLER,
    about: 'A member that is below the revision reads linearizably.',
    find: ' && this.machine.kv.revision >= needed',
    replace: '',
  },
  {
    name: 'local-read-without-a-leader',
    file: HANDLER,
    about: 'Only a member that follows its leader closely serves a local read.',
    find: 'this.#replica.isFollowingClosely && ',
    replace: '',
  },
  {
    name: 'local-batch-takes-a-linearizable-read',
    file: BATCHER,
    about: 'The header of a batch holds for all its calls, so local reads share it with no other.',
    find: "if (attempt.minRevision !== undefined) return 'local';",
    replace: '',
  },
  {
    name: 'local-batch-has-the-lowest-revision',
    file: BATCHER,
    about: 'A batch asks for the highest revision of its reads.',
    find: 'String(Math.max(',
    replace: 'String(Math.min(',
  },
]);
