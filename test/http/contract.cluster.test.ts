/** Checks that the routes, the OpenAPI document and the pages of the manual agree. */
import { readFileSync } from 'node:fs';

import { Compile } from 'typebox/compile';
import { expect, test } from 'vitest';

import { ERRORS, KvorumError } from '../../src/errors.ts';
import type { ErrorCode } from '../../src/errors.ts';
import { API_VERSION, createApp } from '../../src/http/app.ts';
import { errorsOf, openApiOf } from '../../src/http/openapi/openapi.ts';
import type { OpenApiDocument } from '../../src/http/openapi/openapi.ts';
import { methodsOf, ROUTES } from '../../src/http/routes/routes.ts';
import { SCHEMAS } from '../../src/http/openapi/schemas.ts';
import type { SchemaName } from '../../src/http/openapi/schemas.ts';
import { FakeNode } from '../support/http/fake-node.ts';
import { serve } from '../support/http/wire.ts';

const read = (name: string): string => readFileSync(new URL(`../../docs/${name}`, import.meta.url), 'utf8');
const guide = read('reference/http-api.md');
const reference = read('api/http.md');
const errorGuide = read('api/errors.md');
const document = openApiOf(ROUTES, API_VERSION);

const calls = ROUTES.map(({ method, path }) => `${method} ${path}`).sort();

/** Rows of a Markdown table whose first two cells are code or plain words. */
function rows(markdown: string, pattern: RegExp): string[][] {
  return [...markdown.matchAll(pattern)].map((match) => match.slice(1));
}

test('every route is in the application', async () => {
  const { app } = createApp(new FakeNode(), {});
  await app.ready();
  for (const { method, path } of ROUTES) {
    expect(app.hasRoute({ method, url: path.replaceAll(/\{(\w+)\}/gu, ':$1') })).toBe(true);
  }
  const count = app.printRoutes({ commonPrefix: false }).matchAll(/\(([A-Z, ]+)\)/gu);
  expect([...count].flatMap(([, methods]) => methods!.split(', '))).toHaveLength(ROUTES.flatMap(methodsOf).length);
  await app.close();
});

test('every route is in the OpenAPI document, and nothing else', () => {
  const described = Object.entries(document.paths).flatMap(([path, methods]) =>
    Object.keys(methods).map((method) => `${method.toUpperCase()} ${path}`),
  );
  expect(described.sort()).toEqual(calls);
  const ids = ROUTES.map(({ operationId }) => operationId);
  expect(new Set(ids).size).toBe(ids.length);
});

test('every route has a section in docs/api/http.md, and nothing else', () => {
  expect(reference.match(/(?<=^### )[A-Z]+ \/.*/gmu)?.sort()).toEqual(calls);
});

test.each(ROUTES)('the section of $method $path has its options, and the fields of its body', (route) => {
  const sections = reference.split(/^#+ /mu);
  const sectionOf = (heading = ''): string => sections.find((part) => part.startsWith(`${heading}\n`)) ?? '';
  const schema = route.body?.schema;
  const { properties = {} } = (schema === undefined ? {} : SCHEMAS[schema]) as { properties?: object };
  const text = sectionOf(`${route.method} ${route.path}`) + sectionOf(schema);
  const listed = text.match(/(?<=^\| `)\w+/gmu) ?? [];
  const own = [...Object.keys(route.query), ...Object.keys(properties)].filter((name) => name !== 'timeout');
  expect(listed).toEqual(expect.arrayContaining(own));
});

test('the conventions of docs/reference/http-api.md hold for every call', () => {
  for (const { method, path, query, headers = {}, mutating } of ROUTES) {
    const call = `${method} ${path}`;
    expect(Object.hasOwn(query, 'timeout'), call).toBe(path.startsWith('/v1/'));
    const isOnce = mutating && !/^\/v1\/(?:cluster|dht|access|snapshot|batch)\b/u.test(path);
    expect(Object.hasOwn(headers, 'Idempotency-Key'), call).toBe(isOnce);
  }
});

test('every error code is in docs/api/errors.md with its status, and nothing else', () => {
  const table = rows(errorGuide, /^\| `(ERR_[A-Z_]+)` *\| (\d+)[^|]*\| [^|]{10,} \| [^|]{10,} \|$/gmu);
  expect(table.map((cells) => cells.join(' ')).sort()).toEqual(
    Object.entries(ERRORS)
      .map(([code, { status }]) => `${code} ${status}`)
      .sort(),
  );
});

test('every code that is spoken of exists', () => {
  for (const text of [guide, read('reference/errors.md'), errorGuide, JSON.stringify(document)]) {
    for (const [code] of text.matchAll(/ERR_[A-Z_]+/gu)) expect(Object.keys(ERRORS)).toContain(code);
  }
});

test('a media type that Accept selects is a media type of the answer, which is all that generators read', () => {
  const selected = Object.values(document.paths)
    .flatMap((operations) => Object.values(operations))
    .flatMap(({ operationId, parameters, responses }) => {
      const type = parameters.find(({ name }) => name === 'Accept')?.description.split(' ')[0];
      if (type === undefined) return [];
      expect(responses['200']?.content, operationId).toHaveProperty([type]);
      expect(responses['200']?.description, operationId).toContain(`Accept: ${type}`);
      return [operationId];
    });
  expect(selected).toEqual(['getKey', 'headKey', 'getShardMap']);
});

test('the OpenAPI document holds together', () => {
  const text = JSON.stringify(document);
  for (const [, name] of text.matchAll(/"\$ref":"#\/components\/schemas\/(\w+)"/gu)) {
    expect(Object.keys(document.components.schemas)).toContain(name);
  }
  for (const [path, methods] of Object.entries(document.paths)) {
    for (const operation of Object.values(methods)) {
      const names = operation.parameters.map(({ in: where, name }) => `${where} ${name}`);
      expect(new Set(names).size).toBe(names.length);
      expect(names.filter((name) => name.startsWith('path '))).toEqual(
        [...path.matchAll(/\{(\w+)\}/gu)].map(([, name]) => `path ${name}`),
      );
      expect(Object.keys(operation.responses).some((status) => status < '400')).toBe(true);
    }
  }
});

/**
 * Every answer in this test must be described by the document, with its media type and the common
 * headers.
 */
function expectDescribed(spec: OpenApiDocument, path: string, method: string, status: number, type: string): void {
  const response = spec.paths[path]?.[method.toLowerCase()]?.responses[status];
  expect(response, `${method} ${path} ${status}`).toBeDefined();
  if (status === 304 || method === 'HEAD') return;
  const types = Object.keys(response!.content ?? {});
  expect(types.includes('*/*') || types.includes(type.split(';')[0]!), `${type} in ${types.join()}`).toBe(true);
}

test.each([
  ['/v1/kv/{key}', 'GET', '/v1/kv/a', {}, 200],
  ['/v1/kv/{key}', 'GET', '/v1/kv/a', { accept: 'application/vnd.kvorum.entry+json' }, 200],
  ['/v1/kv/{key}', 'GET', '/v1/kv/a', { 'if-none-match': '"2"' }, 304],
  ['/v1/kv/{key}', 'GET', '/v1/kv/b', {}, 404],
  ['/v1/kv/{key}', 'GET', '/v1/kv/a?x', {}, 400],
  ['/v1/kv/{key}', 'HEAD', '/v1/kv/a', {}, 200],
  ['/v1/kv/{key}', 'PUT', '/v1/kv/a', {}, 200],
  ['/v1/kv/{key}', 'PUT', '/v1/kv/a', { 'if-match': '"9"' }, 412],
  ['/v1/kv/{key}', 'PUT', '/v1/kv/a', { 'content-encoding': 'br' }, 415],
  ['/v1/kv/{key}', 'PUT', '/v1/kv/a?lease=1', {}, 410],
  ['/v1/kv/{key}', 'DELETE', '/v1/kv/a', {}, 200],
  ['/v1/kv', 'GET', '/v1/kv', {}, 200],
  ['/v1/kv', 'DELETE', '/v1/kv?prefix=a', {}, 200],
  ['/v1/cluster', 'GET', '/v1/cluster', {}, 200],
  ['/v1/cluster/transfer-leadership', 'POST', '/v1/cluster/transfer-leadership', {}, 415],
  ['/livez', 'GET', '/livez', {}, 200],
  ['/readyz', 'GET', '/readyz', {}, 200],
  ['/metrics', 'GET', '/metrics', {}, 200],
  ['/openapi.json', 'GET', '/openapi.json', {}, 200],
  ['/docs', 'GET', '/docs', {}, 200],
  ['/', 'GET', '/', {}, 302],
] as const)('%s is answered as described: %s %s %j → %d', async (path, method, target, headers, status) => {
  const { put, send } = await serve();
  await put('/v1/kv/a', 'x');
  const answer = await send(target, { method, headers, ...(method === 'PUT' && { body: 'y' }) });
  expect(answer.status).toBe(status);
  expectDescribed(document, path, method, status, answer.headers['content-type'] ?? '');
  for (const name of ['x-group', 'x-revision', 'x-raft-term', 'x-served-by', 'x-request-id']) {
    expect(answer.headers[name]).toBeDefined();
  }
});

// Bodies.

const context = Object.fromEntries(
  Object.entries(SCHEMAS).map(([name, schema]) => [`#/components/schemas/${name}`, schema]),
);

/** `Compile` without the types that it derives from schemas, which are very slow to check. */
const compile = Compile as unknown as (context: object, schema: object) => { Errors(value: unknown): unknown[] };

/** Fails the test if `value` does not match the schema. */
function expectSchema(name: SchemaName, value: unknown): void {
  const [error] = compile(context, SCHEMAS[name]).Errors(value);
  expect(error === undefined, `${name}: ${JSON.stringify(error)} in ${JSON.stringify(value)}`).toBe(true);
}

const txn = {
  if: [
    { key: 'a', target: 'value', op: '=', value: 'eA==', encoding: 'base64' },
    { key: 'a', target: 'version', op: '=', value: 1 },
  ],
  then: [
    { put: { key: 'a', value: 'x', prev: true, contentType: 'a/b' } },
    { get: { key: 'YQ', keyEncoding: 'base64url' } },
    { get: { key: 'none' } },
  ],
  else: [{ delete: { prefix: 'a' } }, { range: { start: 'a', end: 'b', limit: 1, keysOnly: true } }],
};

const NEW_MEMBER = { name: 'n2', peerId: '12D3KooWTwo', address: '10.0.0.2:7201' };

/**
 * Calls in this order on one node: method, path, target, body, status. Lease 41, token 44 and lease
 * 61 stand for those of the first grant, campaign and join.
 */
const CALLS: readonly (readonly [string, string, string, unknown, number])[] = [
  ['PUT', '/v1/kv/{key}', '/v1/kv/a', undefined, 200],
  ['PUT', '/v1/kv/{key}', '/v1/kv/a?prev=true', undefined, 200],
  ['GET', '/v1/kv', '/v1/kv', undefined, 200],
  ['GET', '/v1/kv', '/v1/kv?keysOnly=true', undefined, 200],
  ['POST', '/v1/txn', '/v1/txn', {}, 200],
  ['POST', '/v1/txn', '/v1/txn', { then: txn.then }, 200],
  ['POST', '/v1/txn', '/v1/txn', { if: [{}] }, 400],
  ['POST', '/v1/batch', '/v1/batch', { calls: [{ method: 'GET', path: '/v1/kv/a' }] }, 200],
  ['POST', '/v1/batch', '/v1/batch', { calls: [] }, 400],
  ['POST', '/v1/compact', '/v1/compact', { revision: 1 }, 200],
  ['POST', '/v1/compact', '/v1/compact', { revision: 99 }, 400],
  ['DELETE', '/v1/kv/{key}', '/v1/kv/a?prev=true', undefined, 200],
  ['DELETE', '/v1/kv', '/v1/kv?all=true', undefined, 200],
  ['POST', '/v1/leases', '/v1/leases', { ttl: '15s', owner: { a: 1 } }, 201],
  ['POST', '/v1/leases', '/v1/leases', { ttl: 0 }, 400],
  ['GET', '/v1/leases', '/v1/leases', undefined, 200],
  ['GET', '/v1/leases', '/v1/leases?summary=true', undefined, 200],
  ['GET', '/v1/leases/{id}', '/v1/leases/41', undefined, 200],
  ['GET', '/v1/leases/{id}', '/v1/leases/777', undefined, 410],
  ['POST', '/v1/leases/{id}/renew', '/v1/leases/41/renew', undefined, 200],
  [
    'POST',
    '/v1/locks/{name}/acquire',
    '/v1/locks/a/acquire',
    { lease: '41', mode: 'write', wait: 0, delay: '1s' },
    200,
  ],
  ['POST', '/v1/locks/{name}/acquire', '/v1/locks/a/acquire', { ttl: 1000, owner: null }, 409],
  ['POST', '/v1/locks/{name}/acquire', '/v1/locks/s/acquire', { permits: 2 }, 200],
  ['POST', '/v1/locks/{name}/renew', '/v1/locks/a/renew', { lease: '41' }, 200],
  ['POST', '/v1/locks/{name}/renew', '/v1/locks/a/renew', { token: 777 }, 410],
  ['GET', '/v1/locks/{name}', '/v1/locks/a', undefined, 200],
  ['GET', '/v1/locks', '/v1/locks', undefined, 200],
  ['GET', '/v1/locks', '/v1/locks?summary=true&kind=lock&sort=waiting&consistency=stale', undefined, 200],
  ['GET', '/v1/locks', '/v1/locks?kind=lock', undefined, 400],
  ['POST', '/v1/locks/{name}/release', '/v1/locks/a/release', { lease: '41' }, 200],
  ['DELETE', '/v1/locks/{name}', '/v1/locks/a', undefined, 200],
  ['GET', '/v1/elections/{name}', '/v1/elections/e', undefined, 200],
  ['POST', '/v1/elections/{name}/campaign', '/v1/elections/e/campaign', { ttl: '5s', value: 'x', owner: 'me' }, 200],
  ['POST', '/v1/elections/{name}/campaign', '/v1/elections/e/campaign', { wait: '0s' }, 409],
  ['GET', '/v1/elections/{name}', '/v1/elections/e', undefined, 200],
  ['POST', '/v1/elections/{name}/proclaim', '/v1/elections/e/proclaim', { token: 44, value: 'y' }, 200],
  ['POST', '/v1/elections/{name}/proclaim', '/v1/elections/e/proclaim', { token: 777, value: 'y' }, 410],
  ['POST', '/v1/elections/{name}/resign', '/v1/elections/e/resign', { token: 44 }, 200],
  ['POST', '/v1/barriers/{name}/enter', '/v1/barriers/b/enter', { parties: 2 }, 409],
  ['POST', '/v1/barriers/{name}/enter', '/v1/barriers/c/enter', { parties: 1, wait: '1s' }, 200],
  ['GET', '/v1/barriers/{name}', '/v1/barriers/b', undefined, 200],
  ['POST', '/v1/counters/{name}/add', '/v1/counters/c/add', { delta: -2 }, 200],
  ['GET', '/v1/counters/{name}', '/v1/counters/c', undefined, 200],
  ['GET', '/v1/counters', '/v1/counters?prefix=v', undefined, 200],
  ['DELETE', '/v1/counters/{name}', '/v1/counters/c', undefined, 200],
  [
    'PUT',
    '/v1/services/{name}/{instance}',
    '/v1/services/pay/a',
    { address: 'h:1', version: '1', weight: 2, metadata: { zone: 'a' }, status: 'passing', note: 'x', ttl: '5s' },
    201,
  ],
  ['PUT', '/v1/services/{name}/{instance}', '/v1/services/pay/b', { address: 'h:2', lease: '41' }, 201],
  ['PUT', '/v1/services/{name}/{instance}', '/v1/services/pay/c', { address: 'h:2', lease: '777' }, 410],
  ['PUT', '/v1/services/{name}/{instance}', '/v1/services/pay/c', { address: '' }, 400],
  ['GET', '/v1/services', '/v1/services', undefined, 200],
  ['GET', '/v1/services/{name}', '/v1/services/pay?passing=true', undefined, 200],
  ['POST', '/v1/services/{name}/{instance}/report', '/v1/services/pay/b/report', { status: 'critical' }, 200],
  [
    'POST',
    '/v1/services/{name}/{instance}/report',
    '/v1/services/pay/b/report',
    { status: 'warning', note: 'x', lease: '777' },
    410,
  ],
  ['POST', '/v1/services/{name}/{instance}/report', '/v1/services/pay/z/report', { status: 'passing' }, 404],
  ['DELETE', '/v1/services/{name}/{instance}', '/v1/services/pay/b', undefined, 200],
  ['GET', '/v1/services/{name}/watch', '/v1/services/pay/watch?passing=1', undefined, 400],
  ['GET', '/v1/shards/{space}', '/v1/shards/orders', undefined, 404],
  [
    'PUT',
    '/v1/shards/{space}',
    '/v1/shards/orders',
    { shards: 64, drainTimeout: '20s', stabilizationTime: 0, maxMovingRatio: 0.5, paused: false },
    201,
  ],
  ['PUT', '/v1/shards/{space}', '/v1/shards/orders', { drainTimeout: 5000 }, 200],
  ['PUT', '/v1/shards/{space}', '/v1/shards/orders', { shards: 128 }, 400],
  ['PUT', '/v1/shards/{space}', '/v1/shards/none?create=false', {}, 404],
  ['GET', '/v1/shards', '/v1/shards', undefined, 200],
  ['GET', '/v1/shards/{space}/owner', '/v1/shards/orders/owner?key=42', undefined, 200],
  [
    'POST',
    '/v1/shards/{space}/instances',
    '/v1/shards/orders/instances',
    { name: 'a', address: 'h:1', appVersion: '1', weight: 2, ttl: '5s', drainTimeout: '1s', shards: 64 },
    201,
  ],
  ['POST', '/v1/shards/{space}/instances', '/v1/shards/orders/instances', {}, 201],
  ['GET', '/v1/shards/{space}/owner', '/v1/shards/orders/owner?key=42', undefined, 200],
  ['GET', '/v1/shards/{space}', '/v1/shards/orders', undefined, 200],
  ['GET', '/v1/shards/{space}/load', '/v1/shards/orders/load', undefined, 200],
  ['GET', '/v1/shards/{space}/history', '/v1/shards/orders/history?shard=7', undefined, 200],
  ['POST', '/v1/shards/{space}/move', '/v1/shards/orders/move', { shard: 7, to: 'a' }, 200],
  ['POST', '/v1/shards/{space}/move', '/v1/shards/orders/move', { shard: 64, to: 'a' }, 404],
  [
    'POST',
    '/v1/shards/{space}/instances/{instance}/sync',
    '/v1/shards/orders/instances/a/sync',
    { lease: '61', seenVersion: 1, released: [{ shard: 7, token: 9 }] },
    200,
  ],
  [
    'POST',
    '/v1/shards/{space}/instances/{instance}/sync',
    '/v1/shards/orders/instances/a/sync',
    { lease: '777', seenVersion: 0 },
    410,
  ],
  ['DELETE', '/v1/shards/{space}/instances/{instance}', '/v1/shards/orders/instances/a?lease=61', undefined, 200],
  ['POST', '/v1/shards/{space}/pause', '/v1/shards/orders/pause', undefined, 200],
  ['POST', '/v1/shards/{space}/resume', '/v1/shards/none/resume', undefined, 404],
  ['POST', '/v1/shards/{space}/resume', '/v1/shards/orders/resume', undefined, 200],
  ['DELETE', '/v1/shards/{space}', '/v1/shards/orders', undefined, 409],
  ['DELETE', '/v1/shards/{space}', '/v1/shards/none', undefined, 200],
  ['DELETE', '/v1/leases/{id}', '/v1/leases/41', undefined, 200],
  ['GET', '/v1/watch', '/v1/watch?from=x', undefined, 400],
  ['GET', '/v1/elections/{name}/observe', '/v1/elections/../observe', undefined, 400],
  ['GET', '/v1/cluster', '/v1/cluster', undefined, 200],
  ['POST', '/v1/cluster/transfer-leadership', '/v1/cluster/transfer-leadership', { to: 'n2' }, 200],
  ['POST', '/v1/cluster/upgrade', '/v1/cluster/upgrade', undefined, 200],
  ['GET', '/v1/cluster/members', '/v1/cluster/members', undefined, 200],
  ['POST', '/v1/cluster/members', '/v1/cluster/members', { ...NEW_MEMBER, role: 'voter' }, 201],
  ['POST', '/v1/cluster/members/{id}/promote', '/v1/cluster/members/102/promote', undefined, 200],
  ['POST', '/v1/cluster/members/{id}/demote', '/v1/cluster/members/n1/demote', undefined, 200],
  ['POST', '/v1/cluster/members/{id}/replace', '/v1/cluster/members/n2/replace', { by: 'n9' }, 404],
  ['POST', '/v1/cluster/members/{id}/replace', '/v1/cluster/members/n2/replace', { by: 'n1' }, 200],
  ['DELETE', '/v1/cluster/members/{id}', '/v1/cluster/members/n9', undefined, 200],
  ['GET', '/v1/cluster', '/v1/cluster', undefined, 200],
  ['GET', '/v1/stats', '/v1/stats', undefined, 200],
  ['GET', '/v1/stats', '/v1/stats?latest=true', undefined, 200],
  ['GET', '/v1/revision', '/v1/revision?time=1800000000000', undefined, 200],
  ['GET', '/v1/revision', '/v1/revision', undefined, 400],
  ['GET', '/v1/usage', '/v1/usage?prefix=a', undefined, 200],
  ['GET', '/v1/usage', '/v1/usage?limit=0', undefined, 400],
  ['GET', '/v1/events', '/v1/events', undefined, 200],
  ['GET', '/v1/events', '/v1/events?kind=vote', undefined, 400],
  ['POST', '/v1/cluster/tokens', '/v1/cluster/tokens', { ttl: '1h', role: 'agent' }, 201],
  ['POST', '/v1/cluster/tokens', '/v1/cluster/tokens', { ttl: 1 }, 400],
  ['GET', '/v1/dht/values/{key}', '/v1/dht/values/a', undefined, 404],
  ['GET', '/v1/dht/values/{key}', '/v1/dht/values/a?trace=true', undefined, 404],
  ['PUT', '/v1/dht/values/{key}', '/v1/dht/values/a?ttl=10m&trace=true', undefined, 200],
  ['PUT', '/v1/dht/values/{key}', '/v1/dht/values/a?ttl=1', undefined, 400],
  ['GET', '/v1/dht/values/{key}', '/v1/dht/values/a?trace=true&paths=4', undefined, 200],
  ['GET', '/v1/dht/values/{key}', '/v1/dht/values/a?paths=9', undefined, 400],
  ['GET', '/v1/dht/providers/{name}', '/v1/dht/providers/group%2F1', undefined, 200],
  ['GET', '/v1/dht/providers/{name}', '/v1/dht/providers/service%2Fpay', undefined, 404],
  ['GET', '/v1/dht/lookup/{key}', '/v1/dht/lookup/a', undefined, 200],
  ['GET', '/v1/dht/nodes/{id}', '/v1/dht/nodes/102', undefined, 200],
  ['GET', '/v1/dht/nodes/{id}', '/v1/dht/nodes/7', undefined, 404],
  ['GET', '/v1/cells', '/v1/cells', undefined, 200],
  // The fake node is no cell. test/cmd/kit-cells.cluster.test.ts asks cells.
  ['GET', '/cellz', '/cellz', undefined, 404],
  // The fake node is an agent. test/cmd/doctor-deep.process.test.ts asks a member.
  ['GET', '/v1/disk-check', '/v1/disk-check', undefined, 404],
  ['GET', '/v1/findings', '/v1/findings', undefined, 404],
  ['POST', '/v1/snapshot/confirm', '/v1/snapshot/confirm', undefined, 404],
];

const GRANTS: Readonly<Record<string, readonly [string, string]>> = {
  grantLease: ['41', 'id'],
  campaign: ['44', 'token'],
  joinShardSpace: ['61', 'lease'],
};

test('requests and answers match their schemas', async () => {
  const { send } = await serve();
  const granted = new Map<string, unknown>();
  for (const call of CALLS) {
    const text = JSON.stringify(call).replaceAll(/(?<!\w)(?:41|44|61)\b/gu, (known) => String(granted.get(known)));
    const [method, path, target, given, status] = JSON.parse(text) as typeof call;
    const body = given ?? undefined;
    const route = ROUTES.find((row) => row.method === method && row.path === path)!;
    if (body !== undefined && status !== 400) expectSchema(route.body!.schema!, body);
    const answer = await send(target, {
      method,
      headers: body === undefined ? {} : { 'content-type': 'application/json' },
      ...(body !== undefined && { body: JSON.stringify(body) }),
    });
    expect(answer.status, `${method} ${target}: ${answer.text}`).toBe(status);
    expectDescribed(document, path, method, status, answer.headers['content-type'] ?? '');
    expectSchema(status >= 400 ? 'Problem' : route.answers[status]!.content![0]!.schema!, answer.json);
    if (status >= 400) expect(errorsOf(route)).toContain(answer.json['code']);
    const [known, field] = GRANTS[route.operationId] ?? [];
    if (known !== undefined && !granted.has(known)) granted.set(known, answer.json[field!]);
  }
  expectSchema('TxnRequest', txn);
  const called = new Set(CALLS.map(([method, path]) => `${method} ${path}`));
  const json = ROUTES.filter(({ answers }) => Object.values(answers)[0]!.content?.[0]?.schema !== undefined);
  const streams = [
    'GET /v1/watch',
    'GET /v1/elections/{name}/observe',
    'GET /v1/services/{name}/watch',
    'GET /v1/cluster/watch',
    'GET /v1/feed',
  ];
  // test/http/access/access.cluster.test.ts calls them, because they need a node with a policy.
  const ofAccess = json
    .filter(({ path }) => path.startsWith('/v1/access'))
    .map(({ method, path }) => `${method} ${path}`);
  for (const { method, path } of json) expect([...called, ...streams, ...ofAccess]).toContain(`${method} ${path}`);
});

test('the data of streams matches the schemas', async () => {
  const { node, listen } = await serve();
  const observed = await listen('/v1/elections/e/observe');
  await observed.until(({ data }) => data.length === 1);
  expectSchema('Election', observed.data[0]);
  const members = await listen('/v1/cluster/watch');
  await members.until(({ data }) => data.length === 1);
  expectSchema('MemberList', members.data[0]);
  const stream = await listen('/v1/watch?from=1&prev=true');
  const entry = {
    key: 'a',
    value: Buffer.from('x'),
    createRevision: 1,
    modRevision: 1,
    version: 1,
    lease: null,
    contentType: null,
  };
  node.watches[0]!.push({ revision: 1, events: [{ type: 'put', entry, prev: null }] });
  node.watches[0]!.fail(new KvorumError('ERR_COMPACTED', 'gone', { details: { compactRevision: 7 } }));
  await stream.until(({ ended }) => ended);
  const [begin, event, error] = stream.events.map(({ data }) => JSON.parse(data!) as unknown);
  expectSchema('WatchEvents', begin);
  expectSchema('WatchEvents', event);
  expectSchema('Problem', error);
  const feed = await listen('/v1/feed?topics=cluster,stats,events,services,locks,key:a');
  await feed.until(({ events }) => new Set(events.map((one) => one.event)).size === 6);
  for (const { data } of feed.events) expectSchema('FeedEvent', JSON.parse(data!));
  expectDescribed(document, '/v1/feed', 'GET', 200, feed.response.headers['content-type']!);
  const service = await listen('/v1/services/pay/watch');
  await service.until(({ data }) => data.length === 1);
  expectSchema('ServiceView', service.data[0]);
  await node.shards.join('orders', { name: 'a', shards: 64 });
  const shards = await listen('/v1/shards/orders', { accept: 'text/event-stream' });
  await node.shards.move('orders', { shard: 7, to: 'a' });
  await shards.until(({ data }) => data.length === 2);
  for (const update of shards.data) expectSchema('ShardUpdate', update);
  expectDescribed(document, '/v1/shards/{space}', 'GET', 200, shards.response.headers['content-type']!);
  for (const path of ['/v1/watch', '/v1/elections/{name}/observe', '/v1/services/{name}/watch', '/v1/cluster/watch']) {
    expectDescribed(document, path, 'GET', 200, stream.response.headers['content-type']!);
  }
});

test('every error in the document has the status of its code', () => {
  for (const methods of Object.values(document.paths)) {
    for (const { responses } of Object.values(methods)) {
      for (const [status, { description }] of Object.entries(responses)) {
        for (const [code] of description.matchAll(/ERR_[A-Z_]+/gu)) {
          expect(ERRORS[code as ErrorCode].status).toBe(Number(status));
        }
      }
    }
  }
});
