/** Which late calls a client sends to a second node, and how many. */
import { describe, expect, test } from 'vitest';

import { Random } from '../../src/testing/random.ts';
import { TEST_SEED } from '../support/seed.ts';
import { failure, type FakeTime } from './fake-time.ts';
import { fails, FakeStream, gives, never, scene, type Answer, type Scene } from './fake-transport.ts';

const PUT = { revision: 7, created: true };

function delayed(time: FakeTime, delayMs: () => number, answer: Answer = gives(PUT)): Answer {
  return (asked) => new Promise<void>((resolve) => void time.after(delayMs(), resolve)).then(() => answer(asked));
}

/** Nodes that have answered a put at once. */
async function warm(count = 3): Promise<Scene> {
  const made = scene(count);
  for (const node of made.nodes) node.always('put', gives(PUT));
  await made.time.until(made.client.put('a', '1'));
  made.node.asked.length = 0;
  return made;
}

const puts = ({ nodes }: Scene): number[] => nodes.map((node) => node.of('put').length);

describe('a late call', () => {
  test('goes to another node with the same number, and the client stays there', async () => {
    const made = await warm();
    const { client, nodes, node, time } = made;
    node.always(
      'put',
      delayed(time, () => 400),
    );
    await time.until(client.put('a', '2'));
    expect(nodes[1]!.of('put')[0]!.once).toEqual(node.of('put')[0]!.once);
    await time.pass(20_000);
    await time.until(client.put('a', '3'));
    expect(puts(made)).toEqual([1, 2, 0]);
    expect(node.of('put')[0]!.attempt.signal.aborted).toBe(false);
  });

  test('takes the answer of the first node if all are slow', async () => {
    const made = await warm();
    for (const [at, node] of made.nodes.entries()) {
      node.always(
        'put',
        delayed(made.time, () => 800, gives({ ...PUT, revision: at })),
      );
    }
    expect(await made.time.until(made.client.put('a', '2'))).toMatchObject({ revision: 0 });
    expect(puts(made)).toEqual([1, 1, 0]);
  });

  test('takes all other calls of a silent node with it, each time that a node fails', async () => {
    const made = await warm(2);
    for (let round = 0; round < 10; round++) {
      made.nodes[round % 2]!.always('put', never);
      made.nodes[1 - (round % 2)]!.always('put', gives(PUT));
      const startMs = made.time.now();
      await made.time.until(Promise.all(Array.from({ length: 100 }, () => made.client.put('a', '2'))));
      expect(made.time.now() - startMs).toBeLessThan(500);
      await made.time.pass(4000);
    }
  });

  test.each([
    ['without a number', { once: false }, 'x'],
    ['with a large value', {}, 'x'.repeat(1_000_000)],
  ] as const)('is not sent again within a second: a write %s', async (_, options, value) => {
    const made = await warm();
    made.node.always(
      'put',
      delayed(made.time, () => 1000),
    );
    await made.time.until(made.client.put('a', value, options));
    expect(puts(made)).toEqual([1, 0, 0]);
  });

  test('is not sent again while it waits for a lock', async () => {
    const { client, node, nodes, time } = await warm();
    node.always(
      'lockAcquire',
      delayed(time, () => 5000, fails('ERR_LOCK_HELD')),
    );
    expect(await failure(time.until(client.lock('a', { wait: '5s' })))).toMatchObject({ code: 'ERR_LOCK_HELD' });
    expect(nodes.map((each) => each.of('lockAcquire').length)).toEqual([1, 0, 0]);
  });

  test('that has its lock aborts the other attempt neither at its deadline nor by its signal', async () => {
    const { client, node, nodes, time } = await warm();
    node.always('lockAcquire', never);
    nodes[1]!.always('lockAcquire', gives({ name: 'a', token: 1, lease: '5', ttlMs: 15_000 }));
    const controller = new AbortController();
    await time.until(client.lock('a', { timeout: 500, signal: controller.signal }));
    controller.abort();
    await time.pass(3000);
    expect(node.of('lockAcquire')[0]!.attempt.signal.aborted).toBe(false);
    await time.pass(500);
    expect(node.of('lockAcquire')[0]!.attempt.signal.aborted).toBe(true);
  });

  test('is not repeated in a new session if its first attempt may have been applied', async () => {
    const { client, node, nodes, time } = await warm(2);
    node.always('put', never);
    nodes[1]!.always('put', fails('ERR_SESSION_EXPIRED', 'unknown'));
    node.next('put', never, fails('ERR_SESSION_EXPIRED', 'unknown'));
    const error = await failure(time.until(client.put('a', '2')));
    expect(error).toMatchObject({ code: 'ERR_SESSION_EXPIRED', outcome: 'unknown' });
    expect(node.of('leaseGrant').length + nodes[1]!.of('leaseGrant').length).toBe(0);
  });

  test('ends when its client closes, although an attempt has failed before', async () => {
    const made = await warm(2);
    made.node.always('put', never);
    made.nodes[1]!.always('put', never);
    made.nodes[1]!.next('put', fails('ERR_TIMEOUT', 'unknown'));
    const error = failure(made.client.put('a', '2'));
    await made.time.pass(400);
    await made.time.until(made.client.close());
    expect(await made.time.until(error)).toMatchObject({ code: 'ERR_CLOSED', outcome: 'unknown' });
  });

  test('closes the stream that has lost', async () => {
    const { client, node, nodes, time } = await warm();
    const [slow, fast] = [new FakeStream(), new FakeStream()];
    node.always(
      'watch',
      delayed(time, () => 400, gives(slow)),
    );
    nodes[1]!.always('watch', gives(fast));
    const watch = client.watch({ prefix: 'a' });
    void watch.next();
    await time.pass(500);
    expect([slow.closed, fast.closed]).toEqual([true, false]);
    await watch.close();
  });
});

const SEEDS = Array.from({ length: 24 }, (_, run) => TEST_SEED * 100 + run);

test.each(SEEDS)('under overload, second attempts add at most a tenth to the requests: seed %i', async (seed) => {
  const CALLS = 1500;
  const random = new Random(seed);
  const made = await warm(random.between(2, 5));
  const { client, nodes, time } = made;
  const meanMs = random.pick([300, 700, 1400]);
  for (const node of nodes) {
    const batchMs = meanMs * (0.5 + random.float());
    // Answers come at random times, or together at the end of each batch.
    const delayMs = seed % 2 === 0 ? () => 2 * meanMs * random.float() : () => batchMs - (time.now() % batchMs);
    node.always('put', delayed(time, delayMs));
  }
  const callers = random.pick([1, 10, 100]);
  const caller = async (): Promise<void> => {
    for (let call = 0; call < CALLS / callers; call++) await client.put('a', '2');
  };
  await time.until(Promise.all(Array.from({ length: callers }, caller)), CALLS * 3000);
  // Renewals of the session earn attempts too. The calls that follow the last scout pay later.
  const renewals = nodes.flatMap((node) => node.of('leaseRenew')).length;
  const most = CALLS + (CALLS + renewals) * 0.04 + 5 + callers;
  expect(puts(made).reduce((sum, count) => sum + count)).toBeLessThanOrEqual(Math.min(most, CALLS * 1.1));
});
