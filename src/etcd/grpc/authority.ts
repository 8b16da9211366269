/**
 * Finds and repairs an `:authority` that Node.js does not accept.
 *
 * etcd's Go clients send their endpoints: `http://host:2379` in 3.4, `#initially=[…]` in 3.5.0.
 * etcd ignores that header. Node.js resets such a request, and has no option to accept it.
 */
import { Buffer } from 'node:buffer';
import type { Socket } from 'node:net';
import { Duplex } from 'node:stream';

import { ReceivedBytes } from '../serving/received-bytes.ts';

export const PREFACE_BYTES = 24;
export const HEAD_BYTES = 9;
export const HEADERS = 1;
const PADDED = 0x08;
const PRIORITY = 0x20;
/** Largest frame that the server accepts. Node.js ends the connection at a larger frame. */
const MAX_FRAME_BYTES = 16_384;

/** Index of `:authority` in the static table of HPACK (RFC 7541, appendix A). */
const AUTHORITY = 1;
/** Characters of a host and its port. */
const VALID = /^[\w.:[\]-]*$/u;

/**
 * Characters of the Huffman code of HPACK by the length of their code, up to 13 bits (RFC 7541,
 * appendix B). The code is canonical, so this order determines it.
 */
const BY_CODE_LENGTH: Readonly<Record<number, string>> = {
  5: '012aceiost',
  6: ' %-./3456789=A_bdfghlmnpru',
  7: ':BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz',
  8: '&*,;XZ',
  10: '!"()?',
  11: "'+|",
  12: '#>',
  13: '\0$@[]~',
};
const MAX_CODE_LENGTH = 13;

/**
 * Overwrites an invalid authority in a complete HEADERS frame. Returns true if it has done so.
 *
 * The new value is never longer than the decoded old one. So the header table of the server keeps
 * each entry at least as long as the table of the client, under the same index.
 */
export function repairAuthority(frame: Buffer): boolean {
  const flags = frame[4]!;
  let at = HEAD_BYTES + (flags & PADDED ? 1 : 0) + (flags & PRIORITY ? 5 : 0);
  const readInteger = (prefixBits: number): number => {
    const max = 2 ** prefixBits - 1;
    let value = (frame[at++] ?? 0) & max;
    for (let factor = 1, hasMore = value === max; hasMore && factor < 2 ** 28; factor *= 128) {
      const byte = frame[at++] ?? 0;
      value += (byte & 0x7f) * factor;
      hasMore = byte >= 0x80;
    }
    return value;
  };
  while (at < frame.length) {
    const first = frame[at]!;
    // An indexed field and a new size of the table have no literal (RFC 7541 §6).
    if (first >= 0x80 || first >> 5 === 1) {
      readInteger(first >= 0x80 ? 7 : 5);
      continue;
    }
    const name = readInteger(first >= 0x40 ? 6 : 4);
    // A literal name follows the pseudo-headers.
    if (name === 0) return false;
    const lengthAt = at;
    const length = readInteger(7);
    const value = frame.subarray(at, (at += length));
    if (name !== AUTHORITY || at > frame.length) continue;
    const text = frame[lengthAt]! >= 0x80 ? decodeHuffman(value) : value.toString('latin1');
    if (text !== null && VALID.test(text)) return false;
    frame[lengthAt]! &= 0x7f;
    value.fill('x');
    return true;
  }
  return false;
}

/** Returns null for a text with a rare character. */
function decodeHuffman(bytes: Buffer): string | null {
  let text = '';
  let length = 0;
  /** Position of the bits read so far among the codes of this length. */
  let offset = 0;
  for (let bit = 0; bit < 8 * bytes.length; bit++) {
    offset = 2 * offset + ((bytes[bit >> 3]! >> (7 - (bit & 7))) & 1);
    if (++length > MAX_CODE_LENGTH) return null;
    const characters = BY_CODE_LENGTH[length] ?? '';
    if (offset < characters.length) {
      text += characters[offset];
      length = offset = 0;
    } else {
      offset -= characters.length;
    }
  }
  return text;
}

/**
 * AuthorityFilter repairs all requests of a connection. A client sends the authority again whenever
 * it has left the header table. The bytes pass JavaScript, so other connections do without it.
 */
export class AuthorityFilter extends Duplex {
  readonly #socket: Socket;
  /** Bytes from the start of a frame that cannot be passed on yet. */
  readonly #received = new ReceivedBytes();
  /** Further bytes that pass unchanged before the next frame. */
  #passingBytes = PREFACE_BYTES;

  /** `socket` is paused, and still has the preface. */
  constructor(socket: Socket) {
    super({ allowHalfOpen: false });
    this.#socket = socket;
    socket.on('data', (chunk: Buffer) => this.#filter(chunk)).on('close', () => this.destroy());
  }

  override _read(): void {
    this.#socket.resume();
  }

  override _writev(chunks: readonly { readonly chunk: Buffer }[], done: (error?: Error | null) => void): void {
    this.#socket.write(chunks.length === 1 ? chunks[0]!.chunk : Buffer.concat(chunks.map(({ chunk }) => chunk)), done);
  }

  override _final(done: () => void): void {
    this.#socket.end(done);
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.#socket.destroy();
    done(error);
  }

  #filter(chunk: Buffer): void {
    this.#received.push(chunk);
    const { bytes, length } = this.#received;
    let at = this.#passingBytes;
    while (at + HEAD_BYTES <= length) {
      const payloadBytes = bytes.readUIntBE(at, 3);
      const end = at + HEAD_BYTES + payloadBytes;
      if (bytes[at + 3] === HEADERS && payloadBytes <= MAX_FRAME_BYTES) {
        if (end > length) break;
        repairAuthority(bytes.subarray(at, end));
      }
      at = end;
    }
    const count = Math.min(at, length);
    this.#passingBytes = at - count;
    if (count > 0 && !this.push(this.#received.take(count))) this.#socket.pause();
  }
}
