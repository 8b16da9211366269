/**
 * HTTP client of the CLI. It sends a request to one endpoint after the other until one answers.
 *
 * It goes on to the next endpoint only if one of these holds:
 * - the request cannot have taken effect: nothing was sent, or the node said so
 * - the request changes nothing
 * - the request carries an idempotency key
 *
 * It uses `node:http`, which sends a path exactly as it was encoded, tells a failure before the
 * connection from a later one, and loads faster than `fetch`.
 */
import { randomUUID } from 'node:crypto';
import http from 'node:http';
import { isIP } from 'node:net';

import { finalOutcome, mayRepeat, withOutcome } from '../src/client/calls/retry.ts';
import { showDuration } from '../src/base/duration-text.ts';
import { ERRORS, KvorumError, type ErrorCode } from '../src/errors.ts';
import { alternativeAddresses } from '../src/base/name-addresses.ts';
import type { NameResolver } from '../src/base/name-resolver.ts';
import { noNode } from './unreachable.ts';

export interface Connection {
  readonly endpoints: readonly URL[];
  /** Sent to the node as `?timeout=`. The client waits one second longer. */
  readonly timeoutMs: number;
  readonly token: string | undefined;
}

export interface Request {
  readonly method: 'GET' | 'PUT' | 'DELETE' | 'POST';
  /** Percent-encoded path, beginning with `/v1`. */
  readonly path: string;
  readonly query?: Readonly<Record<string, string | number | boolean | undefined>>;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: Uint8Array;
  /** Idempotency key. The request is retried until a node answers, and takes effect once. */
  readonly once?: string | undefined;
  /** Sending the request twice has the same effect as sending it once. */
  readonly repeatable?: boolean;
}

export interface Answer {
  readonly status: number;
  readonly headers: http.IncomingHttpHeaders;
  readonly body: Buffer;
  readonly endpoint: URL;
}

/**
 * Limits the memory for an answer. A page of 1,000 values of the largest size is larger, but does
 * not fit a terminal anyway.
 */
const MAX_ANSWER_BYTES = 1024 ** 3;
const CONNECT_TIMEOUT_MS = 2000;
const GRACE_MS = 1000;

/**
 * Returns the first answer with a status below 400.
 * @throws KvorumError with the node's code, or ERR_UNAVAILABLE (no node could be reached), or
 *   ERR_TIMEOUT with outcome `unknown` (a write was sent and not answered).
 */
export async function call(connection: Connection, request: Request): Promise<Answer> {
  const failures: KvorumError[] = [];
  const kind = request.method === 'GET' ? 'read' : request.repeatable === true ? 'idempotent' : 'write';
  const outcome = (error: KvorumError): KvorumError =>
    withOutcome(error, finalOutcome(error, kind, failures.some(mayHaveHappened)));
  for await (const { endpoint, address } of targetsOf(connection.endpoints)) {
    try {
      const answer = await attempt(connection, endpoint, request, address);
      if (answer.status < 400) return answer;
      throw problemOf(answer, request);
    } catch (error) {
      if (!KvorumError.is(error)) throw error;
      if (!mayRepeat(error, kind, request.once !== undefined)) throw outcome(error);
      failures.push(error);
    }
  }
  const [first] = failures;
  // An error of a node is more useful than "connection refused".
  const answered = failures.find((failure) => failure.code !== 'ERR_UNAVAILABLE') ?? first;
  if (answered === undefined || answered.code === 'ERR_UNAVAILABLE')
    throw outcome(noNode(failures.map(({ message }) => message)));
  throw outcome(answered);
}

/** Most commands call an IP address, and start faster without the resolver. */
async function loadResolver(): Promise<NameResolver> {
  return (await import('../src/base/name-resolver.ts')).NAMES;
}

/** Yields the endpoints, and then each address of those whose name stands for several nodes. */
async function* targetsOf(endpoints: readonly URL[]): AsyncGenerator<{ endpoint: URL; address?: string }> {
  for (const endpoint of endpoints) yield { endpoint };
  for (const endpoint of endpoints) {
    if (endpoint.hostname.startsWith('[') || isIP(endpoint.hostname) !== 0) continue;
    // The attempt at the name has reported that it cannot be resolved.
    const found = await (await loadResolver()).addressesOf(endpoint.hostname).catch(() => []);
    for (const { address } of alternativeAddresses(found)) yield { endpoint, address };
  }
}

function mayHaveHappened(error: KvorumError): boolean {
  return error.outcome === 'unknown';
}

/**
 * Sends a request with a JSON body and returns the JSON of the answer. Requests that are not
 * repeatable get an idempotency key, so that they can be retried.
 */
export async function callJson(
  connection: Connection,
  request: Omit<Request, 'body' | 'headers'> & { readonly json?: unknown },
): Promise<unknown> {
  const { json, ...rest } = request;
  const once = request.once ?? (request.method === 'GET' || request.repeatable === true ? undefined : randomUUID());
  const body =
    json === undefined
      ? {}
      : { headers: { 'content-type': 'application/json' }, body: Buffer.from(JSON.stringify(json), 'utf8') };
  return jsonOf(await call(connection, { ...rest, ...body, once }));
}

/** Sends one request to one endpoint, or to an `address` of its name. Resolves with any status. */
export async function attempt(
  connection: Connection,
  endpoint: URL,
  request: Request,
  address?: string,
): Promise<Answer> {
  const transport = endpoint.protocol === 'https:' ? (await import('node:https')).default : http;
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(request.query ?? {})) {
    if (value !== undefined) query.set(name, String(value));
  }
  if (request.path.startsWith('/v1')) query.set('timeout', `${connection.timeoutMs}ms`);
  const search = query.size === 0 ? '' : `?${query.toString()}`;
  const headers: Record<string, string | number> = { ...request.headers };
  if (connection.token !== undefined) headers['authorization'] = `Bearer ${connection.token}`;
  // Node.js takes the name for TLS from this header.
  if (address !== undefined) headers['host'] = endpoint.host;
  if (request.once !== undefined) headers['idempotency-key'] = request.once;
  if (request.body !== undefined) headers['content-length'] = request.body.byteLength;

  return await new Promise<Answer>((resolve, reject) => {
    let connected = false;
    const outgoing = transport.request({
      protocol: endpoint.protocol,
      hostname: address ?? endpoint.hostname.replace(/^\[|\]$/g, ''),
      port: endpoint.port,
      lookup: (...query) => void loadResolver().then(({ lookup }) => lookup(...query)),
      method: request.method,
      path: `${endpoint.pathname.replace(/\/$/, '')}${request.path}${search}`,
      headers,
    });
    const fail = (error: Error & { code?: string }): void => {
      clearTimeout(connectTimer);
      clearTimeout(answerTimer);
      outgoing.destroy();
      const advice = /CERT|ISSUER|ALTNAME/u.test(error.code ?? '') ? ` (${error.message}; see --ca-file)` : '';
      const what = `${endpoint.origin}${address === undefined ? '' : ` at ${address}`}: ${error.code ?? error.message}${advice}`;
      reject(
        connected
          ? new KvorumError('ERR_TIMEOUT', `${what}: connection lost, or no response in time`, {
              outcome: request.method === 'GET' ? 'none' : 'unknown',
              cause: error,
            })
          : new KvorumError('ERR_UNAVAILABLE', what, { cause: error }),
      );
    };
    const connectTimer = setTimeout(() => {
      if (!connected) fail(new Error(`no connection within ${showDuration(CONNECT_TIMEOUT_MS)}`));
    }, CONNECT_TIMEOUT_MS);
    const answerTimer = setTimeout(() => {
      fail(new Error(`no answer within ${showDuration(connection.timeoutMs + GRACE_MS)}`));
    }, connection.timeoutMs + GRACE_MS);
    outgoing.on('socket', (socket) => {
      // Before the end of a TLS handshake no request was sent.
      const event = endpoint.protocol === 'https:' ? 'secureConnect' : 'connect';
      connected = outgoing.reusedSocket || (event === 'connect' && !socket.connecting);
      if (connected) return;
      socket.once(event, () => {
        connected = true;
        clearTimeout(connectTimer);
      });
    });
    outgoing.on('error', fail);
    outgoing.on('response', (incoming) => {
      const chunks: Buffer[] = [];
      let size = 0;
      incoming.on('data', (chunk: Buffer) => {
        size += chunk.length;
        if (size > MAX_ANSWER_BYTES) incoming.destroy(new Error(`the answer is larger than ${MAX_ANSWER_BYTES} bytes`));
        else chunks.push(chunk);
      });
      incoming.on('error', fail);
      incoming.on('end', () => {
        clearTimeout(connectTimer);
        clearTimeout(answerTimer);
        const { statusCode = 0, headers: answerHeaders } = incoming;
        resolve({ status: statusCode, headers: answerHeaders, body: Buffer.concat(chunks), endpoint });
      });
    });
    outgoing.end(request.body);
  });
}

/**
 * Turns the problem document of a node into an error. Any other document, such as the page of a
 * proxy, becomes ERR_UNAVAILABLE or ERR_INTERNAL.
 */
export function problemOf(answer: Answer, request: Pick<Request, 'method'>): KvorumError {
  const parsed = parseJson(answer.body);
  const write = request.method !== 'GET';
  if (typeof parsed === 'object' && parsed !== null && 'code' in parsed && isErrorCode(parsed.code)) {
    const {
      type: _,
      title: __,
      status: ___,
      code,
      detail,
      outcome,
      retryable: ____,
      ...details
    } = parsed as {
      code: ErrorCode;
      detail?: unknown;
      outcome?: unknown;
    } & Record<string, unknown>;
    return new KvorumError(code, typeof detail === 'string' ? detail : ERRORS[code].title, {
      outcome: outcome === 'unknown' ? 'unknown' : 'none',
      details,
    });
  }
  const text = `${answer.endpoint.origin} answered ${answer.status} without a Kvorum problem document`;
  const unavailable = answer.status === 503 || answer.status === 502 || answer.status === 504;
  return new KvorumError(unavailable ? 'ERR_UNAVAILABLE' : 'ERR_INTERNAL', text, {
    outcome: write && answer.status >= 500 ? 'unknown' : 'none',
  });
}

/** Parses the JSON of a successful answer. @throws KvorumError ERR_INTERNAL */
export function jsonOf(answer: Answer): unknown {
  const parsed = parseJson(answer.body);
  if (parsed === undefined) {
    throw new KvorumError('ERR_INTERNAL', `${answer.endpoint.origin} did not answer with JSON: is it a Kvorum node?`);
  }
  return parsed;
}

function parseJson(body: Buffer): unknown {
  try {
    return JSON.parse(body.toString('utf8')) as unknown;
  } catch {
    return undefined;
  }
}

function isErrorCode(code: unknown): code is ErrorCode {
  return typeof code === 'string' && Object.hasOwn(ERRORS, code);
}
