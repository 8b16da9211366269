/** Call through the gateway: JSON in HTTP/1.1. A stream has one object in each line and chunk. */
import { Buffer } from 'node:buffer';
import { STATUS_CODES, type IncomingMessage, type ServerResponse } from 'node:http';

import type { ApiGate } from '../../api/api-gate.ts';
import { holdUntilSent, type Pace, type Sink } from '../../base/outflow.ts';
import { STATUS, type EtcdError } from '../errors.ts';
import { jsonOf } from '../long-message.ts';
import { parseTimeout } from '../grpc/metadata.ts';
import { HTTP_STATUS, MalformedRequest } from '../serving/call-errors.ts';
import { ServerCall, tokenOf } from '../serving/server-call.ts';
import type { Endpoint, ServerState } from '../serving/server-state.ts';
import { chunkOf, longChunkOf } from './http-chunk.ts';
import { JsonReader } from './json-reader.ts';
import { toJson } from './json.ts';

/** JSON with base64 takes less than twice the bytes of protobuf. */
const JSON_GROWTH = 2;

/** Silence after which TCP probes the client of a call that lasts. */
const KEEP_ALIVE_MS = 120_000;

/** Limits the bytes of a refused body that are dropped, so that the client reads the answer. */
const MAX_DISCARDED_BYTES = 8 * 1024 * 1024;

export class GatewayCall extends ServerCall {
  protected readonly sink: Sink;
  readonly #request: IncomingMessage;
  readonly #response: ServerResponse;
  /** The call frames its chunks itself, and writes them to the socket. */
  readonly #isFraming: boolean;
  #discardedBytes = 0;

  constructor(server: ServerState, endpoint: Endpoint, request: IncomingMessage, response: ServerResponse) {
    const { socket, headers } = request;
    const maxBytes = JSON_GROWTH * endpoint.maxRequestBytes;
    const length = Number(headers['content-length'] ?? Infinity);
    const reader = new JsonReader(endpoint.request, maxBytes, endpoint.kind === 'twoWay', length);
    const timeoutMs = parseTimeout(headers['grpc-timeout']);
    const token = tokenOf({ ...headers, token: headers['grpc-metadata-token'] });
    super(server, endpoint, { socket, headers, token, message: request }, reader, timeoutMs || Infinity);
    this.#request = request;
    this.#response = response;
    // Other versions of HTTP have no chunks. A response in a pipeline has no socket yet.
    this.#isFraming = endpoint.kind !== 'unary' && request.httpVersion === '1.1' && response.socket === socket;
    this.sink = this.#isFraming ? socket : response;
    request.on('data', (chunk: Buffer) => (response.writableEnded ? this.#discard(chunk) : this.intake.onData(chunk)));
    request.on('end', () => this.intake.onInputEnd());
    this.#watchClient();
  }

  override begin(): void {
    super.begin();
    const isAwaited = this.#request.httpVersion === '1.1' && /100-continue/iu.test(this.#request.headers.expect ?? '');
    if (isAwaited && !this.#response.headersSent) this.#response.writeContinue();
  }

  override metadata(name: string): string | undefined {
    return super.metadata(`grpc-metadata-${name}`);
  }

  protected writeOnly(response: object): void {
    this.#sendJson(200, toJson(this.endpoint.response, response));
    this.#holdUntilSent();
  }

  protected encodeNext(response: object): string[] {
    const line = `${JSON.stringify({ result: toJson(this.endpoint.response, response) })}\n`;
    return [this.#isFraming ? chunkOf(line) : line];
  }

  protected encodeLong(message: object, pace: Pace): AsyncIterable<readonly Uint8Array[]> {
    const { kind, response } = this.endpoint;
    const encode = (): AsyncIterable<readonly Uint8Array[]> =>
      jsonOf(response, message, pace, kind === 'unary' ? ['', ''] : ['{"result":', '}\n']);
    return this.#isFraming ? longChunkOf(encode) : encode();
  }

  protected beginResponses(): boolean {
    this.#beginStream(200);
    return true;
  }

  protected writeEnd(error: EtcdError | null): void {
    const response = this.#response;
    this.#request.resume();
    if (this.isMidMessage || (error !== null && this.endpoint.kind === 'unary' && response.headersSent)) {
      this.reset();
    } else if (error === null) {
      this.#beginStream(200);
      response.end();
    } else if (this.endpoint.kind === 'unary' || (error instanceof MalformedRequest && !response.headersSent)) {
      const { message, status } = error;
      this.#sendJson(HTTP_STATUS[status], { error: message, message, code: STATUS[status] });
    } else {
      const status = HTTP_STATUS[error.status];
      const { message } = error;
      const fields = { grpc_code: STATUS[error.status], http_code: status, message, http_status: STATUS_CODES[status] };
      this.#beginStream(status);
      response.end(JSON.stringify({ error: fields }));
    }
    this.#holdUntilSent();
  }

  protected reset(): void {
    this.#request.socket.destroy();
  }

  setPaused(isPaused: boolean): void {
    if (isPaused) this.#request.pause();
    else this.#request.resume();
  }

  /** Ends the call when its client is gone. A call that lasts has no limit on silence. */
  #watchClient(): void {
    const { socket } = this.#request;
    const isLasting = this.endpoint.kind !== 'unary' || this.endpoint.class === 'waiting';
    const onClose = (): void => this.onGone();
    const onEnd = (): void => this.reset();
    // The response of a pipelined request does not learn that its socket has closed.
    socket.setMaxListeners(0).on('close', onClose);
    if (isLasting) socket.setTimeout(0).setKeepAlive(true, KEEP_ALIVE_MS).on('end', onEnd);
    if (isLasting && socket.readableEnded) this.reset();
    this.#response.once('finish', () => {
      socket.off('close', onClose).off('end', onEnd);
      this.onGone();
    });
  }

  #beginStream(status: number): void {
    if (this.#response.headersSent) return;
    this.#response.writeHead(status, headersOf(this.server.gate, this.#request, 'application/json'));
    if (this.#isFraming) this.#response.flushHeaders();
  }

  #holdUntilSent(): void {
    holdUntilSent(this.server.budget, this.#response, this.server.gate.timing.stallMs);
  }

  #sendJson(status: number, json: object): void {
    sendText(this.server.gate, this.#response, status, 'application/json', JSON.stringify(json));
  }

  #discard(chunk: Buffer): void {
    this.#discardedBytes += chunk.length;
    if (this.#discardedBytes > MAX_DISCARDED_BYTES) this.reset();
  }
}

/** Sends a whole answer. */
export function sendText(gate: ApiGate, response: ServerResponse, status: number, type: string, text: string): void {
  const headers = headersOf(gate, response.req, type);
  response.writeHead(status, [...headers, 'Content-Length', String(Buffer.byteLength(text))]).end(text);
}

function headersOf(gate: ApiGate, request: IncomingMessage, type: string): string[] {
  return [
    'Content-Type',
    type,
    'Cache-Control',
    'no-store',
    'X-Content-Type-Options',
    'nosniff',
    'Cross-Origin-Resource-Policy',
    'same-origin',
    ...gate.corsHeaders(request),
  ];
}
