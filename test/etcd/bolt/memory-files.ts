/** Writes and reads bbolt files in memory. */
import { createHash } from 'node:crypto';
import { expect } from 'vitest';
import type { ByteSource } from '../../../src/etcd/bolt/bolt-reader.ts';
import type { BoltOutput } from '../../../src/etcd/bolt/bolt-writer.ts';

export async function bytesOf({ bytes, parts }: BoltOutput): Promise<Buffer> {
  const file = Buffer.concat(await collect(parts));
  expect(file.length).toBe(bytes);
  return file;
}

export function withSha256(file: Buffer): Buffer {
  return Buffer.concat([file, createHash('sha256').update(file).digest()]);
}

export function sourceOf(file: Buffer): ByteSource {
  return {
    size: file.length,
    read: async (offset, length) => {
      if (offset + length > file.length) throw new RangeError(`read of ${length} bytes at ${offset}`);
      return file.subarray(offset, offset + length);
    },
  };
}

export async function collect<T>(items: AsyncIterable<T>): Promise<T[]> {
  const all: T[] = [];
  for await (const item of items) all.push(item);
  return all;
}
