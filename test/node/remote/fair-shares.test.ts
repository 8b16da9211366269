/** A caller that floods a node over its peer port, beside another caller, on virtual time. */
import { afterEach, expect, test } from 'vitest';

import { budgetOf } from '../../../src/base/budget.ts';
import type { KvorumError } from '../../../src/errors.ts';
import { guardNode } from '../../../src/node/api/access/guarded-node.ts';
import { RemoteNode } from '../../../src/node/remote/remote-node.ts';
import { Requester } from '../../../src/node/remote/requester.ts';
import { RemoteServer } from '../../../src/node/remote/server.ts';
import { accessOf } from '../../../src/api/access.ts';
import type { KvorumNode } from '../../../src/api/kvorum-node.ts';
import { simCluster, type SimCluster } from '../../../src/testing/sim-cluster.ts';
import type { Peer } from '../../../src/transport/types.ts';

const MAX_PENDING = 32;

let cluster: SimCluster;
afterEach(() => cluster.close());

/** Serves a node of the cluster. Frames need 1 ms each way. */
function serve(node: KvorumNode): { server: RemoteServer; connect: (id: string) => RemoteNode } {
  const env = cluster.time.process(() => 0.5);
  const requesters = new Map<string, Requester>();
  const deliver = (parts: readonly Uint8Array[], to: (frame: Uint8Array) => void): boolean => {
    const frame = new Uint8Array(Buffer.concat(parts));
    env.after(1, () => to(frame));
    return true;
  };
  const server: RemoteServer = new RemoteServer({
    budget: budgetOf(node),
    node: guardNode(node),
    access: accessOf(node)!,
    env,
    maxClients: 10,
    maxRequests: MAX_PENDING,
    tracer: null,
    send: (to, parts) => deliver(parts, (frame) => requesters.get(to)!.frame(frame)),
    queuedBytes: () => 0,
    drop: () => undefined,
  });
  const connect = (id: string): RemoteNode => {
    server.up({ id, credential: { type: 'secret' } } as unknown as Peer, 'client');
    const requester = new Requester({
      send: (parts) => deliver(parts, (frame) => server.frame(id, 'client', frame)),
      soon: (task) => env.soon(task),
    });
    requesters.set(id, requester);
    return new RemoteNode(requester);
  };
  return { server, connect };
}

/** Outcomes of 20 writes, one every 5 ms: the code of the error, or the duration in ms. */
async function write(client: RemoteNode): Promise<readonly (string | number)[]> {
  const outcomes: Promise<string | number>[] = [];
  for (let i = 0; i < 20; i++) {
    const begun = cluster.time.now;
    const outcome = client.put(`quiet/${i}`, 'x').then(
      () => cluster.time.now - begun,
      (error: KvorumError) => error.code,
    );
    outcomes.push(outcome);
    await cluster.advance(5);
  }
  return cluster.run(Promise.all(outcomes));
}

test.each([
  ['with a policy', true],
  ['without a policy', false],
])('one caller floods a node %s', async (_, hasPolicy) => {
  cluster = await simCluster({ seed: 3, limits: { maxPending: MAX_PENDING }, network: { delayMs: () => 5 } });
  const { node } = cluster.nodes.find((each) => each !== cluster.leader)!;
  if (hasPolicy) await cluster.run(accessOf(node)!.apply({ enforce: true, principals: {} }));
  const { server, connect } = serve(node);
  const quiet = connect('quiet');
  const alone = await write(quiet);
  expect(alone.every((outcome) => typeof outcome === 'number')).toBe(true);

  const faulty = connect('faulty');
  const counts = new Map<string, number>();
  const count = (outcome: string): void => void counts.set(outcome, (counts.get(outcome) ?? 0) + 1);
  const env = cluster.time.process(() => 0.5);
  const stop = env.every(1, () => {
    for (let i = 0; i < 5; i++) {
      faulty.put(`faulty/${i}`, 'x').then(
        () => count('written'),
        (error: KvorumError) => count(error.code),
      );
    }
  });
  await cluster.advance(50);
  const beside = await write(quiet);
  stop();
  await cluster.advance(100);
  server.close();

  expect(counts.get('written')).toBeGreaterThan(100);
  if (!hasPolicy) {
    // The limits of all callers together do not tell them apart.
    expect(beside).toContain('ERR_OVERLOADED');
    return;
  }
  expect([...counts.keys()].toSorted()).toEqual(['ERR_RATE_LIMITED', 'written']);
  expect(beside.every((outcome) => typeof outcome === 'number')).toBe(true);
  const slowest = (outcomes: readonly (string | number)[]): number => Math.max(...(outcomes as number[]));
  expect(slowest(beside)).toBeLessThanOrEqual(2 * slowest(alone));
  expect(accessOf(node)!.limits!.limited).toEqual([
    { principal: '(none)', reason: 'requests', count: counts.get('ERR_RATE_LIMITED') },
  ]);
});

test('callers that wait for a lock leave room for others, and the holder can release it', async () => {
  cluster = await simCluster({ seed: 4, limits: { maxPending: MAX_PENDING } });
  const { node } = cluster.leader!;
  await cluster.run(accessOf(node)!.apply({ enforce: true, principals: {} }));
  const { server, connect } = serve(node);
  const holder = connect('holder');
  const { token } = await cluster.run(holder.locks.acquire('stock'));
  const waiting = connect('waiting');
  const grants = [];
  for (let i = 0; i < 2 * MAX_PENDING; i++) {
    grants.push(waiting.locks.acquire('stock', { waitMs: 60_000 }));
    await cluster.advance(5);
  }
  await cluster.run(connect('quiet').put('a', 'x'));
  await cluster.run(holder.locks.release('stock', { token }));
  expect((await cluster.run(Promise.race(grants))).token).toBeGreaterThan(token);
  for (const grant of grants) grant.catch(() => undefined);
  server.close();
});
