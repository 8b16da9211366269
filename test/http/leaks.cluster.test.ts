/**
 * A copy needs the permission of its original. Every kind of data has a marked text here. Callers
 * without `read` make every request and every call, at a member and at an agent.
 */
import { inspect } from 'node:util';
import { afterEach, beforeEach, expect, test } from 'vitest';

import { accessOf } from '../../src/api/access.ts';
import { CALLS, makeCall, nameOfCall } from '../../src/api/call-table.ts';
import { uncheckedNode } from '../../src/checked-node.ts';
import { ROUTES } from '../../src/http/routes/routes.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { restrictNode } from '../../src/node/api/access/restricted-node.ts';
import { until } from '../../src/lab/until.ts';
import { ARGUMENTS, OPTIONS } from '../node/remote/call-arguments.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { ROWS } from './route-permissions.ts';

const MARK = 'only-for-readers';
const SECRET = 'a secret of sixteen bytes or more';
const ROOT = 'the-token-of-the-operator';
const FEEDS = ['key:a', 'services', 'locks', 'events', 'stats'].map((topic) => `/v1/feed?topics=${topic}`);
/** An operator may make these calls, and they remove marked data. So they come last. */
const REMOVES = /revoke|break|compact/iu;

let member: EmbeddedNode;
let agent: EmbeddedNode | undefined;

beforeEach(async () => {
  member = await startNode({
    dataDir: testDirectory(),
    secret: SECRET,
    listen: '127.0.0.1:0',
    http: { port: 0, token: ROOT },
  });
});
afterEach(async () => {
  await agent?.close({ drainTimeoutMs: 0 });
  await member.close({ drainTimeoutMs: 0 });
});

async function allow(rules: object): Promise<void> {
  await accessOf(member)!.apply({ enforce: true, principals: { caller: rules, agents: rules } });
}

async function startAgent(): Promise<EmbeddedNode> {
  const started = await startNode({
    role: 'agent',
    join: [member.address],
    secret: SECRET,
    listen: '127.0.0.1:0',
    http: { port: 0 },
  });
  agent = started;
  await until(() => started.readiness().ready, { what: 'the agent is ready' });
  return started;
}

/** Repeats a request that a busy node has refused before all checks. */
function send(url: string, token?: string, method = 'GET', body?: unknown): Promise<Response> {
  const headers = {
    ...(token !== undefined && { authorization: `Bearer ${token}` }),
    ...(typeof body === 'object' && { 'content-type': 'application/json' }),
  };
  const given = body === undefined ? {} : { body: typeof body === 'string' ? body : JSON.stringify(body) };
  return until(
    async () => {
      const response = await fetch(url, { method, headers, ...given });
      return response.status === 503 && (await response.clone().text()).includes('ERR_OVERLOADED') ? null : response;
    },
    { what: `an answer of ${url}` },
  );
}

/** Returns the body, or a stream up to its first event. */
async function textOf(response: Response): Promise<string> {
  if (response.headers.get('content-type')?.includes('event-stream') !== true) return await response.text();
  let text = '';
  for await (const chunk of response.body!.pipeThrough(new TextDecoderStream())) {
    text += chunk;
    if (/data: .*\n\n/u.test(text)) break;
  }
  return text;
}

/** Returns the answer, first item or error of a call as text, with bytes decoded. */
async function outcomeOf(call: () => unknown): Promise<string> {
  try {
    let result = await call();
    if (typeof result === 'object' && result !== null && Symbol.asyncIterator in result) {
      const stream = result as unknown as AsyncIterator<unknown> & { close(): void };
      result = await stream.next().finally(() => stream.close());
    }
    return JSON.stringify([result], function decoded(this: Record<string, unknown>, key, value: unknown) {
      return this[key] instanceof Uint8Array ? new TextDecoder().decode(this[key]) : value;
    });
  } catch (error) {
    return inspect(error, { depth: null });
  }
}

/** Returns the lease of the instance. */
async function plant(): Promise<string> {
  await member.put('a', MARK);
  await member.dht.put('a', MARK);
  await member.elections.campaign('a', { value: MARK, ttlMs: 600_000 });
  const instance = { address: `${MARK}:1`, metadata: { MARK }, status: 'warning', note: MARK, ttl: '10m' };
  const registered = await send(`${member.url}/v1/services/a/a`, ROOT, 'PUT', instance);
  const { lease } = (await registered.json()) as { lease: string };
  await member.dht.host('a', 'b', JSON.stringify(instance));
  await until(async () => (await outcomeOf(() => member.dht.providers('service/a'))).includes(MARK), {
    what: 'the DHT has the instance',
  });
  expect(await outcomeOf(() => member.leases.get(lease))).toContain(MARK);
  return lease;
}

test.each([[[]], [['monitor']], [['operate']]])('no answer shows data to a caller with the roles %j', async (roles) => {
  await allow({ roles, write: ['other/'] });
  const { token } = await accessOf(member)!.createToken('caller');
  const [lease, started] = await Promise.all([plant(), startAgent()]);
  const asks: [name: string, ask: () => Promise<string>][] = [];
  for (const [at, url, bearer] of [
    ['member', member.url, token],
    ['anonymous', member.url],
    ['agent', started.url],
  ] as const) {
    for (const { operationId, method, path } of ROUTES) {
      const [, query = '', body, last = 'a'] = ROWS[operationId]!;
      const target = path
        .replace(/(?<=leases\/)\{\w+\}/u, lease)
        .replace(/\{\w+\}$/u, last)
        .replaceAll(/\{\w+\}/gu, 'a');
      asks.push([`${at} ${operationId}`, () => send(`${url}${target}?${query}`, bearer, method, body).then(textOf)]);
    }
    for (const feed of FEEDS) asks.push([`${at} ${feed}`, () => send(url + feed, bearer).then(textOf)]);
  }
  for (const [at, node] of [
    ['member', restrictNode(uncheckedNode(member), 'caller')],
    ['agent', uncheckedNode(started)],
  ] as const) {
    for (const { group, method, spec } of CALLS) {
      const given = { ...ARGUMENTS, lease, name: group === 'dht' ? 'service/a' : 'a' };
      const args = [...spec.takes.map((kind) => given[kind]), group === null ? { prefix: 'a' } : OPTIONS];
      asks.push([`${at} ${nameOfCall({ group, method })}`, () => outcomeOf(() => makeCall(node, group, method, args))]);
    }
  }
  const leaks = [];
  for (const [name, ask] of asks.toSorted(
    ([one], [other]) => Number(REMOVES.test(one)) - Number(REMOVES.test(other)),
  )) {
    if ((await ask()).includes(MARK)) leaks.push(name);
  }
  expect(leaks).toEqual([]);
  expect(await outcomeOf(() => member.dht.get('a'))).toContain(MARK);
});

test('feeds at an agent end with its permission, refuse new readers, and work again when it is back', async () => {
  const everything = { read: [''], roles: ['monitor'] };
  await allow(everything);
  await member.put('a', MARK);
  const { url } = await startAgent();
  const open = await Promise.all(FEEDS.map((feed) => send(url + feed)));
  const ofChanged = await send(`${url}/v1/feed?topics=key:b`);
  await allow({});
  await member.put('b', MARK);
  expect(await ofChanged.text()).toContain('ERR_FORBIDDEN');
  // These are read periodically. The others are quiet, and a new reader finds the refusal.
  for (const response of open.splice(2)) expect(await response.text()).toContain('ERR_FORBIDDEN');
  for (const feed of FEEDS) expect(await (await send(url + feed)).json()).toMatchObject({ code: 'ERR_FORBIDDEN' });
  for (const response of open) expect(await response.text()).toContain('ERR_FORBIDDEN');
  await allow(everything);
  expect(await textOf(await send(url + FEEDS[0]!))).toContain(MARK);
});
