/** An HTTP server for a mock. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';

/** Serves a mock on a free port of this machine. A request is aborted when its connection ends. */
export async function listen(handle: (request: Request) => Promise<Response>): Promise<{ url: string; close(): void }> {
  const server = createServer((incoming, outgoing) => {
    const connection = new AbortController();
    outgoing.once('close', () => connection.abort());
    const respond = async (): Promise<void> => {
      const { method = 'GET', headers, url } = incoming;
      const body = (await text(incoming)) || null;
      const init = { method, headers: headers as Record<string, string>, body, signal: connection.signal };
      const response = await handle(new Request(`http://mock${url}`, init));
      outgoing.writeHead(response.status, { 'content-type': 'application/json' }).end(await response.text());
    };
    respond().catch(() => outgoing.destroy());
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const { port } = server.address() as AddressInfo;
  return { url: `http://127.0.0.1:${port}`, close: () => server.close().closeAllConnections() };
}
