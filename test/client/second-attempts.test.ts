/** Which late calls a client sends to a second node, and how many. */
import { describe, expect, test } from 'vitest';

import { Random } from '../../src/testing/random.ts';
import { TEST_SEED } from '../support/seed.ts';
import { failure, type FakeTime } from './fake-time.ts';
import { fails, FakeStream, gives, never, scene, type Answer, type Method, type Scene } from './fake-transport.ts';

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

  test('is not repeated at its usual time limit while the whole cluster is slow', async () => {
    const made = await warm();
    const put = async (delayMs: number): Promise<number> => {
      for (const node of made.nodes) {
        node.asked.length = 0;
        node.always(
          'put',
          delayed(made.time, () => delayMs),
        );
      }
      await made.time.until(made.client.put('a', '2'));
      return puts(made).reduce((sum, count) => sum + count);
    };
    expect([await put(2000), await put(5000)]).toEqual([2, 1]);
  });

  test('is not repeated at its usual time limit if its node has given a late answer meanwhile', async () => {
    const made = await warm();
    const { client, nodes, node, time } = made;
    for (const each of nodes) each.always('put', never);
    node.next(
      'put',
      delayed(time, () => 2000),
      delayed(time, () => 5000),
    );
    await time.until(Promise.all([client.put('a', '2'), client.put('b', '2')]));
    expect(node.of('put').map(({ attempt }) => attempt.signal.aborted)).toEqual([false, false]);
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

describe('the second attempt', () => {
  const count = ({ nodes }: Scene, method: Method): number[] => nodes.map((node) => node.of(method).length);

  test('is the last one while all nodes are silent, also of a renewal', async () => {
    const made = await warm(5);
    const { client, node, nodes, time } = made;
    node.always('leaseGrant', gives({ id: '5', ttlMs: 5000 }));
    await time.until(client.lease({ ttl: '5s' }));
    for (const each of nodes) for (const method of ['put', 'leaseRenew'] as const) each.always(method, never);
    await time.pass(1700);
    void client.put('a', '2').catch(() => undefined);
    await time.pass(3200);
    expect(count(made, 'put')).toEqual([1, 1, 0, 0, 0]);
    expect(count(made, 'leaseRenew')).toEqual([1, 1, 0, 0, 0]);
  });

  test('is not made for each renewal of a slow cluster, but for one that takes longer still', async () => {
    const made = await warm(2);
    const { client, node, nodes, time } = made;
    const granted = gives({ id: '5', ttlMs: 10_000 });
    node.always('leaseGrant', granted);
    const { signal } = await time.until(client.lease({ ttl: '10s' }));
    for (const each of nodes) {
      each.always(
        'leaseRenew',
        delayed(time, () => 3400, granted),
      );
    }
    await time.pass(18_000);
    expect(count(made, 'leaseRenew')).toEqual([5, 1]);
    node.always('leaseRenew', never);
    nodes[1]!.always('leaseRenew', granted);
    await time.pass(20_000);
    expect(signal.aborted).toBe(false);
  });

  test('is not made from savings after a late answer, until an answer comes in time', async () => {
    const made = await warm(2);
    const { client, nodes, time } = made;
    const attempts = async (delayMs: number): Promise<number> => {
      for (const node of nodes) {
        node.asked.length = 0;
        node.always(
          'put',
          delayed(time, () => delayMs),
        );
      }
      await time.until(client.put('a', '2'));
      return nodes.flatMap((node) => node.of('put')).length;
    };
    const counts: number[] = [];
    for (const delayMs of [2000, 1000, 1000, 1, 1000]) counts.push(await attempts(delayMs));
    expect(counts).toEqual([2, 1, 1, 1, 2]);
  });

  test('is made from savings if the late answer came from another node, as after an election', async () => {
    const made = await warm();
    const { client, nodes, time } = made;
    for (const node of nodes) {
      node.always(
        'put',
        delayed(time, () => 1000),
      );
    }
    await time.until(client.put('a', '2'));
    nodes[0]!.always('put', fails('ERR_TIMEOUT'));
    nodes[1]!.always('put', never);
    nodes[2]!.always('put', gives(PUT));
    const startMs = time.now();
    await time.until(client.put('a', '3'));
    expect(time.now() - startMs).toBeLessThan(1000);
  });

  test('is made from savings if a node that was a little slow falls silent, as a starved leader does', async () => {
    const { client, node, nodes, time } = await warm();
    for (const each of nodes)
      each.always(
        'put',
        delayed(time, () => 400),
      );
    await time.until(client.put('a', '2'));
    for (const each of nodes) each.always('put', each === node ? never : gives(PUT));
    const startMs = time.now();
    await time.until(Promise.all([client.put('a', '3'), client.put('b', '3')]));
    expect(time.now() - startMs).toBeLessThan(1000);
  });

  test('goes again to a node that has ended it at a change of the leader', async () => {
    const made = await warm(2);
    const { client, nodes, time } = made;
    const answers = [fails('ERR_TIMEOUT'), gives(PUT)];
    nodes[0]!.always('put', never);
    nodes[1]!.always('put', (asked) => answers.shift()!(asked));
    const startMs = time.now();
    await time.until(client.put('a', '2'));
    expect([time.now() - startMs < 1000, puts(made)]).toEqual([true, [1, 2]]);
  });

  test.each(['ERR_UNAVAILABLE', 'ERR_NO_LEADER'] as const)('passes each node with %s once', async (code) => {
    const made = await warm(4);
    made.node.always(
      'put',
      delayed(made.time, () => 3000),
    );
    for (const node of made.nodes.slice(1)) node.always('put', fails(code));
    expect(await made.time.until(made.client.put('a', '2'))).toMatchObject(PUT);
    expect(puts(made)).toEqual([1, 1, 1, 1]);
  });

  test('is not passed on by an overloaded node', async () => {
    const made = await warm();
    made.node.always(
      'put',
      delayed(made.time, () => 3000),
    );
    made.nodes[1]!.always('put', fails('ERR_OVERLOADED'));
    await made.time.until(made.client.put('a', '2'));
    expect(puts(made)).toEqual([1, 1, 0]);
  });

  test('delays no retry of the first attempt, and leaves the outcome unknown', async () => {
    const { client, node, nodes, time } = await warm();
    node.always(
      'put',
      delayed(time, () => 600, fails('ERR_NO_LEADER')),
    );
    nodes[1]!.always('put', never);
    nodes[2]!.always('put', fails('ERR_FORBIDDEN'));
    const error = await failure(time.until(client.put('a', '2'), 1000));
    expect(error).toMatchObject({ code: 'ERR_FORBIDDEN', outcome: 'unknown' });
  });
});

describe('a read', () => {
  const PAGE = { revision: 7, entries: [], count: 0, nextCursor: null };

  /** A page whose parts arrive from `fromMs` to `toMs` after the request. */
  function arriving(time: FakeTime, fromMs: number, toMs: number, end: Answer = gives(PAGE)): Answer {
    return (asked) => {
      for (let ms = fromMs; ms < toMs; ms += 100) {
        time.after(ms, () => (asked.attempt.inflow = { arrivedAt: time.now() }));
      }
      return delayed(time, () => toMs, end)(asked);
    };
  }

  test('is neither late nor timed out while its answer is arriving', async () => {
    const { client, node, nodes, time } = await warm();
    node.always('list', arriving(time, 10, 8000));
    await time.until(client.list());
    expect(nodes.map((each) => each.of('list').length)).toEqual([1, 0, 0]);
  });

  test('ends at its deadline while its answer is arriving', async () => {
    const { client, node, time } = await warm();
    node.always('list', arriving(time, 10, 8000));
    expect(await failure(time.until(client.list({ timeout: '5s' }), 5001))).toMatchObject({ code: 'ERR_TIMEOUT' });
  });

  test('is late if its answer stops halfway', async () => {
    const { client, node, nodes, time } = await warm();
    node.always('list', arriving(time, 10, 1000, never));
    nodes[1]!.always('list', gives(PAGE));
    await time.until(client.list(), 1400);
    expect(node.of('list')[0]!.attempt.signal.aborted).toBe(true);
  });

  test.each([
    [400, 400, [false, true]],
    [1500, 10, [true, false]],
  ])('keeps only the answer that begins first: after %i and %i ms', async (firstMs, secondMs, aborted) => {
    const { client, node, nodes, time } = await warm(2);
    node.always('list', arriving(time, firstMs, 2000));
    nodes[1]!.always('list', arriving(time, secondMs, 2000));
    const page = client.list();
    await time.pass(600);
    expect(nodes.map((each) => each.of('list')[0]!.attempt.signal.aborted)).toEqual(aborted);
    await time.until(page);
  });

  test.each([true, false])('that has lost moves the watches only of a silent node: %s', async (isSilent) => {
    const { client, node, nodes, time } = await warm(2);
    const stream = new FakeStream();
    node.always('watch', gives(stream));
    nodes[1]!.always('watch', gives(new FakeStream()));
    const watch = client.watch({ prefix: 'a' });
    void watch.next();
    await time.pass(1);
    node.always('list', never);
    node.always('cluster', isSilent ? never : delayed(time, () => 1000, gives({})));
    nodes[1]!.always('list', gives(PAGE));
    await time.until(Promise.all([client.list(), client.list()]));
    // The time counts from the first read.
    await time.pass(3501 - (time.now() - node.of('list')[0]!.at));
    expect(node.of('cluster')).toHaveLength(1);
    expect(stream.closed).toBe(isSilent);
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
  // Renewals of the session earn attempts too. The calls that follow the last canary pay later.
  const renewals = nodes.flatMap((node) => node.of('leaseRenew')).length;
  const most = CALLS + (CALLS + renewals) * 0.04 + 5 + callers;
  expect(puts(made).reduce((sum, count) => sum + count)).toBeLessThanOrEqual(Math.min(most, CALLS * 1.1));
});
