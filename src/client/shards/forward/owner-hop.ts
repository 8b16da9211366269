/** The one hop of a forwarded request: sends it to the owner, and streams the answer back. */
import type { Agent, IncomingMessage, OutgoingHttpHeaders, ServerResponse } from 'node:http';

import { KvorumError, messageOf } from '../../../errors.ts';
import { builtin } from '../../transport/builtin.ts';
import type { MapFeed } from '../map-feed.ts';
import { refusalInResult } from '../no-effect.ts';
import type { ShardOwner } from '../routing.ts';
import { endToEndHeaders } from './proxy-headers.ts';

/** Longest time for a connection. The request has not been sent by then, and is repeated. */
const CONNECT_MS = 3000;
/** Longest silence of a living owner before its answer begins, as in common proxies. */
const ANSWER_MS = 60_000;
/** Longest silence of an owner without a lease. The answer of one that has left is on its way. */
const GONE_MS = 2000;
/** Life of an unused connection. A server that closed it first could meet a new request. */
const IDLE_MS = 3000;

export interface Exchange {
  /** Express and Fastify keep the URL in `originalUrl` when they change it. */
  readonly request: IncomingMessage & { readonly originalUrl?: string };
  readonly response: ServerResponse;
  /** Aborts when the response has ended, or the caller has hung up. */
  readonly ended: AbortSignal;
}

/** The request has had no effect. `version`: of the shard map that knows better. */
export interface Refusal {
  readonly cause: unknown;
  readonly version: number;
}

/** Connections to the owners. Those that are unused do not keep the process alive. */
const agents = new Map<string, Agent>();

/** Resolves with null when the answer is passed on. Rejects if the outcome is unknown. */
export function sendToOwner(
  { request, response, ended }: Exchange,
  { headers, body }: { readonly headers: OutgoingHttpHeaders; readonly body: Uint8Array },
  owner: ShardOwner & { readonly address: string },
  feed: MapFeed,
): Promise<Refusal | null> {
  const { promise, resolve, reject } = Promise.withResolvers<Refusal | null>();
  const url = new URL(/^https?:\/\//iu.test(owner.address) ? owner.address : `http://${owner.address}`);
  const isSecure = url.protocol === 'https:';
  const http = builtin(isSecure ? 'node:https' : 'node:http')!;
  const options = {
    method: request.method,
    path: request.originalUrl ?? request.url,
    headers,
    agent: agents.getOrInsertComputed(url.protocol, () => new http.Agent({ keepAlive: true, timeout: IDLE_MS })),
    // Otherwise the caller's `Host` would choose the name that the certificate must have.
    servername: /^(?:[\d.]+|\[.*)$/u.test(url.hostname) ? '' : url.hostname,
  };
  ended.throwIfAborted();
  const hop = http.request(url, options);
  let isSent = false;
  let answer: IncomingMessage | null = null;
  let isGone = false;
  let timer: ReturnType<typeof setTimeout> | undefined;

  const fail = (code: 'ERR_TIMEOUT' | 'ERR_HTTP_RESPONSE', problem: string, cause?: unknown): void => {
    const error = new KvorumError(code, `the owner ${owner.instance} ${problem}`, {
      outcome: isSent ? 'unknown' : 'none',
      cause,
    });
    if (isSent) reject(error);
    else resolve({ cause: error, version: 0 });
    hop.destroy();
  };
  const onError = (error: unknown): void => {
    // An owner may close the connection after a response that it has given before the whole body.
    if (answer?.complete === true) return;
    const reason = (error as { readonly code?: string }).code ?? messageOf(error);
    fail('ERR_HTTP_RESPONSE', `has not answered: ${reason}`, error);
  };
  const onSilence = (): void => {
    // A slow caller holds the answer back.
    if (response.writableNeedDrain) watchSilence();
    else fail('ERR_TIMEOUT', isGone ? 'has lost its lease without an answer' : 'has not answered in time');
  };
  const watchSilence = (): void => {
    clearTimeout(timer);
    if (isGone || answer === null) timer = setTimeout(onSilence, isGone ? GONE_MS : isSent ? ANSWER_MS : CONNECT_MS);
  };
  const onSent = (): void => {
    isSent = true;
    watchSilence();
  };
  const onEnded = (): void => {
    if (answer?.complete !== true) hop.destroy();
    else answer.resume();
    resolve(null);
  };
  const unsubscribe = feed.subscribe(() => {
    if (isGone || feed.instance(owner.lease) !== undefined) return;
    isGone = true;
    watchSilence();
  });

  hop.on('error', onError).once('socket', (socket) => {
    if (socket.connecting) socket.once(isSecure ? 'secureConnect' : 'connect', onSent);
    else if (!socket.destroyed) onSent();
  });
  hop.once('response', (head) => {
    answer = head.on('error', onError);
    onSent();
    const refusal = refusalInResult(head, { ...owner, space: feed.space });
    if (refusal !== null) {
      head.resume();
      return resolve({ ...refusal, cause: new KvorumError('ERR_NOT_OWNER', `instance ${owner.instance} has refused`) });
    }
    try {
      passOn(head, response);
      head.on('data', watchSilence);
    } catch (error) {
      fail('ERR_HTTP_RESPONSE', `has given a response that cannot be passed on: ${messageOf(error)}`, error);
    }
  });
  ended.addEventListener('abort', onEnded);
  watchSilence();
  hop.end(body);
  return promise.finally(() => {
    answer?.off('data', watchSilence);
    clearTimeout(timer);
    unsubscribe();
    ended.removeEventListener('abort', onEnded);
  });
}

function passOn(answer: IncomingMessage, response: ServerResponse): void {
  const headers = endToEndHeaders(answer);
  for (const [name, values] of headers) response.setHeader(name, values.length === 1 ? values[0]! : values);
  response.writeHead(answer.statusCode!);
  // The first part of a stream may take long.
  if (!headers.has('content-length')) response.flushHeaders();
  answer.pipe(response);
}
