/**
 * Reads and checks a snapshot file. Memory holds one chunk.
 *
 * @example
 * const reader = await SnapshotReader.open(createReadStream('backup.kvorum'));
 * for await (const records of reader.chunks()) …
 * // Only now is it certain that the file is complete and undamaged.
 */
import { createHash } from 'node:crypto';
import { crc32 } from 'node:zlib';
import { KvorumError } from '../../errors.ts';
import type { StateRecord } from '../types.ts';
import {
  COUNT_BYTES,
  FRAME_BYTES,
  HASH_BYTES,
  MAX_CHUNK_BYTES,
  MAX_HEADER_BYTES,
  damagedAt,
  decodeRecords,
  frameChecksum,
  isHeader,
  parseHeader,
  type SnapshotHeader,
} from './snapshot-format.ts';

const LF = 10;

/** Files that are easily taken for a snapshot: the bytes that tell them, and what to do. */
const OTHER_FORMATS = [
  { at: 0, hex: '1f8b08', advice: 'the file is compressed with gzip: unpack it first' },
  { at: 0, hex: '28b52ffd', advice: 'the file is compressed with zstd: unpack it first' },
  { at: 16, hex: 'edda0ced', advice: 'a snapshot of etcd cannot be read from a pipe: save it as a file first' },
];
const START_BYTES = 20;

export class SnapshotReader {
  readonly header: SnapshotHeader;
  readonly #input: Input;
  #records = 0;

  private constructor(header: SnapshotHeader, input: Input) {
    this.header = header;
    this.#input = input;
  }

  /**
   * Reads the header. Rejects with ERR_CORRUPT (`details.offset`), ERR_DATA_VERSION,
   * ERR_INVALID_ARGUMENT for a file of another format, or the error of `source`.
   */
  static async open(source: AsyncIterable<Uint8Array>): Promise<SnapshotReader> {
    const input = new Input(source);
    const start = await input.peek(START_BYTES);
    const other = OTHER_FORMATS.find(({ at, hex }) => start.toString('hex', at).startsWith(hex));
    if (other !== undefined) throw new KvorumError('ERR_INVALID_ARGUMENT', other.advice);
    const line = await input.line();
    if (line === null || !isHeader(line)) throw damagedAt(0, 'it does not begin as a snapshot of Kvorum does');
    const checksum = (await input.take(4, 0)).readUInt32LE();
    if (crc32(line) !== checksum) throw damagedAt(0, 'the first line fails its checksum');
    return new SnapshotReader(parseHeader(line), input);
  }

  /** Bytes read so far. */
  get bytes(): number {
    return this.#input.offset;
  }

  /** Records read so far. */
  get records(): number {
    return this.#records;
  }

  /**
   * Returns the records, chunk by chunk. Rejects with ERR_CORRUPT (`details.offset`) or the error
   * of the source. A damaged chunk is never returned, but those before it are.
   */
  async *chunks(): AsyncGenerator<readonly StateRecord[], void, undefined> {
    const input = this.#input;
    for (;;) {
      const from = input.offset;
      const frame = await input.take(FRAME_BYTES, from);
      const length = frame.readUInt32LE(0);
      if (length > MAX_CHUNK_BYTES) throw damagedAt(from, `a chunk of ${length} bytes is too large`);
      const chunk = await input.take(length, from);
      if (frameChecksum(frame.subarray(0, 4), chunk) !== frame.readUInt32LE(4)) {
        throw damagedAt(from, 'a chunk fails its checksum');
      }
      if (length === 0) return await this.#end(from);
      const records = decodeRecords(chunk);
      if (records === null) throw damagedAt(from, 'a chunk has malformed records');
      this.#records += records.length;
      yield records;
    }
  }

  async #end(from: number): Promise<void> {
    const input = this.#input;
    const count = (await input.take(COUNT_BYTES, from)).readBigUInt64LE();
    const expected = input.digest();
    const found = await input.take(HASH_BYTES, from);
    if (!found.equals(expected)) throw damagedAt(from, 'the file differs from its SHA-256');
    if (count !== BigInt(this.#records)) throw damagedAt(from, `it has ${this.#records} records instead of ${count}`);
    const end = input.offset;
    if (!(await input.isAtEnd())) throw damagedAt(end, 'there are bytes after the end of the snapshot');
  }
}

/** Cuts the buffers of a source into pieces, and hashes them. */
class Input {
  readonly #source: AsyncIterator<Uint8Array>;
  readonly #hash = createHash('sha256');
  #buffered: Buffer[] = [];
  #bufferedBytes = 0;
  offset = 0;

  constructor(source: AsyncIterable<Uint8Array>) {
    this.#source = source[Symbol.asyncIterator]();
  }

  /** Returns the next `length` bytes. `from`: offset to report if the source ends before. */
  async take(length: number, from: number): Promise<Buffer> {
    while (this.#bufferedBytes < length) {
      if (!(await this.#read())) throw damagedAt(from, 'the file ends too early');
    }
    const joined = this.#join();
    const taken = joined.subarray(0, length);
    this.#keep(joined.subarray(length));
    this.offset += length;
    this.#hash.update(taken);
    return taken;
  }

  /** Returns up to `length` bytes, and leaves them to be taken. */
  async peek(length: number): Promise<Buffer> {
    while (this.#bufferedBytes < length) if (!(await this.#read())) break;
    const joined = this.#join();
    this.#keep(joined);
    return joined.subarray(0, length);
  }

  /** Returns the first line with its end; null if it is longer than any header. */
  async line(): Promise<Buffer | null> {
    for (;;) {
      const joined = this.#join();
      const end = joined.indexOf(LF);
      this.#keep(joined);
      if (end !== -1 && end < MAX_HEADER_BYTES) return await this.take(end + 1, 0);
      if (joined.length >= MAX_HEADER_BYTES || !(await this.#read())) return null;
    }
  }

  /** SHA-256 of everything taken so far. */
  digest(): Buffer {
    return this.#hash.copy().digest();
  }

  async isAtEnd(): Promise<boolean> {
    while (this.#bufferedBytes === 0) if (!(await this.#read())) return true;
    return false;
  }

  async #read(): Promise<boolean> {
    const next = await this.#source.next();
    if (next.done === true) return false;
    const { buffer, byteOffset, byteLength } = next.value;
    this.#buffered.push(Buffer.from(buffer, byteOffset, byteLength));
    this.#bufferedBytes += byteLength;
    return true;
  }

  #join(): Buffer {
    const [first] = this.#buffered;
    return this.#buffered.length === 1 && first !== undefined ? first : Buffer.concat(this.#buffered);
  }

  #keep(rest: Buffer): void {
    this.#buffered = rest.length === 0 ? [] : [rest];
    this.#bufferedBytes = rest.length;
  }
}
