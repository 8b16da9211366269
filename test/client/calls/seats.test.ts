/** Calls share a bounded number of connections, and wait for a seat. */
import { describe, expect, test } from 'vitest';

import { KvorumError } from '../../../src/errors.ts';
import { Random } from '../../../src/testing/random.ts';
import { TEST_SEED } from '../../support/seed.ts';
import { failure, type FakeTime } from '../fake-time.ts';
import { fails, FakeStream, gives, never, scene, type Answer, type Scene } from '../fake-transport.ts';

const PUT = { revision: 7, created: true };
const NO_ENTRY = { entry: null };

function delayed(time: FakeTime, delayMs: number, answer: Answer = gives(NO_ENTRY)): Answer {
  return (asked) => new Promise<void>((resolve) => void time.after(delayMs, resolve)).then(() => answer(asked));
}

function times<T>(count: number, make: (at: number) => T): T[] {
  return Array.from({ length: count }, (_, at) => make(at));
}

/** Starts reads whose end does not matter. */
function flood({ client }: Scene, count: number): void {
  void Promise.allSettled(times(count, () => client.get('a')));
}

/** Returns the number of reads that the first node gets in each of some periods. */
async function rounds({ node, time }: Scene, count: number, periodMs: number): Promise<number[]> {
  const counts: number[] = [];
  while (counts.length < count) {
    node.asked.length = 0;
    await time.pass(counts.length === 0 ? periodMs / 2 : periodMs);
    counts.push(node.of('get').length);
  }
  return counts;
}

describe('the seats of an endpoint', () => {
  test('double with each round of answers up to a bound, and begin anew after a rest', async () => {
    const made = scene();
    made.node.always('get', delayed(made.time, 40));
    for (let burst = 0; burst < 2; burst++) {
      made.node.asked.length = 0;
      flood(made, 1008);
      expect(made.node.asked).toHaveLength(16);
      expect(await rounds(made, 7, 40)).toEqual([0, 32, 64, 128, 256, 256, 256]);
      await made.time.pass(5000);
    }
  });

  test('grow slowly while the answers are late', async () => {
    const made = scene();
    made.node.always('get', delayed(made.time, 900));
    flood(made, 500);
    const counts = await rounds(made, 5, 900);
    expect(counts.at(-1)).toBeGreaterThan(64);
    expect(counts.at(-1)).toBeLessThanOrEqual(5 * 16);
  });

  test('do not bound calls that share one connection', () => {
    const made = scene();
    Object.assign(made.node, { endpoint: 'kvorum://n1:7201' });
    made.node.always('get', never);
    flood(made, 300);
    expect(made.node.asked).toHaveLength(300);
  });
});

describe('the seats of all endpoints together', () => {
  test('stay bounded while a client goes from one slow node to the next', async () => {
    const made = scene(8);
    const random = new Random(1);
    let [pending, most] = [0, 0];
    for (const node of made.nodes) {
      node.always('put', async (asked) => {
        most = Math.max(most, ++pending);
        await delayed(made.time, random.between(300, 1500))(asked);
        pending--;
        return random.chance(0.1) ? fails('ERR_UNAVAILABLE')(asked) : PUT;
      });
    }
    void Promise.allSettled(times(1000, () => made.client.put('a', '1')));
    await made.time.pass(5000);
    expect(most).toBeGreaterThan(64);
    expect(most).toBeLessThanOrEqual(64 + made.nodes.length);
  });

  test.each([20, 300])('do not keep the calls of a hung node from one that is %i ms away', async (delayMs) => {
    const { client, node, nodes, time } = scene(2);
    const write = (count: number): Promise<unknown> => Promise.all(times(count, () => client.put('a', '1')));
    node.always('put', delayed(time, 20, gives(PUT)));
    await time.until(write(500));
    node.always('put', never);
    nodes[1]!.always('put', delayed(time, delayMs, gives(PUT)));
    await time.until(write(100), 450 + 2 * delayMs);
    expect(nodes[1]!.of('put')).toHaveLength(100);
  });

  test('do not keep calls from a healthy node while another answers one call now and then', async () => {
    const { client, node, nodes, time } = scene(2);
    node.always('put', delayed(time, 20, gives(PUT)));
    await time.until(Promise.all(times(500, () => client.put('a', '1'))));
    let backlogMs = 0;
    node.always('put', (asked) => delayed(time, (backlogMs += 200), gives(PUT))(asked));
    nodes[1]!.always('put', delayed(time, 40, gives(PUT)));
    await time.until(Promise.all(times(200, () => client.put('a', '1'))), 500);
    expect(nodes[1]!.of('put').length).toBeGreaterThan(190);
  });
});

describe('a call that waits for a seat', () => {
  async function behindSilence(): Promise<Scene> {
    const made = scene();
    made.node.always('put', gives(PUT));
    await made.time.until(made.client.put('a', '1'));
    made.node.asked.length = 0;
    made.node.always('get', never);
    flood(made, 16);
    return made;
  }

  test('ends at its deadline, by its signal and with its client, and has no effect', async () => {
    const { client, node, time } = await behindSilence();
    const controller = new AbortController();
    const aborted = failure(client.put('a', '2', { signal: controller.signal }));
    const closed = failure(client.put('a', '2'));
    const late = failure(client.put('a', '2', { timeout: 500 }));
    expect(await time.until(late, 500)).toMatchObject({ code: 'ERR_TIMEOUT', outcome: 'none' });
    controller.abort();
    expect(await aborted).toBe(controller.signal.reason);
    await time.until(client.close());
    expect(await closed).toMatchObject({ code: 'ERR_CLOSED', outcome: 'none' });
    expect(node.of('put')).toEqual([]);
    expect(time.pending).toBe(0);
  });

  test.each(['ERR_TIMEOUT', 'ERR_CLOSED'])('keeps the unknown outcome of an earlier attempt: %s', async (code) => {
    const made = scene();
    const { client, node, time } = made;
    node.next('put', delayed(time, 10, fails('ERR_TIMEOUT', 'unknown')));
    node.always('get', never);
    const error = failure(client.put('a', '2', { timeout: 1000 }));
    await time.pass(5);
    flood(made, 20);
    await time.pass(500);
    if (code === 'ERR_CLOSED') await time.until(client.close());
    expect(await time.until(error)).toMatchObject({ code, outcome: 'unknown' });
  });

  test('has the whole time of an attempt once it is sent', async () => {
    const { client, node, time } = scene();
    node.always('get', delayed(time, 3000));
    await time.until(Promise.all(times(32, () => client.get('a'))));
    expect(node.of('get')).toHaveLength(32);
  });

  test('goes to a healthy endpoint if calls without a second attempt fill a silent one', async () => {
    const { client, node, nodes, time } = scene(2);
    node.always('put', never);
    nodes[1]!.always('get', delayed(time, 5));
    void Promise.allSettled(times(16, () => client.put('a', '2', { once: false })));
    await time.pass(0);
    await time.until(Promise.all(times(200, () => client.get('a'))), 800);
    expect(node.of('get')).toEqual([]);
  });

  test('tries each other endpoint with one call while all are silent', async () => {
    const { client, nodes, time } = scene(3);
    for (const node of nodes) node.always('put', never);
    void Promise.allSettled(times(200, () => client.put('a', '2', { once: false })));
    await time.pass(3000);
    expect(nodes.map(({ asked }) => asked.length)).toEqual([16, 1, 1]);
  });
});

test('renewals, releases and watches do not wait behind short calls', async () => {
  const made = scene();
  const { client, node, time } = made;
  for (const method of ['leaseGrant', 'leaseRenew'] as const) node.always(method, gives({ id: '5', ttlMs: 3000 }));
  const lease = await time.until(client.lease({ ttl: '3s' }));
  node.always('get', never);
  node.always('watch', gives(new FakeStream().push({ revision: 1, events: [], position: null })));
  flood(made, 500);
  await time.pass(6500);
  expect(lease.signal.aborted).toBe(false);
  await time.until(client.watch().ready(), 1);
  await time.until(lease.close(), 1);
});

test('the renewals of many leases do not wait for each other', async () => {
  const { client, node, time } = scene();
  node.always('leaseGrant', gives({ id: '5', ttlMs: 3000 }));
  node.always('leaseRenew', delayed(time, 900, gives({ id: '5', ttlMs: 3000 })));
  const leases = await time.until(Promise.all(times(100, () => client.lease({ ttl: '3s' }))));
  await time.pass(4000);
  expect(leases.filter(({ signal }) => signal.aborted)).toHaveLength(0);
});

test('short calls do not wait behind watches that open, or waits for locks', async () => {
  const { client, node, time } = scene();
  node.always('watch', never);
  node.always('lockAcquire', never);
  node.always('get', gives(NO_ENTRY));
  void Promise.allSettled(times(50, () => client.watch().ready()));
  void Promise.allSettled(times(50, (at) => client.lock(`lock-${at}`, { wait: '5s' })));
  await time.pass(10);
  expect([node.of('watch').length, node.of('lockAcquire').length]).toEqual([16, 50]);
  await time.until(client.get('a'), 1);
});

test('a client that asks for twice what its seats carry still gets what they carry', async () => {
  const { client, node, time } = scene(1, { timeout: '1s' });
  node.always('get', delayed(time, 200));
  let answers = 0;
  for (let round = 0; round < 50; round++) {
    if (round === 40) answers = 0;
    for (let call = 0; call < 256; call++)
      client.get('a').then(
        () => answers++,
        () => undefined,
      );
    await time.pass(100);
  }
  expect(answers).toBeGreaterThanOrEqual(0.9 * 5 * 256);
});

test.each(times(8, (run) => TEST_SEED * 100 + run))('no failure or abort loses a seat: seed %i', async (seed) => {
  const random = new Random(seed);
  const made = scene(random.between(1, 3));
  const { client, nodes, time } = made;
  const ends = [never, fails('ERR_UNAVAILABLE'), fails('ERR_OVERLOADED', 'none', { retryAfterMs: 300 })];
  for (const node of nodes) {
    for (const [method, answer] of [
      ['get', NO_ENTRY],
      ['put', PUT],
    ] as const) {
      node.always(method, (asked) => {
        const end = random.float() < 0.8 ? gives(answer) : random.pick(ends);
        return delayed(time, random.pick([1, 30, 400]), end)(asked);
      });
    }
  }
  const calls: Promise<unknown>[] = [];
  for (let burst = 0; burst < 10; burst++) {
    for (let call = random.between(1, 60); call > 0; call--) {
      const controller = new AbortController();
      if (random.float() < 0.3) time.after(random.pick([1, 30, 400]), () => controller.abort());
      const options = { signal: controller.signal, timeout: random.pick([30, 400, 5000]) };
      const result = random.float() < 0.5 ? client.get('a', options) : client.put('a', '1', options);
      calls.push(
        result.catch((error: unknown) => expect(KvorumError.is(error) || controller.signal.aborted).toBe(true)),
      );
    }
    await time.pass(random.pick([1, 30, 400]));
  }
  await time.until(Promise.all(calls));
  await time.pass(10_000);
  for (const node of nodes) {
    node.asked.length = 0;
    node.always('put', never);
  }
  void Promise.allSettled(times(50, () => client.put('a', '1', { once: false })));
  await time.pass(2000);
  const counts = nodes.map((node) => node.of('put').length).toSorted((a, b) => b - a);
  expect(counts).toEqual([16, 1, 1].slice(0, nodes.length));
});
