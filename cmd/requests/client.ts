/**
 * Sends a single request of a command, to one endpoint after the other until a node answers.
 *
 * The HTTP link of the client library builds the request and judges the answer, and the library's
 * rules for retries decide whether the next endpoint is called. Unlike a service, a command opens
 * no session, and fails at once when it has tried each endpoint.
 */
import type { IncomingHttpHeaders } from 'node:http';
import { isIP } from 'node:net';

import { REAL_ENVIRONMENT } from '../../src/base/environment.ts';
import { alternativeAddresses } from '../../src/base/name-addresses.ts';
import { finalOutcome, mayRepeat, withOutcome } from '../../src/base/retry.ts';
import { queryOf } from '../../src/client/transport/http-call.ts';
import { baseUrlOf, HttpLink } from '../../src/client/transport/http-link.ts';
import { outageOf } from '../../src/client/transport/node-answer.ts';
import { parseJson } from '../../src/client/transport/wire-json.ts';
import { KvorumError } from '../../src/errors.ts';
import { loadResolver, NodeRequests, type IncomingAnswer } from './node-requests.ts';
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
  readonly headers: IncomingHttpHeaders;
  readonly body: Buffer;
  readonly endpoint: URL;
}

/**
 * Returns the first successful answer of a node.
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
      return await read(await open(connection, endpoint, request, { address }), endpoint);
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
  const once =
    request.once ?? (request.method === 'GET' || request.repeatable === true ? undefined : crypto.randomUUID());
  const body =
    json === undefined
      ? {}
      : { headers: { 'content-type': 'application/json' }, body: Buffer.from(JSON.stringify(json), 'utf8') };
  return jsonOf(await call(connection, { ...rest, ...body, once }));
}

/**
 * Sends one request to one endpoint. Resolves with any status, if the answer is a node's.
 * @throws KvorumError ERR_UNAVAILABLE, ERR_TIMEOUT
 */
export async function attempt(connection: Connection, endpoint: URL, request: Request): Promise<Answer> {
  return await read(await open(connection, endpoint, request, { takesAnyStatus: true }), endpoint);
}

/**
 * Sends one request to one endpoint, or to an `address` of its name. Returns the successful answer
 * of a node, with its body unread. Throws as `call` does.
 */
export async function open(
  { timeoutMs, token }: Connection,
  endpoint: URL,
  { method, path, query = {}, headers, body, once }: Request,
  {
    address,
    takesAnyStatus = false,
  }: { readonly address?: string | undefined; readonly takesAnyStatus?: boolean } = {},
): Promise<IncomingAnswer> {
  const requests = new NodeRequests(endpoint, address, timeoutMs);
  const link = new HttpLink(baseUrlOf(endpoint.origin + endpoint.pathname), {
    fetch: (url, init) => requests.send(url, init),
    token: token ?? null,
    environment: REAL_ENVIRONMENT,
  });
  const request = { method, path: path + queryOf(query), ...(headers && { headers }), ...(body && { body }) };
  const limits = { timeoutMs, signal: new AbortController().signal, once: once === undefined ? null : { key: once } };
  try {
    return await (takesAnyStatus ? link.exchange(request, limits) : link.send(request, limits));
  } catch (error) {
    requests.close();
    // The error of the request knows whether a connection was made.
    const { cause } = error as Error;
    const failure = KvorumError.is(cause) ? cause : error;
    throw method === 'GET' && KvorumError.is(failure) ? withOutcome(failure, 'none') : failure;
  }
}

/** Reads the whole body of an answer. @throws KvorumError ERR_TIMEOUT */
export async function read(answer: IncomingAnswer, endpoint: URL): Promise<Answer> {
  return { status: answer.status, headers: answer.incoming.headers, body: await answer.bytes(), endpoint };
}

/** Parses the JSON of a successful answer. @throws KvorumError ERR_UNAVAILABLE if it is cut off */
export function jsonOf({ status, body, endpoint }: Answer): unknown {
  const json = parseJson(body.toString('utf8'));
  if (json === undefined) throw outageOf({ status, headers: { get: () => null } }, endpoint.origin);
  return json;
}
