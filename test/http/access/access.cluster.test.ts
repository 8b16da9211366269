/**
 * The permission of every route, and the calls for access control. The policy of the node enforces
 * its rules.
 */
import { readFileSync } from 'node:fs';
import path from 'node:path';

import { afterAll, beforeAll, expect, test, vi } from 'vitest';

import { ROUTES } from '../../../src/http/routes/routes.ts';
import { startNode, type EmbeddedNode } from '../../../src/index.ts';
import { auditOf } from '../../../src/api/audit.ts';
import { suiteDirectory } from '../../support/temporary-directory.ts';
import { PRINCIPALS, ROWS } from '../route-permissions.ts';

/** These read the instance first, and write only if something changes. */
const READ_FIRST = new Set(['reportInstance', 'leaveShardSpace']);

const SECRET = 'a secret of sixteen bytes or more';
let secrets: readonly string[] = [SECRET];
const directory = suiteDirectory();
const auditLog = (): string => path.join(directory, 'audit.log');
let node: EmbeddedNode;
const tokens = new Map<string, string>();

beforeAll(async () => {
  const http = { port: 0, token: 'the-token-of-the-operator' };
  const audit = { auditLog: auditLog(), audit: 'writes' } as const;
  node = await startNode({ dataDir: directory, secret: () => secrets, http, ...audit });
  const applied = await send('PUT', '/v1/access', http.token, { enforce: true, principals: PRINCIPALS });
  if (applied.status !== 200) throw new Error(`the policy was refused: ${JSON.stringify(applied.json)}`);
  for (const name of Object.keys(PRINCIPALS)) {
    const { json } = await send('POST', '/v1/access/tokens', http.token, { name });
    tokens.set(name, json['token'] as string);
  }
});
afterAll(() => node.close({ drainTimeoutMs: 0 }));

/** Sends a request, and reads its body unless it is a stream. */
async function send(
  method: string,
  target: string,
  token: string | undefined,
  body?: unknown,
  requestId?: string,
): Promise<{ status: number; json: Record<string, unknown> }> {
  const controller = new AbortController();
  const response = await fetch(`${node.url}${target}`, {
    method,
    signal: controller.signal,
    headers: {
      ...(token !== undefined && { authorization: `Bearer ${token}` }),
      ...(requestId !== undefined && { 'x-request-id': requestId }),
      ...(typeof body === 'object' && { 'content-type': 'application/json' }),
    },
    ...(body !== undefined && { body: typeof body === 'string' ? body : JSON.stringify(body) }),
  });
  const isJson = /[/+]json/u.test(response.headers.get('content-type') ?? '');
  const json = isJson && method !== 'HEAD' ? ((await response.json()) as Record<string, unknown>) : {};
  controller.abort();
  // A busy machine delays the event loop, and then the node refuses requests before all checks.
  if (json['code'] === 'ERR_OVERLOADED') return await send(method, target, token, body, requestId);
  return { status: response.status, json };
}

test.each(ROUTES.map((route) => [`${route.method} ${route.path}`, route] as const))(
  '%s: needs its permission',
  async (_, { operationId, method, path: template }) => {
    const row = ROWS[operationId];
    expect(row, `${operationId} needs a row`).toBeDefined();
    const [permission, query = '', body, last = 'a'] = row!;
    const target = `${template.replace(/\{\w+\}$/u, last).replaceAll(/\{\w+\}/gu, 'a')}?${query}`;
    const asked = async (principal: string): Promise<number> =>
      (await send(method, target, tokens.get(principal), body)).status;
    if (permission === 'open') {
      expect(await asked('nobody')).not.toBe(401);
      return;
    }
    expect(await asked('nobody')).toBe(401);
    if (permission !== 'any') expect(await asked('any')).toBe(403);
    if (permission === 'write' && !READ_FIRST.has(operationId)) expect(await asked('read')).toBe(403);
    if (permission === 'operate') expect(await asked('monitor')).toBe(403);
    if (permission === 'admin') expect(await asked('operate')).toBe(403);
    expect(await asked(permission)).not.toBe(403);
  },
);

test('the role monitor lists services, with names and numbers, and so does a reader of all services', async () => {
  await send('PUT', '/v1/services/a/i1', tokens.get('write'), { address: 'h:1', metadata: { planted: 'a value' } });
  for (const name of ['monitor', 'readAll']) {
    const { status, json } = await send('GET', '/v1/services', tokens.get(name));
    expect([status, json]).toMatchObject([200, { services: [{ name: 'a', instances: 1, passing: 1 }] }]);
    expect(JSON.stringify(json)).not.toMatch(/h:1|planted/u);
  }
  expect((await send('GET', '/v1/services/a', tokens.get('monitor'))).status).toBe(403);
  const { json } = await send('GET', '/v1/services', tokens.get('read'));
  expect(json).toMatchObject({ permission: 'monitor', detail: expect.stringContaining('"roles": ["monitor"]') });
});

test('the feed hides the owners of locks from the role monitor', async () => {
  const acquired = await send('POST', '/v1/locks/a-job/acquire', tokens.get('write'), { owner: 'planted' });
  expect(acquired.status).toBe(200);
  for (const [name, owner] of [
    ['monitor', 'null'],
    ['operate', '"planted"'],
  ] as const) {
    const { until, end } = await follow('/v1/feed?topics=events', tokens.get(name)!);
    await until(new RegExp(`"subject":"a-job","detail":\\{"change":"granted"[^}]*"owner":${owner}`, 'u'));
    end();
  }
});

test('a refusal names caller, permission and key, and the line to add', async () => {
  const { json } = await send('PUT', '/v1/kv/stock/7', tokens.get('write'), 'x');
  expect(json).toMatchObject({
    code: 'ERR_FORBIDDEN',
    detail: 'write may not write stock/7; it may write a. Add "write": ["stock/"]',
    principal: 'write',
    permission: 'write',
  });
});

test('a revoked token is refused, and a policy that locks out its sender too', async () => {
  const { json } = await send('POST', '/v1/access/tokens', tokens.get('admin'), { name: 'write' });
  const token = json['token'] as string;
  expect((await send('PUT', '/v1/kv/a', token, 'x')).status).toBe(200);
  const id = json['id'] as string;
  expect((await send('DELETE', `/v1/access/tokens/${id}`, tokens.get('admin'))).json).toEqual({ id });
  expect((await send('PUT', '/v1/kv/a', token, 'x')).status).toBe(403);
  const locking = { enforce: true, principals: { write: { write: [''] } } };
  const refused = await send('PUT', '/v1/access', tokens.get('admin'), locking);
  expect(refused).toMatchObject({ status: 403, json: { detail: expect.stringMatching(/would lock out its sender/u) } });
});

/** Opens a stream. `until` resolves when its text matches. */
async function follow(
  target: string,
  token: string,
): Promise<{ status: number; until: (pattern: RegExp) => Promise<void>; end: () => void }> {
  const controller = new AbortController();
  const headers = { authorization: `Bearer ${token}` };
  const response = await fetch(`${node.url}${target}`, { headers, signal: controller.signal });
  const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader();
  let text = '';
  const until = async (pattern: RegExp): Promise<void> => {
    while (!pattern.test(text)) {
      const { value, done } = await reader.read();
      if (done) throw new Error(`the stream ended without ${String(pattern)}: ${text}`);
      text += value;
    }
  };
  return { status: response.status, until, end: () => controller.abort() };
}

test.each(['/v1/feed?topics=key:a', '/v1/services/a/watch'])(
  '%s: streams share their source, not their permission',
  async (target) => {
    const created = async (): Promise<{ token: string; id: string }> =>
      (await send('POST', '/v1/access/tokens', tokens.get('admin'), { name: 'read' })).json as never;
    const [first, second] = [await created(), await created()];
    const streams = [await follow(target, first.token), await follow(target, second.token)] as const;
    await Promise.all(streams.map(({ until }) => until(/data: /u)));
    expect((await send('GET', target, tokens.get('any'))).status).toBe(403);
    await send('DELETE', `/v1/access/tokens/${first.id}`, tokens.get('admin'));
    await send('PUT', '/v1/kv/a', tokens.get('write'), 'changed');
    await send('PUT', '/v1/services/a/changed', tokens.get('write'), { address: 'h:2' });
    await streams[0].until(/ERR_FORBIDDEN/u);
    await streams[1].until(/changed/u);
    for (const { end } of streams) end();
  },
);

/** These leave a line although they change no key. */
const CREDENTIALS = new Set(['createAccessToken', 'getSnapshot']);
const RENEWALS = new Set(['renewLease', 'renewLock', 'syncShards']);

interface Line {
  readonly requestId?: string;
  readonly call: string;
  readonly outcome?: string;
}

const lines = (): Line[] =>
  readFileSync(auditLog(), 'utf8')
    .trimEnd()
    .split('\n')
    .map((line) => JSON.parse(line) as Line);

test.each(ROUTES.map((route) => [`${route.method} ${route.path}`, route] as const))(
  '%s: leaves its lines in the audit log',
  async (_, { operationId, method, path: template, mutating }) => {
    const [permission, query = '', body, last = 'a'] = ROWS[operationId]!;
    if (permission === 'open') return;
    const target = `${template.replace(/\{\w+\}$/u, last).replaceAll(/\{\w+\}/gu, 'a')}?${query}`;
    const left = async (principal: string): Promise<Line[]> => {
      const requestId = `${operationId}-${principal}`;
      // Earlier refusals do not count with this one.
      await auditOf(node)!.flushed();
      await send(method, target, tokens.get(principal), body, requestId);
      await auditOf(node)!.flushed();
      return lines().filter((line) => line.requestId === requestId);
    };
    const address = '127.0.0.1';
    const request = `${method} ${target.split('?', 1)[0]}`;
    const unknown = { call: 'request', outcome: 'ERR_UNAUTHENTICATED', principal: null, address, request };
    expect(await left('nobody')).toMatchObject([unknown]);
    if (permission !== 'any') {
      const tokenId = expect.stringMatching(/^[0-9a-f]{16}$/u);
      // A registration grants a lease first.
      const refusals = (await left('any')).filter(({ outcome }) => outcome !== 'ok');
      expect(refusals).toMatchObject([{ outcome: 'ERR_FORBIDDEN', principal: 'any', tokenId, address }]);
    }
    const isChange = (mutating || CREDENTIALS.has(operationId)) && !RENEWALS.has(operationId);
    const changes = await left('admin');
    if (isChange && !READ_FIRST.has(operationId)) expect(changes).not.toEqual([]);
    if (!isChange) expect(changes).toEqual([]);
    for (const line of changes) expect(line).toMatchObject({ principal: 'admin', address });
  },
);

test('the audit log has keys, revisions and changes of the secret, but no secrets, tokens and values', async () => {
  const planted = 'a planted value';
  await send('PUT', '/v1/kv/a', tokens.get('write'), planted);
  const { json: changed } = await send('PUT', '/v1/access', tokens.get('admin'), { principals: PRINCIPALS });
  await send('PUT', '/v1/access', tokens.get('admin'), { enforce: true, principals: PRINCIPALS });
  secrets = ['another secret of the cluster', SECRET];
  await vi.waitFor(() => expect(lines()).toContainEqual(expect.objectContaining({ call: 'reloadSecret' })), 15_000);
  const expected = [
    { call: 'put', principal: 'write', outcome: 'ok', revision: expect.any(Number), key: 'a' },
    { call: 'access.apply', principal: 'admin', outcome: 'ok', revision: changed['revision'] },
  ];
  for (const line of expected) expect(lines()).toContainEqual(expect.objectContaining(line));
  const text = readFileSync(auditLog(), 'utf8');
  for (const hidden of [planted, ...secrets, 'the-token-of-the-operator', ...tokens.values()]) {
    expect(text).not.toContain(hidden);
  }
});
