/**
 * Defects in the contents of the disk and the order of writes. The rules are those of
 * docs/internals/storage.md.
 */
import { inArea } from '../types.ts';

const QUEUE = 'src/storage/write-queue.ts';
const LOG = 'src/storage/log-store.ts';
const STATE = 'src/storage/state-store.ts';
const RECORD = 'src/storage/record.ts';
const SCANNER = 'src/storage/leveldb/wal-scanner.ts';
const VALUES = 'src/storage/value-files/value-engine.ts';
const DIRECTORY = 'src/storage/directory/data-directory.ts';

export const storage = inArea('storage', [
  {
    name: 'data-directory-opened-twice',
    file: DIRECTORY,
    about: 'A data directory in use is refused, also if its process has lost the lock of LevelDB.',
    find: 'if (this.#lock === null) throw this.inUse(await this.owner());',
    replace: '',
    also: [
      {
        file: DIRECTORY,
        find: 'return owner.isCertain ? owner.pid : null;',
        replace: 'return null;',
      },
    ],
  },
  {
    name: 'interrupted-first-start-is-damage',
    file: DIRECTORY,
    about: 'Power loss during the first start leaves nothing that was stored: the next start begins anew.',
    find: 'for (const name of names) await rm(join(this.databasePath, name));',
    replace: '',
  },
  {
    name: 'first-start-deletes-what-is-stored',
    file: DIRECTORY,
    about: 'A database with a batch in it is never deleted, with any marker.',
    find: 'if (!WITHOUT_DATA.test(name)) return false;',
    replace: '',
    also: [
      {
        file: DIRECTORY,
        find: "if (name.endsWith('.log') && (await stat(join(this.databasePath, name))).size > 0) return false;",
        replace: '',
      },
    ],
  },
  {
    name: 'data-directory-open-to-others',
    file: 'src/storage/directory/directory-marker.ts',
    about: 'Only the owner of a data directory gets to the private key and the values in it.',
    find: 'export const PRIVATE = 0o700;',
    replace: 'export const PRIVATE = 0o755;',
    also: [{ file: DIRECTORY, find: 'const OTHERS = 0o077;', replace: 'const OTHERS = 0;' }],
  },
  {
    name: 'pointer-written-before-its-record',
    file: VALUES,
    about: 'A large record is on disk before LevelDB gets its pointer.',
    find: '    this.#options.files.write(file, start, records.take(), (error) => {',
    replace: '    writePointers();\n    this.#options.files.write(file, start, records.take(), (error) => {',
    also: [{ file: VALUES, find: '      records.recycle();\n      writePointers();\n', replace: '' }],
  },
  {
    name: 'value-file-deleted-under-iterator',
    file: 'src/storage/value-files/value-index.ts',
    about: 'A value file stays as long as a snapshot may read it.',
    find: ' && file.readers === 0',
    replace: '',
  },
  {
    name: 'deleted-record-moved',
    file: VALUES,
    about: 'A batch does not move a record that it deletes or replaces.',
    find: 'if (!batch.changes.has(pointer.name)) batch.putLarge',
    replace: 'batch.putLarge',
  },
  {
    name: 'no-sync',
    file: 'src/storage/leveldb/level-engine.ts',
    about: 'Every batch is synced before its write is reported.',
    find: 'return this.#batch._write({ sync: true });',
    replace: 'return this.#batch._write({ sync: false });',
  },
  {
    name: 'snapshot-held-while-compacting',
    file: 'src/storage/leveldb/level-engine.ts',
    about: 'LevelDB has no snapshot while it compacts, or an old record can stand for the newest.',
    find: '      void snapshot.close();\n',
    replace: '',
  },
  {
    name: 'spare-installed-with-write-ahead-file',
    file: 'src/storage/snapshot-receiver.ts',
    about: 'A spare database is flushed before it is installed: a start takes a batch without a chain for damage.',
    find: '(await this.part.engine.flush?.()) === false',
    replace: 'false',
  },
  {
    name: 'spare-resumed-from-write-ahead-file',
    file: 'src/storage/directory/spare-directory.ts',
    about: 'A spare database is resumed from its tables only: LevelDB would skip a damaged batch silently.',
    find: "if (name.endsWith('.log')) await rm(join(path, name));",
    replace: 'void name;',
  },
  {
    name: 'number-of-left-spare-used-again',
    file: STATE,
    about: 'No snapshot gets the generation of a spare database that may still be on disk.',
    find: '(this.#interrupted?.generation ?? 0) + 1);',
    replace: '0);',
  },
  {
    name: 'first-snapshot-replaces-written-state',
    file: 'src/storage/state-database.ts',
    about: 'A first snapshot replaces only a database that was never written.',
    find: 'if (!this.#part.queue.isBlank)',
    replace: 'if (false)',
  },
  {
    name: 'failed-flush-not-noticed',
    file: 'src/storage/leveldb/level-engine.ts',
    about: 'A flush counts only if the write-ahead files are gone: LevelDB reports no failure.',
    find: 'if (hasEnded) return false;',
    replace: 'if (hasEnded) return true;',
  },
  {
    name: 'tables-read-with-batch-in-flight',
    file: 'src/storage/leveldb/level-engine.ts',
    about: 'A snapshot is read from the tables only if no batch is in flight, which they would have too.',
    find: 'range.isLong !== true || !this.#turns.isIdle',
    replace: 'range.isLong !== true',
  },
  {
    name: 'batch-overtakes-flush',
    file: 'src/storage/leveldb/level-engine.ts',
    about: 'A batch waits until the tables of an earlier snapshot are flushed and open.',
    find: 'this.#turns.run(() => this.#write())',
    replace: 'this.#write()',
  },
  {
    name: 'sync-lost-in-group-commit',
    file: QUEUE,
    about: 'Commits that wait together are synced if any of them asked for it.',
    find: 'this.#waitingSync ||= sync || this.#syncsAll;',
    replace: 'this.#waitingSync = sync || this.#syncsAll;',
  },
  {
    name: 'called-back-before-written',
    file: QUEUE,
    about: 'A commit is called back when its batch is written.',
    find: 'const startedMs = this.#engine.now();',
    replace: 'const startedMs = this.#engine.now();\n    for (const callback of callbacks.splice(0)) callback(null);',
  },
  {
    name: 'failed-write-does-not-poison',
    file: QUEUE,
    about: 'After a failed write nothing is written any more: LevelDB would go on behind a torn record.',
    find: '        this.poison(error);\n        this.#finish(callbacks, this.#poisoned);',
    replace: '        this.#finish(callbacks, error);',
  },
  {
    name: 'two-batches-in-flight',
    file: QUEUE,
    about: 'One batch is in flight: LevelDB may land concurrent ones in any order.',
    find: 'this.#waitingSync ||= sync || this.#syncsAll;\n    if (!this.#inFlight) this.#start();',
    replace: 'this.#waitingSync ||= sync || this.#syncsAll;\n    this.#start();',
  },
  {
    name: 'written-after-poison',
    file: QUEUE,
    about: 'A poisoned store writes nothing more: staged data is dropped, and every commit gets the same error.',
    find: 'if (this.#poisoned !== null) return this.#poisoned;\n    return this.#closing',
    replace: 'return this.#closing',
    also: [
      {
        file: QUEUE,
        find: 'put(key: Uint8Array, value: Uint8Array): void {\n    if (this.#poisoned !== null) return;',
        replace: 'put(key: Uint8Array, value: Uint8Array): void {',
      },
    ],
  },
  {
    name: 'chain-not-checked',
    file: SCANNER,
    about: 'Each batch names the one before it: one that went missing in between is damage.',
    find: 'if (last !== null && !follows(link, last)) {',
    replace: 'if (last !== null && link.number < 0) {',
  },
  {
    name: 'damage-taken-for-a-torn-tail',
    file: SCANNER,
    about: 'Only the last batch can be torn; invalid data before a valid batch is damage.',
    find: '    if (end.validAfter !== null) throw damaged(path, end, last, `a valid batch follows at offset ${end.validAfter}`);\n',
    replace: '',
  },
  {
    name: 'recovery-not-compared',
    file: 'src/storage/store.ts',
    about: 'The recovered data ends where the write-ahead files end.',
    find: '(recovered?.number ?? 0) >= lastScanned.number) return;',
    replace: 'recovered !== null) return;',
  },
  {
    name: 'state-apart-not-synced',
    file: 'src/storage/store.ts',
    about: 'The log forgets an entry only when the state that contains it is on disk.',
    find: 'makePart(state, ofState.link, true)',
    replace: 'makePart(state, ofState.link, false)',
    also: [
      {
        file: 'src/storage/store.ts',
        find: 'commit(true, () => undefined)',
        replace: 'commit(false, () => undefined)',
      },
      { file: 'src/storage/value-files/value-engine.ts', find: 'inner.write(true,', replace: 'inner.write(false,' },
    ],
  },
  {
    name: 'installation-not-finished',
    file: STATE,
    about: 'The log decides about a snapshot: a start finishes an installation that a crash has interrupted.',
    find: 'if (this.#flushed.index >= index) return false;',
    replace: 'if (this.#flushed.index >= 0) return false;',
  },
  {
    name: 'last-batch-not-written-again',
    file: 'src/storage/log-files/log-scan.ts',
    about: 'A start makes the last batch durable that it found.',
    find: 'if (lastRecord !== null) await files.rewrite(lastRecord.file, lastRecord.at, lastRecord.bytes);',
    replace: '',
  },
  {
    name: 'torn-batch-taken-for-damage',
    file: 'src/storage/log-files/log-scan.ts',
    about: 'A batch that a power failure has torn is cut off.',
    find: '        tear = { file, reason: record };',
    replace: '        throw damaged(file, record, last, record);',
  },
  {
    name: 'checksum-not-compared',
    file: RECORD,
    about: 'Every record carries a checksum, and it is compared.',
    find: 'if (crc32(bytes.subarray(4), seed) !== readU32LE(bytes, 0)) throw corrupt(`${what} fails its checksum`);',
    replace: '',
  },
  {
    name: 'key-not-in-checksum',
    file: RECORD,
    about: 'The key is part of a state record’s checksum: a value must not turn up under another key.',
    find: "verify(bytes, crc32(key), 'a state record');",
    replace: "verify(bytes, 0, 'a state record');",
    also: [
      {
        file: RECORD,
        find: 'writeU32LE(bytes, 0, crc32(bytes.subarray(4), crc32(key)));',
        replace: 'writeU32LE(bytes, 0, crc32(bytes.subarray(4)));',
      },
    ],
  },
  {
    name: 'vote-lost-on-restart',
    file: LOG,
    about: 'The hard state survives a restart (Raft figure 2).',
    find: 'this.#hardState = { term, vote, commit };',
    replace: 'this.#hardState = { term, vote: vote === null ? vote : null, commit };',
  },
  {
    name: 'cut-entries-stay-on-disk',
    file: LOG,
    about: 'Stored entries from the first appended index on are cut off first.',
    find: 'if (first.index <= this.#last) this.#truncate(first.index);',
    replace: '',
  },
  {
    name: 'compaction-forgets-its-term',
    file: LOG,
    about: 'The term at the compacted index stays known: the next Append is checked against it.',
    find: 'this.#compactedIndex = index;\n    this.#compactedTerm = term;\n    this.#sizes.dropThrough(index);',
    replace: 'this.#compactedIndex = index;\n    this.#sizes.dropThrough(index);',
  },
  {
    name: 'overlay-not-read',
    file: STATE,
    about: 'Applied state that is not flushed is read from the overlay.',
    find: 'if (this.#overlay.size > 0) {',
    replace: 'if (this.#overlay.size < 0) {',
  },
  {
    name: 'deletion-in-overlay-not-seen',
    file: STATE,
    about: 'A deletion that is not yet flushed hides the record on disk.',
    find: 'if (latest !== undefined) return valueOf(latest) ?? undefined;',
    replace: 'if (latest !== undefined && latest.value !== null) return valueOf(latest) ?? undefined;',
  },
  {
    name: 'flush-without-position',
    file: STATE,
    about:
      'A flush writes the position of its last unit in the same batch: a restart finds the state of exactly one position.',
    find: '    this.#stagePosition(last.position);\n',
    replace: '',
  },
  {
    name: 'position-ahead-of-flush',
    file: STATE,
    about: 'The applied index on disk is that of the state on disk, not of the state in memory.',
    find: 'this.#stagePosition(last.position);',
    replace: 'this.#stagePosition(this.#sealed);',
  },
  {
    name: 'flushed-before-written',
    file: STATE,
    about: 'A flush in flight is not durable: the log up to it may not be compacted yet.',
    find: 'if (unit.batch === 0 || unit.batch > number) break;',
    replace: 'if (unit.batch > number + 1) break;',
  },
  {
    name: 'snapshot-without-applied-index',
    file: STATE,
    about: 'A snapshot is installed together with its applied index (Raft §7).',
    find: '      this.#stagePosition(position, generation);\n',
    replace: '',
  },
  {
    name: 'snapshot-keeps-old-overlay',
    file: STATE,
    about: 'With a snapshot the overlay of the old state is gone.',
    find: '    this.#overlay.clear();\n    this.#units = [];',
    replace: '    this.#units = [];',
  },
  {
    name: 'two-snapshots-mixed-on-disk',
    file: STATE,
    about: 'Reception goes on only where the same snapshot of the same sender stopped.',
    find: 'return a.source === b.source && a.index === b.index && a.term === b.term;',
    replace: 'return a.index > 0 && b.index > 0;',
  },
  {
    name: 'generation-used-again',
    file: STATE,
    about: 'A generation number is never reused: leftovers of the old generation would appear in the new one.',
    find: 'this.#nextGeneration = newest + 1;',
    replace: 'this.#nextGeneration = this.#generation + 1;',
  },
]);
