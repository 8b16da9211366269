/**
 * Runs the service of docs/sharding.md as printed, with the packed package. The lab must pass it
 * with its values in Kvorum and in PostgreSQL. A rolling deploy under load must fail no request in
 * any framework of that page, although each has an error handler that hides all errors.
 *
 *   npm run build && node test/suites/package/owners.ts [kvorum postgres fastify express nest hono]
 */
import assert from 'node:assert/strict';
import { spawn, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { globSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import pg from 'pg';

import { connect, FENCE_SQL, json } from '../../../src/client/index.ts';
import { faultLab } from '../../../src/lab/index.ts';
import { blocks } from '../../integration/doc-examples.ts';
import { PostgresServer } from '../../integration/postgres.ts';
import { until } from '../../integration/until.ts';
import { freePorts } from '../../support/processes/ports.ts';
import { folder, INSTALL, makeProject, root, run, step } from './workspace.ts';

const PACKAGES = 'fastify pg express hono @hono/node-server @nestjs/core @nestjs/common @nestjs/platform-express';
const [INSTANCES, CALLERS, CARTS] = [3, 8, 50];

const SAMPLES = (['ts', 'js'] as const).flatMap((language) => blocks('docs/sharding.md', language));
const sampleWith = (text: string): string => SAMPLES.find(({ code }) => code.includes(text))!.code;
const SERVICE = sampleWith('import Fastify');

/** Returns the service with another server, which has a `close` that resolves at its end. */
function withServer(server: string): string {
  const add = 'const add = (id, { item }) => carts.update(id, (cart) => [...(cart ?? []), item]);';
  return SERVICE.replace(/^const app = [^]*app\.listen.*/mu, add + server);
}

const CLOSE = 'app.close = () => new Promise((resolve) => server.close(resolve));';
const PROGRAMS: Readonly<Record<string, string>> = {
  kvorum: SERVICE,
  postgres: SERVICE.replace(/^const carts = .*/mu, () => sampleWith('new pg.Pool')),
  fastify: SERVICE.replace(
    'Fastify();',
    '$& app.setErrorHandler((error, _, reply) => reply.code(500).send(error.stack));',
  ),
  express: withServer(`import express from 'express';
    const app = express();
    ${sampleWith('// Express')}
    app.post('/carts/:id', express.json(), async ({ params, body }, response) => response.json(await add(params.id, body)));
    app.use((error, _, response, next) => response.status(500).send(error.stack));
    const server = app.listen(Number(PORT), HOST); ${CLOSE}`),
  // Node.js has no syntax for decorators.
  nest: withServer(`import { Body, Controller, Module, Param, Post } from '@nestjs/common';
    import { NestFactory } from '@nestjs/core';
    class Carts { add(id, body) { return add(id, body); } }
    Controller('carts')(Carts);
    Post(':id')(Carts.prototype, 'add', Object.getOwnPropertyDescriptor(Carts.prototype, 'add'));
    [Param('id'), Body()].forEach((decorate, at) => decorate(Carts.prototype, 'add', at));
    class Shop {}
    Module({ controllers: [Carts] })(Shop);
    const app = await NestFactory.create(Shop, { logger: false });
    ${sampleWith('// Express')}
    app.useGlobalFilters({ catch: (error, host) => host.switchToHttp().getResponse().status(500).send(error.stack) });
    await app.listen(Number(PORT), HOST);`),
  hono: withServer(`import { serve } from '@hono/node-server';
    import { Hono } from 'hono';
    const app = new Hono();
    ${sampleWith('// Hono')}
    app.post('/carts/:id', async (c) => c.json(await add(c.req.param('id'), await c.req.json())));
    app.onError((error, c) => c.text(error.stack, 500));
    const server = serve({ fetch: app.fetch, port: Number(PORT), hostname: HOST }); ${CLOSE}`),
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

async function deploy(file: string): Promise<void> {
  await using lab = await faultLab({ nodes: 1 });
  await using client = connect([...lab.endpoints]);
  await using cleanup = new AsyncDisposableStack();
  /** Instances behind the load balancer, with their open requests. */
  const serving: { url: string; child: ChildProcess; open: number }[] = [];
  const start = async (): Promise<void> => {
    const [port] = await freePorts(1);
    const env = { ...process.env, PORT: String(port), KVORUM_ENDPOINTS: lab.endpoints.join() };
    const child = spawn(process.execPath, [file], { env, stdio: ['ignore', 'ignore', 'inherit'] });
    cleanup.defer(() => void child.kill('SIGKILL'));
    const url = `http://127.0.0.1:${port}`;
    await until(() => fetch(url, { method: 'HEAD' }), { what: 'the instance listens' });
    serving.push({ url, child, open: 0 });
  };
  for (let left = INSTANCES; left > 0; left--) await start();
  const failures: string[] = [];
  const stop = new AbortController();
  cleanup.defer(() => stop.abort());
  let items = 0;
  const callers = Array.from({ length: CALLERS }, async () => {
    while (!stop.signal.aborted) {
      const item = items++;
      const instance = serving[item % serving.length]!;
      const request = {
        method: 'POST',
        headers: { 'content-type': 'application/json' },
        body: JSON.stringify({ item }),
      };
      instance.open++;
      await fetch(`${instance.url}/carts/${(item >> 1) % CARTS}`, request)
        .then(async (response) => assert.ok(response.ok, await response.text()))
        .catch((error: unknown) => failures.push(String(error)));
      instance.open--;
    }
  });
  for (let left = INSTANCES; left > 0; left--) {
    await start();
    const old = serving.shift()!;
    await until(() => old.open === 0, { what: 'the load balancer has drained the instance' });
    old.child.kill('SIGTERM');
    assert.deepEqual(await once(old.child, 'exit'), [0, null]);
  }
  stop.abort();
  await Promise.all(callers);
  assert.deepEqual(failures, []);
  const stored = (await client.with(json<number[]>()).list({ prefix: 'carts/' })).entries.flatMap(({ value }) => value);
  assert.deepEqual([stored.length, new Set(stored).size], [items, items]);
  console.log(`${items} requests, none failed, and each item is stored once`);
}

try {
  const names = process.argv.length > 2 ? process.argv.slice(2) : Object.keys(PROGRAMS);
  const project = makeProject('owners');
  run('npm', ['pack', '--ignore-scripts', '--pack-destination', folder], root);
  run('npm', [...INSTALL, ...globSync(join(folder, '*.tgz')), ...PACKAGES.split(' ')], project);
  for (const name of names) {
    step(name);
    const file = join(project, `${name}.mts`);
    writeFileSync(file, PROGRAMS[name] ?? assert.fail(`the programs are ${Object.keys(PROGRAMS).join(', ')}`));
    await (name === 'kvorum' ? judge(file) : name === 'postgres' ? judgeOnPostgres(file) : deploy(file));
  }
} finally {
  rmSync(folder, { recursive: true, force: true });
}
