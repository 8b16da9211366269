import { gzipSync, zstdCompressSync } from 'node:zlib';
import { describe, expect, test } from 'vitest';
import type { SnapshotHeader } from '../../../src/storage/snapshot-file/snapshot-format.ts';
import { SnapshotReader } from '../../../src/storage/snapshot-file/snapshot-reader.ts';
import { snapshotFile } from '../../../src/storage/snapshot-file/snapshot-writer.ts';
import type { StateRecord, StateSnapshot } from '../../../src/storage/types.ts';
import { writeBolt } from '../../../src/etcd/bolt/bolt-writer.ts';
import { bytesOf } from '../../etcd/bolt/memory-files.ts';

const HEADER: SnapshotHeader = {
  clusterId: '4711',
  index: 90,
  term: 3,
  revision: 30_415_260_000_001,
  time: 1_797_765_208_778,
  featureLevel: 3,
};

/** State with these records, which `read` returns two by two. */
function stateOf(records: readonly StateRecord[], onRead = (): void => undefined): Pick<StateSnapshot, 'read'> {
  return {
    read: async (after) => {
      onRead();
      const from = after === null ? 0 : records.findIndex(({ key }) => Buffer.compare(key, after) > 0);
      const rest = from === -1 ? [] : records.slice(from);
      return { records: rest.slice(0, 2), done: rest.length <= 2 };
    },
  };
}

const record = (key: string, value: string): StateRecord => ({ key: Buffer.from(key), value: Buffer.from(value) });
const RECORDS = [record('a', '1'), record('b', ''), record('c', 'three'), record('d\0', '4'), record('e', 'é')];

async function fileOf(records: readonly StateRecord[]): Promise<Buffer> {
  const parts: Buffer[] = [];
  for await (const part of snapshotFile(HEADER, stateOf(records))) parts.push(part);
  return Buffer.concat(parts);
}

/** Source that cuts a file into pieces of `size` bytes. */
async function* inPieces(file: Buffer, size: number): AsyncGenerator<Uint8Array> {
  for (let at = 0; at < file.length; at += size) yield file.subarray(at, at + size);
}

async function readAll(file: Buffer, size = file.length): Promise<{ header: SnapshotHeader; records: StateRecord[] }> {
  const reader = await SnapshotReader.open(inPieces(file, size));
  const records: StateRecord[] = [];
  for await (const chunk of reader.chunks()) records.push(...chunk);
  expect(reader.bytes).toBe(file.length);
  expect(reader.records).toBe(records.length);
  return { header: reader.header, records };
}

const plain = (records: readonly StateRecord[]) =>
  records.map(({ key, value }) => [Buffer.from(key).toString('hex'), Buffer.from(value).toString('hex')]);

describe('a snapshot file', () => {
  test.each([1, 7, 64, 100_000])('has the header and all records, read in pieces of %i bytes', async (size) => {
    const { header, records } = await readAll(await fileOf(RECORDS), size);
    expect(header).toEqual(HEADER);
    expect(plain(records)).toEqual(plain(RECORDS));
  });

  test.each([1, 100_000])('is told from compressed files and from etcd, in pieces of %i bytes', async (size) => {
    const file = await fileOf(RECORDS);
    const ofEtcd = await bytesOf(await writeBolt([{ name: 'key', entries: () => [] }]));
    for (const [other, advice] of [
      [gzipSync(file), 'gzip: unpack it'],
      [zstdCompressSync(file), 'zstd: unpack it'],
      [ofEtcd, 'etcd cannot be read from a pipe'],
    ] as const) {
      const refusal = { code: 'ERR_INVALID_ARGUMENT', message: expect.stringContaining(advice) };
      await expect(readAll(other, size)).rejects.toMatchObject(refusal);
    }
  });

  test('may have no records', async () => {
    expect((await readAll(await fileOf([]))).records).toEqual([]);
  });

  test('begins with a line for people', async () => {
    const [line = ''] = (await fileOf(RECORDS)).toString('latin1').split('\n');
    expect(JSON.parse(line)).toEqual({ kvorum: 'snapshot', format: 1, ...HEADER });
  });

  test('every changed byte is detected, and its place', async () => {
    const file = await fileOf(RECORDS);
    for (let at = 0; at < file.length; at++) {
      for (const change of [1, 0x80, 0xff]) {
        const damaged = Buffer.from(file);
        damaged[at] = (damaged[at] as number) ^ change;
        const error = await readAll(damaged).catch((thrown: unknown) => thrown);
        expect(error, `byte ${at}`).toMatchObject({ code: 'ERR_CORRUPT' });
        const { offset } = (error as { details: { offset: number } }).details;
        expect(offset, `byte ${at}`).toBeLessThanOrEqual(at);
      }
    }
  });

  test('every truncated length is detected, and so are bytes after the end', async () => {
    const file = await fileOf(RECORDS);
    for (let length = 0; length < file.length; length++) {
      await expect(readAll(file.subarray(0, length)), `${length} bytes`).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
    }
    const longer = Buffer.concat([file, Buffer.from([0])]);
    await expect(readAll(longer)).rejects.toMatchObject({ code: 'ERR_CORRUPT', details: { offset: file.length } });
  });

  test('a chunk that is missing or comes twice is detected', async () => {
    const parts: Buffer[] = [];
    for await (const part of snapshotFile(HEADER, stateOf(RECORDS))) parts.push(part);
    const [header, first, second, ...rest] = parts as [Buffer, Buffer, Buffer, ...Buffer[]];
    for (const changed of [
      [header, second, ...rest],
      [header, first, first, second, ...rest],
      [header, second, first, ...rest],
    ]) {
      await expect(readAll(Buffer.concat(changed))).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
    }
  });

  test('a later format is refused with advice', async () => {
    const { encodeHeader } = await import('../../../src/storage/snapshot-file/snapshot-format.ts');
    const later = encodeHeader({ ...HEADER, format: 2 } as SnapshotHeader);
    await expect(readAll(later)).rejects.toMatchObject({
      code: 'ERR_DATA_VERSION',
      message: expect.stringContaining('format 2'),
    });
  });

  test('the state is read only as fast as the file is taken', async () => {
    let reads = 0;
    const file = snapshotFile(
      HEADER,
      stateOf(RECORDS, () => reads++),
    );
    await file.next();
    expect(reads).toBe(0);
    await file.next();
    expect(reads).toBe(1);
    await file.next();
    expect(reads).toBe(2);
  });
});
