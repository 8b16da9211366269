/** Defects in the state machine and its keys. */
import { inArea } from '../types.ts';

const MACHINE = 'src/machine/machine.ts';
const KV = 'src/kv/store.ts';
const KV_READER = 'src/kv/store-reader.ts';
const HISTORY = 'src/kv/versions/history.ts';

export const machine = inArea('machine', [
  {
    name: 'revoked-token-writes',
    file: MACHINE,
    about: 'A command under way is checked again if the access policy has changed since its check.',
    find: 'authRevision !== this.accessRevision',
    replace: 'authRevision > this.accessRevision',
  },
  {
    name: 'restore-repeats-tokens',
    file: MACHINE,
    about: 'A restored cluster gives no lease id, wait id or token that the old one may have given.',
    find: 'this.#numberOffset = above - this.#appliedIndex;',
    replace: '',
  },
  {
    name: 'recovery-keeps-uncommitted-revisions',
    file: MACHINE,
    about: 'A recovered cluster keeps no revision that the lost members may have given to another value.',
    find: 'this.kv.renewAfter(committedRevision);',
    replace: '',
  },
  {
    name: 'restore-repeats-shard-tokens',
    file: MACHINE,
    about: 'A restored cluster gives no token of a shard that the old one may have given.',
    find: 'table.raiseNumber(Math.max(shardNumberOf(above), shardNumber));',
    replace: 'table.raiseNumber(Math.min(0, shardNumberOf(above), shardNumber));',
  },
  {
    name: 'restore-repeats-revisions',
    file: MACHINE,
    about: 'A restored cluster gives no revision that the old one may have given.',
    find: 'this.kv.skipTo(above);',
    replace: '',
  },
  {
    name: 'delete-does-not-remove',
    file: KV,
    about: 'A key that was deleted is not there any more.',
    find: 'this.history.add(version, null, NO_BYTES);\n    this.index.putFound(version);',
    replace: 'this.history.add(version, null, NO_BYTES);',
  },
  {
    name: 'revision-not-counted',
    file: KV,
    about: 'Every write has a revision of its own.',
    find: 'const revision = ++this.lastRevision;',
    replace: 'const revision = Math.max(1, this.lastRevision);\n    this.lastRevision = revision;',
  },
  {
    name: 'condition-ignored',
    file: KV,
    about: 'Compare-and-set compares the revision, not just whether the key exists.',
    find: 'return latest !== null && latest.modRevision === condition.revision;',
    replace: 'return latest !== null;',
  },
  {
    name: 'history-off-by-one',
    file: 'src/kv/versions/key-version.ts',
    about: 'A read at revision r sees what was written at r.',
    find: 'while (version !== null && version.modRevision > revision) version = version.older;',
    replace: 'while (version !== null && version.modRevision >= revision) version = version.older;',
  },
  {
    name: 'create-revision-moves',
    file: KV,
    about: 'The create revision is that of the first put since the key was last absent.',
    find: 'latest?.createRevision ?? revision,',
    replace: 'revision,',
  },
  {
    name: 'history-dropped-too-early',
    file: KV,
    about: 'Superseded versions are kept for keepRevisions revisions.',
    find: 'this.#retention.dueByCount(revision),',
    replace: 'this.#retention.dueByCount(revision) + 1,',
  },
  {
    name: 'compacted-read-answered',
    file: KV_READER,
    about: 'A read at a compacted revision is refused, not answered from the remaining data.',
    find: 'if (revision < this.compactedRevision) {\n      throw',
    replace: 'if (revision < 0) {\n      throw',
  },
  {
    name: 'restart-forgets-what-is-due',
    file: HISTORY,
    about: 'Compaction depends on the history alone: replicas stay equal byte by byte, restarts included.',
    find: 'for (const version of versions.slice(from, to)) this.#count(version);',
    replace: 'for (const version of versions.slice(from, to)) this.#count(version);\n      this.#superseding = [];',
  },
  {
    name: 'digest-not-restored',
    file: HISTORY,
    about: 'Replicas at the same index have the same digest, however often they were restarted.',
    find: '    [this.#digestLow, this.#digestHigh] = digest;\n',
    replace: '',
  },
  {
    name: 'time-goes-back',
    file: MACHINE,
    about: 'State-machine time is the greatest time stamp applied: a new leader’s clock may be behind.',
    find: '      this.#time = time;\n    }\n',
    replace: '    }\n    this.#time = time;\n',
  },
  {
    name: 'applied-index-not-restored',
    file: MACHINE,
    about: 'After a restart apply goes on behind the stored applied index: nothing is applied twice.',
    find: '      this.#appliedIndex = meta.appliedIndex;\n',
    replace: '',
  },
  {
    name: 'entry-applied-twice',
    file: MACHINE,
    about: 'Each entry is applied exactly once, in order: the assertion that says so is gone.',
    find: 'entry.index === this.#appliedIndex + 1,',
    replace: 'entry.index > 0,',
  },
  {
    name: 'tokens-begin-anew',
    file: MACHINE,
    about: 'The tokens of a new cluster are larger than those of the cluster that it replaces.',
    find: 'if (this.#time === 0) this.#numberOffset = numberOffset(time, this.#featureLevel);',
    replace: '',
  },
  {
    name: 'number-offset-not-restored',
    file: MACHINE,
    about: 'Tokens go on behind the last one after a restart and in a snapshot.',
    find: '      this.#numberOffset = meta.numberOffset;\n',
    replace: '',
  },
  {
    name: 'byte-order-mark-dropped',
    file: 'src/base/msgpack.ts',
    about: 'A byte order mark is a character like any other: every replica reads the same name.',
    find: "new TextDecoder('utf-8', { ignoreBOM: true })",
    replace: "new TextDecoder('utf-8')",
  },
  {
    name: 'another-wait-is-cancelled',
    file: 'src/lock/lock-table.ts',
    about: 'Cancelling a wait does not affect a later one of the same lease.',
    find: 'if (waiter?.waitId === waitId) {',
    replace: 'if (waiter !== undefined) {',
  },
]);
