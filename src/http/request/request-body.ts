/** Reads the body of one request, within the limit of its route and the memory budget. */
import { Buffer } from 'node:buffer';
import type { IncomingMessage } from 'node:http';

import { READ_BYTES } from '../../api/api-gate.ts';
import { checkJsonItems } from '../../api/request-items.ts';
import { budgetOf } from '../../base/budget.ts';
import { KvorumError } from '../../errors.ts';
import type { BodyReader } from '../connection.ts';
import { MAX_JSON_BYTES, maxTextBytes } from '../options.ts';
import type { BodyParser } from './body.ts';
import type { BatchPart, Exchange, Reply } from './reply.ts';

const NO_BYTES: Uint8Array = Buffer.alloc(0);

/**
 * Limits the bytes of a refused body that are read and dropped, so that the client reads the
 * answer. A longer body ends the connection.
 */
const MAX_DISCARDED_BYTES = 8 * 1024 * 1024;

interface BodyOwner extends Exchange {
  readonly reply: Reply;
  readonly maxWaitMs: number;
  run(task: () => void): void;
  awaitTurn(next: () => void): void;
  settle(promise: Promise<unknown>, next: () => void): void;
  fail(error: unknown, headers?: string[]): void;
}

export class RequestBody<Context extends BodyOwner> implements BodyReader {
  readonly request: IncomingMessage;
  isReading = false;
  receivedBytes = 0;
  readonly #context: Context;
  readonly #part: BatchPart | null;
  #discardedBytes = 0;

  constructor(context: Context, part: BatchPart | null) {
    this.request = context.request;
    this.#context = context;
    this.#part = part;
  }

  /** Reads the whole body, up to the limit of the route, and passes it to `next`. */
  read(next: (context: Context, body: Uint8Array) => void): void {
    const context = this.#context;
    const { pass, reply, request, server } = context;
    const limit = pass.route.body?.maxBytes?.(server.node.limits) ?? MAX_JSON_BYTES;
    if (this.#part !== null) {
      if (this.#part.body.length > limit) throw tooLarge(limit);
      return next(context, this.#part.body);
    }
    const { headers } = request;
    const length = headers['content-length'];
    const encoding = headers['content-encoding'];
    if (encoding !== undefined && encoding !== 'identity') {
      // The encoding is not stored, so readers could not decode the value.
      throw new KvorumError(
        'ERR_UNSUPPORTED_MEDIA_TYPE',
        'Content-Encoding is not supported; send the value without it',
      );
    }
    if (headers['content-range'] !== undefined) {
      throw new KvorumError('ERR_INVALID_ARGUMENT', 'Content-Range is not supported; send the whole value'); // RFC 9110 §14.5
    }
    if (length === '0' || (length === undefined && headers['transfer-encoding'] === undefined)) {
      next(context, NO_BYTES);
      return;
    }
    if (length !== undefined && Number(length) > limit) throw tooLarge(limit);
    if (headers.expect !== undefined && awaitsContinue(request)) context.response.writeContinue();

    let first: Buffer | null = null;
    let chunks: Buffer[] | null = null;
    const complete = (): void => {
      this.isReading = false;
      // With pipelining, the body of the next request may be arriving already.
      if (pass.connection.reading === this) pass.connection.reading = null;
      const budget = budgetOf(server.node);
      if (budget.takesAtOnce(this.receivedBytes)) handOver();
      else context.settle(budget.turn(this.receivedBytes, { timeoutMs: context.maxWaitMs }), handOver);
    };
    const handOver = (): void => {
      if (reply.isDone) return;
      const size = this.receivedBytes;
      try {
        if (length === undefined) pass.load.reserveBody(size, size);
        const body = chunks === null ? (first ?? NO_BYTES) : Buffer.concat(chunks, size);
        // The listeners last as long as the request, and must not keep a second copy.
        chunks = null;
        // This event has lost the context of the request.
        context.run(() => next(context, body));
      } catch (error) {
        context.fail(error);
      }
    };
    this.isReading = true;
    if (!request.complete) pass.connection.reading = this;
    request.on('data', (chunk: Buffer) => {
      if (reply.isDone) {
        this.#discard(chunk);
        return;
      }
      const size = (this.receivedBytes += chunk.length);
      if (first === null) first = chunk;
      else (chunks ??= [first]).push(chunk);
      try {
        if (size > limit) throw tooLarge(limit);
        // A long body of unknown length may reach the limit.
        const expected = Number(length ?? (size > READ_BYTES ? limit : size));
        if (pass.load.reserveBody(size, expected)) return;
        request.pause();
        context.awaitTurn(() => (request.readableEnded ? complete() : request.resume()));
      } catch (error) {
        context.fail(error);
      }
    });
    request.on('end', () => {
      if (!reply.isDone && !pass.load.isWaiting) complete();
    });
  }

  /**
   * Reads a JSON body, and passes the result of `parse` to `next`. Throws or answers
   * ERR_UNSUPPORTED_MEDIA_TYPE and ERR_INVALID_ARGUMENT.
   */
  readJson<T>(parse: BodyParser<T>, next: (context: Context, body: T) => void): void {
    this.#wantJson();
    this.read((context, bytes) => next(context, parse(jsonOf(bytes, context))));
  }

  /** Reads an optional JSON body. A body that exists must be valid. */
  readOptionalJson<T>(parse: BodyParser<T>, next: (context: Context, body: T) => void): void {
    this.read((context, bytes) => {
      if (bytes.length > 0) this.#wantJson();
      next(context, parse(bytes.length > 0 ? jsonOf(bytes, context) : {}));
    });
  }

  #wantJson(): void {
    const type = this.request.headers['content-type'] ?? '';
    if (type.split(';', 1)[0]!.trim().toLowerCase() === 'application/json') return;
    throw new KvorumError('ERR_UNSUPPORTED_MEDIA_TYPE', 'this call needs Content-Type: application/json');
  }

  hangUp(): void {
    this.#context.reply.hangUp();
  }

  fail(error: unknown, headers?: string[]): void {
    this.#context.fail(error, headers);
  }

  /** Drops the rest of the body of a refused request. */
  skip(): void {
    if (this.isReading) this.request.resume();
    else this.request.on('data', (chunk: Buffer) => this.#discard(chunk));
  }

  #discard(chunk: Buffer): void {
    this.#discardedBytes += chunk.length;
    if (this.#discardedBytes > MAX_DISCARDED_BYTES) this.request.socket.destroy();
  }
}

const utf8 = new TextDecoder('utf-8', { fatal: true });

/**
 * True if the client waits for `100 Continue` before it sends the body. HTTP/1.0 does not have that
 * status.
 */
function awaitsContinue({ headers, httpVersion }: IncomingMessage): boolean {
  return httpVersion !== '1.0' && /(?:^|\W)100-continue(?:$|\W)/iu.test(headers.expect ?? '');
}

function jsonOf(bytes: Uint8Array, { server }: Exchange): unknown {
  checkJsonItems(bytes, maxTextBytes(server.node.limits));
  try {
    return JSON.parse(utf8.decode(bytes));
  } catch (error) {
    throw new KvorumError('ERR_INVALID_ARGUMENT', `the body is not JSON: ${(error as Error).message}`);
  }
}

function tooLarge(limit: number): KvorumError {
  return new KvorumError('ERR_TOO_LARGE', `the body is larger than ${limit} bytes`, { details: { limit } });
}
