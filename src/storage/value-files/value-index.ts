/**
 * ValueIndex knows the value files of a store, and the pointer to each record in them. It follows
 * the batches that are on disk, and decides which file to empty and which to delete.
 */
import type { LogFileName } from '../log-files/log-files.ts';

export class ValueFile implements LogFileName {
  readonly number: number;
  readonly mark = 0;
  readonly pointers = new Set<Pointer>();
  /** Length of the file, with a write that is in flight. */
  size: number;
  /** Bytes of the records in `pointers`. The rest of the file is garbage. */
  usedBytes = 0;
  /** Number of open iterators that may read the file, also its garbage. */
  readers = 0;

  constructor(number: number, size: number) {
    this.number = number;
    this.size = size;
  }
}

export interface Pointer {
  /** Key of the record in the database, as a string of its bytes. */
  readonly name: string;
  readonly file: ValueFile;
  readonly at: number;
  readonly length: number;
}

export class ValueIndex {
  readonly files = new Map<number, ValueFile>();
  readonly #pointers = new Map<string, Pointer>();
  readonly #fileBytes: number;
  /** File that gets the next records. Each start begins a new one, so torn writes do no harm. */
  #current: ValueFile | null = null;
  #nextNumber = 1;

  constructor(fileBytes: number) {
    this.#fileBytes = fileBytes;
  }

  get size(): number {
    return this.#pointers.size;
  }

  get(name: string): Pointer | undefined {
    return this.#pointers.get(name);
  }

  /** Sets the pointer of a record; null if the record is in no file any more. */
  set(name: string, pointer: Pointer | null): void {
    const before = this.#pointers.get(name);
    if (before !== undefined) {
      before.file.pointers.delete(before);
      before.file.usedBytes -= before.length;
      this.#pointers.delete(name);
    }
    if (pointer === null) return;
    pointer.file.pointers.add(pointer);
    pointer.file.usedBytes += pointer.length;
    this.#pointers.set(name, pointer);
  }

  addFile(number: number, size: number): ValueFile {
    const file = new ValueFile(number, size);
    this.files.set(number, file);
    this.#nextNumber = Math.max(this.#nextNumber, number + 1);
    return file;
  }

  /** Returns the file to which the next batch appends its records. */
  writableFile(): ValueFile {
    if (this.#current !== null && this.#current.size < this.#fileBytes) return this.#current;
    return (this.#current = this.addFile(this.#nextNumber, 0));
  }

  /**
   * Returns the file with the largest share of garbage if the older files have more garbage than
   * records, by more than the size of a file. Null otherwise. More than half of that file is
   * garbage, so moving its records frees more than it writes.
   */
  fileToEmpty(): ValueFile | null {
    let excessBytes = 0;
    let sparsest: ValueFile | null = null;
    for (const file of this.files.values()) {
      if (file === this.#current || file.usedBytes === 0) continue;
      excessBytes += file.size - 2 * file.usedBytes;
      if (sparsest === null || file.usedBytes / file.size < sparsest.usedBytes / sparsest.size) sparsest = file;
    }
    return excessBytes > this.#fileBytes ? sparsest : null;
  }

  /** Forgets the files that nothing needs, and returns them. */
  takeUnused(): ValueFile[] {
    const unused: ValueFile[] = [];
    for (const file of this.files.values()) {
      if (file !== this.#current && file.usedBytes === 0 && file.readers === 0) unused.push(file);
    }
    for (const { number } of unused) this.files.delete(number);
    return unused;
  }
}
