/** RequestBodies buffers the bodies of forwarded requests, which a second owner may need again. */
import type { IncomingMessage } from 'node:http';

import { reasonOf } from '../../../base/environment.ts';
import { invalid, KvorumError } from '../../../errors.ts';

export const MAX_BODY_BYTES = 8 * 2 ** 20;
const MAX_BUFFERED_BYTES = 128 * 2 ** 20;
/** Size up to which a body leaves its sender in one write, which no response can interrupt. */
const SMALL_BODY_BYTES = 8 * 1024;

/** Throws if the program has consumed the body, even at the owner: a test must show the mistake. */
export function refuseReadBody(request: IncomingMessage): void {
  if (!request.readableDidRead) return;
  throw invalid(
    "forward() needs the request before its body is read: call it in Fastify's onRequest, before express.json(), " +
      'or in app.use() of NestJS',
  );
}

/** Throws ERR_TOO_LARGE. */
export function checkBodySize(bytes: number): void {
  if (!(bytes > MAX_BODY_BYTES)) return;
  throw new KvorumError('ERR_TOO_LARGE', `the body has more than ${MAX_BODY_BYTES} bytes, and cannot be forwarded`);
}

export class RequestBodies {
  #bytes = 0;

  /**
   * Waits until the body of a forwarded request has arrived, and leaves it unread for the handler.
   *
   * A handler may refuse an upload at once and close the connection. The sender's next write would
   * fail, and Node.js would then drop the response that it has not read yet (RFC 9112, 9.6).
   */
  async awaitArrival(request: IncomingMessage, ended: AbortSignal): Promise<void> {
    const length = Number(request.headers['content-length']);
    if (!(length > SMALL_BODY_BYTES) || request.complete || this.#bytes + 2 * length > MAX_BUFFERED_BYTES) return;
    ended.throwIfAborted();
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    // A stream returns nothing of a read that is too long, and buffers that much.
    const look = (): void => (request.complete ? resolve() : void request.read(length + 1));
    this.#bytes += length;
    ended.addEventListener('abort', () => {
      this.#bytes -= length;
      reject(reasonOf(ended));
    });
    request.on('readable', look);
    await promise.finally(() => request.off('readable', look));
  }

  /** Reads a body, which counts as buffered until `ended` aborts. */
  read(request: IncomingMessage, ended: AbortSignal): Promise<Uint8Array> {
    ended.throwIfAborted();
    const { promise, resolve, reject } = Promise.withResolvers<Uint8Array>();
    // One buffer, since a list of tiny chunks takes many times their size.
    let buffer = new Uint8Array(0);
    let size = 0;
    const grow = (needed: number): void => {
      checkBodySize(needed);
      const length = Math.min(MAX_BODY_BYTES, Math.max(needed, 2 * buffer.length));
      // Large bodies are refused first, so that they cannot shut out the small ones.
      if (this.#bytes + 2 * length > MAX_BUFFERED_BYTES) {
        throw new KvorumError('ERR_OVERLOADED', 'too many bodies are being forwarded: try again later');
      }
      const larger = new Uint8Array(length);
      larger.set(buffer);
      this.#bytes += length - buffer.length;
      buffer = larger;
    };
    const fail = (error: unknown): void => {
      request.off('data', take);
      reject(error);
    };
    const take = (chunk: Uint8Array): void => {
      try {
        if (size + chunk.length > buffer.length) grow(size + chunk.length);
        buffer.set(chunk, size);
        size += chunk.length;
      } catch (error) {
        fail(error);
      }
    };
    ended.addEventListener('abort', () => {
      this.#bytes -= buffer.length;
      fail(reasonOf(ended));
    });
    if (request.readableEnded) resolve(buffer);
    request
      .on('data', take)
      .once('error', fail)
      .once('end', () => resolve(buffer.subarray(0, size)))
      .resume();
    return promise;
  }
}
