/** A guarded node offers the calls that have a rule, and no others. */
import { expect, onTestFinished, test } from 'vitest';

import { DIRECT_RULES } from '../../../src/node/api/access/call-rules.ts';
import { guardNode } from '../../../src/node/api/access/guarded-node.ts';
import { simCluster } from '../../../src/testing/index.ts';

test('a guarded member has each call with a rule, and lacks the calls without one', async () => {
  const cluster = await simCluster({ nodes: 1 });
  onTestFinished(() => cluster.close());
  const guarded = guardNode(Object.assign(cluster.node('n1').node, { withoutRule: () => 'secret' }));
  for (const name of Object.keys(DIRECT_RULES)) expect(Reflect.get(guarded, name), name).toBeTypeOf('function');
  for (const name of ['withoutRule', 'join', 'serve']) expect(guarded).not.toHaveProperty(name);
  expect(guarded.dht).not.toHaveProperty('host');
});
