/** A long iterator reads LevelDB's tables, and returns the same as LevelDB's own iterator. */
import { ClassicLevel } from 'classic-level';
import { createHash, randomBytes } from 'node:crypto';
import { readdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, onTestFinished, test, vi } from 'vitest';
import type { Engine, EngineIterator } from '../../../src/storage/engine.ts';
import { openLevelEngine } from '../../../src/storage/leveldb/level-engine.ts';
import { TableIterator } from '../../../src/storage/leveldb/table-iterator.ts';
import { testDirectory } from '../../support/temporary-directory.ts';

const KEYS = 2500;
const keyOf = (number: number): Uint8Array => Uint8Array.of(1, number >> 8, number & 0xff);
const RANGE = { from: keyOf(3), to: keyOf(KEYS - 3) };

/** Puts every `step`th key, or deletes it for a size of 0. */
function write(engine: Engine, step: number, size: number): Promise<Error | null> {
  const batch = engine.batch();
  for (let number = 0; number < KEYS; number += step) {
    if (size === 0) batch.delete(keyOf(number));
    else batch.put(keyOf(number), randomBytes(size));
  }
  return new Promise((resolve) => batch.write(true, resolve));
}

/** Returns an engine with 5 MB in a table, and with later changes that are not in a table. */
async function filled(): Promise<{ engine: Engine; directory: string; countSteps: () => number }> {
  const directory = testDirectory();
  const engine = await openLevelEngine(directory);
  onTestFinished(() => engine.close());
  await write(engine, 1, 2000);
  expect(await engine.flush!()).toBe(true);
  await write(engine, 3, 10);
  await write(engine, 7, 0);
  await write(engine, 1000, 300_000);
  const steps: { mock: { calls: unknown[] } }[] = [];
  const { iterator } = ClassicLevel.prototype;
  vi.spyOn(ClassicLevel.prototype, 'iterator').mockImplementation(function (this: unknown, options) {
    const made = Reflect.apply<unknown, [typeof options], ReturnType<typeof iterator>>(iterator, this, [options]);
    steps.push(vi.spyOn(made, 'nextv'));
    return made;
  });
  // Counts the steps of the last iterator of LevelDB.
  return { engine, directory, countSteps: () => steps.at(-1)!.mock.calls.length };
}

/** Reads up to `steps` steps. The records are compared last, since each must stay as it was. */
async function read(iterator: EngineIterator, steps = Infinity): Promise<string[]> {
  const all = [];
  for (let step = 0; step < steps; step++) {
    const records = await iterator.next(100);
    expect(records.length).toBeLessThanOrEqual(100);
    if (records.length === 0) break;
    all.push(...records);
  }
  if (steps === Infinity) await iterator.close();
  return all.map(([key, value]) => `${key.join()}: ${createHash('sha1').update(value).digest('hex')}`);
}

test('it has the records of its creation, although batches follow at once', async () => {
  const { engine, countSteps } = await filled();
  const expected = await read(engine.iterate(RANGE));
  const iterator = engine.iterate({ ...RANGE, isLong: true });
  expect(await write(engine, 2, 20)).toBeNull();
  expect(await engine.flush!()).toBe(true);
  expect(await read(iterator)).toEqual(expected);
  expect(countSteps()).toBe(0);
});

test('it seeks back and forth, also after its end', async () => {
  const { engine, countSteps } = await filled();
  const iterators = [engine.iterate(RANGE), engine.iterate({ ...RANGE, isLong: true })];
  for (const number of [2450, 7, 1001, 3]) {
    const found = [];
    for (const iterator of iterators) {
      iterator.seek(keyOf(number));
      found.push((await read(iterator, 3)).slice(0, 60));
    }
    expect(found[1]).toEqual(found[0]);
  }
  for (const iterator of iterators) await iterator.close();
  expect(countSteps()).toBe(0);
  await expect(iterators[1]!.next(1)).rejects.toMatchObject({ code: 'ERR_CLOSED' });
});

test('it leaves the tables alone if a batch is in flight, which they would have too', async () => {
  const { engine, countSteps } = await filled();
  const written = write(engine, 2, 20);
  const iterators = engine.withSnapshot((reader) => [
    reader.iterate(RANGE),
    reader.iterate({ ...RANGE, isLong: true }),
  ]);
  await written;
  expect(await read(iterators[1]!)).toEqual(await read(iterators[0]!));
  expect(countSteps()).toBeGreaterThan(0);
});

test('it leaves the tables alone if the last batches cannot be flushed', async () => {
  const { engine } = await filled();
  const expected = await read(engine.iterate(RANGE));
  vi.spyOn(ClassicLevel.prototype, 'compactRange').mockResolvedValueOnce();
  expect(await read(engine.iterate({ ...RANGE, isLong: true }))).toEqual(expected);
});

test('the iterators of a database share one limit of descriptors', async () => {
  const { engine, directory } = await filled();
  // One table, and the one that a flush would add.
  const descriptors = { free: 2 };
  const first = new TableIterator(RANGE, engine.iterate(RANGE), descriptors);
  const second = new TableIterator(RANGE, engine.iterate(RANGE), descriptors);
  expect(await first.isWorthOpening(directory)).toBe(true);
  await first.open(directory);
  expect(await second.isWorthOpening(directory)).toBe(false);
  await first.close();
  expect(await second.isWorthOpening(directory)).toBe(true);
  await second.close();
});

test("LevelDB's iterator continues at a block that fails its checksum", async () => {
  const { engine, directory, countSteps } = await filled();
  const path = join(
    directory,
    (await readdir(directory)).find((name) => name.endsWith('.ldb'))!,
  );
  const file = await readFile(path);
  // The old value of a key that was overwritten: the bytes follow those of the key before.
  const at = file.indexOf(engine.get(keyOf(1502))!) + 2100;
  await writeFile(path, file.fill(file[at]! ^ 1, at, at + 1), { flag: 'r+' });
  const expected = await read(engine.iterate(RANGE));
  expect(await read(engine.iterate({ ...RANGE, isLong: true }))).toEqual(expected);
  expect(countSteps()).toBeGreaterThan(0);
  expect(countSteps()).toBeLessThan(15);
});
