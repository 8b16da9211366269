/** The check of all files of a store in use, which `kvorum doctor --deep` runs. */
import { closeSync, openSync, readSync, readdirSync, rmSync, statSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';

import { decompress } from '../../../src/storage/file-check/snappy.ts';
import { openLevelStore } from '../../../src/storage/leveldb/level-store.ts';
import type { Store } from '../../../src/storage/types.ts';
import * as fc from '../../support/property.ts';
import { testDirectory } from '../../support/temporary-directory.ts';
import { commit, makeFirstFormat } from '../harness.ts';

const KEYS = 3000;

async function check(store: Store): Promise<{ damage: string[]; bytes: number; records: number; totalBytes: number }> {
  const found = { damage: [] as string[], bytes: 0, records: 0, totalBytes: 0 };
  for await (const { damage, bytes, records, totalBytes } of store.checkFiles!()) {
    if (damage !== null) found.damage.push(damage);
    found.bytes += bytes;
    found.records += records;
    found.totalBytes = totalBytes;
  }
  return found;
}

/** Changes one bit. Returns a function that changes it back. */
function flip(path: string, at: number): () => void {
  const change = (): void => {
    const file = openSync(path, 'r+');
    const byte = Buffer.alloc(1);
    readSync(file, byte, 0, 1, at);
    byte[0]! ^= 0x10;
    writeSync(file, byte, 0, 1, at);
    closeSync(file);
  };
  change();
  return change;
}

describe.each([
  { format: 'with log files', isFirstFormat: false },
  { format: 'of the first release', isFirstFormat: true },
])('a data directory $format', ({ isFirstFormat }) => {
  let directory: string;
  let store: Store;
  beforeEach(async () => {
    directory = testDirectory();
    if (isFirstFormat) await makeFirstFormat(directory);
    store = await openLevelStore({ directory });
    await write('first');
    // The start moves the contents of the write-ahead file into a table.
    await store.close();
    store = await openLevelStore({ directory });
    await write('second');
  });
  afterEach(() => store.close());

  async function write(round: string): Promise<void> {
    const { log, state } = store;
    const index = log.lastIndex() + 1;
    log.append([{ index, term: 1, kind: 'command', data: Buffer.alloc(200_000, round) }]);
    for (let i = 0; i < KEYS; i++) state.put(Buffer.from(`${round}/${i}`), Buffer.from(`{"value":${i * 7919}}`));
    state.seal({ index, term: 1 });
    state.stageFlush(Infinity);
    await commit(store);
  }

  const files = (folder: string, end: string): string[] =>
    readdirSync(join(directory, folder))
      .filter((name) => name.endsWith(end))
      .map((name) => join(directory, folder, name));

  test('is intact, also while it is written to', async () => {
    const writing = Promise.all(Array.from({ length: 5 }, (_, i) => write(`more ${i}`)));
    const found = await check(store);
    await writing;
    expect(found.damage).toEqual([]);
    expect(found.records).toBeGreaterThanOrEqual(KEYS);
    expect(found.bytes).toBeGreaterThan(200_000);
  });

  test('any changed bit is found, with the name of the file', async () => {
    const logFiles = isFirstFormat ? [] : files('log', '.log');
    const paths = [...files('db', '.ldb'), ...files('db', '.log'), ...logFiles].filter(
      // The next log file is still empty.
      (path) => statSync(path).size > 0,
    );
    expect(paths.length).toBeGreaterThanOrEqual(isFirstFormat ? 2 : 3);
    // The footer of a table has unused bytes, and a log file ends with zeros.
    const sizes = paths.map((path) => (path.includes('/log/') ? 400_000 : statSync(path).size - 48));
    const place = fc.tuple(
      fc.nat({ max: paths.length - 1 }),
      fc.double({ min: 0, max: 1, noNaN: true, maxExcluded: true }),
    );
    await fc.assert(
      fc.property(place, async ([file, part]) => {
        const path = paths[file]!;
        const undo = flip(path, Math.floor(sizes[file]! * part));
        try {
          const { damage } = await check(store);
          expect(damage).toEqual([expect.stringContaining(`${path.split('/').at(-1)} is damaged at offset`)]);
        } finally {
          undo();
        }
      }),
      { numRuns: 12 },
    );
  });

  test('a table that is gone is found', async () => {
    const [table] = files('db', '.ldb');
    rmSync(table!);
    expect((await check(store)).damage).toEqual([`${table!.split('/').at(-1)} is missing`]);
  });
});

test('Snappy: literals, copies that overlap, and no byte beyond the data', async () => {
  // Length 11; the literal "ab"; 8 bytes from 2 bytes before; the literal "!".
  const block = Buffer.from([11, 0x04, 0x61, 0x62, 0x11, 0x02, 0x00, 0x21]);
  expect(Buffer.from(decompress(block, 100)!).toString()).toBe('abababababa'.slice(0, 10) + '!');
  expect(decompress(block, 10)).toBeNull();
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 40 }), (bytes) => {
      const data = decompress(bytes, 1000);
      expect(data === null || data.length <= 1000).toBe(true);
    }),
  );
});
