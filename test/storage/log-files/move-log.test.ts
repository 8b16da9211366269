/** The move of the log out of LevelDB, from data format 2 to 3. */
import { cp, readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { beforeEach, describe, expect, test } from 'vitest';
import { permitFormat } from '../../../src/storage/directory/format-permit.ts';
import { firstOf } from '../../../src/storage/engine.ts';
import { KIND, kindKey } from '../../../src/storage/keys.ts';
import { openLevelEngine } from '../../../src/storage/leveldb/level-engine.ts';
import { openLevelStore } from '../../../src/storage/leveldb/level-store.ts';
import type { Store } from '../../../src/storage/types.ts';
import { testDirectory } from '../../support/temporary-directory.ts';
import { applyTo, bytes, commit, entries, makeFirstFormat, text } from '../harness.ts';

let root: string;
let directory: string;
beforeEach(async () => {
  root = testDirectory();
  directory = join(root, 'old');
  await makeFirstFormat(directory);
  const store = await openLevelStore({ directory });
  store.node.set('name', 'n1');
  for (let from = 1; from <= 1500; from += 3) store.log.append(entries(from, from + 2, from < 900 ? 1 : 2));
  store.log.setHardState({ term: 3, vote: 'n2', commit: 1400 });
  store.state.put(bytes('key'), bytes('value'));
  applyTo(store, 1400, 2);
  await commit(store);
  store.log.compact(200);
  await commit(store);
  await store.close();
});

async function allow(): Promise<void> {
  const store = await openLevelStore({ directory });
  expect(permitFormat(store, 3)).toBe(true);
  expect(permitFormat(store, 3)).toBe(false);
  await commit(store);
  await store.close();
}

function format(): Promise<string> {
  return readFile(join(directory, 'kvorum.json'), 'utf8');
}

async function checkContent(store: Store): Promise<void> {
  const { log, state } = store;
  expect(store.node.get('name')).toBe('n1');
  expect([log.firstIndex(), log.lastIndex(), log.term(899), log.term(901)]).toEqual([201, 1500, 1, 2]);
  expect(log.hardState).toEqual({ term: 3, vote: 'n2', commit: 1400 });
  expect(log.entries(201, 1501, Infinity).map(({ data }) => text(data))).toEqual(
    entries(201, 1500, 1).map(({ data }) => text(data)),
  );
  expect(text(state.get(bytes('key')))).toBe('value');
  expect(state.flushed).toEqual({ index: 1400, term: 2 });
}

async function open(): Promise<Store> {
  const store = await openLevelStore({ directory });
  await checkContent(store);
  return store;
}

test('a directory of the first release keeps its format until the node allows the move', async () => {
  for (let start = 0; start < 2; start++) {
    const store = await open();
    expect(store.state.isApart).toBe(false);
    await store.close();
    expect(await format()).toContain('"format":2');
  }
});

test('the next start moves the log, and leaves none of it in LevelDB', async () => {
  await allow();
  for (let start = 0; start < 2; start++) {
    const store = await open();
    expect(store.state.isApart).toBe(true);
    await store.close();
    expect(await format()).toContain('"format":3');
  }
  const engine = await openLevelEngine(join(directory, 'db'));
  expect(await firstOf(engine, { from: kindKey(KIND.node), to: kindKey(KIND.stateMeta) })).toBeUndefined();
  expect(await firstOf(engine, { from: kindKey(KIND.term), to: kindKey(KIND.state) })).toBeUndefined();
  await engine.close();
});

describe('a move that was interrupted', () => {
  beforeEach(async () => {
    await allow();
    await cp(directory, join(root, 'before'), { recursive: true });
    await (await open()).close();
  });

  test.each([
    ['before the new format was recorded, begins again', 2],
    ['before LevelDB had deleted the log, is finished', 3],
  ])('%s', async (_when, marked) => {
    await rm(join(directory, 'db'), { recursive: true });
    await cp(join(root, 'before', 'db'), join(directory, 'db'), { recursive: true });
    await writeFile(join(directory, 'kvorum.json'), JSON.stringify({ kvorum: 'data', format: marked, state: 'ready' }));
    const store = await open();
    expect(store.state.isApart).toBe(true);
    await store.close();
    await (await open()).close();
  });
});
