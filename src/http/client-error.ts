/**
 * Answers requests that Node.js could not parse: invalid HTTP, heads that are too large, time-outs.
 */
import type { Socket } from 'node:net';
import { setTimeout } from 'node:timers';

import { KvorumError } from '../errors.ts';
import { connectionOf } from './connection.ts';
import { maxHeaderBytes } from './options.ts';
import { PROBLEM_TYPE, problemOf } from './problem.ts';
import type { ServerContext } from './server-context.ts';

/** Time for the client to read the answer before its connection is closed, ms. */
const LINGER_MS = 1000;

const REASONS: Readonly<Record<number, string>> = {
  400: 'Bad Request',
  408: 'Request Timeout',
  413: 'Content Too Large',
  431: 'Request Header Fields Too Large',
};

/**
 * Handles `clientError` of Node.js: answers with a problem if possible, and closes the connection.
 */
export function answerClientError(serverContext: ServerContext, thrown: NodeJS.ErrnoException, socket: Socket): void {
  const connection = connectionOf(socket);
  if (connection.broken) return;
  connection.broken = true;
  if (thrown.code === 'ECONNRESET' || thrown.code === 'EPIPE' || !socket.writable) {
    socket.destroy();
    return;
  }
  const { error, status } = describe(serverContext, thrown);
  const { last, reading } = connection;
  if (reading !== null && !reading.request.complete) {
    // The head of the request was valid, so its own context answers. The connection closes, because
    // the start of the next request is unknown.
    reading.fail(error, ['Connection', 'close']);
    return;
  }
  const say = (): void => sendFinalAnswer(serverContext, error, status, socket);
  // Waits for the answers to earlier requests: the client would take this answer for one of them.
  if (last === null || last.writableFinished) say();
  else last.once('finish', say);
}

function describe(serverContext: ServerContext, thrown: NodeJS.ErrnoException): { error: KvorumError; status: number } {
  const options = { cause: thrown };
  switch (thrown.code) {
    case 'ERR_HTTP_REQUEST_TIMEOUT':
      return {
        error: new KvorumError('ERR_REQUEST_TIMEOUT', 'the request did not arrive in time', options),
        status: 408,
      };
    case 'HPE_HEADER_OVERFLOW': {
      const limit = maxHeaderBytes(serverContext.node.limits);
      const message = `the request's line and headers are larger than ${limit} bytes`;
      return { error: new KvorumError('ERR_TOO_LARGE', message, { ...options, details: { limit } }), status: 431 };
    }
    case 'HPE_CHUNK_EXTENSIONS_OVERFLOW':
      return { error: new KvorumError('ERR_TOO_LARGE', 'the chunk extensions are too large', options), status: 413 };
    case 'HPE_INVALID_URL': {
      const message = 'a character in the request target is not allowed there; it must be percent-encoded';
      return { error: new KvorumError('ERR_INVALID_ARGUMENT', message, options), status: 400 };
    }
    default: {
      const reason = 'reason' in thrown && typeof thrown.reason === 'string' ? thrown.reason : thrown.message;
      return {
        error: new KvorumError('ERR_INVALID_ARGUMENT', `not a valid HTTP/1.1 request: ${reason}`, options),
        status: 400,
      };
    }
  }
}

function sendFinalAnswer(serverContext: ServerContext, error: KvorumError, status: number, socket: Socket): void {
  if (socket.destroyed || !socket.writable) return;
  const requestId = serverContext.requestId(undefined);
  const { json } = problemOf(error, requestId, status);
  const head = serverContext.node.head();
  const lines = [
    `HTTP/1.1 ${status} ${REASONS[status] ?? 'Error'}`,
    `Date: ${new Date().toUTCString()}`,
    `Content-Type: ${PROBLEM_TYPE}`,
    `Content-Length: ${Buffer.byteLength(json)}`,
    'Cache-Control: no-store',
    'X-Content-Type-Options: nosniff',
    `X-Group: ${head.group}`,
    `X-Revision: ${head.revision}`,
    `X-Raft-Term: ${head.term}`,
    `X-Served-By: ${head.servedBy}`,
    `X-Request-Id: ${requestId}`,
    'Connection: close',
  ];
  serverContext.metrics.none.record(status, 0);
  socket.end(`${lines.join('\r\n')}\r\n\r\n${json}`);
  // Frees the connection of a client that neither reads nor closes.
  setTimeout(() => socket.destroy(), LINGER_MS).unref();
}
