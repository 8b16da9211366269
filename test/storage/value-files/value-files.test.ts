/** Large records in a data directory: where they are, what they cost, and how damage shows. */
import { randomBytes } from 'node:crypto';
import { readFileSync, readdirSync, rmSync, statSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { permitFormatOf } from '../../../src/node/records/data-format.ts';
import { openLevelStore } from '../../../src/storage/leveldb/level-store.ts';
import type { Store } from '../../../src/storage/types.ts';
import { testDirectory } from '../../support/temporary-directory.ts';
import { applyTo, commit, entry, settled } from '../harness.ts';

const MIB = 1024 * 1024;
const VALUE = randomBytes(MIB / 2);

let directory: string;
let store: Store;
beforeEach(() => {
  directory = testDirectory();
});
afterEach(() => store.close());

const keyOf = (number: number): Buffer => Buffer.from(`h${String(number).padStart(4, '0')}`);
const valueOf = (number: number): Buffer => VALUE.subarray(number);
const numbers = (count: number): number[] => Array.from({ length: count }, (_, number) => number);

async function restart(): Promise<void> {
  await store.close();
  store = await openLevelStore({ directory });
}

async function write(appended: readonly number[], erased: readonly number[] = []): Promise<void> {
  const index = store.log.lastIndex() + 1;
  store.log.append([entry(index, 1)]);
  await commit(store);
  for (const number of appended) store.state.append(keyOf(number), valueOf(number));
  for (const number of erased) store.state.erase(keyOf(number));
  applyTo(store, index, 1);
  await commit(store);
}

/** Returns the numbers of the records that a start finds with their right values. */
async function scan(): Promise<number[]> {
  const found: number[] = [];
  await store.state.scan(
    ({ key, value }) => {
      const number = Number(Buffer.from(key).toString().slice(1));
      found.push(valueOf(number).equals(value) ? number : NaN);
    },
    { hasOwnChecksum: () => true },
  );
  return found;
}

function bytesOf(pattern: RegExp): number {
  const names = readdirSync(join(directory, 'db')).filter((name) => pattern.test(name));
  return names.reduce(
    (sum, name) => sum + (statSync(join(directory, 'db', name), { throwIfNoEntry: false })?.size ?? 0),
    0,
  );
}

test('a large record is written once, and LevelDB gets only its pointer', async () => {
  store = await openLevelStore({ directory });
  await write(numbers(8));
  await restart();

  expect(await scan()).toEqual(numbers(8));
  expect(bytesOf(/\.val$/)).toBeLessThan(8 * VALUE.length + 100);
  expect(bytesOf(/\.(?:ldb|log)$/)).toBeLessThan(4096);
});

test('an idle store frees the files that are mostly garbage, and a snapshot still reads them', async () => {
  store = await openLevelStore({ directory });
  const all = numbers(100);
  for (let from = 0; from < all.length; from += 4) await write(all.slice(from, from + 4));
  const snapshot = store.state.openSnapshot();
  const isKept = (number: number): boolean => number % 10 === 0;
  await write(
    [],
    all.filter((number) => !isKept(number)),
  );
  await settled(store);

  const { records } = await snapshot.read(keyOf(0), MIB);
  expect(records.map(({ value }, at) => valueOf(at + 1).equals(value))).toEqual([true]);
  snapshot.close();
  // The sparsest of three files. Its records are in the last one now.
  await expect.poll(() => bytesOf(/^00000002\.val$/)).toBe(0);
  await restart();
  expect(await scan()).toEqual(all.filter(isKept));
  expect(bytesOf(/\.val$/)).toBeLessThan(all.length * VALUE.length - 12 * MIB);
});

describe('a damaged value file', () => {
  let path: string;
  beforeEach(async () => {
    store = await openLevelStore({ directory });
    await write(numbers(3));
    path = join(directory, 'db', '00000001.val');
  });

  const corrupt = (message: string): unknown =>
    expect.objectContaining({ code: 'ERR_CORRUPT', message: expect.stringContaining(message) });

  test.each([0, 4, 100_000])('with a changed byte at %i fails each read, the deep check and the start', async (at) => {
    const bytes = readFileSync(path);
    bytes[at]! ^= 1;
    writeFileSync(path, bytes);

    expect(() => store.state.get(keyOf(0))).toThrow(corrupt('fails its checksum'));
    const damage: (string | null)[] = [];
    for await (const part of store.checkFiles!()) damage.push(part.damage);
    expect(damage.filter(Boolean)).toEqual([expect.stringContaining('00000001.val is damaged at offset 0')]);
    await restart();
    await expect(scan()).rejects.toEqual(corrupt('fails its checksum'));
  });

  test.each([
    ['missing', (): void => rmSync(path)],
    ['too short', (): void => truncateSync(path, MIB)],
  ])('that is %s stops the start', async (what, damage) => {
    await store.close();
    damage();
    await expect(restart()).rejects.toEqual(corrupt(`00000001.val is ${what}`));
  });
});

test('a flipped bit in the block with the pointers stops the start, also outside of any record', async () => {
  store = await openLevelStore({ directory });
  await write([0]);
  await restart();
  await store.close();
  const table = join(
    directory,
    'db',
    readdirSync(join(directory, 'db')).find((name) => name.endsWith('.ldb'))!,
  );
  const bytes = readFileSync(table);
  // The only block of records begins the file. An iterator of LevelDB does not verify it.
  bytes[bytes.indexOf(keyOf(0)) + keyOf(0).length + 1]! ^= 1;
  writeFileSync(table, bytes);

  await expect(restart()).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
});

test('a directory of format 3 gets value files at the first start after feature level 6', async () => {
  const marker = join(directory, 'kvorum.json');
  writeFileSync(marker, '{"kvorum":"data","format":3,"state":"new"}');
  store = await openLevelStore({ directory });
  expect(permitFormatOf(5, store)).toBe(false);
  await write([0, 1]);
  await restart();
  expect([permitFormatOf(6, store), permitFormatOf(6, store)]).toEqual([true, false]);
  await write([2]);
  expect([bytesOf(/\.val$/), readFileSync(marker, 'utf8')]).toEqual([0, expect.stringContaining('"format":3')]);

  await restart();
  expect(readFileSync(marker, 'utf8')).toContain('"format":4');
  await write([3], [1]);
  await restart();
  expect(await scan()).toEqual([0, 2, 3]);
  expect(bytesOf(/\.val$/)).toBeGreaterThan(valueOf(3).length);
});
