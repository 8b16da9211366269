/**
 * DirectPath carries the data of an admitted connection between the socket and the channels. In
 * libp2p each message passes three streams, each with its own buffer lists and events.
 *
 * The path takes only the common case: an open stream with room in its window and empty buffers.
 * libp2p gets everything else, such as window updates and back pressure. Both use the same state
 * and write the same bytes. If libp2p lacks an internal that the path needs, libp2p gets all data.
 *
 * The path owns the chunks of the socket and the plaintexts, and frees them when it has read them.
 * A buffer is left to the collector once libp2p or a channel has got a view of it.
 */
import type { Connection, Stream } from '@libp2p/interface';
import { readU32BE, writeU32BE } from '../../base/bytes.ts';
import { FREED_FROM_BYTES, freeBuffer } from '../../base/free-buffer.ts';
import { TAG_BYTES } from './noise-framing.ts';
import { isFlowing, isMuxed, isWritable, muxerOf } from './stream-internals.ts';
import type { Bytes, Muxer, MuxedStream } from './stream-internals.ts';

/** Header of a yamux frame: version u8, type u8, flags u16, stream id u32, length u32. */
const HEADER_BYTES = 12;
/** Type of the only frames that have a body. */
const DATA = 0;
/** State of a yamux stream whose frames need no flags. */
const ESTABLISHED = 3;

interface Reader {
  readonly stream: MuxedStream;
  /** Returns true if it keeps a view of `data`. */
  readonly deliver: (data: Uint8Array) => boolean;
}

export class DirectPath {
  /** Null until the path has started. */
  #muxer: Muxer | null = null;
  /** Readers by the id of their stream. */
  readonly #readers = new Map<number, Reader>();
  /** Reader of the current data frame, and the bytes of the frame that it has not got. */
  #reader: Reader | null = null;
  #missing = 0;
  /** Large chunks of the socket with the pieces of an incomplete message of noise. */
  #chunks: Uint8Array[] = [];

  /**
   * Takes over the bytes of the socket. Call it after admission: the socket guard is bypassed.
   * `control` has carried data both ways, and stands for all streams of the connection. Returns
   * false, and changes nothing, if libp2p has other internals.
   */
  start(connection: Connection, control: Stream): boolean {
    const muxer = muxerOf(connection);
    if (muxer === null || !isMuxed(control) || control.state !== ESTABLISHED) return false;
    this.#muxer = muxer;
    const tcp = muxer.maConn.stream;
    const onData = tcp.onData.bind(tcp);
    tcp.onData = (data) => {
      if (isFlowing(tcp)) return this.#decrypt(muxer, data);
      this.#leaveFrame(muxer);
      this.#chunks = [];
      onData(data);
    };
    return true;
  }

  /** Passes data of `stream` to `deliver`. The caller also listens for the event `message`. */
  read(stream: Stream, deliver: Reader['deliver']): void {
    if (isMuxed(stream)) this.#readers.set(stream.streamId, { stream, deliver });
  }

  /** Does the same as `stream.send`. */
  send(stream: Stream, data: Uint8Array): void {
    const muxed = stream as MuxedStream;
    const muxer = this.#muxer;
    const { length } = data;
    if (muxer === null || muxed.state !== ESTABLISHED || length > muxed.sendWindowCapacity || !isWritable(muxed)) {
      stream.send(data);
      return;
    }
    muxed.sendWindowCapacity -= length;
    // If the socket is full, the multiplexer sets `writableNeedsDrain` of its streams.
    muxer.send(dataHeader(muxed, length));
    muxer.send(data);
  }

  #decrypt(muxer: Muxer, data: Bytes): void {
    const encrypted = muxer.maConn;
    const isLarge = data instanceof Uint8Array && data.length >= FREED_FROM_BYTES;
    try {
      const messages = encrypted.decoder.decode(data);
      for (const message of messages) {
        if (message.length < TAG_BYTES) throw new Error('a message of noise is shorter than its tag');
        // A chunk that will be freed must not get a plaintext.
        const isInPlace = !isLarge && message instanceof Uint8Array;
        const plaintext = encrypted.handshake.decrypt(message, isInPlace ? message.subarray(0, -TAG_BYTES) : undefined);
        if (plaintext instanceof Uint8Array) this.#take(muxer, plaintext);
        else for (const piece of plaintext) this.#take(muxer, piece);
      }
      if (messages.length > 0) this.#freeChunks();
      if (isLarge) this.#chunks.push(data);
      if (!encrypted.decoder.hasPieces) this.#freeChunks();
    } catch (error) {
      encrypted.abort(error instanceof Error ? error : new Error(String(error)));
    }
  }

  #freeChunks(): void {
    while (this.#chunks.length > 0) freeBuffer(this.#chunks.pop()!);
  }

  /** Delivers the data frames of a plaintext, also their parts, and passes the rest to libp2p. */
  #take(muxer: Muxer, bytes: Uint8Array): void {
    const { maConn: encrypted, decoder } = muxer;
    let isKept = false;
    let at = 0;
    while (at < bytes.length && decoder.buffer.byteLength === 0 && isFlowing(encrypted)) {
      if (this.#missing > 0) {
        const { stream, deliver } = this.#reader!;
        if (!isFlowing(stream)) break;
        const part = bytes.subarray(at, at + this.#missing);
        at += part.length;
        this.#missing -= part.length;
        stream.recvWindowCapacity -= part.length;
        if (deliver(part)) isKept = true;
        stream.sendWindowUpdate();
        continue;
      }
      if (bytes.length - at < HEADER_BYTES) break;
      // A copy of the frame, so that a window update does not keep the plaintext.
      if (bytes[at + 1] !== DATA) encrypted.onData(Buffer.from(bytes.subarray(at, at + HEADER_BYTES)));
      else if (!this.#enterFrame(bytes, at)) break;
      at += HEADER_BYTES;
    }
    if (at < bytes.length) {
      this.#leaveFrame(muxer);
      encrypted.onData(bytes.subarray(at));
    } else if (!isKept) {
      freeBuffer(bytes);
    }
  }

  /** Begins the data frame whose header is at `at`. Returns false if libp2p must take the frame. */
  #enterFrame(bytes: Uint8Array, at: number): boolean {
    const reader = this.#readers.get(readU32BE(bytes, at + 4));
    const length = readU32BE(bytes, at + 8);
    // Version, type and flags of a plain data frame are all zero.
    if (readU32BE(bytes, at) !== 0 || reader === undefined || length > reader.stream.recvWindowCapacity) return false;
    this.#reader = reader;
    this.#missing = length;
    return true;
  }

  /** Lets libp2p read the rest of the current frame, as a frame with a header of its own. */
  #leaveFrame({ maConn: encrypted }: Muxer): void {
    if (this.#missing === 0) return;
    const header = dataHeader(this.#reader!.stream, this.#missing);
    this.#missing = 0;
    encrypted.onData(header);
  }
}

function dataHeader({ streamId }: MuxedStream, length: number): Uint8Array {
  const header = Buffer.allocUnsafe(HEADER_BYTES);
  writeU32BE(header, 0, 0);
  writeU32BE(header, 4, streamId);
  writeU32BE(header, 8, length);
  return header;
}
