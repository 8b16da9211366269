/**
 * Frames on a stream: a u32 length (big-endian), then that many bytes. The reader is incremental
 * and copies a frame only if it is spread over several chunks.
 */
import { NO_BYTES } from '../base/bytes.ts';
import { freeBuffer } from '../base/free-buffer.ts';
import { KvorumError } from '../errors.ts';

export const FRAME_HEADER_BYTES = 4;

/**
 * Limits the memory of an incomplete frame, as a multiple of its received bytes. So a header alone
 * takes no memory, and a frame of 1 MiB gets its final buffer with the first message of noise.
 */
const GROWTH = 32;

export class FrameReader {
  readonly #maxFrameBytes: number;
  readonly #emit: (frame: Uint8Array) => void;
  /** Header bytes received so far, as a number, and their count. */
  #header = 0;
  #headerBytes = 0;
  /** Bytes missing from the body; valid once `#headerBytes` is 4. */
  #missing = 0;
  /** Begins with the received part of a body that is spread over several chunks. */
  #body: Uint8Array = NO_BYTES;

  constructor(maxFrameBytes: number, emit: (frame: Uint8Array) => void) {
    this.#maxFrameBytes = maxFrameBytes;
    this.#emit = emit;
  }

  /** True while a frame has begun and is not complete. */
  get isInFrame(): boolean {
    return this.#headerBytes > 0;
  }

  /**
   * Reads the next bytes of the stream. Returns true if an emitted frame is a view of `chunk`;
   * otherwise nothing refers to the chunk any more. Throws ERR_TOO_LARGE if a length is over the
   * limit; the reader must not be used after that.
   */
  push(chunk: Uint8Array): boolean {
    const end = chunk.byteLength;
    let isKept = false;
    let at = 0;
    while (at < end) {
      if (this.#headerBytes < FRAME_HEADER_BYTES) {
        // Multiplies instead of shifting: a shift would make lengths of 2^31 and more negative.
        this.#header = this.#header * 256 + chunk[at++]!;
        if (++this.#headerBytes < FRAME_HEADER_BYTES) continue;
        if (this.#header > this.#maxFrameBytes) {
          throw new KvorumError(
            'ERR_TOO_LARGE',
            `a frame of ${this.#header} bytes is over the limit of ${this.#maxFrameBytes}`,
          );
        }
        this.#missing = this.#header;
        if (this.#missing === 0) this.#finish(new Uint8Array(0));
        continue;
      }
      const take = Math.min(this.#missing, end - at);
      const piece = at === 0 && take === end ? chunk : chunk.subarray(at, at + take);
      at += take;
      if (take === this.#header) {
        isKept = true;
        this.#finish(piece);
      } else {
        this.#collect(piece);
      }
    }
    return isKept;
  }

  #collect(piece: Uint8Array): void {
    const at = this.#header - this.#missing;
    if (at + piece.length > this.#body.length) {
      // Allocated outside the shared pool, because the frame may be kept for long.
      const larger = Buffer.allocUnsafeSlow(Math.min(this.#header, GROWTH * (at + piece.length)));
      larger.set(this.#body.subarray(0, at));
      freeBuffer(this.#body);
      this.#body = larger;
    }
    this.#body.set(piece, at);
    this.#missing -= piece.length;
    if (this.#missing === 0) this.#finish(this.#body);
  }

  #finish(frame: Uint8Array): void {
    this.#header = 0;
    this.#headerBytes = 0;
    this.#body = NO_BYTES;
    this.#emit(frame);
  }
}

/** Writes the header of a frame of `length` bytes at `at`. */
export function writeFrameHeader(into: Uint8Array, at: number, length: number): void {
  into[at] = length >>> 24;
  into[at + 1] = (length >>> 16) & 0xff;
  into[at + 2] = (length >>> 8) & 0xff;
  into[at + 3] = length & 0xff;
}

/** Encodes one frame with its header, for streams with little traffic. */
export function encodeFrame(body: Uint8Array): Uint8Array {
  const frame = new Uint8Array(FRAME_HEADER_BYTES + body.byteLength);
  writeFrameHeader(frame, 0, body.byteLength);
  frame.set(body, FRAME_HEADER_BYTES);
  return frame;
}

/**
 * FrameQueue holds frames to be written and encodes them into few buffers. Pieces under
 * COPY_BELOW_BYTES are copied together; larger ones are passed on as they are. Each buffer costs a
 * frame of the multiplexer and a call of the cipher, some 10 µs; copying 64 KiB costs 5 µs.
 */
export class FrameQueue {
  #frames: (readonly Uint8Array[])[] = [];
  #lengths: number[] = [];
  #head = 0;
  /** Bytes queued, headers included. */
  bytes = 0;

  push(parts: readonly Uint8Array[], length: number): void {
    this.#frames.push(parts);
    this.#lengths.push(length);
    this.bytes += length + FRAME_HEADER_BYTES;
  }

  get length(): number {
    return this.#frames.length - this.#head;
  }

  /**
   * Removes whole frames from the front until `maxBytes` is reached (at least one frame). Returns
   * them as buffers to write.
   */
  take(maxBytes: number): Uint8Array[] {
    const frames = this.#frames;
    const lengths = this.#lengths;
    const from = this.#head;
    let to = from;
    let taken = 0;
    let copied = 0;
    while (to < frames.length && (taken === 0 || taken < maxBytes)) {
      taken += lengths[to]! + FRAME_HEADER_BYTES;
      copied += FRAME_HEADER_BYTES;
      for (const part of frames[to]!) if (part.byteLength < COPY_BELOW_BYTES) copied += part.byteLength;
      to++;
    }
    const buffers: Uint8Array[] = [];
    const scratch = Buffer.allocUnsafe(copied);
    let start = 0;
    let at = 0;
    for (let i = from; i < to; i++) {
      writeFrameHeader(scratch, at, lengths[i]!);
      at += FRAME_HEADER_BYTES;
      for (const part of frames[i]!) {
        if (part.byteLength < COPY_BELOW_BYTES) {
          scratch.set(part, at);
          at += part.byteLength;
        } else {
          if (at > start) buffers.push(scratch.subarray(start, at));
          start = at;
          buffers.push(part);
        }
      }
    }
    if (at > start) buffers.push(start === 0 ? scratch : scratch.subarray(start, at));
    this.bytes -= taken;
    if (to === frames.length) {
      this.#frames = [];
      this.#lengths = [];
      this.#head = 0;
    } else {
      // Releases the frames that were taken. The arrays are cut when the queue is empty or mostly
      // taken.
      for (let i = from; i < to; i++) frames[i] = NOTHING;
      this.#head = to;
      if (to > 1024 && to * 2 > frames.length) {
        this.#frames = frames.slice(to);
        this.#lengths = lengths.slice(to);
        this.#head = 0;
      }
    }
    return buffers;
  }

  clear(): void {
    this.#frames = [];
    this.#lengths = [];
    this.#head = 0;
    this.bytes = 0;
  }
}

const NOTHING: readonly Uint8Array[] = [];

const COPY_BELOW_BYTES = 64 * 1024;
