/** The engine with value files behaves as a map, through any order of writes, reads and crashes. */
import assert from 'node:assert/strict';
import { isDeepStrictEqual } from 'node:util';
import { expect, test, vi } from 'vitest';
import type { EngineBatch, EngineIterator } from '../../../src/storage/engine.ts';
import { KIND, kindKey, stateKey } from '../../../src/storage/keys.ts';
import { MemoryDisk } from '../../../src/storage/memory/memory-disk.ts';
import { openValueEngine, type ValueEngine } from '../../../src/storage/value-files/value-engine.ts';
import * as fc from '../../support/property.ts';
import { text } from '../harness.ts';

const LARGE_BYTES = 40;
const FILE_BYTES = 300;
const KEYS = 24;
const STATE = { from: kindKey(KIND.state), to: kindKey(KIND.state + 1) };

type Content = ReadonlyMap<number, string>;

const keyOf = (key: number): Uint8Array => stateKey(1, Uint8Array.of(key));

async function contentOf(iterator: EngineIterator): Promise<Content> {
  const content = new Map<number, string>();
  for (let records = await iterator.next(5); records.length > 0; records = await iterator.next(5)) {
    for (const [key, value] of records) content.set(key.at(-1)!, text(value)!);
  }
  await iterator.close();
  return content;
}

function open(disk: MemoryDisk): Promise<ValueEngine> {
  disk.hold();
  const options = { largeBytes: LARGE_BYTES, fileBytes: FILE_BYTES, nextTurn: () => Promise.resolve() };
  return openValueEngine(disk.engine(), { ...options, files: disk.valueFiles });
}

/** Uses an engine as the write queue does: one batch is in flight while the next one is staged. */
class Run {
  disk: MemoryDisk;
  engine: ValueEngine;
  stored: Content;
  #inFlight: Content | null = null;
  #staged: Map<number, string>;
  #batch: EngineBatch | null = null;
  #iterators: { readonly iterator: EngineIterator; readonly content: Content }[] = [];
  static #count = 0;

  constructor(disk: MemoryDisk, engine: ValueEngine, stored: Content) {
    this.disk = disk;
    this.engine = engine;
    this.stored = stored;
    this.#staged = new Map(stored);
  }

  /** `bytes`: null for a deletion. */
  change(key: number, bytes: number | null): void {
    this.#batch ??= this.engine.batch();
    if (bytes === null) {
      this.#batch.delete(keyOf(key));
      this.#staged.delete(key);
      return;
    }
    const value = Buffer.alloc(bytes, `${Run.#count++} `);
    this.#staged.set(key, value.toString());
    this.#batch.put(keyOf(key), value);
    value.fill(0);
  }

  discard(): void {
    this.#batch?.discard?.();
    this.#batch = null;
    this.#staged = new Map(this.#inFlight ?? this.stored);
  }

  /** Lands the next write to the disk, or begins the write of the staged batch. */
  advance(): void {
    if (this.disk.releaseOne()) return;
    const content = (this.#inFlight = new Map(this.#staged));
    (this.#batch ?? this.engine.batch()).write(true, (error) => {
      assert.equal(error, null);
      this.stored = content;
      this.#inFlight = null;
    });
    this.#batch = null;
  }

  flush(): void {
    while (this.disk.releaseOne());
    this.advance();
    while (this.disk.releaseOne());
  }

  iterate(): void {
    this.#iterators.push({ iterator: this.engine.iterate(STATE), content: this.stored });
  }

  async readIterators(): Promise<void> {
    for (const { iterator, content } of this.#iterators.splice(0)) assert.deepEqual(await contentOf(iterator), content);
  }

  async crash(keepUnsynced: number): Promise<Run> {
    const disk = this.disk.crash({ keepUnsynced });
    const engine = await open(disk);
    const content = await contentOf(engine.iterate(STATE));
    if (!isDeepStrictEqual(content, this.#inFlight)) assert.deepEqual(content, this.stored);
    return new Run(disk, engine, content);
  }

  check(): void {
    for (let key = 0; key < KEYS; key++) assert.equal(text(this.engine.get(keyOf(key))), this.stored.get(key));
  }
}

async function start(): Promise<Run> {
  const disk = new MemoryDisk();
  return new Run(disk, await open(disk), new Map());
}

async function fileSizes({ valueFiles }: MemoryDisk): Promise<number[]> {
  return await Promise.all((await valueFiles.list()).map((file) => valueFiles.size(file)));
}

const sum = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0);

const change = fc.record({
  key: fc.nat(KEYS - 1),
  bytes: fc.constantFrom(null, 0, LARGE_BYTES - 1, LARGE_BYTES, LARGE_BYTES, 90, FILE_BYTES + 1),
});
const steps = fc.array(
  fc.oneof(
    { weight: 12, arbitrary: change },
    { weight: 8, arbitrary: fc.constant('advance' as const) },
    { weight: 2, arbitrary: fc.constantFrom(...(['discard', 'iterate', 'read', 'kill', 'power'] as const)) },
  ),
  { minLength: 80, maxLength: 200 },
);

test('reads and iterators show whole batches, and the files take about twice their records', async () => {
  await fc.assert(
    fc.property(steps, async (steps) => {
      let run = await start();
      for (const step of steps) {
        if (typeof step === 'object') run.change(step.key, step.bytes);
        else if (step === 'read') await run.readIterators();
        else if (step === 'kill' || step === 'power') run = await run.crash(step === 'kill' ? Infinity : 0);
        else run[step]();
        if (step === 'advance') run.check();
      }
      await run.readIterators();
      do run.flush();
      while (run.engine.wantsBatch);
      run.check();

      const usedBytes = sum([...run.stored.values()].map(({ length }) => (length >= LARGE_BYTES ? length : 0)));
      expect(sum([...run.engine.files].map((file) => file.usedBytes))).toBe(usedBytes);
      const olderFiles = (await fileSizes(run.disk)).slice(0, -1);
      expect(sum(olderFiles)).toBeLessThanOrEqual(2 * usedBytes + FILE_BYTES);
    }),
    { numRuns: 60 },
  );
});

test('an open iterator keeps the files that it may read, until it is closed', async () => {
  const run = await start();
  for (let key = 0; key < 3; key++) {
    run.change(key, FILE_BYTES);
    run.flush();
  }
  run.iterate();
  for (let key = 0; key < 3; key++) run.change(key, null);
  run.flush();
  expect(await fileSizes(run.disk)).toHaveLength(3);

  await run.readIterators();
  expect(await fileSizes(run.disk)).toHaveLength(1);
});

test('an iterator reads about a megabyte at once, and continues at a key that it is given', async () => {
  const run = await start();
  for (let key = 0; key < 10; key++) run.change(key, 600_000);
  run.flush();
  const iterator = run.engine.iterate(STATE);
  const nextKeys = async (): Promise<number[]> => (await iterator.next(1000)).map(([key]) => key.at(-1)!);

  expect([await nextKeys(), await nextKeys()]).toEqual([
    [0, 1],
    [2, 3],
  ]);
  iterator.seek(keyOf(1));
  expect(await nextKeys()).toEqual([1, 2]);
  const duringSeek = nextKeys();
  iterator.seek(keyOf(7));
  expect(await duringSeek).toEqual([7, 8]);
  await iterator.close();
});

test('an iterator that is closed during a step finishes the step, and does not report the end', async () => {
  const run = await start();
  for (let key = 0; key < 3; key++) run.change(key, 1_100_000);
  run.flush();
  const iterator = run.engine.iterate(STATE);
  const [step, closed] = [iterator.next(1000), iterator.close()];

  expect(await step).toHaveLength(1);
  await expect(iterator.next(1000)).rejects.toMatchObject({ code: 'ERR_CLOSED' });
  await closed;
});

test('starts on a full disk leave one file of garbage, not one each', async () => {
  let disk = new MemoryDisk();
  for (let starts = 0; starts < 3; starts++) {
    const batch = (await open(disk)).batch();
    batch.put(keyOf(1), Buffer.alloc(LARGE_BYTES));
    disk.failNextWrite(new Error('no space left on device'), { landed: true });
    batch.write(true, () => undefined);
    disk.release();
    disk = disk.crash();
  }
  expect(await fileSizes(disk)).toEqual([LARGE_BYTES]);
});

test('a start that only reads keeps a file without pointers', async () => {
  const run = await start();
  run.change(1, LARGE_BYTES);
  run.advance();
  run.disk.releaseOne();

  const { disk } = await run.crash(Infinity);

  expect(await fileSizes(disk)).toEqual([LARGE_BYTES]);
});

test('if the file to empty cannot be opened, a batch is written, and the records move later', async () => {
  const run = await start();
  for (let key = 0; key < 3; key++) {
    run.change(key, LARGE_BYTES);
    run.change(KEYS - 1, FILE_BYTES);
    run.flush();
  }
  expect(run.engine.wantsBatch).toBe(true);
  const read = vi.spyOn(run.disk.valueFiles, 'read').mockImplementation(() => {
    throw Object.assign(new Error('too many open files'), { code: 'EMFILE' });
  });

  run.change(5, 1);
  run.flush();
  expect(run.engine.wantsBatch).toBe(false);

  read.mockRestore();
  run.flush();
  run.check();
  expect([...run.engine.files].map(({ number }) => number)).not.toContain(1);
});

test('if the write of a value file fails, no pointer is written', async () => {
  const run = await start();
  const failure = new Error('no space left on device');
  const batch = run.engine.batch();
  batch.put(keyOf(1), Buffer.alloc(LARGE_BYTES));
  run.disk.failNextWrite(failure, { landed: true });
  const written = new Promise((resolve) => batch.write(true, resolve));
  run.disk.release();

  expect(await written).toBe(failure);
  expect(run.disk.keys()).toEqual([]);
});
