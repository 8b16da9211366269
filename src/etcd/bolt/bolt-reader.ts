/**
 * BoltReader reads the buckets of a bbolt file, with memory for one page of each level of a tree.
 * It trusts no number in the file: damage gives ERR_CORRUPT, after work in proportion to the size.
 */
import { createHash } from 'node:crypto';
import { invariant, KvorumError } from '../../errors.ts';
import {
  BUCKET_BYTES,
  BUCKET_FLAG,
  ELEMENT_BYTES,
  MAGIC,
  META,
  metaChecksum,
  PAGE_HEADER_BYTES,
  PAGE_TYPE,
  SHA256_BYTES,
  VERSION,
  type BoltEntry,
} from './bolt-format.ts';

/** Each size of a page is a multiple of this, which tells a file with a SHA-256 from others. */
const SECTOR_BYTES = 512;
const MAX_PAGE_BYTES = 64 * 1024;
/** Limit on a page with its further pages. A leaf of etcd has a few values of at most 10 MiB. */
const MAX_NODE_BYTES = 256 * 1024 * 1024;
/** A tree with 2 children in each branch has more leaves at this depth than any file. */
const MAX_DEPTH = 64;
const HASH_PART_BYTES = 1024 * 1024;

export interface ByteSource {
  readonly size: number;
  /** Resolves with exactly these bytes. */
  read(offset: number, length: number): Promise<Buffer>;
}

interface Meta {
  readonly pageBytes: number;
  readonly pages: number;
  readonly root: number;
  readonly transaction: bigint;
}

interface LeafElement extends BoltEntry {
  readonly value: Buffer;
  readonly isBucket: boolean;
}

/** State of one pass over a tree. */
interface Walk {
  /** Number of pages that the pass may still read. A cycle exhausts it. */
  pagesLeft: number;
  lastKey: Uint8Array | null;
}

/** Returns true if the bytes are the start of a bbolt file. */
export function isBoltFile(start: Buffer): boolean {
  return start.length >= META.version && start.readUInt32LE(META.magic) === MAGIC;
}

export class BoltReader {
  /** False for a copy of etcd's file `member/snap/db`, whose values nothing can check. */
  readonly hasChecksum: boolean;
  readonly #source: ByteSource;
  readonly #meta: Meta;

  private constructor(source: ByteSource, meta: Meta, hasChecksum: boolean) {
    this.#source = source;
    this.#meta = meta;
    this.hasChecksum = hasChecksum;
  }

  /** Checks the size and the SHA-256. Rejects ERR_CORRUPT or ERR_DATA_VERSION. */
  static async open(source: ByteSource): Promise<BoltReader> {
    const meta = await readMeta(source);
    const { size } = source;
    const needed = meta.pages * meta.pageBytes;
    const rest = size % SECTOR_BYTES;
    if (size - rest < needed) throw corrupt(`it ends after ${size} of at least ${needed} bytes`);
    if (rest !== 0 && rest !== SHA256_BYTES) throw corrupt(`its ${size} bytes are no whole pages and SHA-256`);
    if (rest === SHA256_BYTES) await checkSha256(source);
    return new BoltReader(source, meta, rest === SHA256_BYTES);
  }

  async hasBucket(name: string): Promise<boolean> {
    return (await this.#bucket(name)) !== null;
  }

  /** Returns the entries of a bucket in key order, by leaf; none without the bucket. */
  async *entries(name: string): AsyncGenerator<readonly BoltEntry[], void, undefined> {
    const bucket = await this.#bucket(name);
    if (bucket === null) return;
    const root = Number(bucket.readBigUInt64LE(0));
    const walk = this.#newWalk();
    if (root !== 0) yield* this.#leaves(root, 0, walk);
    else yield parseLeaf(bucket.subarray(BUCKET_BYTES), `the bucket ${name}`, walk);
  }

  async #bucket(name: string): Promise<Buffer | null> {
    const wanted = Buffer.from(name);
    for await (const leaf of this.#leaves(this.#meta.root, 0, this.#newWalk())) {
      const found = leaf.find(({ key }) => wanted.equals(key));
      if (found === undefined) continue;
      if (!found.isBucket || found.value.length < BUCKET_BYTES) throw corrupt(`${name} is no bucket`);
      return found.value;
    }
    return null;
  }

  #newWalk(): Walk {
    return { pagesLeft: this.#meta.pages, lastKey: null };
  }

  async *#leaves(id: number, depth: number, walk: Walk): AsyncGenerator<readonly LeafElement[], void, undefined> {
    if (depth > MAX_DEPTH) throw corrupt(`page ${id} is part of a cycle`);
    const page = await this.#readPage(id, walk);
    if (page.readUInt16LE(8) !== PAGE_TYPE.branch) {
      yield parseLeaf(page, `page ${id}`, walk);
      return;
    }
    const elements = elementsOf(page, `page ${id}`);
    if (elements.length === 0) throw corrupt(`page ${id} is a branch without children`);
    const children = elements.map((element) => Number(page.readBigUInt64LE(element + 8)));
    for (const child of children) yield* this.#leaves(child, depth + 1, walk);
  }

  async #readPage(id: number, walk: Walk): Promise<Buffer> {
    const { pageBytes, pages } = this.#meta;
    if (id < 2 || id >= pages) throw corrupt(`a tree names page ${id} of ${pages}`);
    const first = await readBytes(this.#source, id * pageBytes, pageBytes);
    const length = first.readUInt32LE(12) + 1;
    if (first.readBigUInt64LE(0) !== BigInt(id)) throw corrupt(`page ${id} has another id`);
    if (id + length > pages || length * pageBytes > MAX_NODE_BYTES) throw corrupt(`page ${id} is too long`);
    walk.pagesLeft -= length;
    if (walk.pagesLeft < 0) throw corrupt(`page ${id} is part of a cycle`);
    return length === 1 ? first : await readBytes(this.#source, id * pageBytes, length * pageBytes);
  }
}

/** Returns the offsets of the elements. */
function elementsOf(page: Buffer, where: string): readonly number[] {
  const length = page.readUInt16LE(10);
  if (PAGE_HEADER_BYTES + length * ELEMENT_BYTES > page.length) throw corrupt(`${where} has too many elements`);
  return Array.from({ length }, (_, index) => PAGE_HEADER_BYTES + index * ELEMENT_BYTES);
}

function parseLeaf(page: Buffer, where: string, walk: Walk): readonly LeafElement[] {
  if (page.length < PAGE_HEADER_BYTES || page.readUInt16LE(8) !== PAGE_TYPE.leaf) throw corrupt(`${where} is no leaf`);
  let dataEnd = 0;
  return elementsOf(page, where).map((element) => {
    const keyStart = element + page.readUInt32LE(element + 4);
    const valueStart = keyStart + page.readUInt32LE(element + 8);
    const end = valueStart + page.readUInt32LE(element + 12);
    if (keyStart < dataEnd || end > page.length) throw corrupt(`${where} has an entry outside its place`);
    dataEnd = end;
    const key = page.subarray(keyStart, valueStart);
    if (walk.lastKey !== null && key.compare(walk.lastKey) <= 0) throw corrupt(`${where} has keys out of order`);
    walk.lastKey = key;
    return { key, value: page.subarray(valueStart, end), isBucket: (page.readUInt32LE(element) & BUCKET_FLAG) !== 0 };
  });
}

/** A damaged meta page is an error: the other page would give an older state without notice. */
async function readMeta(source: ByteSource): Promise<Meta> {
  const first = await readMetaAt(source, 0);
  const second = await readMetaAt(source, first.pageBytes);
  if (second.pageBytes !== first.pageBytes) throw corrupt('its meta pages have different page sizes');
  return second.transaction > first.transaction ? second : first;
}

async function readMetaAt(source: ByteSource, offset: number): Promise<Meta> {
  if (offset + META.end > source.size) throw corrupt(`it ends after ${source.size} bytes`);
  const page = await readBytes(source, offset, META.end);
  if (!isBoltFile(page) || page.readBigUInt64LE(META.checksum) !== metaChecksum(page)) {
    throw corrupt(`the meta page at byte ${offset} fails its checksum`);
  }
  const version = page.readUInt32LE(META.version);
  if (version !== VERSION) {
    throw new KvorumError('ERR_DATA_VERSION', `the file has bbolt format ${version}; this version reads ${VERSION}`);
  }
  const pageBytes = page.readUInt32LE(META.pageBytes);
  if (pageBytes === 0 || pageBytes > MAX_PAGE_BYTES || pageBytes % SECTOR_BYTES !== 0) {
    throw corrupt(`its pages have ${pageBytes} bytes`);
  }
  return {
    pageBytes,
    pages: Number(page.readBigUInt64LE(META.pages)),
    root: Number(page.readBigUInt64LE(META.root)),
    transaction: page.readBigUInt64LE(META.transaction),
  };
}

async function checkSha256(source: ByteSource): Promise<void> {
  const end = source.size - SHA256_BYTES;
  const hash = createHash('sha256');
  for (let offset = 0; offset < end; offset += HASH_PART_BYTES) {
    hash.update(await readBytes(source, offset, Math.min(HASH_PART_BYTES, end - offset)));
  }
  if (!hash.digest().equals(await readBytes(source, end, SHA256_BYTES))) throw corrupt('it fails its SHA-256');
}

function readBytes(source: ByteSource, offset: number, length: number): Promise<Buffer> {
  invariant(offset + length <= source.size, 'a read of a bbolt file ends within the file');
  return source.read(offset, length);
}

export function corrupt(reason: string): KvorumError {
  return new KvorumError('ERR_CORRUPT', `the snapshot of etcd is damaged: ${reason}`);
}
