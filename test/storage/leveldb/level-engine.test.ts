/**
 * Tests the engine's calls of LevelDB. No test can see that a sync reaches the platter, but this
 * one checks that it is requested.
 */
import { ClassicLevel } from 'classic-level';
import { randomBytes } from 'node:crypto';
import { beforeEach, describe, expect, test, vi } from 'vitest';
import type { EngineBatch, EngineIterator } from '../../../src/storage/engine.ts';
import { openLevelEngine } from '../../../src/storage/leveldb/level-engine.ts';
import { testDirectory } from '../../support/temporary-directory.ts';

/** Database of the next engine that is opened. */
function nextDatabase(): { database: ClassicLevel<Uint8Array, Uint8Array> | null } {
  const seen: { database: ClassicLevel<Uint8Array, Uint8Array> | null } = { database: null };
  const open = ClassicLevel.prototype.open;
  vi.spyOn(ClassicLevel.prototype, 'open').mockImplementation(function (this: ClassicLevel<Uint8Array, Uint8Array>) {
    seen.database = this;
    return Reflect.apply(open, this, []) as Promise<void>;
  });
  return seen;
}

describe('LevelDB as the engine', () => {
  let directory: string;
  beforeEach(() => {
    directory = testDirectory();
  });

  test('uses two native batches for any number of writes, and refuses a write after the close', async () => {
    const engine = await openLevelEngine(directory);
    const made = vi.spyOn(ClassicLevel.prototype, 'batch');
    const write = (batch: EngineBatch): Promise<Error | null> => new Promise((resolve) => batch.write(true, resolve));
    let staged = engine.batch();
    for (let i = 0; i < 10; i++) {
      // A batch that kept its operations would write an earlier key again.
      staged.put(Uint8Array.of(i + 1), Uint8Array.of(i));
      if (i === 1) staged.delete(Uint8Array.of(1));
      const written = write(staged);
      staged = engine.batch();
      expect(await written).toBeNull();
      if (i > 0) expect(engine.get(Uint8Array.of(1))).toBeUndefined();
    }
    expect(made).toHaveBeenCalledTimes(2);
    expect([...engine.get(Uint8Array.of(10))!]).toEqual([9]);
    staged.put(Uint8Array.of(0), Uint8Array.of(0));
    await engine.close();
    expect((await write(staged))?.message).toBe('the database is not open');
  });

  test('syncs every batch, also without a request: only the last one can ever be torn', async () => {
    const writes: unknown[] = [];
    const makeBatch = ClassicLevel.prototype.batch as unknown as (this: unknown) => {
      _write(options?: unknown): Promise<void>;
    };
    vi.spyOn(ClassicLevel.prototype, 'batch').mockImplementation(function (this: unknown) {
      const batch = makeBatch.call(this);
      const write = batch._write.bind(batch);
      batch._write = (options) => {
        writes.push(options);
        return write(options);
      };
      return batch as never;
    } as never);
    const engine = await openLevelEngine(directory);
    try {
      for (const sync of [true, false]) {
        const batch = engine.batch();
        batch.put(Uint8Array.of(1), Uint8Array.of(2));
        const error = await new Promise((resolve) => {
          batch.write(sync, resolve);
        });
        expect(error).toBeNull();
      }
      expect(writes).toEqual([{ sync: true }, { sync: true }]);
      expect([...(engine.get(Uint8Array.of(1)) ?? [])]).toEqual([2]);
    } finally {
      await engine.close();
    }
  });
  test('keeps no snapshot while iterators are open: a compaction drops every superseded version', async () => {
    const seen = nextDatabase();
    const engine = await openLevelEngine(directory);
    const key = Uint8Array.of(5);
    const all = { from: Uint8Array.of(0), to: Uint8Array.of(9) };
    const put = async (version: number): Promise<void> => {
      const batch = engine.batch();
      // Incompressible bytes.
      batch.put(key, Uint8Array.from(randomBytes(100_000)).fill(version, 0, 1));
      expect(await new Promise((resolve) => batch.write(true, resolve))).toBeNull();
      await seen.database?.compactRange(all.from, all.to);
    };
    try {
      const iterators: EngineIterator[] = [];
      for (let version = 1; version <= 10; version++) {
        await put(version);
        iterators.push(
          engine.iterate(all),
          engine.withSnapshot((reader) => reader.iterate(all)),
        );
      }
      await put(11);
      const bytes = await seen.database?.approximateSize(all.from, all.to);
      expect(bytes).toBeGreaterThan(90_000);
      expect(bytes).toBeLessThan(150_000);
      // The iterators still show the data of their creation.
      const versions: unknown[] = [];
      for (const iterator of iterators) {
        versions.push((await iterator.next(10)).map(([, value]) => value[0]));
        await iterator.close();
      }
      expect(versions).toEqual(Array.from({ length: 20 }, (_, at) => [1 + (at >> 1)]));
    } finally {
      await engine.close();
    }
  });
});
