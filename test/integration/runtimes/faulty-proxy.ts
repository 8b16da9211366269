/**
 * Proxy in front of a node. It passes each request on, and spoils the answer as the words in the
 * URL say: `gzip`, and one of `cut`, `reset`, `redirect` and `upgrade`. These four faults happen
 * once for each path, after the node has answered.
 */
import { once } from 'node:events';
import http from 'node:http';
import type { AddressInfo } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { constants, createGzip } from 'node:zlib';
import { onTestFinished } from 'vitest';

export interface FaultyProxy {
  readonly url: string;
  /** Functions that have sent requests. */
  readonly senders: ReadonlySet<'fetch' | 'dispatcher'>;
}

/** Longer than any test, so that an idle connection that keeps its process alive is noticed. */
const KEEP_ALIVE_MS = 300_000;

export async function startFaultyProxy(nodeUrl: string, host = '127.0.0.1'): Promise<FaultyProxy> {
  const senders = new Set<'fetch' | 'dispatcher'>();
  const spoiled = new Set<string>();
  const answer = async (url: string, incoming: http.IncomingMessage, response: http.ServerResponse): Promise<void> => {
    const { 'content-length': _, 'keep-alive': __, ...unsized } = incoming.headers;
    const isZipped = url.includes('gzip');
    const body = isZipped ? incoming.pipe(createGzip({ flush: constants.Z_SYNC_FLUSH })) : incoming;
    const headers = isZipped ? { ...unsized, 'content-encoding': 'gzip' } : incoming.headers;
    const [, name, fault] = /((cut|reset|redirect|upgrade)-once[\w-]*)/u.exec(url) ?? [];
    if (name === undefined || spoiled.has(name))
      return void body.pipe(response.writeHead(incoming.statusCode!, headers));
    spoiled.add(name);
    const bytes = await buffer(body);
    const socket = response.socket!;
    if (fault === 'reset') socket.resetAndDestroy();
    else if (fault === 'redirect') response.writeHead(307, { location: url }).end();
    else if (fault === 'upgrade') socket.end('HTTP/1.1 101 Switching\r\nconnection: upgrade\r\nupgrade: other\r\n\r\n');
    else response.writeHead(200, headers).write(bytes.subarray(0, bytes.length >> 1), () => socket.destroy());
  };
  const server = http.createServer({ keepAliveTimeout: KEEP_ALIVE_MS }, (request, response) => {
    const { method, url = '' } = request;
    const { host: _, ...headers } = request.headers;
    // Only the `fetch` of Node.js sends this header.
    senders.add('sec-fetch-mode' in headers ? 'fetch' : 'dispatcher');
    const onward = http.request(nodeUrl + url, { method, headers }, (incoming) => {
      incoming.on('error', () => response.destroy());
      void answer(url, incoming, response);
    });
    request.pipe(onward.on('error', () => response.destroy()));
    response.on('close', () => onward.destroy());
  });
  await once(server.listen(0, host), 'listening');
  onTestFinished(() => server.close().closeAllConnections());
  const { port } = server.address() as AddressInfo;
  return { url: `http://${host.includes(':') ? `[${host}]` : host}:${port}`, senders };
}
