/** Downloads long answers of the HTTP API, which do not fit into memory. */
import http from 'node:http';

import { showDuration } from '../src/base/duration-text.ts';
import { KvorumError } from '../src/errors.ts';
import { problemOf, type Connection } from './client.ts';

/** Time without any bytes after which the node counts as gone. */
const STALLED_MS = 60_000;
const GRACE_MS = 1000;
const MAX_PROBLEM_BYTES = 64 * 1024;

/**
 * Requests `path` from one endpoint, and returns the body as it arrives. If the node ends it early,
 * the iteration throws.
 * @throws KvorumError with the node's code, or ERR_UNAVAILABLE
 */
export async function download(
  connection: Connection,
  endpoint: URL,
  path: string,
): Promise<AsyncIterable<Uint8Array>> {
  const transport = endpoint.protocol === 'https:' ? (await import('node:https')).default : http;
  const { timeoutMs, token } = connection;
  const unavailable = (cause: Error): KvorumError =>
    new KvorumError('ERR_UNAVAILABLE', `${endpoint.origin}: ${cause.message}`, { cause });
  const incoming = await new Promise<http.IncomingMessage>((resolve, reject) => {
    const request = transport.request(`${endpoint.href.replace(/\/$/, '')}${path}?timeout=${timeoutMs}ms`, {
      headers: token === undefined ? {} : { authorization: `Bearer ${token}` },
    });
    const timer = setTimeout(
      () => request.destroy(new Error(`no answer within ${showDuration(timeoutMs + GRACE_MS)}`)),
      timeoutMs + GRACE_MS,
    );
    request.on('error', (error) => {
      clearTimeout(timer);
      reject(unavailable(error));
    });
    request.on('response', (response) => {
      clearTimeout(timer);
      resolve(response);
    });
    request.end();
  });
  const { statusCode: status = 0, headers } = incoming;
  if (status === 200) return parts(incoming, unavailable);
  const chunks: Buffer[] = [];
  let size = 0;
  for await (const chunk of incoming as AsyncIterable<Buffer>) {
    chunks.push(chunk);
    size += chunk.length;
    if (size > MAX_PROBLEM_BYTES) break;
  }
  throw problemOf({ status, headers, body: Buffer.concat(chunks), endpoint }, { method: 'GET' });
}

async function* parts(
  incoming: http.IncomingMessage,
  unavailable: (cause: Error) => KvorumError,
): AsyncGenerator<Uint8Array, void, undefined> {
  incoming.setTimeout(STALLED_MS, () => {
    incoming.destroy(new Error(`no data for ${showDuration(STALLED_MS)}`));
  });
  try {
    yield* incoming as AsyncIterable<Uint8Array>;
  } catch (error) {
    throw unavailable(error as Error);
  }
}
