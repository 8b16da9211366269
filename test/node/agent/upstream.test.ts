/** Tests the choice of the member that serves an agent. */
import { expect, test } from 'vitest';

import { CANCELLABLE } from '../../../src/node/agent/repetition.ts';
import { Upstream } from '../../../src/node/agent/upstream.ts';
import type { Peer } from '../../../src/transport/types.ts';
import { FakeTime } from '../../client/fake-time.ts';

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

test('an agent asks a second member only when nothing arrives any more, and cancels the read that has lost', async () => {
  const time = new FakeTime();
  const { now, after } = time;
  const upstream = new Upstream({
    send: () => true,
    isWell: () => true,
    now,
    after,
    random: () => 0,
    soon: (task) => task(),
  });
  for (const name of ['n1', 'n2']) upstream.up({ id: name, name } as Peer);
  const signals: AbortSignal[] = [];
  const answer = upstream.ask(
    (_, lost) => (signals.push(lost!) === 1 ? new Promise<string>(() => undefined) : Promise.resolve('page')),
    { timeoutMs: 5000, repetition: CANCELLABLE },
  );
  for (let part = 0; part < 20; part++) {
    await time.pass(100);
    upstream.arriving('n1');
  }
  expect(signals).toHaveLength(1);
  expect(await time.until(answer, 1000)).toBe('page');
  expect(signals.map(({ aborted }) => aborted)).toEqual([true, false]);
  expect(upstream.name).toBe('n2');
});
