/** Tests the choice of the member that serves an agent. */
import { expect, test } from 'vitest';

import { Upstream } from '../../../src/node/agent/upstream.ts';
import type { Peer } from '../../../src/transport/types.ts';

test('an agent leaves a suspected member only if that has not answered for a second', async () => {
  let nowMs = 0;
  let suspected: string | null = null;
  const upstream = new Upstream({
    send: () => true,
    isWell: (id) => id !== suspected,
    now: () => nowMs,
    after: () => () => undefined,
    random: () => 0,
    soon: (task) => task(),
  });
  for (const name of ['n1', 'n2']) upstream.up({ id: name, name } as Peer);
  await upstream.ask(() => Promise.resolve(), { timeoutMs: 1000, repetition: null });
  suspected = 'n1';
  nowMs = 999;
  expect(upstream.name).toBe('n1');
  nowMs = 1000;
  expect(upstream.name).toBe('n2');
});
