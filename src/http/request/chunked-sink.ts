/**
 * ChunkedSink writes each event of a stream as one chunk of HTTP/1.1.
 *
 * Node.js makes four writes of each chunk, which costs a watch with 100 watchers a quarter more CPU
 * time. So a small event is framed once for all its streams, and goes to the socket in one write.
 */
import { Buffer } from 'node:buffer';
import type { IncomingMessage, ServerResponse } from 'node:http';

import type { Sink } from '../../base/outflow.ts';
import { invalid } from '../../errors.ts';

/** Largest event that is framed here. The copy of a larger one would cost more than it saves. */
const MAX_FRAMED_BYTES = 64 * 1024;
const CRLF = Buffer.from('\r\n');

/** The chunk of each event, for as long as a source keeps the event. */
const chunks = new WeakMap<Uint8Array, Buffer>();

/** Chunks are opt-in, because some clients would not notice that the stream breaks (ADR 0091). */
export function isChunked({ httpVersion, headers }: IncomingMessage): boolean {
  return httpVersion === '1.1' && /(?:^|,)\s*chunked\s*(?:,|$)/iu.test(String(headers['prefer']));
}

/**
 * Throws ERR_INVALID_ARGUMENT if Python's `requests` has not chosen the form of its stream. Without
 * chunks, its usual loop silently holds events back, but its other readers cannot handle chunks.
 */
export function checkStreamForm({ headers }: IncomingMessage): void {
  if (headers['user-agent']?.includes('python-requests/') !== true) return;
  if (/(?:^|,)\s*(?:un)?chunked\s*(?:,|$)/iu.test(String(headers['prefer']))) return;
  throw invalid(
    "Python's requests would hold back the events of this stream: send the header Prefer: chunked. " +
      'If your program reads byte by byte, or with sseclient, send Prefer: unchunked',
  );
}

export class ChunkedSink implements Sink {
  readonly #response: ServerResponse;
  /** The first write of the response also sends its head. */
  #hasWritten = false;

  constructor(response: ServerResponse) {
    this.#response = response;
  }

  get writableLength(): number {
    return this.#response.writableLength;
  }

  write(event: Uint8Array, callback?: () => void): boolean {
    // A pipelined response has no socket yet, and keeps its chunks until then.
    const { socket } = this.#response;
    // An empty chunk would end the stream.
    const isSmall = event.length > 0 && event.length <= MAX_FRAMED_BYTES;
    if (this.#hasWritten && isSmall && socket?.writable === true) return socket.write(chunkOf(event), callback);
    this.#hasWritten = true;
    return this.#response.write(event, callback);
  }

  /** After `cork` of the response, Node.js would send each of its writes with a system call. */
  cork(): void {
    this.#response.socket?.cork();
  }

  uncork(): void {
    this.#response.socket?.uncork();
  }
}

function chunkOf(event: Uint8Array): Buffer {
  return chunks.getOrInsertComputed(event, () =>
    Buffer.concat([Buffer.from(`${event.length.toString(16)}\r\n`), event, CRLF]),
  );
}
