/** Installation of a snapshot whose log and state are written to different engines. */
import { expect, test } from 'vitest';
import { EMPTY_CONFIGURATION } from '../../src/raft/configuration.ts';
import { MemoryDisk, openMemoryStore } from '../../src/storage/memory/memory-store.ts';
import { applyTo, bytes, commit, entries, text } from './harness.ts';

test.each([
  ['before the log is written: the old log and state are there', 0, 'old', [1, 5]],
  ['before the state is written: the next start finishes the installation', 1, 'new', [10, 9]],
  ['after both are written: log and state are those of the snapshot', 2, 'new', [10, 9]],
])('a power failure %s', async (_when, writes, value, [first, last]) => {
  const disk = new MemoryDisk({ hasLogFiles: true });
  let store = await openMemoryStore({ disk });
  store.log.append(entries(1, 5, 1));
  store.state.put(bytes('key'), bytes('old'));
  applyTo(store, 4, 1);
  await commit(store);
  const receiver = await store.state.receiveSnapshot({ source: '2:1', index: 9, term: 2 });
  await receiver.write([{ key: bytes('key'), value: bytes('new') }]);

  disk.hold();
  receiver.stageInstall({ index: 9, term: 2, configuration: EMPTY_CONFIGURATION });
  store.log.reset(9, 2);
  store.log.setHardState({ term: 2, vote: null, commit: 9 });
  store.commit(true, () => undefined);
  for (let write = 0; write < writes; write++) expect(disk.releaseOne()).toBe(true);

  // The second start finds what the first one has completed.
  for (let start = 0; start < 2; start++) {
    store = await store.crash();
    const { log, state } = store;
    expect([log.firstIndex(), log.lastIndex()]).toEqual([first, last]);
    expect(state.flushed.index).toBe(value === 'new' ? 9 : 4);
    const found: (string | undefined)[] = [];
    await state.scan((record) => found.push(text(record.value)));
    expect(found).toEqual([value]);
    await commit(store);
  }
});

test('a snapshot that is opened before the switch is written has the installed state', async () => {
  const disk = new MemoryDisk({ hasLogFiles: true });
  const store = await openMemoryStore({ disk });
  const { log, state } = store;
  log.append(entries(1, 5, 1));
  state.put(bytes('key'), bytes('old'));
  applyTo(store, 4, 1);
  await commit(store);
  const receiver = await state.receiveSnapshot({ source: '2:1', index: 9, term: 2 });
  await receiver.write([{ key: bytes('key'), value: bytes('new') }]);
  disk.hold();
  receiver.stageInstall({ index: 9, term: 2, configuration: EMPTY_CONFIGURATION });
  log.reset(9, 2);
  store.commit(true, () => undefined);
  for (let write = 0; write < 3; write++) {
    const snapshot = state.openSnapshot();
    expect(snapshot.position).toMatchObject({ index: 9, term: 2 });
    expect(text((await snapshot.read(null, 1000)).records[0]?.value)).toBe('new');
    snapshot.close();
    disk.releaseOne();
  }
});
