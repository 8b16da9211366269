/**
 * Runs the service of docs/coordinate/sharding.md as printed, with the packed package. The lab must
 * pass it with its values in Kvorum and in PostgreSQL. A rolling deploy under load must fail no
 * request in any framework of that page, although each has an error handler that hides all errors.
 * Meanwhile, event streams are open and callers hang up. Each framework has its usual middleware.
 *
 *   npm run build && node test/suites/package/owners.ts [kvorum postgres fastify express nest hono]
 */
import assert from 'node:assert/strict';
import { spawn, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { globSync, rmSync, writeFileSync } from 'node:fs';
import { request, type IncomingMessage } from 'node:http';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import pg from 'pg';

import { connect, FENCE_SQL, json } from '../../../src/client/index.ts';
import { faultLab } from '../../../src/lab/index.ts';
import { blocks } from '../../integration/doc-examples.ts';
import { PostgresServer } from '../../support/processes/postgres.ts';
import { until } from '../../../src/lab/until.ts';
import { freePorts } from '../../support/processes/ports.ts';
import { folder, INSTALL, makeProject, root, run, step } from './workspace.ts';

const PACKAGES = [
  'pg fastify @fastify/cors @fastify/cookie @fastify/session @fastify/rate-limit',
  'express cors express-session express-rate-limit @nestjs/core @nestjs/common @nestjs/platform-express',
  'hono @hono/node-server hono-sessions hono-rate-limiter',
].flatMap((names) => names.split(' '));
const [INSTANCES, CALLERS, CARTS, STREAMS] = [3, 8, 50, 20];
/** Time of the bank in a payment. Its caller hangs up after half of that. */
const BANK_MS = 400;
/** Limit on the latency of a request. A drain that waits in vain takes over 7 s. */
const MAX_LATENCY_MS = 2000;
const ORIGIN = 'https://shop.example';

const SAMPLES = (['ts', 'js'] as const).flatMap((language) => blocks('docs/coordinate/sharding.md', language));
const sampleWith = (part: string): string => SAMPLES.find(({ code }) => code.includes(part))!.code;
const SERVICE = sampleWith('import Fastify');

/** Names that the routes of all frameworks use. */
const COMMON = `
  const add = (id, { item }) => carts.update(id, (cart) => [...(cart ?? []), item]);
  const bills = instance.entities({ prefix: 'bills/' });
  async function pay(id) {
    await bills.update(id, () => 'paying');
    await new Promise((resolve) => setTimeout(resolve, ${BANK_MS}));
    return await bills.update(id, () => 'paid');
  }
  const [origin, secret, limit] = ['${ORIGIN}', 'a secret of at least 32 characters', 1e9];
  const [STREAM, EVENT] = [{ 'content-type': 'text/event-stream' }, 'data: open\\n\\n'];`;

/** Returns the service with another server, which has a `close` that resolves at its end. */
function withServer(server: string): string {
  return SERVICE.replace(/^const app = [^]*app\.listen.*/mu, () => COMMON + server);
}

const EXPRESS_MIDDLEWARE = `import session from 'express-session';
    import { rateLimit } from 'express-rate-limit';
    ${sampleWith('// Express')}
    app.use(session({ secret, resave: false, saveUninitialized: false }));
    app.use(rateLimit({ limit, windowMs: 3_600_000, keyGenerator: () => 'all', validate: false }));
    const routes = express.Router();
    routes.get('/carts/:id/visits', ({ session }, response) => response.json((session.visits = (session.visits ?? 0) + 1)));
    routes.get('/carts/:id/events', (_, response) => response.set(STREAM).write(EVENT));
    routes.post('/carts/:id/pay', async ({ params }, response) => response.json(await pay(params.id)));
    routes.get('/ping', (_, response) => response.end());
    app.use(routes);`;
const [HONO_FORWARD, HONO_SERVER] = sampleWith('// Hono').split(/^(?=\/\/ Middleware)/mu);
const CLOSE = 'app.close = () => new Promise((resolve) => server.close(resolve));';
const PROGRAMS: Readonly<Record<string, string>> = {
  kvorum: SERVICE,
  postgres: SERVICE.replace(/^const carts = .*/mu, () => sampleWith('new pg.Pool')),
  fastify: SERVICE.replace(
    'Fastify();',
    `$& ${COMMON}
    import { PassThrough } from 'node:stream';
    app.setErrorHandler((error, _, reply) => reply.code(500).send(error.stack));
    await app.register(import('@fastify/cors'), { origin, credentials: true });`,
  ).replace(
    'app.get<Cart>',
    `await app.register(import('@fastify/cookie'));
    await app.register(import('@fastify/session'), { secret, cookie: { secure: false }, saveUninitialized: false });
    await app.register(import('@fastify/rate-limit'), { max: limit, timeWindow: 3_600_000, keyGenerator: () => 'all' });
    app.get('/carts/:id/visits', async ({ session }) => (session.visits = (session.visits ?? 0) + 1));
    app.get('/carts/:id/events', (_, reply) => {
      const events = new PassThrough();
      events.write(EVENT);
      return reply.headers(STREAM).send(events);
    });
    app.post('/carts/:id/pay', ({ params }) => pay(params.id));
    app.get('/ping', () => '');
    $&`,
  ),
  express: withServer(`import express from 'express';
    import cors from 'cors';
    const app = express();
    app.use(cors({ origin, credentials: true }));
    ${EXPRESS_MIDDLEWARE}
    app.post('/carts/:id', express.json(), async ({ params, body }, response) => response.json(await add(params.id, body)));
    app.use((error, _, response, next) => response.status(500).send(error.stack));
    const server = app.listen(Number(PORT), HOST); ${CLOSE}`),
  // Node.js has no syntax for decorators.
  nest: withServer(`import { Body, Controller, Module, Param, Post } from '@nestjs/common';
    import { NestFactory } from '@nestjs/core';
    import express from 'express';
    class Carts { add(id, body) { return add(id, body); } }
    Controller('carts')(Carts);
    Post(':id')(Carts.prototype, 'add', Object.getOwnPropertyDescriptor(Carts.prototype, 'add'));
    [Param('id'), Body()].forEach((decorate, at) => decorate(Carts.prototype, 'add', at));
    class Shop {}
    Module({ controllers: [Carts] })(Shop);
    const app = await NestFactory.create(Shop, { logger: false });
    app.enableCors({ origin, credentials: true });
    ${EXPRESS_MIDDLEWARE}
    app.useGlobalFilters({ catch: (error, host) => host.switchToHttp().getResponse().status(500).send(error.stack) });
    await app.listen(Number(PORT), HOST);`),
  hono: withServer(`import { Hono } from 'hono';
    import { cors } from 'hono/cors';
    import { streamSSE } from 'hono/streaming';
    import { rateLimiter } from 'hono-rate-limiter';
    import { MemoryStore, sessionMiddleware } from 'hono-sessions';
    const app = new Hono();
    app.use(cors({ origin, credentials: true }));
    ${HONO_FORWARD}
    app.use(sessionMiddleware({ store: new MemoryStore() }));
    app.use(rateLimiter({ limit, windowMs: 3_600_000, keyGenerator: () => 'all' }));
    app.get('/carts/:id/visits', (c) => {
      const session = c.get('session');
      session.set('visits', (session.get('visits') ?? 0) + 1);
      return c.json(session.get('visits'));
    });
    app.get('/carts/:id/events', (c) =>
      streamSSE(c, (events) => events.write(EVENT).then(() => new Promise((resolve) => events.onAbort(resolve)))),
    );
    app.post('/carts/:id/pay', async (c) => c.json(await pay(c.req.param('id'))));
    app.get('/ping', (c) => c.text(''));
    app.post('/carts/:id', async (c) => c.json(await add(c.req.param('id'), await c.req.json())));
    app.onError((error, c) => c.text(error.stack, 500));
    ${HONO_SERVER} ${CLOSE}`),
};

async function judge(file: string, env: Record<string, string> = {}): Promise<void> {
  await using lab = await faultLab();
  const carts = await lab.service([process.execPath, file], { env });
  const { verdict, summary } = await lab.run({ model: 'counter' }, (caller) =>
    caller.record(
      { op: 'add', key: caller.key, input: 1 },
      async () => ((await carts.call('POST', `/carts/${caller.key}`, { item: 'a' })) as string[]).length,
    ),
  );
  assert.equal(verdict, 'ok', summary);
  console.log(summary);
}

async function judgeOnPostgres(file: string): Promise<void> {
  const server = await PostgresServer.start();
  try {
    const pool = new pg.Pool({ connectionString: server.url });
    await pool.query(`${FENCE_SQL.table}; create table carts (id text primary key, items jsonb)`);
    await pool.end();
    await judge(file, { DATABASE_URL: server.url });
  } finally {
    await server.stop();
  }
}

/** Checks that each instance gives CORS headers, and that a session and a rate limit count once. */
async function checkMiddleware(urls: readonly string[]): Promise<void> {
  const remaining = async (): Promise<number> => {
    const heads = await Promise.all(urls.map(async (url) => (await fetch(`${url}/ping`)).headers));
    return heads.reduce(
      (sum, head) => sum + Number(head.get('x-ratelimit-remaining') ?? head.get('ratelimit-remaining')),
      0,
    );
  };
  const before = await remaining();
  const headers = { origin: ORIGIN, cookie: '' };
  for (const [at, url] of urls.entries()) {
    const response = await fetch(`${url}/carts/42/visits`, { headers });
    assert.deepEqual(
      [await response.text(), response.headers.get('access-control-allow-origin')],
      [String(at + 1), ORIGIN],
    );
    const cookies = response.headers.getSetCookie();
    assert.ok(cookies.length <= 1, cookies.join());
    headers.cookie = cookies[0]?.split(';')[0] ?? headers.cookie;
    const huge = request(`${url}/carts/42`, { method: 'POST', headers: { ...headers, 'content-length': 2 ** 40 } });
    const [refusal] = (await once(huge.end(), 'response')) as [IncomingMessage];
    assert.deepEqual([refusal.statusCode, refusal.headers['access-control-allow-origin']], [413, ORIGIN]);
    assert.match(await text(refusal), /ERR_TOO_LARGE/u);
    huge.destroy();
  }
  // Each instance has had one visit and one ping.
  assert.equal(before - (await remaining()), 2 * urls.length);
}

async function deploy(file: string): Promise<void> {
  await using lab = await faultLab({ nodes: 1 });
  await using client = connect([...lab.endpoints]);
  await using cleanup = new AsyncDisposableStack();
  /** Instances behind the load balancer, with their open requests. It does not wait for streams. */
  const serving: { url: string; child: ChildProcess; open: number }[] = [];
  const failures: string[] = [];
  const start = async (): Promise<void> => {
    const [port] = await freePorts(1);
    const env = { ...process.env, PORT: String(port), KVORUM_ENDPOINTS: lab.endpoints.join() };
    const child = spawn(process.execPath, [file], { env, stdio: ['ignore', 'ignore', 'pipe'] });
    child.stderr.on('data', (chunk) => failures.push(`an instance has logged: ${String(chunk)}`));
    cleanup.defer(() => void child.kill('SIGKILL'));
    const url = `http://127.0.0.1:${port}`;
    await until(() => fetch(url, { method: 'HEAD' }), { what: `the instance listens ${failures.join()}` });
    serving.push({ url, child, open: 0 });
  };
  for (let left = INSTANCES; left > 0; left--) await start();
  // The stores of the sessions are in memory, so the owner must not change.
  const space = client.shards('carts');
  await space.pause();
  await checkMiddleware(serving.map(({ url }) => url));
  await space.resume();
  const stop = new AbortController();
  cleanup.defer(() => stop.abort());
  const counts = { turns: 0, items: 0, hangUps: 0, streams: 0, longestMs: 0 };
  /** Starts callers that each repeat a request, and then the function that it may resolve with. */
  const repeat = (callers: number, send: (url: string, caller: number) => Promise<unknown>): Promise<void>[] =>
    Array.from({ length: callers }, async (_, caller) => {
      while (!stop.signal.aborted) {
        const instance = serving[counts.turns++ % serving.length]!;
        instance.open++;
        const rest = await send(instance.url, caller).catch((error: unknown) => void failures.push(String(error)));
        instance.open--;
        if (typeof rest === 'function') await rest();
      }
    });
  const callers = [
    ...repeat(CALLERS, async (url) => {
      const [item, began] = [counts.items++, performance.now()];
      const headers = { 'content-type': 'application/json', origin: ORIGIN };
      const response = await fetch(`${url}/carts/${(item >> 1) % CARTS}`, {
        method: 'POST',
        headers,
        body: JSON.stringify({ item }),
      });
      assert.ok(response.ok, await response.text());
      counts.longestMs = Math.max(counts.longestMs, performance.now() - began);
    }),
    ...repeat(CALLERS, async (url) => {
      // After an abort, `fetch` opens a silent connection, for which a closing server would wait.
      const options = { method: 'POST', signal: AbortSignal.timeout(BANK_MS / 2) };
      const payment = request(`${url}/carts/bill-${counts.hangUps++}/pay`, options).end();
      await assert.rejects(once(payment, 'response'), { name: 'AbortError' });
    }),
    ...repeat(STREAMS, async (url, caller) => {
      const response = await fetch(`${url}/carts/${caller}/events`);
      assert.match(response.headers.get('content-type') ?? '', /^text\/event-stream/u);
      counts.streams++;
      // A browser reconnects when its stream breaks.
      return () => response.body!.pipeTo(new WritableStream(), { signal: stop.signal }).catch(() => undefined);
    }),
  ];
  for (let left = INSTANCES; left > 0; left--) {
    await start();
    const old = serving.shift()!;
    await until(() => old.open === 0, { what: 'the load balancer has drained the instance' });
    old.child.kill('SIGTERM');
    assert.deepEqual(await once(old.child, 'exit', { signal: AbortSignal.timeout(20_000) }), [0, null]);
  }
  stop.abort();
  await Promise.all(callers);
  const { items, hangUps, streams, longestMs } = counts;
  const valuesOf = async <T>(prefix: string): Promise<T[]> => {
    const values: T[] = [];
    for await (const { value } of client.with(json<T>()).entries({ prefix })) values.push(value);
    return values;
  };
  await until(async () => (await valuesOf('bills/')).every((bill) => bill === 'paid'), { what: 'each bill is paid' });
  assert.deepEqual(failures, []);
  const [stored, bills] = [(await valuesOf<number[]>('carts/')).flat(), await valuesOf('bills/')];
  assert.deepEqual([stored.length, new Set(stored).size], [items, items]);
  assert.ok(bills.length > 0 && streams >= 2 * STREAMS, `${bills.length} bills, and ${streams} streams`);
  assert.ok(longestMs < MAX_LATENCY_MS, `a request took ${longestMs} ms`);
  console.log(
    `${items} requests, none failed, each item is stored once, and the longest took ${Math.round(longestMs)} ms`,
  );
  console.log(
    `${hangUps} callers hung up, all ${bills.length} begun bills are paid, and ${streams} streams were opened`,
  );
}

try {
  const names = process.argv.length > 2 ? process.argv.slice(2) : Object.keys(PROGRAMS);
  const project = makeProject('owners');
  run('npm', ['pack', '--ignore-scripts', '--pack-destination', folder], root);
  run('npm', [...INSTALL, ...globSync(join(folder, '*.tgz')), ...PACKAGES], project);
  for (const name of names) {
    step(name);
    const file = join(project, `${name}.mts`);
    writeFileSync(file, PROGRAMS[name] ?? assert.fail(`the programs are ${Object.keys(PROGRAMS).join(', ')}`));
    await (name === 'kvorum' ? judge(file) : name === 'postgres' ? judgeOnPostgres(file) : deploy(file));
  }
} finally {
  rmSync(folder, { recursive: true, force: true });
}
