/** Headers of forwarded requests and responses (RFC 9110, 7.6). */
import type { IncomingMessage } from 'node:http';

/** Marks a request that has made its one hop. It grants nothing, so any caller may send it. */
export const FORWARDED_HEADER = 'kvorum-forwarded';

/** Headers that concern one connection. This instance has answered `Expect`, and drops trailers. */
const HOP_BY_HOP: ReadonlySet<string> = new Set([
  'connection',
  'expect',
  'keep-alive',
  'proxy-authenticate',
  'proxy-authorization',
  'proxy-connection',
  'te',
  'trailer',
  'transfer-encoding',
  'upgrade',
]);

/** Returns the headers that a proxy passes on, as they were sent, by their names in lower case. */
export function endToEndHeaders({ rawHeaders, headers }: IncomingMessage): Map<string, string[]> {
  const named = new Set(
    headers.connection
      ?.toLowerCase()
      .split(',')
      .map((name) => name.trim()),
  );
  const kept = new Map<string, string[]>();
  for (let at = 0; at < rawHeaders.length; at += 2) {
    const name = rawHeaders[at]!.toLowerCase();
    if (HOP_BY_HOP.has(name) || named.has(name) || name.startsWith(':')) continue;
    if (!kept.has(name)) kept.set(name, []);
    kept.get(name)!.push(rawHeaders[at + 1]!);
  }
  return kept;
}

export function headersForOwner(request: IncomingMessage, bodyBytes: number): Record<string, string | string[]> {
  const headers: Map<string, string | string[]> = endToEndHeaders(request);
  const append = (name: string, value: string): unknown =>
    headers.set(name, [headers.get(name) ?? [], value].flat().join(', '));
  const host = request.headers.host ?? request.headers[':authority'];
  if (host !== undefined) headers.set('host', host);
  if (bodyBytes > 0) headers.set('content-length', String(bodyBytes));
  if (!headers.has('x-forwarded-proto'))
    headers.set('x-forwarded-proto', 'encrypted' in request.socket ? 'https' : 'http');
  append('x-forwarded-for', request.socket.remoteAddress ?? 'unknown');
  append('via', `${request.httpVersion} kvorum`);
  return Object.fromEntries(headers.set(FORWARDED_HEADER, '1'));
}
