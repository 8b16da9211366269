/** Writes that a follower has forwarded when the leader changes. */
import { afterEach, describe, expect, it } from 'vitest';
import { KvorumError } from '../../src/index.ts';
import { simCluster, type SimCluster, type SimNode } from '../../src/testing/index.ts';

/** A follower gives up a silent leader within two election timeouts. */
const NOTICED_MS = 2100;
const PATIENT = { timeoutMs: 30_000 };

let cluster: SimCluster;

afterEach(() => cluster.close());

function roles(): { leader: SimNode; followers: SimNode[] } {
  const leader = cluster.leader!;
  return { leader, followers: cluster.nodes.filter((node) => node !== leader) };
}

function isolate({ name }: SimNode): void {
  cluster.partition(
    [name],
    cluster.nodes.map((node) => node.name).filter((other) => other !== name),
  );
}

/** Adds 1 without a number, as etcd's clients write. Resolves with the sum, or with the error. */
function add(node: SimNode): Promise<number | KvorumError> {
  return node
    .call(({ counters }) => counters.add('c', 1, PATIENT))
    .then(
      ({ value }) => value,
      (error: unknown) => {
        if (KvorumError.is(error)) return error;
        throw error;
      },
    );
}

describe.each([3, 5])('a forwarded write, with %i members', (nodes) => {
  it.each(['is cut off', 'hangs'])(
    'ends with an unknown outcome as soon as its leader, which %s, is given up',
    async (fault) => {
      cluster = await simCluster({ nodes, seed: nodes });
      const { leader, followers } = roles();
      if (fault === 'hangs') leader.pause();
      else isolate(leader);
      for (const outcome of await cluster.run(Promise.all(followers.map(add)), NOTICED_MS)) {
        expect(outcome).toMatchObject({ code: 'ERR_TIMEOUT', outcome: 'unknown' });
      }
    },
  );

  it('ends at a follower that is cut off, although no other leader is elected', async () => {
    cluster = await simCluster({ nodes, seed: 2 });
    const follower = roles().followers[0]!;
    isolate(follower);
    expect(await cluster.run(add(follower), NOTICED_MS)).toMatchObject({ code: 'ERR_TIMEOUT', outcome: 'unknown' });
  });

  it.each([
    { sick: 'nothing', linkMs: 1, diskMs: 0.3 },
    { sick: 'links', linkMs: 450, diskMs: 0.3 },
    { sick: 'disk', linkMs: 1, diskMs: 600 },
  ])('is applied once and answered through a handover; slow at the leader: $sick', async ({ linkMs, diskMs }) => {
    let sick: SimNode | null = null;
    cluster = await simCluster({
      nodes,
      seed: 3,
      writeMs: (name) => (name === sick?.name ? diskMs : 0.3),
      network: { delayMs: (from, to) => (from === sick?.address || to === sick?.address ? linkMs : 1) },
    });
    const { leader, followers } = roles();
    sick = leader;
    const sums: Promise<number | KvorumError>[] = [];
    let handover: Promise<unknown> | null = null;
    for (let round = 0; round < 60; round++) {
      sums.push(...followers.map(add));
      if (round === 20) handover = leader.call((node) => node.transferLeadership());
      await cluster.advance(50);
    }
    await cluster.run(handover!);
    expect(cluster.leader).not.toBe(leader);
    expect(new Set(await cluster.run(Promise.all(sums), 2000))).toEqual(new Set(sums.map((_, at) => at + 1)));
    expect(await cluster.run(leader.call(({ counters }) => counters.get('c')))).toMatchObject({ value: sums.length });
  });
});

it('a forwarded write succeeds if its follower gives up the leader only for a moment', async () => {
  let silentUntil = 0;
  let follower: SimNode | undefined = undefined;
  cluster = await simCluster({
    seed: 6,
    network: { delayMs: (_, to) => (to === follower?.address ? Math.max(1, silentUntil - cluster.now) : 1) },
  });
  follower = roles().followers[0];
  silentUntil = cluster.now + 1450;
  const sum = add(follower!);
  await cluster.until(() => follower!.node.cluster().leader === null, 'the follower gives up the leader', 1400);
  expect(await cluster.run(sum)).toBe(1);
});

it('a leader that hands over and then hangs keeps a forwarded write for three election timeouts', async () => {
  cluster = await simCluster({ seed: 4, network: { delayMs: () => 10 } });
  const { leader, followers } = roles();
  leader.call((node) => node.transferLeadership(followers[0]!.name)).catch(() => undefined);
  await cluster.advance(1);
  leader.pause();
  const startedAt = cluster.now;
  expect(await cluster.run(add(followers[1]!), 3100)).toMatchObject({ code: 'ERR_TIMEOUT', outcome: 'unknown' });
  expect(cluster.now - startedAt).toBeGreaterThan(3000);
});

it('a leader that is deposed does not pass on the queued writes of other members', async () => {
  cluster = await simCluster({ seed: 5 });
  const { leader, followers } = roles();
  for (const { address } of followers) cluster.network.cutOneWay(leader.address, address);
  // The first write is appended, and the second one waits for it in the queue of the leader.
  const outcomes = [];
  for (const key of ['appended', 'queued']) {
    outcomes.push(followers[0]!.call((node) => node.put(key, '', PATIENT)).catch((error: unknown) => error));
    await cluster.advance(100);
  }
  expect(await cluster.run(Promise.all(outcomes), NOTICED_MS)).toMatchObject([
    { outcome: 'unknown' },
    { outcome: 'unknown' },
  ]);
  cluster.heal();
  await cluster.advance('3s');
  expect(await cluster.run(leader.call((node) => node.get('queued')))).toMatchObject({ entry: null });
});
