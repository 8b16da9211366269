/** TCP probe of a health check. */
import type * as Net from 'node:net';

interface Globals {
  readonly process?: { getBuiltinModule?(name: 'node:net'): typeof Net };
}

/**
 * Resolves once a connection to `address` (HOST:PORT or [IPv6]:PORT) succeeds. Rejects with the
 * error of the connection, or with the reason of the signal.
 */
export function probeTcp(address: string, signal: AbortSignal): Promise<void> {
  // Without an import, which the bundler of a web application would follow.
  const net = (globalThis as Globals).process?.getBuiltinModule?.('node:net');
  if (net === undefined) return Promise.reject(new Error('a tcp check needs Node.js'));
  const colon = address.lastIndexOf(':');
  const host = address.slice(0, colon).replace(/^\[|\]$/gu, '');
  return new Promise((resolve, reject) => {
    if (signal.aborted) {
      reject(signal.reason as Error);
      return;
    }
    const socket = net.connect({ host, port: Number(address.slice(colon + 1)) });
    const onAbort = (): void => void socket.destroy(signal.reason as Error);
    signal.addEventListener('abort', onAbort, { once: true });
    socket.once('connect', () => {
      resolve();
      socket.destroy();
    });
    socket.once('error', reject);
    socket.once('close', () => signal.removeEventListener('abort', onAbort));
  });
}
