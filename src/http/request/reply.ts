/**
 * Sends the response to one request, and ends that request once. It writes a flat list of headers
 * and one string directly to the response of Node.js, which sends both in one write.
 */
import { Buffer } from 'node:buffer';
import type { IncomingMessage, ServerResponse } from 'node:http';

import {
  BATCH_OFFER,
  MAX_BATCHED_ANSWER_BYTES,
  STATUS_SEND_ALONE,
  TRACED_BATCHES,
  type BatchedAnswer,
} from '../../api/batch.ts';
import type { Written } from '../../api/coordination.ts';
import { holdUntilSent, STEP_WEIGHT } from '../../base/outflow.ts';
import { STATUS_HUNG_UP } from '../metrics.ts';
import type { ServerContext } from '../server-context.ts';
import { sendPieces } from './download.ts';
import type { EventSource } from './event-stream.ts';
import { REPLAYED } from './idempotency.ts';
import type { Pass } from './pass.ts';

const CACHE_CONTROL = { revalidate: 'no-cache', immutable: 'public, max-age=31536000, immutable' } as const;

/** Values up to this size are copied, so that headers and value are one write. */
const ONE_WRITE_BYTES = 8 * 1024;

/** A call in a batch. It neither reads from its connection, nor writes to it. */
export interface BatchPart {
  readonly body: Uint8Array;
  readonly isFirst: boolean;
  /** Called once, even if the client has disconnected. */
  answer(answer: BatchedAnswer): void;
}

/** A request with its response. */
export interface Exchange {
  readonly server: ServerContext;
  readonly pass: Pass;
  readonly request: IncomingMessage;
  readonly response: ServerResponse;
  readonly requestId: string;
}

export class Reply {
  /** Source of a stream that waits for its slot. It is closed if the request ends before. */
  source: EventSource | null = null;
  /** Status of an error that is sent as an event. The metrics count this status. */
  refusedWith: number | null = null;
  readonly #server: ServerContext;
  readonly #pass: Pass;
  readonly #request: IncomingMessage;
  readonly #response: ServerResponse;
  readonly #requestId: string;
  readonly #part: BatchPart | null;
  #isDone = false;

  constructor({ server, pass, request, response, requestId }: Exchange, part: BatchPart | null) {
    this.#server = server;
    this.#pass = pass;
    this.#request = request;
    this.#response = response;
    this.#requestId = requestId;
    this.#part = part;
  }

  get isDone(): boolean {
    return this.#isDone;
  }

  /** Writes `headers`, and those that all responses have. `revision`: null for that of the node. */
  writeHead(status: number, headers: string[], revision: number | null): void {
    const head = this.#server.node.head();
    headers.push(
      'Cache-Control',
      status < 400 && this.#pass.route.cache !== undefined ? CACHE_CONTROL[this.#pass.route.cache] : 'no-store',
      // Pages of other origins cannot embed the answer either: old browsers do not say where a
      // request comes from.
      'Cross-Origin-Resource-Policy',
      'same-origin',
      'X-Group',
      String(head.group),
      'X-Revision',
      String(revision ?? head.revision),
      'X-Raft-Term',
      String(head.term),
      'X-Served-By',
      head.servedBy,
      'X-Request-Id',
      this.#requestId,
      BATCH_OFFER,
      String(TRACED_BATCHES),
    );
    const { limiter } = this.#server;
    const cors = this.#server.corsOf(this.#request);
    if (cors !== null) headers.push(...cors);
    if (limiter.closing) headers.push('Connection', 'close');
    this.#response.writeHead(status, headers);
  }

  /**
   * Answers with `body`. A string must be ASCII, because its length is sent as its size in bytes.
   */
  send(status: number, headers: string[], revision: number | null, body: string | Buffer): void {
    if (this.#isDone) return;
    if (this.#part !== null) return this.finish(status, body);
    headers.push('Content-Length', String(body.length));
    this.#write(status, headers, revision, body);
  }

  /** Answers with a value. Small values are sent in one write with the headers. */
  sendValue(headers: string[], revision: number, value: Buffer): void {
    this.send(200, headers, revision, value.length <= ONE_WRITE_BYTES ? value.toString('latin1') : value);
  }

  sendJson(status: number, json: string, revision: number | null = null, type = 'application/json'): void {
    this.sendText(status, json, type, revision);
  }

  /** Answers a request that may have changed the state. */
  sendWritten(status: number, json: string, { revision, replayed }: Written): void {
    const headers = ['Content-Type', 'application/json', 'X-Content-Type-Options', 'nosniff'];
    if (replayed === true) headers.push(...REPLAYED);
    this.send(status, headers, revision, Buffer.from(json, 'utf8'));
  }

  /** Answers 200 with JSON of entries of this weight. Much of it is converted and sent in steps. */
  sendEntries(json: Iterable<string>, weight: number, written: Written): void {
    if (this.#isDone) return;
    if (weight <= STEP_WEIGHT) return this.sendWritten(200, [...json].join(''), written);
    if (this.#part !== null) return this.finish(STATUS_SEND_ALONE);
    if (this.#request.socket.destroyed) return this.finish(STATUS_HUNG_UP);
    const { revision, replayed } = written;
    const { logger, streams } = this.#server;
    const headers = ['Content-Type', 'application/json', 'X-Content-Type-Options', 'nosniff'];
    if (replayed === true) headers.push(...REPLAYED);
    this.writeHead(200, headers, revision);
    this.#isDone = true;
    sendPieces(this.#response, json, weight, streams.limits)
      .catch((error: unknown) => logger?.error({ err: error, requestId: this.#requestId }, 'sending an answer failed'))
      .finally(() => this.finish(200));
  }

  sendText(status: number, text: string, type: string, revision: number | null = null): void {
    const headers = ['Content-Type', type, 'X-Content-Type-Options', 'nosniff'];
    this.send(status, headers, revision, Buffer.from(text, 'utf8'));
  }

  /** Answers without content, such as 304. */
  sendNothing(status: number, headers: string[], revision: number | null = null): void {
    if (this.#isDone) return;
    if (this.#part !== null) return this.finish(status);
    this.#write(status, headers, revision, '');
  }

  /** Ends a request whose client has disconnected. */
  hangUp(): void {
    if (!this.#isDone) this.finish(STATUS_HUNG_UP);
  }

  #write(status: number, headers: string[], revision: number | null, body: string | Buffer): void {
    const response = this.#response;
    if (this.#request.socket.destroyed) {
      this.finish(STATUS_HUNG_UP);
      return;
    }
    this.writeHead(status, headers, revision);
    response.end(body, 'latin1');
    const { budget, stallMs } = this.#server.streams.limits;
    holdUntilSent(budget, response, stallMs);
    this.finish(status);
  }

  /** Ends the request. A call in a batch also hands over its answer: `body` and `retryAfter`. */
  finish(status: number, body: string | Buffer = '', retryAfter: number | null = null): void {
    if (body.length > MAX_BATCHED_ANSWER_BYTES) return this.finish(STATUS_SEND_ALONE);
    this.record(status);
    // Before the slot is free, since a node that closes waits only for the slots.
    this.#part?.answer({ status, body: body.toString(), ...(retryAfter !== null && { retryAfter }) });
    this.#pass.load.leave();
    this.source?.close();
  }

  /** Counts the response. The request keeps its slot. */
  record(status: number): void {
    this.#isDone = true;
    if (this.#pass.connection.reading?.request === this.#request) this.#pass.connection.reading = null;
    this.#pass.end(this.refusedWith ?? status);
  }
}
