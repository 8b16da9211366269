/**
 * Bytes that a call has received and not decoded yet. A single chunk is not copied. Further chunks
 * go into a buffer that doubles, so that bytes that arrive one by one cost linear time and memory.
 */
import { Buffer } from 'node:buffer';

const EMPTY: Buffer = Buffer.alloc(0);

export class ReceivedBytes {
  /** Begins with the `length` received bytes. Room for further bytes may follow. */
  bytes = EMPTY;
  length = 0;

  /** `expected`: announced length. Up to it, the buffer grows eightfold, which saves copies. */
  push(chunk: Buffer, expected = 0): void {
    const total = this.length + chunk.length;
    if (this.length === 0) {
      this.bytes = chunk;
    } else {
      if (total > this.bytes.length) {
        const larger = Buffer.allocUnsafe(
          total <= expected ? Math.min(expected, 8 * total) : Math.max(total, 2 * this.length),
        );
        this.bytes.copy(larger, 0, 0, this.length);
        this.bytes = larger;
      }
      chunk.copy(this.bytes, this.length);
    }
    this.length = total;
  }

  /** Removes and returns the first bytes. They are never overwritten. */
  take(count: number): Buffer {
    const { bytes } = this;
    this.length -= count;
    this.bytes = this.length === 0 ? EMPTY : bytes.subarray(count);
    return count === bytes.length ? bytes : bytes.subarray(0, count);
  }
}
