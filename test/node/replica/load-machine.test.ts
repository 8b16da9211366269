/** A start checks each record of the state in LevelDB's tables, with one checksum of its own. */
import { join } from 'node:path';

import { ClassicLevel } from 'classic-level';
import { beforeEach, expect, test } from 'vitest';

import { historyKey, RecordWriter } from '../../../src/kv/record.ts';
import { settingsKey } from '../../../src/kv/settings.ts';
import { loadMachine } from '../../../src/node/replica/load-machine.ts';
import { stateKey } from '../../../src/storage/keys.ts';
import { openLevelStore } from '../../../src/storage/leveldb/level-store.ts';
import { RECORD_HEADER_BYTES } from '../../../src/storage/record.ts';
import { testDirectory } from '../../support/temporary-directory.ts';

let directory: string;
beforeEach(() => {
  directory = testDirectory();
});

const HISTORY_RECORD = new RecordWriter().encode({
  revision: 2,
  subOperation: 0,
  key: 'a',
  createRevision: 2,
  version: 1,
  lease: null,
  contentType: null,
  author: null,
  value: Uint8Array.of(1, 2, 3),
});

/** Stores a record with a changed byte in a valid block, as after a compaction of damaged data. */
async function storeDamaged(key: Uint8Array, at: number): Promise<void> {
  const store = await openLevelStore({ directory });
  const { log, state } = store;
  log.append([{ index: 1, term: 1, kind: 'command', data: new Uint8Array(0) }]);
  state.put(key, HISTORY_RECORD);
  state.seal({ index: 1, term: 1 });
  state.stageFlush(Infinity);
  await new Promise((resolve) => store.commitAll(resolve));
  await store.close();

  const database = new ClassicLevel<Uint8Array, Uint8Array>(join(directory, 'db'), {
    keyEncoding: 'view',
    valueEncoding: 'view',
  });
  const stored = (await database.get(stateKey(1, key)))!;
  await database.put(stateKey(1, key), stored.with(at, stored.at(at)! ^ 1));
  await database.close();
  // Opening moves this write into a table. Kvorum would refuse it in a write-ahead file.
  await database.open();
  await database.close();
}

test.each([
  ['the value of a history record', historyKey(2, 0), -1, 'history record of revision 2.0 fails its checksum'],
  ['the layout version of a history record', historyKey(2, 0), RECORD_HEADER_BYTES - 1, 'state record fails'],
  ['another record', settingsKey(), -1, 'state record fails its checksum'],
])('a start finds damage in %s', async (_, key, at, message) => {
  await storeDamaged(key, at);
  const store = await openLevelStore({ directory });
  try {
    const loading = loadMachine(store);
    await expect(loading).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
    await expect(loading).rejects.toThrow(message);
  } finally {
    await store.close();
  }
});
