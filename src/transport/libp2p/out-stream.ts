/**
 * OutStream is the outgoing side of a channel: a bounded queue in front of a libp2p stream, written
 * as fast as the stream accepts data.
 */
import type { Stream } from '@libp2p/interface';
import { FRAME_HEADER_BYTES, FrameQueue } from '../frames.ts';
import type { DirectPath } from './direct-path.ts';

/**
 * Bytes passed to the stream at a time. The stream buffers without limit and outside this queue's
 * count, so it gets the next slice only when the previous one has left. A larger frame is passed as
 * a whole.
 */
const SLICE_BYTES = 256 * 1024;

export class OutStream {
  readonly #queue = new FrameQueue();
  readonly #path: DirectPath;
  readonly #maxQueueBytes: number;
  readonly #onError: (error: unknown) => void;
  #stream: Stream | null = null;
  #closed = false;
  /** The transport has listed this stream for the flush at the end of the turn. */
  dirty = false;

  constructor(path: DirectPath, maxQueueBytes: number, onError: (error: unknown) => void) {
    this.#path = path;
    this.#maxQueueBytes = maxQueueBytes;
    this.#onError = onError;
  }

  /** Attaches the open stream and sends the frames queued so far. */
  attach(stream: Stream): void {
    this.#stream = stream;
    stream.addEventListener('drain', () => this.flush());
    this.flush();
  }

  get attached(): boolean {
    return this.#stream !== null;
  }

  get frames(): number {
    return this.#queue.length;
  }

  get queuedBytes(): number {
    return this.#queue.bytes + (this.#stream?.writeBufferLength ?? 0);
  }

  /** Queues a frame; returns false if the queue is full. An empty queue accepts any frame. */
  push(parts: readonly Uint8Array[], length: number): boolean {
    if (this.#closed) return false;
    const queued = this.#queue.bytes;
    if (queued > 0 && queued + length + FRAME_HEADER_BYTES > this.#maxQueueBytes) return false;
    this.#queue.push(parts, length);
    return true;
  }

  flush(): void {
    const stream = this.#stream;
    if (stream === null || this.#closed) return;
    try {
      while (this.#queue.length > 0 && !stream.writableNeedsDrain) {
        for (const buffer of this.#queue.take(SLICE_BYTES)) this.#path.send(stream, buffer);
      }
    } catch (error) {
      this.#onError(error);
    }
  }

  close(): void {
    this.#closed = true;
    this.#stream = null;
    this.#queue.clear();
  }
}
