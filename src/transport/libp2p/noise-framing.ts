/**
 * Messages of noise on a socket: a length of two bytes (big-endian), then the ciphertext with its
 * tag. libp2p's noise builds lists of small buffers for each message, and ends its loop over
 * lengths with an error. These replacements read and write the same bytes with one buffer for a
 * short message, and without a copy of a long one.
 */
import type { MessageStream } from '@libp2p/interface';
import { Uint8ArrayList } from 'uint8arraylist';

type Bytes = Parameters<MessageStream['send']>[0];

const LENGTH_BYTES = 2;
export const TAG_BYTES = 16;
const MAX_PLAINTEXT_BYTES = 65_535 - TAG_BYTES;

/** Mean size from which pieces are not joined. A copy costs more than a further call of OpenSSL. */
const LARGE_PIECE_BYTES = 8 * 1024;

/** Cuts the bytes of a socket into messages of noise. It copies only short pieces of a message. */
export class MessageReader {
  /** First byte of a length whose second byte has not arrived. */
  #highByte: number | null = null;
  /** Received parts of a message that is cut, and the bytes that it still lacks. */
  #pieces: Uint8Array[] = [];
  #missing = 0;

  /** True while the reader keeps a view of the bytes that it was given. */
  get hasPieces(): boolean {
    return this.#pieces.length > 0;
  }

  /** Returns the messages that are complete with `data`, without their lengths. */
  decode(data: Bytes): Bytes[] {
    const messages: Bytes[] = [];
    for (const chunk of data instanceof Uint8Array ? [data] : data) this.#read(chunk, messages);
    return messages;
  }

  #read(chunk: Uint8Array, messages: Bytes[]): void {
    for (let at = 0; at < chunk.length;) {
      if (this.#missing > 0) {
        const piece = chunk.subarray(at, at + this.#missing);
        at += piece.length;
        this.#missing -= piece.length;
        if (this.#missing > 0) this.#pieces.push(piece);
        else messages.push(this.#pieces.length === 0 ? piece : join([...this.#pieces.splice(0), piece]));
      } else if (this.#highByte === null) {
        this.#highByte = chunk[at++]!;
      } else {
        this.#missing = (this.#highByte << 8) | chunk[at++]!;
        this.#highByte = null;
      }
    }
  }
}

function join(pieces: readonly Uint8Array[]): Bytes {
  const length = pieces.reduce((sum, piece) => sum + piece.length, 0);
  return length < pieces.length * LARGE_PIECE_BYTES ? Buffer.concat(pieces, length) : new Uint8ArrayList(...pieces);
}

/** Returns the messages for `data` in one buffer. `encrypt` returns ciphertext and tag. */
export function encodeMessages(data: Bytes, encrypt: (plaintext: Uint8Array) => Bytes): Uint8Array {
  const plaintext = data.subarray();
  const count = Math.ceil(plaintext.byteLength / MAX_PLAINTEXT_BYTES);
  const encoded = Buffer.allocUnsafe(plaintext.byteLength + count * (LENGTH_BYTES + TAG_BYTES));
  let at = 0;
  for (let from = 0; from < plaintext.byteLength; from += MAX_PLAINTEXT_BYTES) {
    const message = encrypt(plaintext.subarray(from, from + MAX_PLAINTEXT_BYTES)).subarray();
    encoded[at] = message.byteLength >>> 8;
    encoded[at + 1] = message.byteLength & 0xff;
    encoded.set(message, at + LENGTH_BYTES);
    at += LENGTH_BYTES + message.byteLength;
  }
  return encoded;
}

/** Like `encodeMessages`, but leaves each message in the buffers that `encrypt` has returned. */
export function encodeInPieces(data: Bytes, encrypt: (plaintext: Bytes) => Bytes): Uint8Array[] {
  const pieces: Uint8Array[] = [];
  // For a single buffer, libp2p would copy the ciphertext to append the tag.
  const list = new Uint8ArrayList(data);
  for (let from = 0; from < data.byteLength; from += MAX_PLAINTEXT_BYTES) {
    const message = encrypt(list.sublist(from, Math.min(from + MAX_PLAINTEXT_BYTES, data.byteLength)));
    pieces.push(Buffer.from([message.byteLength >>> 8, message.byteLength & 0xff]));
    if (message instanceof Uint8Array) pieces.push(message);
    else pieces.push(...message);
  }
  return pieces;
}
