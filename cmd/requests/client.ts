/**
 * Sends a single request of a command, to one endpoint after the other until a node answers.
 *
 * The HTTP link of the client library builds the request and judges the answer, and the library's
 * rules for retries decide whether the next endpoint is called. Unlike a service, a command opens
 * no session, and fails at once when it has tried each endpoint.
 */
import { isIP, type LookupFunction } from 'node:net';

import { showDuration } from '../../src/base/duration-text.ts';
import { REAL_ENVIRONMENT } from '../../src/base/environment.ts';
import { alternativeAddresses, type FoundAddress } from '../../src/base/name-addresses.ts';
import { NAMES } from '../../src/base/name-resolver.ts';
import { finalOutcome, mayRepeat, withOutcome } from '../../src/base/retry.ts';
import { queryOf } from '../../src/client/transport/http-call.ts';
import { baseUrlOf, HttpLink } from '../../src/client/transport/http-link.ts';
import { outageOf, proxyNote, type AnswerHead } from '../../src/client/transport/node-answer.ts';
import { nodeFetch, type NodeFetch } from '../../src/client/transport/node-fetch.ts';
import { parseJson } from '../../src/client/transport/wire-json.ts';
import { KvorumError } from '../../src/errors.ts';
import { noNode } from './unreachable.ts';

/**
 * Limits the memory for an answer. A page of 1,000 values of the largest size is larger, but does
 * not fit a terminal anyway.
 */
const MAX_ANSWER_BYTES = 1024 ** 3;
const CONNECT_TIMEOUT_MS = 2000;
/** Time that an answer may take in addition to the limit of the node. */
const GRACE_MS = 1000;

/** The connections to each target, which the requests of a command share. */
const senders = new Map<string, NodeFetch>();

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

export interface Answer extends AnswerHead {
  readonly body: Buffer;
  readonly endpoint: URL;
}

/** An answer whose body is unread. */
interface OpenAnswer extends AnswerHead {
  /**
   * Returns the body as it arrives, within the time of the request. With `stalledMs`, it may take
   * any time, unless no bytes arrive for that long. Throws ERR_TIMEOUT if it breaks off.
   */
  parts(stalledMs?: number): AsyncIterable<Uint8Array>;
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
  if (answered === undefined || answered.code === 'ERR_UNAVAILABLE') throw outcome(noNode(failures));
  throw outcome(answered);
}

/** Yields the endpoints, and then each address of those whose name stands for several nodes. */
async function* targetsOf(endpoints: readonly URL[]): AsyncGenerator<{ endpoint: URL; address?: FoundAddress }> {
  for (const endpoint of endpoints) yield { endpoint };
  for (const endpoint of endpoints) {
    if (endpoint.hostname.startsWith('[') || isIP(endpoint.hostname) !== 0) continue;
    // The attempt at the name has reported that it cannot be resolved.
    const found = await NAMES.addressesOf(endpoint.hostname).catch(() => []);
    for (const address of alternativeAddresses(found)) yield { endpoint, address };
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
  }: { readonly address?: FoundAddress | undefined; readonly takesAnyStatus?: boolean } = {},
): Promise<OpenAnswer> {
  const base = baseUrlOf(endpoint.origin + endpoint.pathname);
  const at = address === undefined ? '' : ` at ${address.address}`;
  const { fetch } = senders.getOrInsertComputed(base + at, () =>
    nodeFetch(base, { connectMs: CONNECT_TIMEOUT_MS, lookup: address && lookupOf(address) }),
  );
  const ended = new AbortController();
  const { signal } = ended;
  const abortAfter = (ms: number, what: string): NodeJS.Timeout =>
    setTimeout(() => ended.abort(new Error(`no ${what} ${showDuration(ms)}`)), ms).unref();
  let timer = abortAfter(timeoutMs + GRACE_MS, 'answer within');
  const fail = (error: NodeJS.ErrnoException): never => {
    const cause = signal.aborted ? (signal.reason as Error) : error;
    throw networkFailure(endpoint.origin + at, cause, error.syscall !== 'connect');
  };
  const link = new HttpLink(base, {
    fetch: (url, init) => fetch(url, init).catch(fail),
    token: token ?? null,
    environment: REAL_ENVIRONMENT,
  });
  const request = { method, path: path + queryOf(query), ...(headers && { headers }), ...(body && { body }) };
  const limits = { timeoutMs, signal, once: once === undefined ? null : { key: once } };
  const sent = takesAnyStatus ? link.exchange(request, limits) : link.send(request, limits);
  const answer = await sent.catch((error: Error) => {
    // The link has wrapped the error of `fail`.
    const failure = KvorumError.is(error.cause) ? error.cause : error;
    throw method === 'GET' && KvorumError.is(failure) ? withOutcome(failure, 'none') : failure;
  });
  async function* parts(stalledMs?: number): AsyncGenerator<Uint8Array, void, undefined> {
    if (stalledMs !== undefined) {
      clearTimeout(timer);
      timer = abortAfter(stalledMs, 'data for');
    }
    try {
      for await (const part of answer.bytes) {
        if (stalledMs !== undefined) timer.refresh();
        yield part as Uint8Array;
      }
    } catch (error) {
      fail(error as Error);
    } finally {
      clearTimeout(timer);
    }
  }
  return { status: answer.status, headers: answer.headers, parts };
}

function lookupOf(found: FoundAddress): LookupFunction {
  return (_, { all }, done) => (all === true ? done(null, [found]) : done(null, found.address, found.family));
}

/** Returns ERR_TIMEOUT if the request may have been sent, and otherwise ERR_UNAVAILABLE. */
function networkFailure(where: string, cause: NodeJS.ErrnoException, mayBeSent: boolean): KvorumError {
  const isUntrusted = /CERT(?!_HAS_EXPIRED)|ISSUER|ALTNAME/u.test(cause.code ?? '');
  const advice = isUntrusted ? ` (${cause.message}; see --ca-file)` : '';
  const what = `${where}: ${cause.code ?? cause.message}${advice}${proxyNote(where)}`;
  return mayBeSent
    ? new KvorumError('ERR_TIMEOUT', `${what}: connection lost, or no response in time`, { outcome: 'unknown', cause })
    : new KvorumError('ERR_UNAVAILABLE', what, { cause });
}

/** Reads the whole body of an answer. @throws KvorumError ERR_TIMEOUT */
export async function read(answer: OpenAnswer, endpoint: URL): Promise<Answer> {
  const parts: Uint8Array[] = [];
  let size = 0;
  for await (const part of answer.parts()) {
    size += part.length;
    if (size > MAX_ANSWER_BYTES) {
      throw networkFailure(endpoint.origin, new Error(`the answer is larger than ${MAX_ANSWER_BYTES} bytes`), true);
    }
    parts.push(part);
  }
  return { status: answer.status, headers: answer.headers, body: Buffer.concat(parts), endpoint };
}

/** Parses the JSON of a successful answer. @throws KvorumError ERR_UNAVAILABLE if it is cut off */
export function jsonOf({ status, body, endpoint }: Answer): unknown {
  const json = parseJson(body.toString('utf8'));
  if (json === undefined) throw outageOf({ status, headers: { get: () => null } }, endpoint.origin);
  return json;
}
