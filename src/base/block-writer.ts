/**
 * BlockWriter collects bytes for one large write, in blocks that later writers use again. Buffers
 * that wait for a disk or a socket outlive the young generation, and V8 frees such buffers only
 * with a full collection, which it starts after every 64 MiB of them.
 */

export const BLOCK_BYTES = 64 * 1024;

/** Limits the unused blocks to 32 MiB. */
const MAX_SPARE_BLOCKS = 512;

/** The reference is weak, so a process at rest keeps no block. */
let spare: WeakRef<Uint8Array[]> | null = null;

export class BlockWriter {
  /** Number of bytes written so far. */
  length = 0;
  #blocks: Uint8Array[] = [];
  /** Number of bytes that `take` has returned. */
  #taken = 0;

  /** Copies the bytes. */
  write(bytes: Uint8Array): void {
    for (let from = 0; from < bytes.length;) {
      const at = this.length % BLOCK_BYTES;
      if (at === 0) this.#blocks.push(spare?.deref()?.pop() ?? Buffer.allocUnsafeSlow(BLOCK_BYTES));
      const count = Math.min(bytes.length - from, BLOCK_BYTES - at);
      this.#blocks.at(-1)!.set(count === bytes.length ? bytes : bytes.subarray(from, from + count), at);
      from += count;
      this.length += count;
    }
  }

  /** Returns views of the bytes that were written since the last call. */
  take(): Uint8Array[] {
    const chunks: Uint8Array[] = [];
    while (this.#taken < this.length) {
      const at = this.#taken % BLOCK_BYTES;
      const count = Math.min(this.length - this.#taken, BLOCK_BYTES - at);
      chunks.push(this.#blocks[Math.floor(this.#taken / BLOCK_BYTES)]!.subarray(at, at + count));
      this.#taken += count;
    }
    return chunks;
  }

  /**
   * Passes the blocks on to later writers, which overwrite them. So call it only if nothing reads
   * the chunks any more. Without this call, the collector frees the blocks.
   */
  recycle(): void {
    if (this.length === 0) return;
    const blocks = spare?.deref() ?? [];
    spare = new WeakRef(blocks);
    blocks.push(...this.#blocks.slice(0, MAX_SPARE_BLOCKS - blocks.length));
    this.#blocks = [];
    this.length = this.#taken = 0;
  }
}
