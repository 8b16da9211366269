/** Services with access tokens, in a cluster that enforces its policy. */
import { DatabaseSync } from 'node:sqlite';
import { expect, onTestFinished, test } from 'vitest';

import { createClient } from '../../../src/client/client.ts';
import { text } from '../../../src/client/codec.ts';
import type { Client } from '../../../src/client/index.ts';
import type { Attempt } from '../../../src/client/transport/api.ts';
import { sqlite } from '../../../src/kit/index.ts';
import { countEvents } from '../../../src/kit/topic/inspection.ts';
import { needName } from '../../../src/machine/access/needs.ts';
import { AccessRules, keyOfService, parsePolicy } from '../../../src/machine/access/policy.ts';
import { guardNode } from '../../../src/node/api/access/guarded-node.ts';
import { runAs } from '../../../src/node/platform/caller.ts';
import type { Caller } from '../../../src/api/access.ts';
import { accessOf } from '../../../src/api/access.ts';
import type { KvorumNode } from '../../../src/api/kvorum-node.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { SimTransport } from '../../../src/testing/sim-transport.ts';
import { readPage } from '../../support/pages.ts';
import { kitEnvironment, simService } from '../sim.ts';
import { orderEvents } from './sqlite-subscriber.ts';

let cluster: SimCluster;

const SAMPLE = /## Permissions.*?```json\n(.*?)```/su.exec(readPage('docs/workflows/running-a-service.md'))![1]!;
const POLICY = parsePolicy(JSON.parse(SAMPLE));

class RestrictedTransport extends SimTransport {
  caller: Caller | null = null;

  protected override on<T>(attempt: Attempt, action: (node: KvorumNode) => Promise<T>): Promise<T> {
    return super.on(attempt, (node) => runAs(this.caller, () => action(guardNode(node))));
  }
}

async function clientOf(principal: string): Promise<Client> {
  const access = accessOf(cluster.node('n1').node)!;
  const { token } = await cluster.run(access.createToken(principal));
  const transports = cluster.nodes.map((node) => {
    const transport = new RestrictedTransport(node);
    transport.caller = access.authenticate(token);
    return transport;
  });
  return createClient(transports, text, { environment: kitEnvironment(cluster) });
}

test.each(['with', 'without'])(
  'services with permissions for their own keys publish and delete events, %s a database',
  async (variant) => {
    cluster = await simCluster({ seed: 61, nodes: 1 });
    onTestFinished(() => cluster.close());
    await cluster.run(accessOf(cluster.node('n1').node)!.apply(POLICY));
    const errors: unknown[] = [];
    const connections = [new DatabaseSync(':memory:'), new DatabaseSync(':memory:')];
    const [orders, billing] = await Promise.all(
      ['orders', 'billing'].map(async (name, i) =>
        simService(cluster, name, {
          cluster: await clientOf(name),
          db: variant === 'with' ? sqlite(connections[i]!, { environment: kitEnvironment(cluster) }) : undefined,
          onError: (error) => errors.push(error),
        }),
      ),
    );
    const handled: string[] = [];
    billing!.on(orderEvents.paid, ({ key }) => handled.push(key));
    await cluster.run(billing!.start({ address: 'billing:8080' }));
    await cluster.run(orders!.start({ address: 'orders:8080' }));
    await cluster.run(orders!.publish(orderEvents.paid, { order: 'a' }));
    await cluster.until(() => handled.length === 1, 'the event');
    const count = (): Promise<number> => cluster.run(countEvents(cluster.client(), 'orders'));
    expect(await count()).toBe(1);
    // For a subscriber with a database, processed events stay for 2 minutes.
    await cluster.advance(variant === 'with' ? 140_000 : 12_000);
    expect(errors).toEqual([]);
    expect(await count()).toBe(0);
    await cluster.run(Promise.all([orders!.close(), billing!.close()]));
    for (const connection of connections) connection.close();
  },
);

test('the policy of the manual grants no name that only begins with that of the service', () => {
  const rules = new AccessRules({ policy: POLICY, revoked: {} });
  const reads = (name: string): boolean[] =>
    [name, keyOfService(name)].map(
      (key) => rules.missing({ name: 'orders', tokenId: null }, [needName('read', key)]) === null,
    );
  expect(reads('orders')).toEqual([true, true]);
  expect(reads('payments')).toEqual([false, true]);
  expect([...reads('orders-archive'), ...reads('payments-archive')]).not.toContain(true);
});
