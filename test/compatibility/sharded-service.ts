/**
 * A service on shards with the default drain, which runs with the client of either version. It
 * reports its port over IPC. Its middleware responds with 503 from SIGTERM on, or else from the end
 * of `instance.close()` on.
 *
 *   node sharded-service.ts URL_OF_THE_CLIENT_MODULE ENDPOINT from-signal|after-close
 */
import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';

import type * as kvorum from '../../src/client/index.ts';

const [, , clientModule, endpoint, refusal] = process.argv;
const { connect } = (await import(clientModule!)) as typeof kvorum;
const STREAM = { 'content-type': 'text/event-stream' };

const server = createServer().listen(0, '127.0.0.1');
await once(server, 'listening');
const { port } = server.address() as AddressInfo;
const client = connect(endpoint);
const instance = await client.shards('carts').join({ address: `127.0.0.1:${port}` });
const carts = instance.entities<string[]>({ prefix: 'carts/' });
let isRefusing = false;

async function serve(request: IncomingMessage, response: ServerResponse): Promise<unknown> {
  if (isRefusing) return response.writeHead(503).end('shutting down');
  const [, action, id, item, streamMs] = request.url!.split('/');
  if (action === 'owned') return response.end(String(instance.owned.length));
  if (await instance.forward(id, request, response)) return undefined;
  if (action === 'subscribe') return response.writeHead(200, STREAM).write('data: open\n\n');
  if (action === 'stream') {
    response.writeHead(200, STREAM).write('data: open\n\n');
    await sleep(Number(streamMs));
  }
  await carts.update(id!, (cart) => [...(cart ?? []), item!]);
  return response.end('data: stored\n\n');
}

server.on('request', (request, response) => void serve(request, response));
process.send!(port);
await once(process, 'SIGTERM');
isRefusing = refusal === 'from-signal';
await instance.close();
isRefusing = true;
await server[Symbol.asyncDispose]();
await client.close();
process.disconnect!();
