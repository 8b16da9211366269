/** EtcdConnection is a gRPC connection to etcd's API, so light that a process can have many. */
import { connect, type ClientHttp2Session, type ClientHttp2Stream, type IncomingHttpHeaders } from 'node:http2';
import { encode } from '../src/etcd/codec.ts';
import { FRAME_HEAD_BYTES, FrameReader } from '../src/etcd/grpc/frame-reader.ts';
import type { Message, MessageInit } from '../src/etcd/messages.ts';
import { METHODS, type MethodName } from '../src/etcd/methods.ts';

type Request<M extends MethodName> = MessageInit<(typeof METHODS)[M]['request']>;
type Response<M extends MethodName> = Message<(typeof METHODS)[M]['response']>;

const MAX_RESPONSE_BYTES = 1024 * 1024;

export class EtcdConnection {
  readonly #session: ClientHttp2Session;

  /** `address`: HOST:PORT. */
  constructor(address: string) {
    this.#session = connect(`http://${address}`);
    // The calls of a failed session fail too, and report the error.
    this.#session.on('error', () => undefined);
  }

  async call<M extends MethodName>(method: M, request: Request<M>): Promise<Response<M>> {
    const stream = this.#request(method);
    stream.end(frameOf(method, request));
    let response: Response<M> | undefined;
    for await (const message of responsesOf(method, stream)) response = message;
    if (response === undefined) throw new Error(`${method} ended without a response`);
    return response;
  }

  /** Opens a stream. Returns a function that sends a request on it, and awaits the response. */
  open<M extends MethodName>(method: M): (request: Request<M>) => Promise<Response<M>> {
    const stream = this.#request(method);
    const responses = responsesOf(method, stream);
    return async (request) => {
      stream.write(frameOf(method, request));
      const { done, value } = await responses.next();
      if (done === true) throw new Error(`${method} ended without a response`);
      return value;
    };
  }

  close(): void {
    this.#session.destroy();
  }

  #request(method: MethodName): ClientHttp2Stream {
    const path = `/${METHODS[method].service}/${method}`;
    return this.#session.request({
      ':method': 'POST',
      ':path': path,
      'content-type': 'application/grpc',
      te: 'trailers',
    });
  }
}

function frameOf<M extends MethodName>(method: M, request: Request<M>): Uint8Array {
  const frame = encode<(typeof METHODS)[M]['request']>(METHODS[method].request, request, FRAME_HEAD_BYTES);
  new DataView(frame.buffer, frame.byteOffset).setUint32(1, frame.length - FRAME_HEAD_BYTES);
  return frame;
}

/** Yields the responses of a stream. Throws if the server ends the stream with an error. */
async function* responsesOf<M extends MethodName>(
  method: M,
  stream: ClientHttp2Stream,
): AsyncGenerator<Response<M>, void> {
  const reader = new FrameReader(METHODS[method].response, MAX_RESPONSE_BYTES, true);
  const status: IncomingHttpHeaders = {};
  for (const event of ['response', 'trailers']) stream.on(event, (headers) => Object.assign(status, headers));
  for await (const chunk of stream) {
    reader.push(chunk as Buffer);
    for (let message = reader.read(false); message !== null; message = reader.read(false)) yield message as Response<M>;
  }
  if (status['grpc-status'] !== '0')
    throw new Error(`${method} failed: ${String(status['grpc-message'] ?? 'no status')}`);
}
