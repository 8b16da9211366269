/** Work that an access policy adds to each request, as the number of calls of its checks. */
import { EventEmitter } from 'node:events';
import type { IncomingMessage } from 'node:http';

import { afterEach, expect, test } from 'vitest';

import { createApp } from '../../src/http/app.ts';
import type { ServerContext } from '../../src/http/server-context.ts';
import { runAs } from '../../src/node/platform/caller.ts';
import type { Caller, NodeAccess } from '../../src/api/access.ts';
import { FakeNode } from '../support/http/fake-node.ts';

const ORDERS: Caller = { name: 'orders', tokenId: '0123456789abcdef', expiresMs: 1e15 };

/** A node whose policy allows everything, and counts the checks. */
class CountingNode extends FakeNode {
  readonly counts = { authenticate: 0, allows: 0, permits: 0, check: 0 };
  revision = 1;
  readonly access: NodeAccess;

  constructor() {
    super();
    const { counts } = this;
    const revision = (): number => this.revision;
    this.access = {
      get revision() {
        return revision();
      },
      limits: null,
      authenticate: () => {
        counts.authenticate++;
        return ORDERS;
      },
      hasExpired: () => false,
      hadExpired: () => false,
      allows: () => {
        counts.allows++;
        return true;
      },
      permits: () => {
        counts.permits++;
        return true;
      },
      check: () => {
        counts.check++;
      },
    } satisfies Partial<NodeAccess> as unknown as NodeAccess;
  }
}

let server: ServerContext | null = null;
afterEach(() => server?.close());

function serve(node: CountingNode): ServerContext {
  server = createApp(node, {}).serverContext;
  return server;
}

/** Request on a connection of its own, or on the given one. */
function requestWith(token: string, socket: object = new EventEmitter()): IncomingMessage {
  return { headers: { authorization: `Bearer ${token}` }, socket } as unknown as IncomingMessage;
}

test('a connection verifies its token once in 100 ms, and another token at once', () => {
  const node = new CountingNode();
  const context = serve(node);
  const socket = new EventEmitter();
  for (let i = 0; i < 1000; i++) expect(context.callerOf(requestWith('kva1.a', socket), i / 10)).toBe(ORDERS);
  expect(node.counts.authenticate).toBe(1);
  context.callerOf(requestWith('kva1.a', socket), 100);
  expect(node.counts.authenticate).toBe(2);
  context.callerOf(requestWith('kva1.b', socket), 100);
  expect(node.counts.authenticate).toBe(3);
  context.callerOf(requestWith('kva1.b'), 100);
  expect(node.counts.authenticate).toBe(4);
});

test('a read is checked once, and again after it only if the policy has changed', async () => {
  const node = new CountingNode();
  const guarded = serve(node).node;
  for (let i = 0; i < 10; i++) await runAs(ORDERS, () => guarded.get('orders/1'));
  expect(node.counts).toEqual({ authenticate: 0, allows: 10, permits: 0, check: 0 });

  const release = node.hold();
  const read = runAs(ORDERS, () => guarded.get('orders/1'));
  node.revision++;
  release();
  await read;
  expect(node.counts).toEqual({ authenticate: 0, allows: 11, permits: 0, check: 1 });
});

test('the guard leaves the check of a write to its command', async () => {
  const node = new CountingNode();
  const guarded = serve(node).node;
  await runAs(ORDERS, () => guarded.put('orders/1', 'x'));
  expect(node.counts).toEqual({ authenticate: 0, allows: 0, permits: 0, check: 0 });
});
