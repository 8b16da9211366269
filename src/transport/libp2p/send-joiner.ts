/**
 * Joins what the multiplexer writes in one turn to one message of noise. The channels of a peer are
 * flushed together, and each message costs a call of the cipher and a socket write, and about as
 * much again on the other side.
 */
import { Uint8ArrayList } from 'uint8arraylist';
import { inMicrotask } from './microtask.ts';
import type { Bytes } from './stream-internals.ts';

/**
 * Size from which data is passed on at once. Larger messages gain nothing, and the multiplexer has
 * to learn in time that the socket is full.
 */
const PASS_ON_BYTES = 64 * 1024;

export class SendJoiner {
  readonly #write: (data: Bytes) => boolean;
  #held: Bytes[] = [];
  #heldBytes = 0;

  /** `write` returns false if the socket is full. */
  constructor(write: (data: Bytes) => boolean) {
    this.#write = write;
  }

  /**
   * Writes `data` at the end of the current microtasks, or at once if much has gathered. Returns
   * false if the socket is full.
   */
  send(data: Bytes): boolean {
    this.#held.push(data);
    this.#heldBytes += data.byteLength;
    if (this.#heldBytes >= PASS_ON_BYTES) return this.#flush();
    if (this.#held.length === 1) inMicrotask(() => this.#flush());
    return true;
  }

  #flush(): boolean {
    const held = this.#held;
    const bytes = this.#heldBytes;
    if (held.length === 0) return true;
    this.#held = [];
    this.#heldBytes = 0;
    const last = held.at(-1)!;
    if (last.byteLength < PASS_ON_BYTES) return this.#write(join(held, bytes));
    // Only the last piece can be large, and it is not copied.
    if (held.length === 1) return this.#write(last);
    return this.#write(new Uint8ArrayList(join(held.slice(0, -1), bytes - last.byteLength), last));
  }
}

/** Copies all pieces into one buffer: the cipher takes longer for many small pieces. */
function join(pieces: readonly Bytes[], length: number): Uint8Array {
  const whole = Buffer.allocUnsafe(length);
  let at = 0;
  for (const piece of pieces) {
    for (const part of piece instanceof Uint8Array ? [piece] : piece) {
      whole.set(part, at);
      at += part.byteLength;
    }
  }
  return whole;
}
