/** Gives an `IncomingMessage` of `node:http` the parts of a `Response` that the client uses. */
import type { IncomingMessage } from 'node:http';
import type { Readable } from 'node:stream';
import { builtin } from './builtin.ts';
import type { AnswerBody } from './event-stream.ts';
import type { HttpAnswer } from './http-link.ts';

/** An answer whose body is unread. Its readers reject if the body breaks off. */
export class MessageAnswer implements HttpAnswer, AnswerBody {
  readonly status: number;
  readonly headers: HttpAnswer['headers'];
  readonly body: AnswerBody = this;
  readonly #incoming: IncomingMessage;
  readonly #bytes: Readable;

  constructor(incoming: IncomingMessage) {
    this.status = incoming.statusCode ?? 0;
    this.headers = { get: (name) => incoming.headers[name]?.toString() ?? null };
    this.#incoming = incoming;
    // Nodes do not compress, but a proxy may.
    this.#bytes = incoming.headers['content-encoding'] === 'gzip' ? unzipped(incoming) : incoming;
  }

  text(): Promise<string> {
    const bytes = this.#bytes;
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
    const chunks = this.#bytes[Symbol.asyncIterator]() as AsyncIterator<Uint8Array, undefined>;
    return { read: () => chunks.next(), cancel: () => this.cancel() };
  }

  cancel(): Promise<void> {
    this.#incoming.destroy();
    this.#bytes.destroy();
    return Promise.resolve();
  }
}

function unzipped(incoming: Readable): Readable {
  const unzip = builtin('node:zlib')!.createGunzip();
  // The reader gets the error from `unzip`, even if it begins later.
  unzip.on('error', () => incoming.destroy());
  return incoming.on('error', (error) => unzip.destroy(error)).pipe(unzip);
}
