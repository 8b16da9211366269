/** Headers of forwarded requests and responses (RFC 9110, 7.6). */
import type { IncomingMessage } from 'node:http';

/**
 * Marks a request that has made its one hop in a shard space. It grants nothing, so any caller may
 * send it.
 */
const FORWARDED_HEADER = 'kvorum-forwarded';
/** Marker that counts for every space. A request gets it if another space has admitted it. */
const ANY_SPACE = '1';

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
    kept.getOrInsert(name, []).push(rawHeaders[at + 1]!);
  }
  return kept;
}

export function hasMadeHop({ headers }: IncomingMessage, space: string): boolean {
  return headers[FORWARDED_HEADER] === markerOf(space) || headers[FORWARDED_HEADER] === ANY_SPACE;
}

/** A handler may pass its headers on to another service, which must be free to make its own hop. */
export function removeMarker(request: IncomingMessage): void {
  replaceHeader(request, FORWARDED_HEADER, undefined);
}

/** Sets or removes a header of a received request. `name` is in lower case. */
export function replaceHeader(request: IncomingMessage, name: string, value: string | undefined): void {
  if (request.headers[name] === value) return;
  const { headers, headersDistinct, rawHeaders } = request;
  // Node.js makes both objects from `rawHeaders` when they are first read. HTTP/2 has only one.
  for (const each of [headers, headersDistinct ?? {}]) Reflect.deleteProperty(each, name);
  for (let at = rawHeaders.length - 2; at >= 0; at -= 2) {
    if (rawHeaders[at]!.toLowerCase() === name) rawHeaders.splice(at, 2);
  }
  if (value === undefined) return;
  headers[name] = value;
  if (headersDistinct !== undefined) headersDistinct[name] = [value];
  rawHeaders.push(name, value);
}

/**
 * `space` is null if another space has admitted the request here. Its marker is gone, so the two
 * owners could otherwise pass the request back and forth.
 */
export function headersForOwner(
  request: IncomingMessage,
  bodyBytes: number,
  space: string | null,
): Record<string, string | string[]> {
  const headers: Map<string, string | string[]> = endToEndHeaders(request);
  const append = (name: string, value: string): unknown =>
    headers.set(name, [headers.get(name) ?? [], value].flat().join(', '));
  const host = request.headers.host ?? request.headers[':authority'];
  if (host !== undefined) headers.set('host', host);
  if (bodyBytes > 0) headers.set('content-length', String(bodyBytes));
  if (!headers.has('x-forwarded-proto'))
    headers.set('x-forwarded-proto', Reflect.get(request.socket, 'encrypted') === true ? 'https' : 'http');
  // Any caller can send this header, so its last entry must be an address that this instance saw.
  append('x-forwarded-for', request.socket.remoteAddress ?? 'unknown');
  append('via', `${request.httpVersion} kvorum`);
  return Object.fromEntries(headers.set(FORWARDED_HEADER, space === null ? ANY_SPACE : markerOf(space)));
}

function markerOf(space: string): string {
  return new URLSearchParams({ space }).toString();
}
