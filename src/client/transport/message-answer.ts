/** Gives an answer of `node:http` or undici the parts of a `Response` that the client uses. */
import type { IncomingHttpHeaders } from 'node:http';
import type { Readable } from 'node:stream';
import { builtin } from './builtin.ts';
import type { AnswerBody } from './event-stream.ts';
import type { HttpAnswer } from './http-link.ts';

/** Headers that `fetch` would add. Firewalls refuse requests without a `User-Agent`. */
export const FETCH_HEADERS = { 'user-agent': 'node', 'accept-encoding': 'gzip', 'cache-control': 'no-cache' };

/** An answer whose body is unread. Its readers reject if the body breaks off. */
export class MessageAnswer implements HttpAnswer, AnswerBody {
  readonly status: number;
  readonly headers: HttpAnswer['headers'];
  readonly body: AnswerBody = this;
  /** The body, uncompressed. */
  readonly bytes: Readable;
  readonly #incoming: Readable;

  constructor(status: number, headers: IncomingHttpHeaders, incoming: Readable) {
    this.status = status;
    this.headers = { get: (name) => headers[name]?.toString() ?? null };
    // A reader gets the error from the stream, even if it begins later.
    this.#incoming = incoming.on('error', () => undefined);
    // Nodes do not compress, but a proxy may.
    this.bytes = headers['content-encoding'] === 'gzip' ? unzipped(incoming) : incoming;
  }

  text(): Promise<string> {
    const { bytes } = this;
    return new Promise<Buffer[]>((resolve, reject) => {
      const parts: Buffer[] = [];
      const onClose = (): void => {
        if (!bytes.readableEnded) reject(bytes.errored ?? new Error('aborted'));
      };
      if (bytes.destroyed) return onClose();
      bytes.on('data', (part: Buffer) => parts.push(part));
      bytes.on('end', () => resolve(parts)).on('close', onClose);
    }).then((parts) => String(parts.length === 1 ? parts[0] : builtin('node:buffer')!.Buffer.concat(parts)));
  }

  getReader(): ReturnType<AnswerBody['getReader']> {
    const chunks = this.bytes[Symbol.asyncIterator]() as AsyncIterator<Uint8Array, undefined>;
    return { read: () => chunks.next(), cancel: () => this.cancel() };
  }

  cancel(): Promise<void> {
    this.#incoming.destroy();
    this.bytes.destroy();
    return Promise.resolve();
  }
}

function unzipped(incoming: Readable): Readable {
  const unzip = builtin('node:zlib')!.createGunzip();
  // The reader gets the error from `unzip`, even if it begins later.
  unzip.on('error', () => incoming.destroy());
  return incoming.on('error', (error) => unzip.destroy(error)).pipe(unzip);
}
