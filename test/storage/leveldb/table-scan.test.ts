/** A start reads the state from the tables of LevelDB. It must find what LevelDB itself finds. */
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { join } from 'node:path';
import { beforeEach, describe, expect, test, vi } from 'vitest';
import { crc32c } from '../../../src/storage/crc32c.ts';
import { collect, type Engine, type EngineRange } from '../../../src/storage/engine.ts';
import { readIndex } from '../../../src/storage/file-check/table-check.ts';
import { BlockCursor } from '../../../src/storage/leveldb/block-cursor.ts';
import { openLevelEngine } from '../../../src/storage/leveldb/level-engine.ts';
import { seededRandom } from '../../support/random.ts';
import { testDirectory } from '../../support/temporary-directory.ts';

vi.mock('node:fs/promises', { spy: true });

const ALL: EngineRange = { from: Uint8Array.of(0), to: Uint8Array.of(255) };

type Found = [key: string, value: string][];

async function inTables(engine: Engine, range: EngineRange): Promise<Found> {
  const found: Found = [];
  const visit = (key: Uint8Array, value: Uint8Array): void => void found.push([hex(key), hex(value)]);
  expect(await engine.scanOpened?.(range, visit)).toBe(true);
  return found;
}

async function byLevelDb(engine: Engine, range: EngineRange): Promise<Found> {
  return (await collect(engine, range)).map(([key, value]) => [hex(key), hex(value)]);
}

function hex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('hex');
}

describe('a scan of the tables', () => {
  let directory: string;
  beforeEach(() => {
    directory = testDirectory();
  });

  /** Opens the engine, which moves the earlier writes into a table, and writes to it. */
  async function write(change: (batch: ReturnType<Engine['batch']>) => void): Promise<void> {
    const engine = await openLevelEngine(directory);
    const batch = engine.batch();
    change(batch);
    expect(await new Promise((resolve) => batch.write(true, resolve))).toBeNull();
    await engine.close();
  }

  test('finds the newest record of each key, whichever tables have it', async () => {
    const random = seededRandom(5);
    const below = (limit: number): number => Math.floor(random() * limit);
    const keyOf = (number: number): Uint8Array =>
      // Long keys share their beginning, and some are longer than the first buffer.
      Buffer.concat([Buffer.alloc(number % 7 === 0 ? 90 : 3, 'k'), Uint8Array.of(number >> 8, number & 0xff)]);
    for (let table = 0; table < 9; table++) {
      await write((batch) => {
        for (let i = 0; i < 400; i++) {
          const key = keyOf(below(1000) + 100 * table);
          if (below(4) === 0) batch.delete(key);
          // Text is compressed. A large value has a block of its own.
          else if (below(2) === 0) batch.put(key, Buffer.from(`text of ${table} `.repeat(below(30))));
          else
            batch.put(
              key,
              Uint8Array.from({ length: below(100) === 0 ? 300_000 : below(300) }, () => below(256)),
            );
        }
      });
    }
    const engine = await openLevelEngine(directory);
    try {
      const all = await inTables(engine, ALL);
      expect(all.length).toBeGreaterThan(500);
      expect(all).toEqual(await byLevelDb(engine, ALL));
      const ranges = Array.from({ length: 10 }, () => ({ from: keyOf(below(1500)), to: keyOf(below(1500)) }));
      for (const range of ranges) expect(await inTables(engine, range)).toEqual(await byLevelDb(engine, range));
    } finally {
      await engine.close();
    }
  });

  test('reads tables of deletions only, whose index has the last key of each block', async () => {
    const key = (number: number): Uint8Array => Uint8Array.of(1, number >> 8, number & 0xff);
    await write((batch) => batch.put(key(7), Uint8Array.of(7)));
    await write((batch) => {
      for (let i = 0; i < 3000; i++) batch.delete(key(i));
    });
    await write((batch) => batch.put(key(8), Uint8Array.of(8)));
    const engine = await openLevelEngine(directory);
    try {
      expect(await inTables(engine, ALL)).toEqual([['010008', '08']]);
    } finally {
      await engine.close();
    }
  });

  test('refuses damaged blocks with ERR_CORRUPT', async () => {
    await write((batch) => {
      for (let i = 0; i < 200; i++) batch.put(Uint8Array.of(1, i), Buffer.from('text '.repeat(100)));
    });
    await write((batch) => batch.put(Uint8Array.of(2), Uint8Array.of(2)));
    const engine = await openLevelEngine(directory);
    const file = join(directory, readdirSync(directory).find((name) => name.endsWith('.ldb')) ?? '');
    const bytes = readFileSync(file);
    writeFileSync(file, bytes.fill(0xff, 0, Math.trunc(bytes.length / 2)));
    try {
      await expect(inTables(engine, ALL)).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
    } finally {
      await engine.close();
    }
  });

  /** Writes 100 records, in a table of several blocks. Returns its file and the range. */
  async function writeTable(): Promise<{ readonly file: string; readonly range: EngineRange }> {
    const random = seededRandom(6);
    await write((batch) => {
      for (let i = 0; i < 100; i++) {
        // Random bytes are not compressed, so the keys can be found in the file.
        const value = Uint8Array.from({ length: 100 }, () => Math.floor(random() * 256));
        batch.put(Uint8Array.of(1, i, 7, 7, 7), value);
      }
    });
    await write((batch) => batch.put(Uint8Array.of(2), Uint8Array.of(2)));
    const name = readdirSync(directory).find((other) => other.endsWith('.ldb')) ?? '';
    return { file: join(directory, name), range: { from: Uint8Array.of(1), to: Uint8Array.of(2) } };
  }

  test('refuses any flipped bit, also one that makes a record a deletion', async () => {
    const { file, range } = await writeTable();
    const engine = await openLevelEngine(directory);
    try {
      const bytes = readFileSync(file);
      const typeAt = bytes.indexOf(Uint8Array.of(1, 16, 7, 7, 7)) + 5;
      expect(bytes[typeAt]).toBe(1);
      const bits = [8 * typeAt, ...Array.from({ length: 100 }, (_, i) => 33 * i)];
      for (const bit of bits) {
        const damaged = Buffer.from(bytes);
        damaged[bit >> 3]! ^= 1 << (bit & 7);
        writeFileSync(file, damaged);
        await expect(inTables(engine, range), `bit ${bit}`).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
      }
    } finally {
      await engine.close();
    }
  });

  test('refuses a damaged record that a compaction has copied into a block with a right checksum', async () => {
    const { file, range } = await writeTable();
    const engine = await openLevelEngine(directory);
    try {
      const bytes = readFileSync(file);
      const handle = await open(file);
      const index = new BlockCursor();
      index.open(await readIndex(handle, bytes.length), 0);
      await handle.close();
      index.advance();
      index.advance();
      const { offset, size } = index.handle();
      // The first record of the second block: three lengths, the key, then the type.
      expect([...bytes.subarray(offset + 5, offset + 9)]).toEqual([7, 7, 7, 1]);
      for (const at of [offset + 3, offset + 8]) {
        const damaged = Buffer.from(bytes);
        damaged[at]! ^= 1;
        const crc = crc32c(damaged, offset, offset + size + 1);
        damaged.writeUInt32LE((((crc >>> 15) | (crc << 17)) + 0xa282ead8) >>> 0, offset + size + 1);
        writeFileSync(file, damaged);
        await expect(inTables(engine, range), `byte ${at}`).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
      }
    } finally {
      await engine.close();
    }
  });

  test('begins again if a compaction deletes a table before it is open', async () => {
    const { file, range } = await writeTable();
    const engine = await openLevelEngine(directory);
    try {
      vi.mocked(open).mockRejectedValueOnce(Object.assign(new Error('gone'), { code: 'ENOENT' }));
      expect((await inTables(engine, range)).length).toBe(100);
      expect(vi.mocked(open)).toHaveBeenCalledWith(file, 'r');
    } finally {
      await engine.close();
    }
  });
});
