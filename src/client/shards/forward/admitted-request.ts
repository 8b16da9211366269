/** Tells from a request of `node:http` what its handler is doing, and whether it can make a hop. */
import type { IncomingMessage, ServerResponse } from 'node:http';

import type { AdmittedRequest } from '../drain/admissions.ts';
import type { Exchange } from './owner-hop.ts';

export function admittedRequest({ request, response, ended }: Exchange): AdmittedRequest {
  // After a hang-up, some responses are never ended. A pipe stops, and a parser waits for its body
  // in vain. If a handler throws, Fastify destroys the closed response, which emits no event.
  let hasGivenUp = false;
  response.once('pipe', () => (hasGivenUp = true));
  response.once('close', () => {
    if (!response.writableEnded) response.destroy = () => ((hasGivenUp = true), response);
  });
  // A listener for `data` does not make a destroyed request flow.
  const awaitsBody = (): boolean =>
    request.destroyed &&
    !request.readableEnded &&
    (request.readableFlowing !== null || request.listenerCount('data') > 0);
  const { method = '' } = request;
  let isStream = isWebSocket(request);
  return {
    method,
    ended,
    state() {
      if (response.writableEnded || (ended.aborted && (hasGivenUp || awaitsBody()))) return 'done';
      isStream ||= isEventStream(response);
      if (!isStream) return 'running';
      // A subscription ends with its connection. The stream of a POST may still store its result.
      return ended.aborted && method === 'GET' ? 'done' : 'streaming';
    },
    close() {
      // After `end`, the handler's next write would raise an error that nothing catches.
      cutOff(response);
      // The response to an upgrade may have no socket.
      if (isWebSocket(request)) request.socket.destroy();
    },
  };
}

/**
 * Breaks the connection of an unfinished response. In HTTP/1.0, which proxies such as nginx may
 * use, an orderly close marks the end of a whole body, so such a caller gets a TCP reset.
 */
export function cutOff(response: ServerResponse): void {
  try {
    if (response.req.httpVersion === '1.0') response.socket?.resetAndDestroy();
  } catch {
    // Node.js cannot reset a socket with TLS, or a Unix socket.
  }
  response.destroy();
}

/** `getHeader` also knows the headers of `writeHead`, because `forward` has set one before. */
export function isEventStream(response: ServerResponse): boolean {
  return /^\s*text\/event-stream\b/iu.test(String(response.getHeader('content-type')));
}

/** Returns the problem and its remedy if requests such as this one work only at the owner. */
export function obstacleOf(request: IncomingMessage): string | null {
  if (isWebSocket(request)) {
    return (
      'cannot pass on a WebSocket upgrade, so it works only at the owner. Use server-sent events, or accept the ' +
      'WebSocket at any instance and follow the key with client.watch()'
    );
  }
  if (request.httpVersionMajor < 2 || 'encrypted' in request.socket) return null;
  return (
    'calls the owner with HTTP/1.1, which a server for cleartext HTTP/2 does not accept. Serve HTTP/1.1 at the ' +
    'address of the instance, or use TLS with allowHTTP1'
  );
}

function isWebSocket({ method, headers }: IncomingMessage): boolean {
  return method === 'GET' && headers.upgrade?.toLowerCase() === 'websocket';
}
