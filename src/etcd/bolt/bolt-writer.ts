/**
 * Writes a bbolt file as a stream, with memory for one page of each level of a tree. The file
 * begins with its size and root, which are known only in the end. So the content is read twice: the
 * first pass counts the pages, and the second pass sends them.
 */
import { invariant } from '../../errors.ts';
import {
  BUCKET_BYTES,
  BUCKET_FLAG,
  ELEMENT_BYTES,
  MAGIC,
  META,
  metaChecksum,
  PAGE_HEADER_BYTES,
  PAGE_TYPE,
  VERSION,
  type BoltEntry,
} from './bolt-format.ts';

export const PAGE_BYTES = 4096;
const FREELIST_PAGE = 2;
const FIRST_TREE_PAGE = 3;
/** bbolt fails when it rebalances a page whose parent has no other child. */
const MIN_CHILDREN = 2;

export interface BoltBucket {
  readonly name: string;
  /** Returns batches of entries in the order of their keys: the same entries with each call. */
  readonly entries: () => AsyncIterable<readonly BoltEntry[]> | Iterable<readonly BoltEntry[]>;
}

export interface BoltOutput {
  readonly bytes: number;
  /** The file, in parts of whole pages. */
  readonly parts: AsyncIterable<Buffer>;
}

/** Resolves after the first pass. */
export async function writeBolt(buckets: readonly BoltBucket[]): Promise<BoltOutput> {
  const counted = new Pages(false);
  for await (const _ of writeTrees(buckets, counted));
  async function* parts(): AsyncGenerator<Buffer, void, undefined> {
    const freelist = newPage(FREELIST_PAGE, PAGE_TYPE.freelist, 0, 1);
    yield Buffer.concat([metaPage(0, counted), metaPage(1, counted), freelist]);
    const written = new Pages(true);
    yield* writeTrees(buckets, written);
    invariant(written.count === counted.count, 'both passes read the same entries');
  }
  return { bytes: counted.count * PAGE_BYTES, parts: parts() };
}

async function* writeTrees(buckets: readonly BoltBucket[], pages: Pages): AsyncGenerator<Buffer, void, undefined> {
  const root = new Tree(pages, BUCKET_FLAG);
  for (const { name, entries } of buckets.toSorted((a, b) => (a.name < b.name ? -1 : 1))) {
    const tree = new Tree(pages, 0);
    for await (const batch of entries()) {
      for (const entry of batch) tree.add(entry);
      yield* pages.take();
    }
    const value = Buffer.alloc(BUCKET_BYTES);
    value.writeBigUInt64LE(BigInt(tree.finish()));
    root.add({ key: Buffer.from(name), value });
  }
  pages.root = root.finish();
  yield* pages.take();
}

interface Child {
  readonly key: Uint8Array;
  readonly page: number;
}

/** Pages numbers the pages of a file in the order in which they are complete. */
class Pages {
  count = FIRST_TREE_PAGE;
  root = 0;
  /** Pages that were not taken yet; null if pages are only counted. */
  readonly #written: Buffer[] | null;

  constructor(isWriting: boolean) {
    this.#written = isWriting ? [] : null;
  }

  take(): readonly Buffer[] {
    return this.#written === null || this.#written.length === 0 ? [] : [Buffer.concat(this.#written.splice(0))];
  }

  addLeaf(entries: readonly BoltEntry[], flags: number): number {
    const size = entries.reduce((sum, entry) => sum + leafBytes(entry), 0);
    return this.#add(PAGE_TYPE.leaf, entries.length, size, (page) => {
      let data = elementAt(entries.length);
      for (const [index, { key, value }] of entries.entries()) {
        const element = elementAt(index);
        page.writeUInt32LE(flags, element);
        page.writeUInt32LE(data - element, element + 4);
        page.writeUInt32LE(key.length, element + 8);
        page.writeUInt32LE(value.length, element + 12);
        page.set(key, data);
        page.set(value, data + key.length);
        data += key.length + value.length;
      }
    });
  }

  addBranch(children: readonly Child[]): number {
    return this.#add(PAGE_TYPE.branch, children.length, branchBytes(children), (page) => {
      let data = elementAt(children.length);
      for (const [index, child] of children.entries()) {
        const element = elementAt(index);
        page.writeUInt32LE(data - element, element);
        page.writeUInt32LE(child.key.length, element + 4);
        page.writeBigUInt64LE(BigInt(child.page), element + 8);
        page.set(child.key, data);
        data += child.key.length;
      }
    });
  }

  #add(type: number, elements: number, contentBytes: number, fill: (page: Buffer) => void): number {
    const id = this.count;
    const length = Math.ceil((PAGE_HEADER_BYTES + contentBytes) / PAGE_BYTES);
    this.count += length;
    if (this.#written !== null) {
      const page = newPage(id, type, elements, length);
      fill(page);
      this.#written.push(page);
    }
    return id;
  }
}

/** Tree builds a B+tree from the bottom up, from entries in the order of their keys. */
class Tree {
  readonly #pages: Pages;
  readonly #flags: number;
  #leaf: BoltEntry[] = [];
  #leafBytes = 0;
  /** Pages that have no parent yet, by level; leaves are at level 0. */
  readonly #levels: Child[][] = [];

  constructor(pages: Pages, flags: number) {
    this.#pages = pages;
    this.#flags = flags;
  }

  add(entry: BoltEntry): void {
    const last = this.#leaf.at(-1);
    invariant(last === undefined || Buffer.compare(last.key, entry.key) < 0, 'entries are in the order of their keys');
    if (last !== undefined && !fitsPage(this.#leafBytes + leafBytes(entry))) this.#endLeaf();
    this.#leaf.push(entry);
    this.#leafBytes += leafBytes(entry);
  }

  /** Returns the id of the root page. */
  finish(): number {
    if (this.#levels.length === 0) return this.#pages.addLeaf(this.#leaf, this.#flags);
    this.#endLeaf();
    for (let level = 0; ; level++) {
      const children = this.#levels[level]!;
      const page = this.#pages.addBranch(children);
      if (level === this.#levels.length - 1) return page;
      this.#addChild(level + 1, { key: children[0]!.key, page });
    }
  }

  #endLeaf(): void {
    // Copied, since a view would keep the whole batch of its entry in memory.
    const key = new Uint8Array(this.#leaf[0]!.key);
    this.#addChild(0, { key, page: this.#pages.addLeaf(this.#leaf, this.#flags) });
    this.#leaf = [];
    this.#leafBytes = 0;
  }

  /** A full level keeps its last children, so that its last page has enough of them. */
  #addChild(level: number, child: Child): void {
    const children = (this.#levels[level] ??= []);
    children.push(child);
    if (children.length < 2 * MIN_CHILDREN || fitsPage(branchBytes(children))) return;
    const full = children.splice(0, children.length - MIN_CHILDREN);
    this.#addChild(level + 1, { key: full[0]!.key, page: this.#pages.addBranch(full) });
  }
}

function leafBytes({ key, value }: BoltEntry): number {
  return ELEMENT_BYTES + key.length + value.length;
}

function branchBytes(children: readonly Child[]): number {
  return children.reduce((sum, { key }) => sum + ELEMENT_BYTES + key.length, 0);
}

function fitsPage(contentBytes: number): boolean {
  return PAGE_HEADER_BYTES + contentBytes <= PAGE_BYTES;
}

function elementAt(index: number): number {
  return PAGE_HEADER_BYTES + index * ELEMENT_BYTES;
}

/** `length`: number of pages that it fills. */
function newPage(id: number, type: number, elements: number, length: number): Buffer {
  const page = Buffer.alloc(length * PAGE_BYTES);
  page.writeBigUInt64LE(BigInt(id), 0);
  page.writeUInt16LE(type, 8);
  page.writeUInt16LE(elements, 10);
  page.writeUInt32LE(length - 1, 12);
  return page;
}

function metaPage(id: number, { root, count }: Pages): Buffer {
  const page = newPage(id, PAGE_TYPE.meta, 0, 1);
  page.writeUInt32LE(MAGIC, META.magic);
  page.writeUInt32LE(VERSION, META.version);
  page.writeUInt32LE(PAGE_BYTES, META.pageBytes);
  page.writeBigUInt64LE(BigInt(root), META.root);
  page.writeBigUInt64LE(BigInt(FREELIST_PAGE), META.freelist);
  page.writeBigUInt64LE(BigInt(count), META.pages);
  // bbolt writes the meta page of a transaction at its id modulo 2.
  page.writeBigUInt64LE(BigInt(id), META.transaction);
  page.writeBigUInt64LE(metaChecksum(page), META.checksum);
  return page;
}
