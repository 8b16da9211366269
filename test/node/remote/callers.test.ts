/** Principals of remote callers, for the access policy. */
import { expect, test } from 'vitest';

import { Budget } from '../../../src/base/budget.ts';
import { KvorumError } from '../../../src/errors.ts';
import { CallerLimiter } from '../../../src/node/api/access/caller-limiter.ts';
import { currentCaller } from '../../../src/node/platform/caller.ts';
import { realEnvironment } from '../../../src/node/platform/env.ts';
import type { RemoteTarget } from '../../../src/node/remote/methods.ts';
import { encodeFrame, METHOD, REQUESTS } from '../../../src/node/remote/protocol.ts';
import { RemoteNode } from '../../../src/node/remote/remote-node.ts';
import { Requester } from '../../../src/node/remote/requester.ts';
import { RemoteServer } from '../../../src/node/remote/server.ts';
import type { CallerLimits } from '../../../src/api/caller-limits.ts';
import type { Hello, Peer, PeerCredential } from '../../../src/transport/types.ts';

test.each([
  ['client', 'secret', null],
  // An agent may have the secret. It still passes on calls of anonymous callers.
  ['agent', 'secret', 'agents'],
  ['agent', 'agentKey', 'agents'],
] as const)('a %s with the credential %s has the principal %s', async (kind, type, principal) => {
  const callers: (string | null)[] = [];
  const node = {
    head: () => ({ group: 0, revision: 1, term: 1, servedBy: 'n1' }),
    get: () => {
      callers.push(currentCaller()?.name ?? null);
      return Promise.resolve({ entry: null, revision: 1 });
    },
  };
  const server: RemoteServer = new RemoteServer({
    budget: new Budget(1024 ** 3, realEnvironment),
    node: node as unknown as RemoteTarget,
    access: { authenticate: () => null, ended: () => null, limits: null },
    env: realEnvironment,
    maxClients: 1,
    maxRequests: 1,
    tracer: null,
    send: (_, parts) => {
      requester.frame(new Uint8Array(Buffer.concat(parts)));
      return true;
    },
    queuedBytes: () => 0,
    drop: () => undefined,
  });
  const requester: Requester = new Requester({
    send: (parts) => {
      server.frame('p1', 'client', new Uint8Array(Buffer.concat(parts)));
      return true;
    },
  });
  server.up({ id: 'p1', credential: { type } } as unknown as Peer, kind);
  await new RemoteNode(requester).get('a');
  server.close();
  expect(callers).toEqual([principal]);
});

test('a connection counts as use of its token, and is closed when the token or its secret has ended', () => {
  const dropped: string[] = [];
  const used: string[] = [];
  const ended = new Set<string | null>();
  let deleted = '';
  let beat = (): void => undefined;
  const server = new RemoteServer({
    budget: new Budget(1024 ** 3, realEnvironment),
    node: {} as RemoteTarget,
    access: {
      authenticate: (token) => {
        used.push(token);
        return token === deleted ? null : { name: 'orders', tokenId: `token-${token}` };
      },
      ended: ({ tokenId }) => (ended.has(tokenId) ? `the token ${tokenId} was revoked` : null),
      limits: null,
    },
    env: {
      ...realEnvironment,
      every: (_, task) => {
        beat = task;
        return () => undefined;
      },
    },
    maxClients: 3,
    maxRequests: 1,
    tracer: null,
    send: () => true,
    queuedBytes: () => 0,
    drop: (id, code, message) => {
      dropped.push(`${id} ${code} ${message}`);
      server.down(id);
    },
  });
  for (const id of ['a', 'b']) {
    const claims = { clusterId: '1', name: 'orders', id: `token-${id}`, expiresMs: 1 };
    server.up({ id, credential: { type: 'accessToken', claims, token: id } } as unknown as Peer, 'client');
  }
  server.up({ id: 'c', credential: { type: 'secret' } } as unknown as Peer, 'client');
  beat();
  expect(dropped).toEqual([]);
  expect(used).toEqual(['a', 'b']);
  ended.add('token-b').add(null);
  beat();
  expect(dropped).toEqual(['b ERR_FORBIDDEN the token token-b was revoked']);
  deleted = 'a';
  beat();
  expect(dropped.slice(1)).toEqual([expect.stringMatching(/^a ERR_FORBIDDEN the token token-a .* secret/u)]);
  expect([server.has('a'), server.has('b'), server.has('c')]).toEqual([false, false, true]);
  server.close();
});

test('a principal gets half of the connections, and another one is admitted', () => {
  const policy = { enforce: true, principals: {} };
  const limits = new CallerLimiter({ now: () => 0, policy: () => policy, refused: () => undefined });
  const server = new RemoteServer({
    budget: new Budget(1024 ** 3, realEnvironment),
    node: {} as RemoteTarget,
    access: { authenticate: (name) => ({ name, tokenId: '1' }), ended: () => null, limits },
    env: realEnvironment,
    maxClients: 6,
    maxRequests: 1,
    tracer: null,
    send: () => true,
    queuedBytes: () => 0,
    drop: () => undefined,
  });
  const admits = (id: string, name: string): string => {
    const claims = { clusterId: '1', name, id: '1', expiresMs: 1 };
    const credential = { type: 'accessToken', claims, token: name } as unknown as PeerCredential;
    const result = server.judge({ id } as Hello, credential);
    if (result.ok) server.up({ id, credential } as unknown as Peer, 'client');
    return result.ok ? 'ok' : result.code;
  };
  expect(['a', 'b', 'c', 'd'].map((id) => admits(id, 'orders'))).toEqual(['ok', 'ok', 'ok', 'ERR_RATE_LIMITED']);
  expect([admits('c', 'orders'), admits('e', 'stock')]).toEqual(['ok', 'ok']);
  server.down('a');
  server.down('b');
  expect(admits('d', 'orders')).toBe('ok');
  server.close();
});

test('requests after an overflow in the same frame leave the shared request count as it was', () => {
  const free: number[] = [];
  const limits = {
    active: true,
    count: () => undefined,
    refusal: (_: unknown, id: string, use: { readonly free: number }) => {
      if (id === 'quiet') free.push(use.free);
      return null;
    },
  };
  const message = 'x'.repeat(1024 * 1024);
  const node = {
    head: () => ({ revision: 1, term: 1 }),
    get: () => {
      throw new KvorumError('ERR_INVALID_ARGUMENT', message);
    },
    put: () => new Promise(() => undefined),
  };
  const dropped: string[] = [];
  const server = new RemoteServer({
    budget: new Budget(1024 ** 3, realEnvironment),
    node: node as unknown as RemoteTarget,
    access: { authenticate: () => null, ended: () => null, limits: limits as unknown as CallerLimits },
    env: realEnvironment,
    maxClients: 2,
    maxRequests: 8,
    tracer: null,
    send: () => false,
    queuedBytes: () => 0,
    drop: (id, code) => {
      dropped.push(`${id} ${code}`);
      server.down(id);
    },
  });
  for (const id of ['faulty', 'quiet']) server.up({ id, credential: { type: 'secret' } } as unknown as Peer, 'client');
  const send = (id: string, requests: readonly unknown[]): void =>
    server.frame(id, 'client', new Uint8Array(Buffer.concat(encodeFrame(REQUESTS, requests))));
  const invalid = Array.from({ length: 40 }, (_, i) => [i + 1, METHOD.get, 'a']);
  const valid = Array.from({ length: 8 }, (_, i) => [i + 100, METHOD.put, 'a', new Uint8Array()]);
  send('faulty', [...invalid, ...valid]);
  expect(dropped).toEqual(['faulty ERR_OVERLOADED']);
  send('quiet', [[1, METHOD.put, 'a', new Uint8Array()]]);
  expect(free).toEqual([8]);
  server.close();
});

test('unsent answers count against the budget, and a caller that takes none for a minute is dropped', async () => {
  let beat = (): void => undefined;
  const queued = new Map([
    ['stuck', 0],
    ['slow', 0],
  ]);
  const dropped: string[] = [];
  const budget = new Budget(1024 ** 3, realEnvironment);
  const entry = { key: 'a', value: new Uint8Array(100_000) };
  const node = { head: () => ({ revision: 1, term: 1 }), get: () => Promise.resolve({ entry, revision: 1 }) };
  const server = new RemoteServer({
    budget,
    node: node as unknown as RemoteTarget,
    access: { authenticate: () => null, ended: () => null, limits: null },
    env: { ...realEnvironment, every: (_, task) => ((beat = task), () => undefined) },
    maxClients: 2,
    maxRequests: 2,
    tracer: null,
    send: (to, parts) => Boolean(queued.set(to, queued.get(to)! + Buffer.concat(parts).length)),
    queuedBytes: (to) => queued.get(to)!,
    drop: (id) => {
      dropped.push(id);
      server.down(id);
    },
  });
  for (const id of queued.keys()) {
    server.up({ id, credential: { type: 'secret' } } as unknown as Peer, 'client');
    server.frame(id, 'client', Buffer.concat(encodeFrame(REQUESTS, [[1, METHOD.get, 'a']])));
  }
  await expect.poll(() => queued.get('slow')).toBeGreaterThan(0);
  expect(budget.usedBytes).toBe(queued.get('stuck')! + queued.get('slow')!);
  for (let beats = 0; beats < 7; beats++) {
    expect(dropped).toEqual([]);
    queued.set('slow', queued.get('slow')! - 1000);
    beat();
  }
  expect([dropped, budget.usedBytes]).toEqual([['stuck'], queued.get('slow')]);
  server.close();
});
