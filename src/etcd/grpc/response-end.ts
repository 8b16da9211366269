/**
 * Ends the response of a gRPC call with its trailers.
 *
 * Node.js asks for the trailers after the socket has taken the message, and submits them one turn
 * later. So a call costs two writes and four turns, and wakes its client twice. A short response
 * takes a shortcut through the native stream, and leaves in one write (ADR 0032).
 */
import type { ServerHttp2Stream } from 'node:http2';
import { setImmediate } from 'node:timers';

import type { Runtime } from '../../base/supported-node.ts';
import type { EtcdError } from '../errors.ts';
import { RESPONSE_HEADERS, trailersOf } from './metadata.ts';

const WITHOUT_BODY = { endStream: true, sendDate: false };

/** Encoding that `_write` gets with bytes. Node.js documents it, but its types lack it. */
const BYTES = 'buffer' as BufferEncoding;

/**
 * Limits the unread responses of a connection that take the shortcut. Their streams close before
 * the socket has taken them, and so they leave the memory budget early. A connection has one write
 * in flight, so this size, about that of a socket's buffer, also limits the uncounted bytes.
 */
export const MAX_SHORTCUT_BYTES = 64 * 1024;

/** Major versions of Node.js on which `npm run test:package` tries the shortcut. */
const TESTED_MAJORS = new Set(['22', '24', '26']);

/** The shortcut uses internals. Bun and Deno name a version of Node.js, but have their own. */
export function allowsShortcut({ versions = {} }: Runtime): boolean {
  const { node = '', bun, deno } = versions;
  return bun === undefined && deno === undefined && TESTED_MAJORS.has(node.split('.')[0]!);
}

const IS_SHORTCUT_ALLOWED = allowsShortcut(process);

/** Native part of a stream of Node.js. */
interface StreamHandle {
  /** Returns a negative code of nghttp2 if it fails. */
  trailers(...encoded: readonly unknown[]): number;
}

/** Key of the handle in a stream, if one was found. */
let handleKey: symbol | undefined;

/**
 * Trailers of a success, as Node.js has passed them to a handle. The shortcut repeats that call, so
 * it assumes no format, and is never taken if another version of Node.js does not make the call.
 */
let encodedSuccess: readonly unknown[] | null = null;

/**
 * Sends the last message and the status of a success. The headers must be sent. `unreadBytes`: all
 * unread responses of the connection, with this one.
 */
export function endWithMessage(stream: ServerHttp2Stream, frame: Uint8Array, unreadBytes: number): void {
  if (encodedSuccess === null || unreadBytes > MAX_SHORTCUT_BYTES) {
    stream.on('wantTrailers', sendSuccess).end(frame);
    return;
  }
  // Unlike `write`, this does not make `end` wait for the socket. A failure destroys the stream.
  stream._write(frame, BYTES, ignore);
  stream.on('wantTrailers', submitSuccess).end();
}

/** Ends a call whose headers are sent; null: with success. */
export function endWithStatus(stream: ServerHttp2Stream, error: EtcdError | null): void {
  stream.on('wantTrailers', () => {
    stream.sendTrailers(trailersOf(error));
    closeAfterResponse(stream);
  });
  stream.end();
}

/** Ends a call that has sent nothing: its status goes into the headers. */
export function endWithoutResponse(stream: ServerHttp2Stream, error: EtcdError | null): void {
  stream.respond({ ...RESPONSE_HEADERS, ...trailersOf(error) }, WITHOUT_BODY);
  closeAfterResponse(stream);
}

function sendSuccess(this: ServerHttp2Stream): void {
  if (IS_SHORTCUT_ALLOWED && encodedSuccess === null) recordTrailers(this);
  this.sendTrailers(trailersOf(null));
  closeAfterResponse(this);
}

/** Runs while nghttp2 reads the message, which is when it expects the trailers. */
function submitSuccess(this: ServerHttp2Stream): void {
  const code = handleOf(this)!.trailers(...encodedSuccess!);
  if (code < 0) this.destroy(new Error(`nghttp2 has refused the trailers with code ${code}`));
  else closeAfterResponse(this);
}

function recordTrailers(stream: ServerHttp2Stream): void {
  handleKey ??= Object.getOwnPropertySymbols(stream).find(({ description }) => description === 'kHandle');
  const handle = handleOf(stream);
  if (typeof handle?.trailers !== 'function') return;
  const submit = handle.trailers.bind(handle);
  handle.trailers = (...encoded) => {
    const code = submit(...encoded);
    if (code === 0) encodedSuccess = encoded;
    return code;
  };
}

function handleOf(stream: ServerHttp2Stream): StreamHandle | undefined {
  return handleKey === undefined ? undefined : (Reflect.get(stream, handleKey) as StreamHandle | undefined);
}

/** Closes a stream whose client may still send, once the end of the response is on its way. */
function closeAfterResponse(stream: ServerHttp2Stream): void {
  if (stream.readableEnded) return;
  stream.resume();
  // Node.js submits trailers in the next turn of the event loop, and a reset would overtake them.
  setImmediate(() => setImmediate(() => stream.close()));
}

function ignore(): void {}
