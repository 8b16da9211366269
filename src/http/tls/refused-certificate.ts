/**
 * Tells a client why its certificate is refused. Node.js can send no alert of TLS for that, so the
 * reason is the only thing that the connection ever carries. No request is read.
 */
import { randomUUID } from 'node:crypto';
import type { IncomingMessage } from 'node:http';
import { clearTimeout, setTimeout } from 'node:timers';
import type { TLSSocket } from 'node:tls';

import { KvorumError } from '../../errors.ts';
import { connectionOf } from '../connection.ts';
import { problemOf } from '../problem.ts';

/** Time for the client to read the reason. An earlier close could reset the connection. */
const LINGER_MS = 1000;
/** Frame types and an error code of HTTP/2 (RFC 9113). */
const [SETTINGS, GOAWAY, INADEQUATE_SECURITY] = [4, 7, 12];

export function refuse(socket: TLSSocket, message: string): void {
  const timer = setTimeout(() => socket.destroy(), LINGER_MS).unref();
  socket.once('close', () => clearTimeout(timer));
  // The client may hang up at any time, and nobody else needs to know.
  socket.on('error', () => socket.destroy());
  socket.resume().end(socket.alpnProtocol === 'h2' ? goAway(message) : unauthenticated(message));
}

/** Adds to the refusal of a request without a token that its certificate names no principal. */
export function withNamelessCertificate(error: KvorumError, { socket, headers }: IncomingMessage): KvorumError {
  const { code, message, outcome, details } = error;
  if ((code !== 'ERR_FORBIDDEN' && code !== 'ERR_UNAUTHENTICATED') || headers.authorization !== undefined) return error;
  const subject = connectionOf(socket).namelessSubject;
  if (subject === null) return error;
  const reason = `the client certificate "${subject}" names no principal: it needs one common name (CN) that is a name of the policy`;
  return new KvorumError(code, `${reason}; ${message}`, { outcome, details, cause: error });
}

function unauthenticated(message: string): string {
  const { json } = problemOf(new KvorumError('ERR_UNAUTHENTICATED', message), randomUUID());
  const headers = `Content-Type: application/problem+json\r\nContent-Length: ${Buffer.byteLength(json)}`;
  return `HTTP/1.1 401 Unauthorized\r\n${headers}\r\nConnection: close\r\n\r\n${json}`;
}

function goAway(message: string): Buffer {
  // The id of the last stream that was processed, which is none, and the error code.
  const reason = Buffer.alloc(8);
  reason.writeUInt32BE(INADEQUATE_SECURITY, 4);
  return Buffer.concat([
    frame(SETTINGS, Buffer.alloc(0)),
    frame(GOAWAY, Buffer.concat([reason, Buffer.from(message)])),
  ]);
}

function frame(type: number, payload: Buffer): Buffer {
  const head = Buffer.alloc(9);
  head.writeUIntBE(payload.length, 0, 3);
  head[3] = type;
  return Buffer.concat([head, payload]);
}
