/**
 * Keeps one `traceparent` in the requests of `httpClient`. An instrumentation of `fetch` appends a
 * second header, and a receiver then ignores both. The client cannot just leave its own out: it
 * does not know whether the instrumentation will add one.
 */
import { channel } from 'node:diagnostics_channel';

import { parseTraceparent } from '../../base/remote-parent.ts';
import { currentContext } from '../calls/call-context.ts';

const created = channel('undici:request:create');
let isSubscribed = false;

/** Called before a request with a trace. Subscribes after the instrumentation, if there is one. */
export function keepSingleTraceparent(): void {
  if (isSubscribed || !created.hasSubscribers) return;
  isSubscribed = true;
  created.subscribe(removeSecond);
}

/** The span of the request is the better parent, unless it belongs to another trace. */
function removeSecond(message: unknown): void {
  const { trace } = currentContext();
  // Names and values in turn.
  const { headers } = (message as { readonly request?: { readonly headers?: unknown } }).request ?? {};
  if (trace === undefined || !Array.isArray(headers)) return;
  const placesOf = (wanted: string): number[] =>
    headers.flatMap((name, i) => (i % 2 === 0 && name === wanted ? i : []));
  const [own, added] = placesOf('traceparent');
  if (own === undefined || added === undefined || headers[own + 1] !== trace) return;
  const isSameTrace = parseTraceparent(headers[added + 1])?.traceId === parseTraceparent(trace)?.traceId;
  headers.splice(isSameTrace ? own : added, 2);
  const [ownState, addedState] = placesOf('tracestate');
  if (ownState !== undefined && addedState !== undefined) headers.splice(isSameTrace ? ownState : addedState, 2);
}
