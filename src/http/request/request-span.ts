/** Span of a request that arrives with a `traceparent`. */
import type { IncomingMessage } from 'node:http';

import { parseTraceparent, startRemoteChild, STATUS_ERROR, type Span, type Tracer } from '../../tracing.ts';
import type { RouteRules } from './route-rules.ts';

export function startSpan(
  tracer: Tracer,
  { headers, method = '' }: Pick<IncomingMessage, 'headers' | 'method'>,
  route: RouteRules,
): Span | null {
  const parent = parseTraceparent(headers.traceparent);
  if (parent === null) return null;
  return startRemoteChild(tracer, `kvorum ${route.operationId ?? method}`, parent, { 'http.request.method': method });
}

export function endSpan(span: Span, status: number): void {
  span.setAttribute('http.response.status_code', status);
  // A status below 500 is a fault of the request, not of this node.
  if (status >= 500) span.setStatus({ code: STATUS_ERROR });
  span.end();
}
