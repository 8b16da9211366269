/** Streams of members that have no leader, in whole clusters on virtual time. */
import { afterEach, expect, test, vi } from 'vitest';
import { text, type Client, type ClientEnvironment } from '../../../src/client/index.ts';
import { createClient } from '../../../src/client/client.ts';
import { needingLeader } from '../../../src/api/needs-leader.ts';
import { simCluster, type SimCluster } from '../../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import { SimTransport } from '../../../src/testing/sim-transport.ts';
import { TEST_SEED } from '../../support/seed.ts';
import { consume } from '../outcomes.ts';

const UNAVAILABLE = { code: 'ERR_UNAVAILABLE', message: expect.stringContaining('no leader') as unknown };

let cluster: SimCluster;

afterEach(() => cluster.close());

/** Opens a stream of each kind. */
async function consumeAll(node: SimNode['node'], options: object): Promise<{ items: unknown[]; error: unknown }[]> {
  const watch = await cluster.run(node.watch({ ...options, key: 'key' }));
  const streams = [watch, node.elections.observe('e', options), node.shards.watch('s', options)];
  return streams.map((stream) => consume<unknown>(stream));
}

async function add(name: string, role: 'agent' | 'learner'): Promise<SimNode> {
  const added = cluster.add(name, { role });
  void added.start();
  await cluster.until(() => added.state === 'running' && added.node.readiness().ready, `${name} is ready`);
  return added;
}

/** Returns a client that knows only these nodes. */
function clientOf(names: readonly string[]): Client {
  const { time } = cluster;
  const random = cluster.random.fork();
  const environment: ClientEnvironment = {
    now: () => time.now,
    random: () => random.float(),
    after: (delayMs, task) => time.schedule(delayMs, task),
  };
  const transports = names.map((name) => new SimTransport(cluster.node(name)));
  return createClient(transports, text, { environment });
}

/** Cuts members off from the other members. Agents still reach all of them. */
function cutOff(...cut: readonly SimNode[]): void {
  const agents = cluster.nodes.filter(({ name }) => name.startsWith('a'));
  const others = cluster.nodes.filter((node) => !cut.includes(node) && !agents.includes(node));
  cluster.partition(
    cut.map(({ name }) => name),
    others.map(({ name }) => name),
  );
}

test('without a majority, a watch is opened again at most once in three election time-outs', async () => {
  cluster = await simCluster();
  const [last, ...others] = cluster.nodes;
  const watch = cluster.client().watch();
  await cluster.run(watch.ready());
  const next = watch.next();
  for (const node of others) node.crash();
  await cluster.advance('10s');
  const opened = vi.spyOn(last!.node, 'watch');
  await cluster.advance('30s');
  expect(opened.mock.calls.length).toBeLessThanOrEqual(11);
  await cluster.start();
  await cluster.run(cluster.client().put('key', 'new'));
  expect((await cluster.run(next)).value).toMatchObject({ events: [{ key: 'key' }] });
});

test.each(['leader', 'follower', 'learner'] as const)('a %s that is cut off ends clients’ streams', async (role) => {
  cluster = await simCluster();
  const leader = cluster.leader!;
  const follower = cluster.nodes.find((node) => node !== leader)!;
  const cut = role === 'learner' ? await add('n4', 'learner') : { leader, follower }[role];
  const { node } = cut;
  await cluster.run(node.put('key', 'old'));
  const held = await cluster.run(node.locks.acquire('lock', { ttlMs: 60_000 }));
  const wait = node.locks.acquire('lock', { ttlMs: 60_000, waitMs: 60_000 });
  const ended = await consumeAll(node, needingLeader({}));
  const direct = await consumeAll(node, {});
  await cluster.advance(100);

  cutOff(cut);
  await cluster.advance('3s');
  expect(ended).toMatchObject(ended.map(() => ({ error: null })));
  await cluster.advance('3s');
  expect(ended).toMatchObject(ended.map(() => ({ error: UNAVAILABLE })));
  const late = consume(await node.watch(needingLeader({ key: 'key', from: 1 })));
  await cluster.advance('3s');
  expect(late).toMatchObject({ items: [{ events: [{ type: 'put' }] }], error: UNAVAILABLE });
  expect(await node.get('key', { consistency: 'stale' })).toMatchObject({ entry: { key: 'key' } });

  await cluster.run(cluster.client().put('key', 'new'));
  cluster.heal();
  await cluster.until(() => node.cluster().leader !== null, 'a leader is known');
  const healed = consume(await node.watch(needingLeader({ from: 1 })));
  await cluster.run(node.locks.release('lock', { token: held.token }));
  expect((await cluster.run(wait)).token).toBeGreaterThan(held.token);
  expect([healed, ...direct].map(({ error }) => error)).toEqual([null, null, null, null]);
  expect(direct[0]!.items).toMatchObject([{ events: [{ type: 'put' }] }]);
});

test('elections and a pause of the process end no stream', async () => {
  cluster = await simCluster({ seed: TEST_SEED });
  for (const fault of ['crash', 'cut', 'crash', 'cut'] as const) {
    const leader = cluster.leader!;
    const others = cluster.nodes.filter((node) => node !== leader);
    const watches = Promise.all(others.map(({ node }) => node.watch(needingLeader({}))));
    const streams = (await cluster.run(watches)).map(consume);
    if (fault === 'crash') leader.crash();
    else cutOff(leader);
    await cluster.advance('6s');
    cluster.heal();
    await cluster.start();
    others[0]!.pause();
    await cluster.advance('10s');
    others[0]!.resume();
    await cluster.advance('5s');
    expect(streams).toMatchObject([{ error: null }, { error: null }]);
  }
});

test('an agent passes the end on, but only to clients', async () => {
  cluster = await simCluster();
  const { node } = await add('a1', 'agent');
  const ended = await consumeAll(node, needingLeader({}));
  const direct = await consumeAll(node, {});
  await cluster.advance(100);
  cluster.partition(['n1'], ['n2'], ['n3']);
  await cluster.advance('6s');
  expect(ended.map(({ error }) => error)).toMatchObject([UNAVAILABLE, UNAVAILABLE, UNAVAILABLE]);
  expect(direct.map(({ error }) => error)).toEqual([null, null, null]);

  // A client can begin to watch during the outage, at a revision.
  const watch = clientOf(['a1']).watch({ key: 'key', from: 1 });
  await cluster.run(watch.ready());
  const keys = consume(watch);
  await cluster.advance('30s');
  cluster.heal();
  await cluster.advance('5s');
  const { revision } = await cluster.run(cluster.client().put('key', 'new'));
  await cluster.advance('1s');
  expect(keys).toMatchObject({ items: [{ revision }], error: null });
});

test.each([0, 1])('clients get each change once and soon, through cuts and outages (%i)', async (run) => {
  cluster = await simCluster({ seed: TEST_SEED * 2 + run, nodes: run % 2 === 0 ? 3 : 5 });
  const members = [...cluster.nodes];
  const names = members.map(({ name }) => name);
  await add('a1', 'agent');
  const writer = clientOf(names);
  const followers = [];
  for (const nodes of [names, names.toReversed(), ['a1']]) {
    const client = clientOf(nodes);
    const watch = client.watch({ key: 'key' });
    await cluster.run(watch.ready());
    followers.push({ keys: consume(watch), election: consume(client.election('e').observe()) });
  }
  const revisions: number[] = [];
  for (let round = 0; round < members.length + 2; round++) {
    // Each member is cut off once. Between them, the cluster loses its quorum, and all its nodes.
    if (round === 1) cluster.partition(...names.map((name) => [name]));
    else if (round === 3) for (const member of members) member.crash();
    if (round === 1 || round === 3) {
      await cluster.advance('40s');
      cluster.heal();
      await cluster.start();
    } else cutOff(members[(round - Number(round > 1) - Number(round > 3) + run) % members.length]!);
    await cluster.advance('8s');
    const { revision } = await cluster.run(writer.put('key', String(round)));
    const lead = await cluster.run(writer.election('e').campaign({ value: String(round) }));
    revisions.push(revision);
    await cluster.advance('2s');
    for (const { keys, election } of followers) {
      expect([keys.error, election.error]).toEqual([null, null]);
      expect(keys.items.map((batch) => batch.revision)).toEqual(revisions);
      expect(election.items.at(-1)).toMatchObject({ value: String(round) });
    }
    await cluster.run(lead.resign());
    cluster.heal();
    await cluster.advance('3s');
  }
});
