/** Gives each HTTP request a span. */
import { endWithError, SPAN_KIND, STATUS_ERROR, traceparentOf, type Tracer } from '../../base/tracing.ts';
import type { HttpAnswer, SendRequest } from './http-link.ts';

/** Groups of paths whose next segment is a key, a name or an id. */
const NAMED: ReadonlySet<string> = new Set(['kv', 'leases', 'locks', 'elections', 'barriers', 'counters', 'shards']);

export async function tracedFetch(
  tracer: Tracer,
  fetch: SendRequest,
  url: string,
  init: RequestInit,
): Promise<HttpAnswer> {
  const method = init.method ?? 'GET';
  const { host, pathname } = new URL(url);
  const attributes = { 'http.request.method': method, 'server.address': host };
  const span = tracer.startSpan(`${method} ${templateOf(pathname)}`, { kind: SPAN_KIND.client, attributes });
  try {
    const headers = { ...(init.headers as Readonly<Record<string, string>>), traceparent: traceparentOf(span) };
    const response = await fetch(url, { ...init, headers });
    span.setAttribute('http.response.status_code', response.status);
    if (response.status >= 400) span.setStatus({ code: STATUS_ERROR });
    span.end();
    return response;
  } catch (error) {
    endWithError(span, error);
    throw error;
  }
}

/** Returns the path without its key, name or id, so that spans have few different names. */
function templateOf(pathname: string): string {
  const [group = '', name, action] = pathname.slice(pathname.indexOf('/v1/') + 4).split('/');
  if (name === undefined) return `/v1/${group}`;
  if (!NAMED.has(group)) return `/v1/${group}/${name}`;
  return group === 'kv' || action === undefined ? `/v1/${group}/{name}` : `/v1/${group}/{name}/${action}`;
}
