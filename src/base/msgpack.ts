/**
 * MessagePack encoding of everything that Kvorum stores and sends: log, state, and frames of peers
 * and clients.
 *
 * Replicas must read the same bytes as the same values, so there is one decoder, here. The decoders
 * of msgpackr differ: the JavaScript one drops a byte order mark at the beginning of a long string.
 * The native one keeps it, but is an optional package. So with msgpackr, a replica without that
 * package would get another state than the other replicas.
 *
 * Strings are decoded by the WHATWG standard, and a byte order mark is a character like any other.
 * A lone surrogate has no UTF-8 form and is read as U+FFFD.
 */
import { Packr, RESERVE_START_SPACE, RESET_BUFFER_MODE } from 'msgpackr';

/**
 * Writes plain maps instead of msgpackr's record structures, so any MessagePack library can read
 * them.
 */
const packr = new Packr({ useRecords: false });

/**
 * Size of msgpackr's buffer above which `pack` reuses it and returns copies instead of views.
 * msgpackr grows its buffer to several times the size of a value, and replaces a full buffer with
 * one of the same size. Such buffers fragment the memory, and a small view keeps its whole buffer
 * alive. Binary values below 1 MiB stay within this size, so they need no copy.
 */
const LARGE_BUFFER_BYTES = 4 * 1024 * 1024;
/** Number of calls after which a large buffer is dropped. It bounds the number of copies. */
const LARGE_BUFFER_REUSES = 10_000;
/** Size of the buffer with which msgpackr starts. */
const SMALL_BUFFER_BYTES = 8192;

let reusesLeft = 0;

/**
 * Maximum nesting, above that of any message. Without a limit, the size of the stack would decide
 * which values decode.
 */
const MAX_DEPTH = 256;

/**
 * Nesting of the deepest plain message: a gossip message, its updates, one update, its addresses;
 * or a DHT message, its contacts, one contact, its addresses.
 */
const MAX_PLAIN_DEPTH = 8;

/**
 * Maximum length of strings that are built here if they are ASCII, since a call of TextDecoder
 * costs more. For longer strings, V8 keeps a chain of the parts, which takes more memory than the
 * string.
 */
const SHORT_STRING_BYTES = 12;

/** Maximum length of strings that are remembered, since they may come again. */
const REMEMBERED_STRING_BYTES = 64;

/** Number of strings that are remembered, a power of two. */
const SLOTS = 256;

const decoder = new TextDecoder('utf-8', { ignoreBOM: true });

/**
 * Encodes plain data. Each call returns new bytes, which belong to the caller. The first
 * `headBytes` of them, at most 255, are left for the caller to fill.
 */
export function pack(value: unknown, headBytes = 0): Uint8Array {
  const mode = headBytes === 0 ? 0 : RESERVE_START_SPACE + headBytes;
  const isReusing = reusesLeft > 0;
  const view = packr.pack(value, isReusing ? mode | RESET_BUFFER_MODE : mode);
  const isLarge = view.buffer.byteLength > LARGE_BUFFER_BYTES;
  if (!isReusing) {
    if (isLarge) reusesLeft = LARGE_BUFFER_REUSES;
    return view;
  }
  const copy = copyOf(view);
  if (--reusesLeft === 0 && isLarge) {
    // msgpackr can write strings only to a buffer of the class that it returns.
    packr.useBuffer(copyOf(packr.pack(new Uint8Array(SMALL_BUFFER_BYTES))));
  }
  return copy;
}

/** Returns a copy of the same class, with its own memory. `slice` of a Buffer would be a view. */
function copyOf(bytes: Uint8Array): Uint8Array {
  return Uint8Array.prototype.slice.call(bytes);
}

/** Returns the bytes in front of the encoded items of a list. */
export function listHead(length: number): Uint8Array {
  if (length < 16) return Uint8Array.of(0x90 | length);
  if (length < 0x1_0000) return Uint8Array.of(0xdc, length >>> 8, length);
  return Uint8Array.of(0xdd, length >>> 24, length >>> 16, length >>> 8, length);
}

/** Returns the bytes in front of a byte string, as `pack` writes them. */
export function bytesHead(length: number): Uint8Array {
  if (length < 0x100) return Uint8Array.of(0xc4, length);
  if (length < 0x1_0000) return Uint8Array.of(0xc5, length >>> 8, length);
  return Uint8Array.of(0xc6, length >>> 24, length >>> 16, length >>> 8, length);
}

export class TooManyItems extends RangeError {}

/**
 * Decodes the single value that begins at `start` and ends with `bytes`. Byte strings in the result
 * are views of `bytes`.
 *
 * @throws RangeError for anything else, and TooManyItems if the lists and maps together have more
 * than `maxItems` items.
 */
export function unpack(bytes: Uint8Array, start = 0, maxItems = bytes.length): unknown {
  const reader = new Reader(bytes, start, maxItems);
  const value = reader.value(0);
  if (reader.at !== bytes.length) throw new RangeError('MessagePack: extra bytes after the value');
  return value;
}

/**
 * Like `unpack`, for messages that consist of numbers, booleans, strings, bytes and arrays. Returns
 * null for any other message, and for a malformed one.
 */
export function unpackPlain(bytes: Uint8Array, start = 0): unknown {
  try {
    const value = unpack(bytes, start);
    return isPlain(value, 0) ? value : null;
  } catch (error) {
    if (error instanceof RangeError) return null;
    throw error;
  }
}

function isPlain(value: unknown, depth: number): boolean {
  if (Array.isArray(value)) return value.every((item) => depth < MAX_PLAIN_DEPTH && isPlain(item, depth + 1));
  return typeof value === 'object' ? ArrayBuffer.isView(value) : value !== undefined;
}

/**
 * Decoder of short texts that come again and again, such as field names and the principal of each
 * command. A text that it has seen before costs a comparison, and no call of TextDecoder.
 */
export class RepeatedTexts {
  readonly #decode: (bytes: Uint8Array) => string;
  /** Last text of each slot. */
  readonly #texts: string[] = Array.from({ length: SLOTS }, () => '');

  constructor(decode: (bytes: Uint8Array) => string) {
    this.#decode = decode;
  }

  /** Returns the text at `from` to `to`, which is not empty. */
  decode(bytes: Uint8Array, from: number, to: number): string {
    // Numbered names differ in their last byte, field names anywhere.
    const middle = bytes[(from + to) >> 1]!;
    const slot = (bytes[to - 1]! + 7 * middle + 31 * bytes[from]! + to - from) & (SLOTS - 1);
    const known = this.#texts[slot]!;
    if (isSame(known, bytes, from, to)) return known;
    return (this.#texts[slot] = this.#decode(bytes.subarray(from, to)));
  }
}

/** True if the bytes are this text in ASCII. */
function isSame(text: string, bytes: Uint8Array, from: number, to: number): boolean {
  if (text.length !== to - from) return false;
  for (let i = 0; i < text.length; i++) {
    const byte = bytes[from + i]!;
    if (byte >= 0x80 || byte !== text.charCodeAt(i)) return false;
  }
  return true;
}

const remembered = new RepeatedTexts((bytes) => decoder.decode(bytes));

/** Holds one number at a time. A DataView of each input would cost more than a short input. */
const NUMBER = new DataView(new ArrayBuffer(8));

class Reader {
  at: number;
  readonly #bytes: Uint8Array;
  #itemsLeft: number;

  constructor(bytes: Uint8Array, start: number, maxItems: number) {
    this.#itemsLeft = maxItems;
    this.#bytes = bytes;
    this.at = start;
  }

  value(depth: number): unknown {
    const token = this.#bytes[this.#skip(1)] as number;
    if (token < 0x80) return token;
    if (token < 0x90) return this.#map(token & 0x0f, depth);
    if (token < 0xa0) return this.#array(token & 0x0f, depth);
    if (token < 0xc0) return this.#string(token & 0x1f);
    if (token >= 0xe0) return token - 0x100;
    switch (token) {
      case 0xc0:
        return null;
      case 0xc2:
        return false;
      case 0xc3:
        return true;
      case 0xc4:
      case 0xc5:
      case 0xc6: {
        const length = this.#unsigned(1 << (token - 0xc4));
        return this.#bytes.subarray(this.#skip(length), this.at);
      }
      case 0xca:
        return this.#number(4).getFloat32(0);
      case 0xcb:
        return this.#number(8).getFloat64(0);
      case 0xcc:
        return this.#unsigned(1);
      case 0xcd:
        return this.#unsigned(2);
      case 0xce:
        return this.#unsigned(4);
      case 0xcf:
        return this.#number(8).getBigUint64(0);
      case 0xd0:
        return this.#number(1).getInt8(0);
      case 0xd1:
        return this.#number(2).getInt16(0);
      case 0xd2:
        return this.#number(4).getInt32(0);
      case 0xd3:
        return this.#number(8).getBigInt64(0);
      case 0xd4:
        // Extension 0 with one byte: how msgpackr writes `undefined`.
        if (this.#unsigned(2) === 0) return undefined;
        break;
      case 0xd9:
      case 0xda:
      case 0xdb:
        return this.#string(this.#unsigned(1 << (token - 0xd9)));
      case 0xdc:
      case 0xdd:
        return this.#array(this.#unsigned(2 << (token - 0xdc)), depth);
      case 0xde:
      case 0xdf:
        return this.#map(this.#unsigned(2 << (token - 0xde)), depth);
    }
    throw new RangeError(`MessagePack: unknown type 0x${token.toString(16)}`);
  }

  /** Skips the next `length` bytes, and returns the position where they begin. */
  #skip(length: number): number {
    const from = this.at;
    this.at = from + length;
    if (this.at > this.#bytes.length) throw new RangeError('MessagePack: the value is truncated');
    return from;
  }

  /** Reads a big-endian number of up to four bytes. */
  #unsigned(length: number): number {
    let value = 0;
    for (let at = this.#skip(length); at < this.at; at++) value = value * 0x100 + (this.#bytes[at] as number);
    return value;
  }

  /** Returns a view that begins with the next `length` bytes, until the next call. */
  #number(length: number): DataView {
    const from = this.#skip(length);
    for (let i = 0; i < length; i++) NUMBER.setUint8(i, this.#bytes[from + i] as number);
    return NUMBER;
  }

  /** Begins a list or map of `length` items. */
  #enter(length: number, depth: number): void {
    if (depth >= MAX_DEPTH) throw new RangeError(`MessagePack: more than ${MAX_DEPTH} levels`);
    if (length > this.#bytes.length - this.at) throw new RangeError('MessagePack: the value is truncated');
    if ((this.#itemsLeft -= length) < 0) throw new TooManyItems('MessagePack: too many items');
  }

  #array(length: number, depth: number): unknown[] {
    this.#enter(length, depth);
    // Not allocated in advance, since a few bytes can claim billions of items.
    const items: unknown[] = [];
    for (let i = 0; i < length; i++) items.push(this.value(depth + 1));
    return items;
  }

  #map(length: number, depth: number): Record<string, unknown> {
    this.#enter(length, depth);
    const map: Record<string, unknown> = {};
    for (let i = 0; i < length; i++) {
      const key = this.value(depth + 1);
      if (typeof key !== 'string') throw new RangeError('MessagePack: a map key is not a string');
      // An assignment to `__proto__` would change what the object inherits.
      map[key === '__proto__' ? '__proto_' : key] = this.value(depth + 1);
    }
    return map;
  }

  #string(length: number): string {
    const from = this.#skip(length);
    if (length <= SHORT_STRING_BYTES) {
      const bytes = this.#bytes;
      let text = '';
      let at = from;
      for (; at < this.at; at++) {
        const byte = bytes[at] as number;
        if (byte >= 0x80) break;
        text += String.fromCharCode(byte);
      }
      if (at === this.at) return text;
    }
    if (length <= REMEMBERED_STRING_BYTES) return remembered.decode(this.#bytes, from, this.at);
    return decoder.decode(this.#bytes.subarray(from, this.at));
  }
}
