/**
 * DirectPath carries the data of an admitted connection between the socket and the channels. In
 * libp2p each message passes three streams, each with its own buffer lists and events.
 *
 * The path takes only the common case: an open stream with room in its window and empty buffers.
 * libp2p gets everything else, such as window updates, partial frames and back pressure. Both use
 * the same state and write the same bytes. If libp2p lacks an internal that the path needs, libp2p
 * gets all data.
 */
import type { Connection, Stream } from '@libp2p/interface';
import { readU32BE } from '../../base/bytes.ts';
import { TAG_BYTES } from './noise-framing.ts';
import { isFlowing, isMuxed, isWritable, muxerOf } from './stream-internals.ts';
import type { Bytes, Muxer, MuxedStream } from './stream-internals.ts';

/** Header of a yamux frame: version u8, type u8, flags u16, stream id u32, length u32. */
const HEADER_BYTES = 12;
/** State of a yamux stream whose frames need no flags. */
const ESTABLISHED = 3;

interface Reader {
  readonly stream: MuxedStream;
  readonly deliver: (data: Uint8Array) => void;
}

export class DirectPath {
  /** Null until the path has started. */
  #muxer: Muxer | null = null;
  /** Readers by the id of their stream. */
  readonly #readers = new Map<number, Reader>();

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
      if (isFlowing(tcp)) this.#decrypt(muxer, data);
      else onData(data);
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
    const header = Buffer.allocUnsafe(HEADER_BYTES);
    header.writeUInt32BE(0, 0);
    header.writeUInt32BE(muxed.streamId, 4);
    header.writeUInt32BE(length, 8);
    // If the socket is full, the multiplexer sets `writableNeedsDrain` of its streams.
    muxer.send(header);
    muxer.send(data);
  }

  #decrypt(muxer: Muxer, data: Bytes): void {
    const encrypted = muxer.maConn;
    try {
      for (const message of encrypted.decoder.decode(data)) {
        if (message.length < TAG_BYTES) throw new Error('a message of noise is shorter than its tag');
        const inPlace = message instanceof Uint8Array ? message.subarray(0, message.length - TAG_BYTES) : undefined;
        const plaintext = encrypted.handshake.decrypt(message, inPlace);
        if (plaintext instanceof Uint8Array) this.#split(muxer, plaintext);
        else for (const piece of plaintext) this.#split(muxer, piece);
      }
    } catch (error) {
      encrypted.abort(error instanceof Error ? error : new Error(String(error)));
    }
  }

  /** Delivers the whole data frames at the start of `bytes`, and passes the rest to libp2p. */
  #split({ maConn: encrypted, decoder }: Muxer, bytes: Uint8Array): void {
    let at = 0;
    // Version, type and flags of a plain data frame are all zero.
    while (bytes.length - at >= HEADER_BYTES && readU32BE(bytes, at) === 0) {
      if (decoder.buffer.byteLength > 0 || !isFlowing(encrypted)) break;
      const reader = this.#readers.get(readU32BE(bytes, at + 4));
      const length = readU32BE(bytes, at + 8);
      const end = at + HEADER_BYTES + length;
      if (reader === undefined || end > bytes.length) break;
      const { stream } = reader;
      if (length > stream.recvWindowCapacity || !isFlowing(stream)) break;
      stream.recvWindowCapacity -= length;
      reader.deliver(bytes.subarray(at + HEADER_BYTES, end));
      stream.sendWindowUpdate();
      at = end;
    }
    if (at < bytes.length) encrypted.onData(bytes.subarray(at));
  }
}
