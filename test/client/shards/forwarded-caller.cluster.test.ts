/** Tests which caller the owner of a forwarded request sees. */
import { once } from 'node:events';
import http, { type IncomingMessage, type OutgoingHttpHeaders } from 'node:http';
import { json } from 'node:stream/consumers';
import Fastify, { type FastifyServerOptions } from 'fastify';
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest';

import { startNode, type EmbeddedNode } from '../../../src/index.ts';
import { suiteDirectory } from '../../support/temporary-directory.ts';

const SECRET = 'the secret of the instances';
/** Address of each hop. */
const INSTANCES = '127.0.0.1';

const dataDir = suiteDirectory();
let node: EmbeddedNode;
let spaces = 0;
beforeAll(async () => {
  node = await startNode({ dataDir });
});
afterAll(() => node.close());

/** A caller that has a connection with TLS. */
const TLS_PEER = '203.0.113.7';

interface View {
  readonly caller: { readonly ip: string; readonly ips?: readonly string[] };
  readonly headers: Readonly<Record<string, string>>;
  readonly body?: unknown;
}

/** Starts the owner of all shards and another instance, each with its secret. */
async function start(trustProxy: FastifyServerOptions['trustProxy'], secrets: readonly (string | undefined)[]) {
  const client = node.client();
  onTestFinished(() => client.close());
  const space = client.shards(`space-${++spaces}`);
  await space.create({ shards: 16, stabilizationTime: 1 });
  await space.pause();
  const served: IncomingMessage[] = [];
  const join = async (forwardSecret: string | undefined) => {
    const app = Fastify({ trustProxy: trustProxy ?? false, forceCloseConnections: true });
    // The caller's address is a header of the test, because only Linux has many loopback addresses.
    app.addHook('onRequest', async ({ raw }, reply) => {
      const { peer, via } = raw.headers;
      if (via === undefined) Object.defineProperty(raw.socket, 'remoteAddress', { value: peer });
      if (via === undefined && peer === TLS_PEER) Object.assign(raw.socket, { encrypted: true });
      if (await instance.forward('42', raw, reply.raw)) reply.hijack();
    });
    app.post('/', ({ ip, ips, protocol, headers, body, raw }, reply) => {
      served.push(raw);
      const caller = {
        protocol,
        isSameSocket: raw.socket === reply.raw.socket,
        ip,
        ips,
        peer: raw.socket.remoteAddress,
        given: raw.headersDistinct['x-forwarded-for']?.join(', '),
      };
      return { caller, headers, body };
    });
    const address = await app.listen({ host: INSTANCES, port: 0 });
    const instance = await space.join({ address, ttl: '1m', forwardSecret });
    onTestFinished(async () => void (await Promise.all([app.close(), instance.abandon()])));
    const ask = async (peer: string, headers: OutgoingHttpHeaders = {}, body = 'small'): Promise<View> => {
      const all = { peer, 'content-type': 'text/plain', ...headers };
      const request = http.request(address, { method: 'POST', headers: all, agent: false }).end(body);
      return (await json((await once(request, 'response'))[0] as IncomingMessage)) as View;
    };
    return { instance, ask };
  };
  const owner = await join(secrets[0]);
  await expect.poll(() => owner.instance.owned).toHaveLength(16);
  return { owner, other: await join(secrets[1]), served };
}

const hops = (count: number) => (_: string, hop: number) => hop < count;

test.for([
  { trusts: 'no proxy', trustProxy: false },
  { trusts: 'the instances', trustProxy: INSTANCES },
  { trusts: 'a load balancer', trustProxy: '10.0.0.2' },
  { trusts: 'a load balancer and the instances', trustProxy: `10.0.0.2,${INSTANCES}` },
  { trusts: 'a public proxy', trustProxy: '198.51.100.0/24' },
  { trusts: 'one hop', trustProxy: hops(1) },
  { trusts: 'two hops', trustProxy: hops(2) },
  { trusts: 'all proxies', trustProxy: true },
])(
  'with forwardSecret, an owner that trusts $trusts sees the same caller through each instance',
  async ({ trustProxy }) => {
    const { owner, other } = await start(trustProxy, [SECRET, SECRET]);
    for (const peer of ['10.0.0.2', '10.0.0.9', '198.51.100.1', '203.0.113.7', 'fd00::1', INSTANCES]) {
      for (const given of [undefined, '', '10.0.0.5', '192.0.2.1, 10.0.0.2', ['192.0.2.1', '192.0.2.2']]) {
        const headers = given === undefined ? {} : { 'x-forwarded-for': given };
        const [direct, forwarded] = await Promise.all([owner.ask(peer, headers), other.ask(peer, headers)]);
        expect(direct.caller).toMatchObject({ peer });
        expect(forwarded.caller).toEqual(direct.caller);
        expect(Object.keys(forwarded.headers).filter((name) => name.startsWith('kvorum'))).toEqual([]);
      }
    }
  },
);

test('with forwardSecret, an ended request keeps its caller while its connection serves the next', async () => {
  const { other, served } = await start(false, [SECRET, SECRET]);
  const peers = ['10.0.0.8', '10.0.0.9'];
  for (const peer of peers) await other.ask(peer);
  expect(served.map(({ socket }) => socket.remoteAddress)).toEqual(peers);
});

test('with forwardSecret, a large body arrives', async () => {
  const { other } = await start(false, [SECRET, SECRET]);
  const body = 'a'.repeat(900_000);
  expect(await other.ask('10.0.0.9', {}, body)).toMatchObject({ caller: { ip: '10.0.0.9' }, body });
});

test.for([
  { has: 'no instance', secrets: [undefined, undefined] },
  { has: 'only the owner', secrets: [SECRET, undefined] },
  { has: 'only the first instance', secrets: [undefined, SECRET] },
])('if $has has forwardSecret, a caller cannot choose the address behind one trusted hop', async ({ secrets }) => {
  const { other } = await start(hops(1), secrets);
  expect((await other.ask('10.0.0.2', { 'x-forwarded-for': '192.0.2.1' })).caller.ip).toBe('10.0.0.2');
  expect((await other.ask('203.0.113.7')).caller.ip).toBe('203.0.113.7');
});

test('a caller cannot choose its address with a header of its own, or one that it has seen', async () => {
  const warn = vi.spyOn(process, 'emitWarning').mockReturnValue();
  onTestFinished(() => warn.mockRestore());
  const leaking = await start(false, [undefined, SECRET]);
  const seen = (await leaking.other.ask('10.0.0.5')).headers['kvorum-caller']!;
  const [, caller, signature] = seen.split('.');
  for (const secrets of [
    [SECRET, SECRET],
    [SECRET, undefined],
  ]) {
    const { owner, other } = await start(false, secrets);
    const { lease } = owner.instance;
    for (const header of [
      seen,
      `${lease}.${caller}.${signature}`,
      `${lease}.${caller}`,
      `${lease}.${caller}.ä`,
      lease,
      '',
    ]) {
      const headers = { 'kvorum-caller': header };
      expect((await owner.ask('203.0.113.7', { ...headers, 'kvorum-forwarded': '1' })).caller.ip).toBe('203.0.113.7');
      expect((await other.ask('203.0.113.7', headers)).caller.ip).toBe(secrets[1] ? '203.0.113.7' : INSTANCES);
    }
  }
  expect(warn.mock.calls.map(([message]) => String(message).includes('the same forwardSecret'))).toEqual([true, true]);
});

test.for(['', 'too short', 1234567890123456, null])('join refuses the forwardSecret %j', async (forwardSecret) => {
  const client = node.client();
  onTestFinished(() => client.close());
  await expect(client.shards('refused').join({ forwardSecret } as never)).rejects.toMatchObject({
    code: 'ERR_INVALID_ARGUMENT',
    details: { option: 'forwardSecret' },
  });
});
