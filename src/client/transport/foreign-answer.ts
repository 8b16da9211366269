/**
 * The answers without `X-Raft-Term` that are no outage for a client (ADR 0059): an ingress names
 * another address of the node, a proxy refuses the size, or a test plays the node.
 */
import { KvorumError } from '../../errors.ts';
import { discard, type HttpAnswer, type SentRequest } from './http-link.ts';
import { isOfNode, outageOf } from './node-answer.ts';
import { problemOfText } from './problem.ts';
import { parseJson } from './wire-json.ts';

/** See `HttpLinkOptions.judge`. `isOwnFetch`: the client has the option `fetch`. */
export async function judgeForeignAnswer(
  answer: HttpAnswer,
  sent: SentRequest,
  isOwnFetch: boolean,
): Promise<HttpAnswer | KvorumError | null> {
  const { status } = answer;
  // A browser hides the status and the target of a redirect.
  if (status === 307 || status === 308 || status === 0) return await follow(answer, sent);
  const isStream = headerOf(sent, 'accept') === 'text/event-stream';
  // A `Response` without a URL has not come from the network.
  const believed = isOwnFetch || answer.url === '' ? await believe(answer, isStream) : null;
  // A stream has no body that could be too large, and outlasts all answers of a proxy.
  if (believed !== null || status !== 413 || isStream) return believed;
  const message = `a proxy at ${sent.base} answered 413: raise its limit for the size of requests, or send less`;
  return new KvorumError('ERR_TOO_LARGE', message, { details: { status } });
}

/**
 * Sends the request again, and lets `fetch` follow. Only `fetch` can do that in a browser, and can
 * keep from another origin an `Authorization` that a wrapper has added. Other headers go along.
 */
async function follow(redirect: HttpAnswer, sent: SentRequest): Promise<HttpAnswer | KvorumError | null> {
  const url = new URL(sent.base + sent.path);
  // A node would answer another path too, for example with the value of another key.
  const isSameCall = ({ href }: URL): boolean =>
    keepsTls(sent, href) && href.endsWith(url.href.slice(sent.base.length));
  const target = new URL(redirect.headers.get('location') ?? '', url);
  if (redirect.status !== 0 && (target.href === url.href || !isSameCall(target))) return null;
  discard(redirect);
  if (redirect.status === 0 && !(await leadsToNode(sent))) return null;
  const answer = await sent.fetch(sent.base + sent.path, { ...sent.init, redirect: 'follow' });
  const end = answer.url ? new URL(answer.url) : target;
  const hasLeft = target.origin !== url.origin || end.origin !== url.origin;
  const lacksToken = hasLeft && headerOf(sent, 'authorization') !== undefined && [401, 403].includes(answer.status);
  if (isOfNode(answer) && isSameCall(end) && !lacksToken) return answer;
  discard(answer);
  if (answer.status === 413) return await judgeForeignAnswer(answer, sent, false);
  if (!lacksToken) return null;
  const { code, outcome, details } = outageOf(redirect, sent.base);
  const message = `${sent.base} redirects to ${end.origin}, which gets no token: use that address as the endpoint`;
  return new KvorumError(code, message, { outcome, details });
}

/**
 * A hidden redirect may lead to an error page, after the node has applied a write. So a read finds
 * out first whether the endpoint redirects to a node.
 */
async function leadsToNode({ base, fetch, init: { signal = null } }: SentRequest): Promise<boolean> {
  const url = `${base}/v1/cluster`;
  const answer = await fetch(url, { method: 'GET', headers: {}, signal, cache: 'no-store', redirect: 'follow' });
  discard(answer);
  return isOfNode(answer) && answer.url !== url && keepsTls({ base }, answer.url ?? '');
}

/** Values of an `https://` endpoint never travel without TLS. */
function keepsTls({ base }: Pick<SentRequest, 'base'>, target: string): boolean {
  return !base.startsWith('https:') || target.startsWith('https:');
}

/** Returns the answer if it has the form of a node's. Each call then checks its own fields. */
async function believe(answer: HttpAnswer, isStream: boolean): Promise<HttpAnswer | null> {
  const { status, headers } = answer;
  const type = headers.get('content-type') ?? '';
  if (type.includes('html')) return null;
  if (isStream && status === 200)
    return type.includes('event-stream') || (!answer.url && !type.includes('json')) ? answer : null;
  const text = await answer.text();
  const problem = problemOfText(text);
  // `details` has the code of a problem only if Kvorum has no such code.
  const hasForm =
    status < 300
      ? !isStream && problem === null && /^\s*\{/u.test(text) && parseJson(text) !== undefined
      : problem !== null && !('code' in problem.details);
  return hasForm ? { status, headers, body: null, text: () => Promise.resolve(text) } : null;
}

function headerOf({ init }: SentRequest, name: string): string | undefined {
  return (init.headers as Readonly<Record<string, string>>)[name];
}
