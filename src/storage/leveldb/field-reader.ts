/** Reads the fields that all files of LevelDB consist of (util/coding.cc). */
import { readVarint } from '../../base/bytes.ts';
import { Damage } from '../file-check/checked-file.ts';

/** Place of a block in a table file. */
export interface Handle {
  readonly offset: number;
  /** Without the trailer. */
  readonly size: number;
}

export class FieldReader {
  readonly #bytes: Uint8Array;
  /** Returns the error for bytes that do not have the expected fields. */
  readonly malformed: () => Error;
  /** Place of the next field. */
  at = 0;

  constructor(bytes: Uint8Array, malformed: () => Error) {
    this.#bytes = bytes;
    this.malformed = malformed;
  }

  /** Returns a reader that throws `Damage` with `offset`, the place of the block in its file. */
  static ofBlock(bytes: Uint8Array, offset: number): FieldReader {
    return new FieldReader(bytes, () => new Damage(offset, 'a block is malformed'));
  }

  get done(): boolean {
    return this.at >= this.#bytes.length;
  }

  varint(): number {
    const value = readVarint(this.#bytes, this);
    if (value === null) throw this.malformed();
    return value;
  }

  /** Reads a length, and returns a view of that many bytes. */
  slice(): Uint8Array {
    const length = this.varint();
    this.at += length;
    if (this.at > this.#bytes.length) throw this.malformed();
    return this.#bytes.subarray(this.at - length, this.at);
  }

  handle(): Handle {
    return { offset: this.varint(), size: this.varint() };
  }
}
