/** An instance behind Koa closes under load, with middleware or a proxy that responds with 503. */
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import http, { type IncomingMessage, type RequestListener, type ServerResponse } from 'node:http';
import { createRequire } from 'node:module';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { afterAll, beforeAll, describe, test, type TestContext } from 'vitest';

import { startNode, type EmbeddedNode } from '../../../src/index.ts';
import { needs } from '../../support/needs.ts';
import { suiteDirectory } from '../../support/temporary-directory.ts';

const KOA = path.join(import.meta.dirname, '../../../node_modules/.cache/surroundings/node_modules/koa');
const INSTALLED = { name: 'surroundings', obstacle: existsSync(KOA) ? null : 'run .ci/setup for Koa' };
/** Requests during a drain, 100 ms apart. */
const REQUESTS = 20;

interface KoaContext {
  readonly req: IncomingMessage;
  readonly res: ServerResponse;
  readonly path: string;
  respond: boolean;
  body: string;
  throw(status: number): never;
}
interface Koa {
  silent: boolean;
  use(middleware: (context: KoaContext, next: () => Promise<void>) => unknown): Koa;
  callback(): RequestListener;
}

const dataDir = suiteDirectory();
let node: EmbeddedNode;
let spaces = 0;
beforeAll(async () => {
  node = await startNode({ dataDir });
});
afterAll(() => node.close());

interface Deploy {
  /** The request that holds the drain. */
  readonly holder: 'report' | 'stream';
  /** Source of a 503 at the owner. Only the middleware responds before the handler. */
  readonly refuser: 'middleware' | 'handler' | 'proxy';
  readonly waitForStreams?: string;
  /** Of the client. */
  readonly timeout?: string;
}

/** Closes the owner under load. Resolves with the status and the handler runs of each request. */
async function deploy(
  { holder, refuser, waitForStreams, timeout = '30s' }: Deploy,
  { expect, onTestFinished }: TestContext,
): Promise<string[]> {
  const client = node.client({ timeout });
  onTestFinished(() => client.close());
  const space = client.shards(`space-${++spaces}`);
  await space.create({ shards: 16, stabilizationTime: 1, drainTimeout: '1m' });
  await space.pause();
  const runs: string[] = [];
  const goOn = Promise.withResolvers<void>();
  const listen = async (listener: RequestListener): Promise<number> => {
    const server = http.createServer(listener).listen(0, '127.0.0.1');
    onTestFinished(() => server.close().closeAllConnections());
    await once(server, 'listening');
    return (server.address() as AddressInfo).port;
  };
  const join = async () => {
    const state = { refuser: '' };
    const app = new (createRequire(import.meta.url)(KOA) as new () => Koa)();
    app.silent = true;
    app.use((context, next) => (state.refuser === 'middleware' ? context.throw(503) : next()));
    app.use(async (context, next) => {
      if (await instance.forward('42', context.req, context.res)) context.respond = false;
      else await next();
    });
    app.use(async (context) => {
      runs.push(context.path);
      if (context.path === '/stream') context.res.setHeader('content-type', 'text/event-stream');
      if (context.path === `/${holder}`) await goOn.promise;
      // Koa removes all headers from the response to an error, including the mark of `forward`.
      else if (state.refuser === 'handler') context.throw(503);
      context.body = 'done';
    });
    const port = await listen(app.callback());
    const proxyPort = await listen((request, response) => {
      const { url, method, headers } = request;
      const hop = http.request({ host: '127.0.0.1', port, path: url, method, headers }, (head) => {
        if (state.refuser === 'proxy' && url !== `/${holder}`) response.writeHead(503).end(void head.resume());
        else head.pipe(response.writeHead(head.statusCode!, head.headers));
      });
      request.pipe(hop.on('error', () => response.destroy()));
    });
    const instance = await space.join({ address: `127.0.0.1:${proxyPort}`, ttl: '1m', waitForStreams });
    return { port, instance, state };
  };
  const leaving = await join();
  await expect.poll(() => leaving.instance.owned).toHaveLength(16);
  const staying = await join();
  const post = async (name: string): Promise<string> => {
    const response = await fetch(`http://127.0.0.1:${staying.port}/${name}`, { method: 'POST', body: name });
    await response.text();
    return `/${name} ${response.status}`;
  };
  const held = post(holder);
  await expect.poll(() => runs).toHaveLength(1);
  leaving.state.refuser = refuser;
  // A draining owner gets no request, so a 503 after the handler needs an owner that stays.
  const closed = refuser === 'middleware' ? leaving.instance.close() : null;
  if (closed !== null) await expect.poll(() => staying.instance.owned).toHaveLength(15);
  const sent: Promise<string>[] = [];
  await expect.poll(() => sent.push(post(`item-${sent.length}`)), { interval: 100, timeout: 30_000 }).toBe(REQUESTS);
  if (refuser !== 'middleware') await Promise.all(sent);
  goOn.resolve();
  const responses = await Promise.all(sent);
  await Promise.all([closed, held]);
  const outcomes = responses
    .map((each) => each.split(' '))
    .map(([name, status]) => `status ${status}, runs ${runs.filter((each) => each === name).length}`);
  return [...new Set(outcomes)];
}

describe.concurrent('a deploy', needs(INSTALLED), () => {
  test.for<Deploy>([
    { holder: 'report', refuser: 'middleware' },
    { holder: 'stream', refuser: 'middleware' },
    { holder: 'stream', refuser: 'middleware', waitForStreams: '30s' },
  ])('fails no request behind middleware that responds with 503, alongside a $holder', async (plan, context) => {
    context.expect(await deploy(plan, context)).toEqual(['status 200, runs 1']);
  });

  test('fails no request if the drain lasts longer than the timeout of the client', async (context) => {
    const plan = { holder: 'report', refuser: 'middleware', timeout: '1500ms' } as const;
    context.expect(await deploy(plan, context)).toEqual(['status 200, runs 1']);
  });

  test.for(['handler', 'proxy'] as const)('repeats no request after a 503 of the %s', async (refuser, context) => {
    context.expect(await deploy({ holder: 'stream', refuser }, context)).toEqual(['status 503, runs 1']);
  });
});
