/** Writes that a follower has forwarded when the leader changes. */
import { afterEach, describe, expect, it } from 'vitest';
import { KvorumError } from '../../../src/index.ts';
import { simCluster, type SimCluster, type SimNode } from '../../../src/testing/index.ts';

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

/** Adds 1, without a number as etcd's clients write. Resolves with the sum, or with the error. */
function add(node: SimNode): Promise<number | KvorumError> {
  return outcomeOf(node.call(({ counters }) => counters.add('c', 1, PATIENT)));
}

function addOnce(node: SimNode): Promise<number | KvorumError> {
  const once = { key: `${node.name} ${cluster.now}` };
  return outcomeOf(node.call(({ counters }) => counters.add('c', 1, { ...PATIENT, once })));
}

function outcomeOf(call: Promise<{ value: number }>): Promise<number | KvorumError> {
  return call.then(
    ({ value }) => value,
    (error: unknown) => {
      if (KvorumError.is(error)) return error;
      throw error;
    },
  );
}

describe.each([3, 5])('a forwarded write, with %i members', (nodes) => {
  it.each(['is cut off', 'hangs'])('ends early if it can be repeated, and its leader %s', async (fault) => {
    cluster = await simCluster({ nodes, seed: nodes });
    const { leader, followers } = roles();
    const { id } = await cluster.run(leader.call(({ leases }) => leases.grant({ ttlMs: 60_000 })));
    // A follower that lacks the lease would read first, and forward only to the next leader.
    await cluster.run(followers[0]!.call(({ leases }) => leases.get(id)));
    if (fault === 'hangs') leader.pause();
    else isolate(leader);
    const renewal = followers[0]!.call(({ leases }) => leases.renew(id, PATIENT)).catch((error: unknown) => error);
    for (const outcome of await cluster.run(Promise.all([renewal, ...followers.map(addOnce)]), NOTICED_MS)) {
      expect(outcome).toMatchObject({ code: 'ERR_TIMEOUT', outcome: 'unknown' });
    }
  });

  it('ends early at a follower that is cut off if it can be repeated, although the leader stays', async () => {
    cluster = await simCluster({ nodes, seed: 2 });
    const follower = roles().followers[0]!;
    isolate(follower);
    expect(await cluster.run(addOnce(follower), NOTICED_MS)).toMatchObject({ code: 'ERR_TIMEOUT', outcome: 'unknown' });
  });

  it.each([1700, 4000])('without a number is applied once and answered after a pause of %i ms', async (pauseMs) => {
    cluster = await simCluster({ nodes, seed: pauseMs, writeMs: () => 25 });
    const { leader, followers } = roles();
    // The first writes are in the log of the leader when it pauses, and the others are not.
    const sums = followers.map(add);
    await cluster.advance(10);
    leader.pause();
    sums.push(...followers.map(add));
    await cluster.advance(pauseMs);
    leader.resume();
    expect(new Set(await cluster.run(Promise.all(sums), 2000))).toEqual(new Set(sums.map((_, at) => at + 1)));
    expect(cluster.leader).not.toBe(leader);
  });

  it('with a number is answered through a handover between healthy members', async () => {
    cluster = await simCluster({ nodes, seed: 7 });
    const { leader, followers } = roles();
    const handover = leader.call((node) => node.transferLeadership());
    await cluster.advance(0);
    const sums = await cluster.run(Promise.all(followers.map(addOnce)));
    await cluster.run(handover);
    expect(new Set(sums)).toEqual(new Set(sums.map((_, at) => at + 1)));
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

it('writes that wait for a hanging leader do not hold up the writes to the next one', async () => {
  cluster = await simCluster({ seed: 4 });
  const { leader, followers } = roles();
  const put = (node: SimNode): Promise<unknown> => node.call((each) => each.put('k', new Uint8Array(1e6), PATIENT));
  leader.pause();
  for (const follower of followers) for (let at = 0; at < 12; at++) put(follower).catch(() => undefined);
  await cluster.advance(NOTICED_MS);
  expect(await cluster.run(Promise.all(followers.map(put)), 1000)).toHaveLength(2);
});

it('a leader that is deposed does not pass on the queued writes of other members', async () => {
  cluster = await simCluster({ seed: 5 });
  const { leader, followers } = roles();
  for (const { address } of followers) cluster.network.cutOneWay(leader.address, address);
  // The first write is appended, and the second one waits for it in the queue of the leader.
  const outcomes = [];
  for (const key of ['appended', 'queued']) {
    outcomes.push(
      followers[0]!.call((node) => node.put(key, '', { ...PATIENT, once: { key } })).catch((error: unknown) => error),
    );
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
