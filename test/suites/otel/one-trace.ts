/**
 * Shows with the real SDK of OpenTelemetry that a request, the steps of its run, their queries and
 * their calls are in one trace. Prints that trace.
 */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import type Http from 'node:http';
import { createRequire } from 'node:module';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { context, propagation, SpanKind, SpanStatusCode, trace } from '@opentelemetry/api';
import { AsyncLocalStorageContextManager } from '@opentelemetry/context-async-hooks';
import { W3CTraceContextPropagator } from '@opentelemetry/core';
import { HttpInstrumentation } from '@opentelemetry/instrumentation-http';
import { PgInstrumentation } from '@opentelemetry/instrumentation-pg';
import { UndiciInstrumentation } from '@opentelemetry/instrumentation-undici';
import { InMemorySpanExporter, TracerProvider, SimpleSpanProcessor } from '@opentelemetry/sdk-trace';
import type { ReadableSpan } from '@opentelemetry/sdk-trace';
import type Pg from 'pg';

import { startNode } from '../../../src/index.ts';
import { postgres, runInContext, service } from '../../../src/kit/index.ts';
import { assertMatchesSample, sampleOf } from '../../support/pages.ts';
import { PostgresServer } from '../../support/processes/postgres.ts';
import { until } from '../../../src/lab/until.ts';

const exporter = new InMemorySpanExporter();
const provider = new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] });
trace.setGlobalTracerProvider(provider);
context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
propagation.setGlobalPropagator(new W3CTraceContextPropagator());
const instrumentations = [
  new HttpInstrumentation({ disableOutgoingRequestInstrumentation: true }),
  new PgInstrumentation({ requireParentSpan: true, ignoreConnectSpans: true }),
  new UndiciInstrumentation(),
];
for (const each of instrumentations) each.setTracerProvider(provider);
// The instrumentations patch modules when `require` loads them.
const require = createRequire(import.meta.url);
const http = require('node:http') as typeof Http;
const pg = require('pg') as typeof Pg;

const servers: Http.Server[] = [];

async function serve(listener: Http.RequestListener): Promise<string> {
  const server = http.createServer(listener).listen(0, '127.0.0.1');
  servers.push(server);
  await once(server, 'listening');
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

const labelOf = ({ name, attributes }: ReadableSpan): string =>
  `${name} ${(attributes['url.path'] ?? attributes['db.query.text'] ?? '') as string}`.replaceAll(/\s+/gu, ' ').trim();

function childrenOf(parent: ReadableSpan): ReadableSpan[] {
  return exporter.getFinishedSpans().filter((span) => span.parentSpanContext?.spanId === parent.spanContext().spanId);
}

/** Returns the only child whose label matches. */
function childOf(parent: ReadableSpan, label: RegExp): ReadableSpan {
  const found = childrenOf(parent).filter((span) => label.test(labelOf(span)));
  assert.equal(found.length, 1, `children of ${parent.name} that match ${label}`);
  assert.equal(found[0]!.spanContext().traceId, parent.spanContext().traceId);
  return found[0]!;
}

function print(span: ReadableSpan, indent = ''): void {
  console.log(`${indent}${labelOf(span).slice(0, 70)}${span.status.code === SpanStatusCode.ERROR ? ' (failed)' : ''}`);
  for (const child of childrenOf(span)) print(child, `${indent}  `);
}

/**
 * Returns the tree as the manual shortens it: without the kit's own queries, the spans of the bank,
 * the step `notify`, and the name of the database. Only steps are marked as failed.
 */
function excerptOf(span: ReadableSpan, indent = ''): string {
  const { name, status } = span;
  const isQuery = name.startsWith('pg.query');
  if (name === 'step notify' || (isQuery && !/(?:into|update) orders/u.test(labelOf(span)))) return '';
  const mark = name.startsWith('step ') && status.code === SpanStatusCode.ERROR ? ' (failed)' : '';
  const children = childrenOf(span).filter(({ kind }) => kind !== SpanKind.SERVER);
  const line = `${indent}${isQuery ? name.split(' ')[0] : labelOf(span)}${mark}\n`;
  return line + children.map((child) => excerptOf(child, `${indent}  `)).join('');
}

const dataDir = mkdtempSync(join(tmpdir(), 'kvorum-otel-'));
const database = await PostgresServer.start();
const node = await startNode({ dataDir, listen: '127.0.0.1:0' });
const pool = new pg.Pool({ connectionString: database.url });
const tracer = trace.getTracer('orders');
const orders = service('orders', { cluster: node.client(), db: postgres(pool), tracer, onError: () => undefined });
try {
  await pool.query('create table orders (id text, state text)');
  /** Values of the header in each request to the bank. */
  const received: (readonly string[] | undefined)[] = [];
  const bankUrl = await serve((request, response) => {
    received.push(request.headersDistinct['traceparent']);
    response.writeHead(received.length === 1 ? 503 : 200).end();
  });
  const bank = orders.httpClient('bank', { url: bankUrl, retry: { attempts: 1 } });
  const checkout = orders.flow('checkout', async (run) => {
    await run.step('charge', () => bank.post('/charges'), { timeout: '1m' });
    await run.sleep(10);
    await run.step('notify', async () => (await fetch(`${bankUrl}/mails`)).status);
    await run.tx('book', async (tx) => void (await tx.query("update orders set state = 'paid'")));
  });
  await orders.start();
  const shopUrl = await serve((_request, response) => {
    const accepted = orders.tx(async (tx) => {
      await tx.query("insert into orders values ('42', 'new')");
      tx.start(checkout, '42', undefined);
    });
    void accepted.then(() => response.end());
  });

  await fetch(`${shopUrl}/orders`, { method: 'POST' });
  await until(async () => (await orders.run(checkout, '42'))?.state === 'finished', { what: 'the end of the run' });
  await provider.forceFlush();
  const root = exporter.getFinishedSpans().find((span) => labelOf(span) === 'POST /orders' && !span.parentSpanContext)!;
  print(root);
  const request = childOf(root, /^POST/u);
  assertMatchesSample(excerptOf(request), sampleOf('docs/workflows/running-a-service.md', 'start checkout'));
  childOf(request, /insert into orders/u);
  const start = childOf(request, /^start checkout$/u);
  const charges = childrenOf(start).filter(({ name }) => name === 'step charge');
  assert.deepEqual(
    charges.map(({ attributes, status }) => [attributes['kvorum.attempt'], status.code]),
    [
      [1, SpanStatusCode.ERROR],
      [2, SpanStatusCode.UNSET],
    ],
  );
  // The span of the bank's server is a child only if the header was valid.
  for (const charge of charges) childOf(childOf(charge, /^POST \/charges$/u), /^POST \/charges$/u);
  childOf(childOf(start, /^step notify$/u), /^GET \/mails$/u);
  childOf(childOf(start, /^step book$/u), /update orders/u);

  // No span is active here, so the instrumentation begins another trace.
  const header = `00-${'1'.repeat(32)}-${'2'.repeat(16)}-01`;
  await runInContext({ trace: header }, () => bank.get('/balance'));
  assert.deepEqual(received.at(-1), [header]);
  for (const values of received) assert.match(String(values), /^00-\w{32}-\w{16}-01$/u);
  console.log(`\none trace; each of the ${received.length} calls has one traceparent`);
} finally {
  await orders.close();
  for (const server of servers) server.close().closeAllConnections();
  await pool.end();
  await node.close();
  await database.stop();
  rmSync(dataDir, { recursive: true });
}
