/** A proxy that admits only browsers with its cookie, as oauth2-proxy does. */
import { once } from 'node:events';
import { createServer, request } from 'node:http';
import type { AddressInfo } from 'node:net';

import { onTestFinished } from 'vitest';

export interface SignInProxy {
  /** Address that sets the cookie, and leads to the node's page. */
  readonly signInUrl: string;
  /** Paths of the requests without a valid cookie. */
  readonly refused: readonly string[];
  /** Makes the cookie invalid, and ends all streams. */
  endSession(): void;
}

/** `refusal`: status for calls without the cookie. Pages are always sent to the sign-in. */
export async function startSignInProxy(port: number, refusal: 302 | 401): Promise<SignInProxy> {
  const refused: string[] = [];
  let session = 1;
  const proxy = createServer((incoming, answer) => {
    const { method, url = '', headers } = incoming;
    if (url === '/sign-in') {
      answer.writeHead(302, { 'set-cookie': `session=${session}; Path=/; HttpOnly`, location: '/' }).end();
    } else if (headers.cookie !== `session=${session}`) {
      refused.push(url);
      answer.writeHead(url === '/' ? 302 : refusal, { location: '/sign-in' }).end();
    } else {
      const outgoing = request({ host: '127.0.0.1', port, method, path: url, headers, agent: false }, (response) => {
        response.pipe(answer.writeHead(response.statusCode!, response.headers));
      });
      outgoing.on('error', () => answer.destroy());
      answer.on('close', () => outgoing.destroy());
      incoming.pipe(outgoing);
    }
  }).listen(0, '127.0.0.1');
  await once(proxy, 'listening');
  onTestFinished(() => proxy.close().closeAllConnections());
  return {
    signInUrl: `http://127.0.0.1:${(proxy.address() as AddressInfo).port}/sign-in`,
    refused,
    endSession: () => {
      session++;
      proxy.closeAllConnections();
    },
  };
}
