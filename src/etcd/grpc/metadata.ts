/** Reads and writes the headers of gRPC. */
import type { OutgoingHttpHeaders } from 'node:http2';

import { STATUS, type EtcdError } from '../errors.ts';

export const RESPONSE_HEADERS: OutgoingHttpHeaders = { ':status': 200, 'content-type': 'application/grpc' };

const SUCCESS: OutgoingHttpHeaders = { 'grpc-status': '0' };

/** Limits the text of an error, so that it fits into the 8 KiB of metadata that clients accept. */
const MAX_MESSAGE_LENGTH = 600;

const UNIT_MS: Readonly<Record<string, number>> = { H: 3_600_000, M: 60_000, S: 1000, m: 1, u: 1e-3, n: 1e-6 };

/** Returns the milliseconds of `grpc-timeout`: Infinity without it, NaN if it is malformed. */
export function parseTimeout(text: string | string[] | undefined): number {
  if (text === undefined) return Infinity;
  if (typeof text !== 'string' || !/^\d{1,8}[HMSmun]$/u.test(text)) return NaN;
  return Number.parseInt(text, 10) * UNIT_MS[text.at(-1)!]!;
}

export function isGrpcType(contentType: string | undefined): boolean {
  return contentType === 'application/grpc' || /^application\/grpc[+;]/u.test(contentType ?? '');
}

/** Returns the trailers that end a call; null: with success. */
export function trailersOf(error: EtcdError | null): OutgoingHttpHeaders {
  if (error === null) return SUCCESS;
  const text = error.message.slice(0, MAX_MESSAGE_LENGTH).toWellFormed();
  return {
    'grpc-status': String(STATUS[error.status]),
    'grpc-message': text.replaceAll(/[^\x20-\x24\x26-\x7e]+/gu, encodeURIComponent),
  };
}
