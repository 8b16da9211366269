/** Tests the reader and the writer of bbolt files against each other, and with damaged files. */
import { expect, test } from 'vitest';
import { KvorumError } from '../../../src/errors.ts';
import { META, metaChecksum, PAGE_TYPE, type BoltEntry } from '../../../src/etcd/bolt/bolt-format.ts';
import { BoltReader } from '../../../src/etcd/bolt/bolt-reader.ts';
import { PAGE_BYTES, writeBolt } from '../../../src/etcd/bolt/bolt-writer.ts';
import * as fc from '../../support/property.ts';
import { bytesOf, collect, sourceOf, withSha256 } from './memory-files.ts';

function entryOf(index: number, keyBytes: number, valueBytes: number): BoltEntry {
  const key = Buffer.alloc(keyBytes, 'k');
  key.writeUInt32BE(index);
  return { key, value: Buffer.alloc(valueBytes, index) };
}

function entriesOf(count: number, keyBytes: number, valueBytes: number): BoltEntry[] {
  return Array.from({ length: count }, (_, index) => entryOf(index, keyBytes, valueBytes));
}

async function fileOf(entries: readonly BoltEntry[]): Promise<Buffer> {
  const empty = { name: 'empty', entries: () => [] };
  return await bytesOf(await writeBolt([{ name: 'full', entries: () => entries.map((entry) => [entry]) }, empty]));
}

async function read(file: Buffer, bucket = 'full'): Promise<BoltEntry[]> {
  const reader = await BoltReader.open(sourceOf(file));
  return (await collect(reader.entries(bucket))).flat();
}

function textOf(entries: readonly BoltEntry[]): string {
  return entries.map(({ key, value }) => [key, value].map((bytes) => Buffer.from(bytes).toString('hex'))).join(';');
}

/** Returns the offsets of the pages of a type, and passes over the further pages of each. */
function pagesOf(file: Buffer, type: number): number[] {
  const found: number[] = [];
  for (let at = 0; at < file.length; at += (file.readUInt32LE(at + 12) + 1) * PAGE_BYTES) {
    if (file.readUInt16LE(at + 8) === type) found.push(at);
  }
  return found;
}

function changeMeta(file: Buffer, page: number, change: (meta: Buffer) => void): void {
  const meta = file.subarray(page * PAGE_BYTES);
  change(meta);
  meta.writeBigUInt64LE(metaChecksum(meta), META.checksum);
}

test('entries of any size come back in their order, and each branch has two children', async () => {
  const sizes = fc.tuple(fc.constantFrom(4, 17, 900, 5000), fc.constantFrom(0, 100, 4060, 4061, 9000));
  await fc.assert(
    fc.property(fc.array(sizes, { maxLength: 120, size: 'max' }), async (all) => {
      const entries = all.map(([keyBytes, valueBytes], index) => entryOf(index, keyBytes, valueBytes));
      const file = await fileOf(entries);
      expect(textOf(await read(withSha256(file))) === textOf(entries)).toBe(true);
      expect(await read(file, 'empty')).toEqual([]);
      expect(await read(file, 'missing')).toEqual([]);
      for (const at of pagesOf(file, PAGE_TYPE.branch)) expect(file.readUInt16LE(at + 10)).toBeGreaterThan(1);
    }),
    { numRuns: 40 },
  );
});

test('the writer reads no further than the pages that were taken', async () => {
  let readEntries = 0;
  function* entries(): Generator<BoltEntry[]> {
    for (readEntries = 0; readEntries < 500; readEntries++) yield [entryOf(readEntries, 17, 3000)];
  }
  let sentPages = 0;
  for await (const part of (await writeBolt([{ name: 'full', entries }])).parts) {
    sentPages += part.length / PAGE_BYTES;
    if (sentPages > 3) expect(readEntries).toBeLessThanOrEqual(sentPages);
  }
  expect(sentPages).toBeGreaterThan(500);
});

test('the meta page with the later transaction counts', async () => {
  const file = await fileOf(entriesOf(3, 4, 1));
  changeMeta(file, 0, (meta) => meta.writeBigUInt64LE(99n, META.root));
  expect(await read(file)).toHaveLength(3);
  changeMeta(file, 0, (meta) => meta.writeBigUInt64LE(2n, META.transaction));
  await expect(read(file)).rejects.toThrow(/names page 99/u);
});

test('a later format is told from damage', async () => {
  const file = await fileOf([]);
  changeMeta(file, 0, (meta) => meta.writeUInt32LE(3, META.version));
  await expect(read(file)).rejects.toMatchObject({ code: 'ERR_DATA_VERSION' });
});

test('a snapshot that is cut or has a changed byte is refused', async () => {
  const file = withSha256(await fileOf(entriesOf(20, 17, 700)));
  for (let at = 0; at < file.length; at += 251) {
    await expect(read(file.subarray(0, at))).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
    const changed = Buffer.from(file);
    changed[at]! ^= 1;
    await expect(read(changed)).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
  }
  await expect(read(file.subarray(0, 3 * PAGE_BYTES))).rejects.toThrow(/ends after 12288 of at least/u);
  await expect(read(file.subarray(0, -1))).rejects.toThrow(/no whole pages/u);
});

test('a branch that is its own child is refused', async () => {
  const file = await fileOf(entriesOf(200, 17, 3000));
  const [branch = 0] = pagesOf(file, PAGE_TYPE.branch);
  file.writeBigUInt64LE(BigInt(branch / PAGE_BYTES), branch + 24);
  await expect(read(file)).rejects.toThrow(/part of a cycle/u);
});

test('without a SHA-256, damage to the structure gives ERR_CORRUPT or entries, and no other error', async () => {
  const intact = await fileOf(entriesOf(30, 900, 1500));
  const page = fc.integer({ min: 2, max: intact.length / PAGE_BYTES - 1 });
  const damage = fc.tuple(page, fc.nat(80), fc.constantFrom(0, 1, 2, 5, 0x7f, 0xff));
  let refused = 0;
  await fc.assert(
    fc.property(fc.array(damage, { minLength: 1, maxLength: 4 }), async (changes) => {
      const file = Buffer.from(intact);
      for (const [id, offset, byte] of changes) file[id * PAGE_BYTES + offset] = byte;
      await read(file).catch((error: unknown) => {
        if (!KvorumError.is(error, 'ERR_CORRUPT')) throw error;
        refused++;
      });
    }),
    { numRuns: 500 },
  );
  expect(refused).toBeGreaterThan(100);
});
