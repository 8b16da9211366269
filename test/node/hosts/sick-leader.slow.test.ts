/** The voter that can serve best leads, and nothing else moves the lead. */
import type { Registry } from 'prom-client';
import { describe, expect, test, vi } from 'vitest';

import { createClient } from '../../../src/client/client.ts';
import { text } from '../../../src/client/codec.ts';
import { Random } from '../../../src/testing/random.ts';
import type { SimCluster } from '../../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import { SimTransport } from '../../../src/testing/sim-transport.ts';
import { kitEnvironment } from '../../kit/sim.ts';
import { SICKNESS_KINDS } from '../../sim/sick-hosts.ts';
import { IS_THOROUGH, TEST_SEED } from '../../support/seed.ts';
import { hostCluster } from './host-cluster.ts';

/** A put at a follower crosses four links of 1 ms, and waits for a disk of 2 ms. */
const HEALTHY_MS = 10;
const CAUSES = { disk: 'disk', link: 'network', loss: 'network', starved: 'processor' } as const;
/** `KVORUM_HOST_MINUTES=1440` simulates a day. */
const MINUTES = Number(process.env['KVORUM_HOST_MINUTES'] ?? 3);

function followersOf({ nodes, leader }: SimCluster): SimNode[] {
  return nodes.filter((node) => node !== leader);
}

function sicknessesAt({ node }: SimNode): Record<string, string> {
  return Object.fromEntries(
    node.cluster().members.flatMap(({ name, sickness }) => (sickness ? [[name, sickness]] : [])),
  );
}

describe('a sick leader', () => {
  const cases = SICKNESS_KINDS.flatMap((kind) => [
    { kind, nodes: 3, scale: 0.5 },
    { kind, nodes: 3, scale: 1.5 },
    { kind, nodes: 5, scale: 1 },
  ]);
  test.each(cases)('hands over within 10 s: $kind, $nodes members, scale $scale', async ({ kind, nodes, scale }) => {
    const { cluster, infect, term, write } = await hostCluster({ nodes });
    const sick = cluster.leader!;
    const at = followersOf(cluster)[0]!;
    await write(() => at, 2000);
    const before = term();
    infect(sick, kind, scale);
    await write(() => at, 10_000);
    expect(Math.max(...(await write(() => at, 3000)))).toBeLessThanOrEqual(HEALTHY_MS);
    expect(term()).toBe(before + 1);
    expect(sicknessesAt(at)).toEqual({ [sick.name]: CAUSES[kind] });
  });

  test.each([
    { scale: 1, diskMs: 2, withinMs: 1200 },
    { scale: 1.5, diskMs: 2, withinMs: 1800 },
    { scale: 1, diskMs: 60, withinMs: 1800 },
  ])('that is starved hands over before a lease of 5 s is lost: %o', async ({ scale, diskMs, withinMs }) => {
    const { cluster, infect, warnings, write } = await hostCluster({ writeMs: () => diskMs });
    const sick = cluster.leader!;
    const at = followersOf(cluster)[0]!;
    await write(() => at, 2000);
    infect(sick, 'starved', scale);
    await write(() => at, withinMs);
    expect(at.node.cluster().leader).not.toBeOneOf([null, sick.name]);
    expect(warnings[0]).toMatch(/^handing the lead to n.: its process gets too little processor time; it has stood/u);
  });

  test.each([0, 1])('that is starved passes over follower %i, whose disk is slow', async (slow) => {
    const { cluster, infect, write } = await hostCluster();
    const [sick, followers] = [cluster.leader!, followersOf(cluster)];
    infect(followers[slow]!, 'disk', 0.4);
    await write(() => sick, 4000);
    infect(sick, 'starved', 1.5);
    await cluster.advance('3s');
    expect(cluster.leader?.name).toBe(followers[1 - slow]!.name);
  });

  test('gets no calls from the clients of a follower whose writes its handover has ended', async () => {
    const { cluster, infect } = await hostCluster();
    const [sick, follower] = [cluster.leader!, followersOf(cluster)[0]!];
    const [near, far] = [new SimTransport(follower), new SimTransport(sick)];
    const [nearPuts, farPuts] = [vi.spyOn(near, 'put'), vi.spyOn(far, 'put')];
    const client = createClient([near, far], text, { environment: { ...kitEnvironment(cluster), random: () => 0 } });
    await cluster.run(client.put('a', '1'));
    infect(sick, 'link', 0.7);
    const handover = sick.node.transferLeadership(follower.name);
    await cluster.advance(80);
    await cluster.run(Promise.all([client.put('a', '2'), handover]));
    await cluster.run(client.put('a', '3'));
    expect([nearPuts.mock.calls.length, farPuts.mock.calls.length]).toEqual([4, 0]);
  });

  test('is named in its log and metrics until it has recovered', async () => {
    const { cluster, infect, warnings, write } = await hostCluster();
    const sick = cluster.leader!;
    const at = followersOf(cluster)[0]!;
    const cure = infect(sick, 'disk');
    await write(() => at, 70_000, 500);
    expect(warnings).toEqual([
      expect.stringMatching(
        `^the member ${sick.name} is sick: its disk is slow; a commit takes it 402 ms, and n. \\d ms$`,
      ),
      expect.stringMatching(/^handing the lead to n.: its disk is slow/u),
    ]);
    const metrics = await (sick.node.registry as Registry).metrics();
    expect(metrics).toContain('kvorum_replica_sick{group="1",cause="disk"} 1');
    expect(metrics).toContain('kvorum_raft_handovers_total 1');
    cure();
    await write(() => at, 45_000, 500);
    expect(cluster.nodes.map(sicknessesAt)).toEqual([{}, {}, {}]);
  });

  test.each([3, 5])('hands over to a voter that reaches more of %i voters', async (nodes) => {
    const { cluster, term, write } = await hostCluster({ nodes });
    const at = followersOf(cluster)[0]!;
    const before = term();
    cluster.network.cut(cluster.leader!.address, at.address);
    await write(() => at, 10_000);
    expect(Math.max(...(await write(() => at, 20_000, 500)))).toBeLessThanOrEqual(HEALTHY_MS);
    expect(term()).toBe(before + 1);
  });

  test('tries again at once if its transfer has failed', async () => {
    const { cluster, infect, warnings } = await hostCluster();
    const sick = cluster.leader!;
    const transfers = (): string[] => warnings.filter((line) => line.startsWith('handing'));
    infect(sick, 'link');
    // The first successor hears nothing for as long as the transfer lasts.
    let deafUntilMs = Infinity;
    cluster.network.options.lose = (from, to) => {
      if (from !== sick.address || !transfers()[0]?.includes(`to ${to.split(':')[0]}:`)) return false;
      deafUntilMs = Math.min(deafUntilMs, cluster.now + 1200);
      return cluster.now < deafUntilMs;
    };
    await cluster.advance('12s');
    expect(cluster.leader).not.toBe(sick);
    expect(transfers()).toHaveLength(2);
  });

  test('hands over although its slow links are silent for a second now and then', async () => {
    let sick: string | undefined = undefined;
    const delayMs = (from: string): number => (from === sick ? Math.max(150, 1400 - (cluster.now % 4000)) : 1);
    const { cluster, write } = await hostCluster({ delayMs, timing: { electionTimeoutMs: 2000 } });
    sick = cluster.leader!.name;
    await write(() => cluster.node(sick), 15_000, 250);
    expect(cluster.leader?.name).not.toBe(sick);
  });

  test('that is new hands over within 10 s if all its round trips are slow, despite some jitter', async () => {
    let sick: string | undefined = undefined;
    const random = new Random(1);
    const delayMs = (from: string): number =>
      (from === sick ? 61 : 1) + (random.chance(0.003) ? 150 * random.float() : 0);
    const { cluster, write } = await hostCluster({ delayMs });
    sick = cluster.leader!.name;
    await write(() => cluster.node(sick), 10_000, 250);
    expect(cluster.leader?.name).not.toBe(sick);
  });

  test('stays with the option keepLead, and is still named', async () => {
    const { cluster, infect, write } = await hostCluster({ keepLead: true });
    const sick = cluster.leader!;
    infect(sick, 'link');
    await write(() => sick, 20_000, 500);
    expect(cluster.leader).toBe(sick);
    expect(sicknessesAt(sick)).toEqual({ [sick.name]: 'network' });
  });

  test('with a slow disk makes a caller wait for two writes at most', async () => {
    const { cluster, infect, write } = await hostCluster({ keepLead: true });
    const sick = cluster.leader!;
    infect(sick, 'disk', 1.5);
    await write(() => sick, 3000);
    const times = await write(() => sick, 12_000);
    await cluster.advance('2s');
    // Batches leave at gaps of a sixteenth of that time.
    expect(Math.max(...times)).toBeLessThanOrEqual((2 + 1 / 16) * 600 + HEALTHY_MS);
  });

  test('stays if each majority needs it', async () => {
    const { cluster, infect, write } = await hostCluster();
    const sick = cluster.leader!;
    followersOf(cluster)[0]!.crash();
    infect(sick, 'disk');
    await write(() => sick, 20_000, 500);
    expect(cluster.leader).toBe(sick);
  });

  test('hands over although its candidate was sick some minutes ago', async () => {
    const { cluster, infect, write } = await hostCluster();
    const leader = cluster.leader!;
    const cure = infect(followersOf(cluster)[0]!, 'link');
    await write(() => leader, 20_000, 1000);
    cure();
    await write(() => leader, 150_000, 1000);
    infect(leader, 'link');
    await write(() => leader, 10_000, 1000);
    expect(cluster.leader).not.toBe(leader);
  });
});

test('a leader in a distant region hands over, and is not called sick', async () => {
  const delayMs = (...ends: string[]): number => (ends.includes('n3') ? 40 : 1);
  const { cluster, warnings, write } = await hostCluster({ delayMs });
  const far = cluster.node('n3');
  // The choice of an operator holds for one term, and n3 alone has the whole log for the next.
  await cluster.run(far.node.transferLeadership('n3'));
  cluster.partition(['n1', 'n2'], ['n3']);
  void far.node.put('key', 'value').catch(() => undefined);
  await cluster.advance(10);
  for (const node of cluster.nodes) node.crash({ keepUnsynced: Infinity });
  cluster.heal();
  for (const name of ['n2', 'n3']) void cluster.node(name).start();
  await cluster.until(() => cluster.leader === far, 'n3 leads');
  await cluster.start();
  await write(() => far, 15_000, 500);
  expect(cluster.leader).not.toBe(far);
  expect(warnings).toEqual([expect.stringMatching(/^handing the lead to/u)]);
});

describe("an operator's choice", () => {
  test.each(SICKNESS_KINDS)('is not replaced by the handover of a sick leader: %s', async (kind) => {
    const infected = async () => {
      const hosts = await hostCluster();
      const sick = hosts.cluster.leader!;
      await hosts.write(() => sick, 2000);
      hosts.infect(sick, kind);
      return { ...hosts, sick };
    };
    // The first run shows when the leader hands over, and to whom.
    const first = await infected();
    while (!first.warnings.at(-1)?.startsWith('handing')) await first.write(() => first.sick, 50, 50);
    const { cluster, sick, warnings, write } = await infected();
    await write(() => sick, first.cluster.now - cluster.now - 100, 50);
    const { name } = followersOf(cluster).find((node) => !first.warnings.at(-1)!.includes(`to ${node.name}:`))!;
    expect(await cluster.run(sick.node.transferLeadership(name))).toEqual({ leader: name });
    expect(warnings.join()).not.toContain('handing');
  });

  test.each(['n1', 'n3'])('without a name goes to the near voter, and not to the distant %s', async (far) => {
    const { cluster, write } = await hostCluster({ delayMs: (...ends) => (ends.includes(far) ? 60 : 1) });
    await cluster.run(cluster.node('n2').node.transferLeadership('n2'));
    await write(() => cluster.node('n2'), 3000, 1000);
    const { leader } = await cluster.run(cluster.node('n2').node.transferLeadership());
    expect(leader).not.toBeOneOf([far, 'n2']);
  });

  test('without a name does not pin the only voter that could take over', async () => {
    const { cluster, write } = await hostCluster({ delayMs: (...ends) => (ends.includes('n3') ? 60 : 1) });
    const near = cluster.node('n2');
    await cluster.run(near.node.transferLeadership('n2'));
    cluster.node('n1').crash();
    await write(() => near, 3000, 1000);
    expect(await cluster.run(near.node.transferLeadership())).toEqual({ leader: 'n3' });
    await cluster.start();
    await write(() => near, 20_000, 500);
    expect(cluster.leader?.name).not.toBe('n3');
  });

  test.each([0, 1, 2])('of a distant member stands until it gets worse (asked at member %i)', async (asked) => {
    const { cluster, infect, write } = await hostCluster({ delayMs: (...ends) => (ends.includes('n3') ? 40 : 1) });
    const far = cluster.node('n3');
    await cluster.run(cluster.nodes[asked]!.node.transferLeadership('n3'));
    await write(() => far, 40_000, 1000);
    expect(cluster.leader).toBe(far);
    infect(far, 'link');
    await write(() => far, 10_000, 1000);
    expect(cluster.leader).not.toBe(far);
  });
});

describe('no false alarm', () => {
  test.each(SICKNESS_KINDS)('if a follower is sick: %s', async (kind) => {
    const { cluster, infect, term, write } = await hostCluster();
    const leader = cluster.leader!;
    const sick = followersOf(cluster)[0]!;
    const before = term();
    infect(sick, kind);
    await write(() => leader, 20_000, 250);
    expect(term()).toBe(before);
    expect(sicknessesAt(leader)).toEqual({ [sick.name]: CAUSES[kind] });
  });

  test.each(['disk', 'link'] as const)('if all hosts get sick at once, and recover at once: %s', async (kind) => {
    const { cluster, infect, term, warnings, write } = await hostCluster();
    const leader = cluster.leader!;
    const before = term();
    const cures = cluster.nodes.map((node) => infect(node, kind, 0.5));
    await write(() => leader, 20_000, 250);
    for (const cure of cures) cure();
    await write(() => leader, 20_000, 250);
    expect([term(), warnings]).toEqual([before, []]);
  });

  const starvations = [0.5, 0.85, 1].flatMap((scale) => [0, 130, 390].map((apartMs) => ({ scale, apartMs })));
  test.each(starvations)('if all hosts starve at scale $scale, $apartMs ms apart', async ({ scale, apartMs }) => {
    const { cluster, infect, term, warnings, write } = await hostCluster();
    const leader = cluster.leader!;
    const before = term();
    await write(() => leader, 2000);
    for (const node of [...followersOf(cluster), leader]) {
      infect(node, 'starved', scale);
      await cluster.advance(apartMs);
    }
    await write(() => leader, 5000, 250);
    expect([term(), warnings]).toEqual([before, []]);
  });

  test('if all hosts starve in a rhythm that a follower sleeps through', async () => {
    const { cluster, infect, term, warnings, write } = await hostCluster({ seed: 5 });
    const leader = cluster.leader!;
    const before = term();
    await write(() => leader, 2000, 250);
    for (const node of cluster.nodes) infect(node, 'starved', 0.5);
    await write(() => leader, 20_000, 250);
    expect([term(), warnings]).toEqual([before, []]);
  });

  test('if the leader pauses now and then, or its followers restart', async () => {
    const { cluster, term, write } = await hostCluster();
    const leader = cluster.leader!;
    const before = term();
    for (const follower of [...followersOf(cluster), ...followersOf(cluster)]) {
      leader.pause();
      await write(() => leader, 800);
      leader.resume();
      follower.crash();
      await write(() => leader, 7000, 250);
      await cluster.start();
    }
    expect(term()).toBe(before);
  });

  test('if two pauses of a leader that pauses often meet, until a third one follows', async () => {
    const { cluster, infect, term, write } = await hostCluster();
    const leader = cluster.leader!;
    const before = term();
    for (const pauses of [1, 2, 2, 3]) {
      await write(() => leader, 20_000, 500);
      const cure = infect(leader, 'starved');
      await cluster.advance(400 * pauses);
      cure();
      await cluster.advance('1s');
      expect(term()).toBe(pauses === 3 ? before + 1 : before);
    }
  });

  test.each([0.003, 0.02, 0.1])(
    'if each host delays %f of its writes and frames',
    async (share) => {
      const random = new Random(TEST_SEED);
      const jitter = (): number => 1 + (random.chance(share) ? 150 * random.float() : 0);
      const { cluster, term, warnings, write } = await hostCluster({ delayMs: jitter, writeMs: jitter });
      const leader = cluster.leader!;
      const before = term();
      await write(() => leader, MINUTES * 60_000, 500);
      expect([term(), warnings]).toEqual([before, []]);
    },
    MINUTES * 20_000,
  );

  // With these seeds, the first survey finds the links of a candidate without a late frame.
  test.each([270_108, 270_121])('if a new leader does not know the jitter of its links yet (seed %i)', async (seed) => {
    const random = new Random(seed);
    const jitter = (): number => 1 + (random.chance(0.02) ? 150 * random.float() : 0);
    const { cluster, term, warnings, write } = await hostCluster({ delayMs: jitter, writeMs: jitter });
    const [leader, before] = [cluster.leader!, term()];
    await write(() => leader, 25_000, 500);
    expect([term(), warnings]).toEqual([before, []]);
  });

  test('if jittery links of the leader have some bad seconds in a row, until that lasts a minute', async () => {
    let extraMs = 0;
    let name: string | undefined = undefined;
    const { cluster, term, write } = await hostCluster({ delayMs: (from) => 1 + (from === name ? extraMs : 0) });
    const leader = cluster.leader!;
    name = leader.name;
    const before = term();
    const delay = async (ms: number, forMs: number): Promise<unknown> => ((extraMs = ms), write(() => leader, forMs));
    for (let i = 0; i < 4; i++) await delay(100, 100).then(() => delay(0, 10_000));
    await delay(50, 20_000);
    expect(term()).toBe(before);
    await delay(50, 50_000);
    expect(term()).toBe(before + 1);
  });

  test('healthy members send no probes', async () => {
    const { cluster, write } = await hostCluster();
    const [one, other] = followersOf(cluster) as [SimNode, SimNode];
    await cluster.advance('5s');
    let frames = 0;
    const { options } = cluster.network;
    options.lose = (from, to, channel) => {
      if (from === one.address && to === other.address && channel === 'client') frames++;
      return false;
    };
    await write(() => one, 20_000, 250);
    // Followers still compare their clocks and their states.
    expect(frames).toBeLessThanOrEqual(10);
  });
});

describe('on hosts that are all busy', () => {
  async function busyHosts(nodes: number) {
    const random = new Random(nodes);
    const jitter = (): number => 1 + (random.chance(0.03) ? 80 * random.float() : 0);
    const hosts = await hostCluster({ nodes, delayMs: jitter, writeMs: jitter });
    const leader = hosts.cluster.leader!;
    await hosts.write(() => leader, 60_000, 250);
    return { ...hosts, leader };
  }

  test('the members rarely probe each other', async () => {
    const { cluster, leader, write } = await busyHosts(3);
    const [one, other] = followersOf(cluster) as [SimNode, SimNode];
    let frames = 0;
    cluster.network.options.lose = (from, to, channel) => {
      if (from === one.address && to === other.address && channel === 'client') frames++;
      return false;
    };
    await write(() => leader, 240_000, 1000);
    // A survey takes 40 frames a second.
    expect(frames / 240).toBeLessThan(8);
  });

  test.each(['disk', 'link', 'starved'] as const)('a sick leader hands over within 10 s: %s', async (kind) => {
    const { cluster, infect, leader, write } = await busyHosts(3);
    infect(leader, kind, 1.5);
    await write(() => leader, 10_000);
    expect(cluster.leader).not.toBe(leader);
  });

  test('a leader whose disk stays as slow as it was at times hands over once the others are calm', async () => {
    let writeMs: (name: string) => number = () => 2;
    const { cluster, write } = await hostCluster({ writeMs: (name) => writeMs(name) });
    const leader = cluster.leader!;
    writeMs = () => 300;
    await write(() => leader, 20_000, 250);
    writeMs = () => 2;
    await write(() => leader, 50_000, 250);
    writeMs = (name) => (name === leader.name ? 300 : 2);
    await write(() => leader, 20_000, 250);
    expect(cluster.leader).not.toBe(leader);
  });
});

test('a sickness that follows the lead doubles the wait for each handover', async () => {
  let leader: string | undefined;
  const { cluster, term } = await hostCluster({ delayMs: (...ends) => (ends.includes(leader!) ? 50 : 1) });
  const before = term();
  for (let second = 0; second < 480; second++) {
    leader = cluster.leader?.name ?? leader;
    await cluster.advance('1s');
  }
  // The waits are 30, 60, 120 and 240 s.
  expect(term() - before).toBeOneOf([3, 4]);
});

test.each([3, 5])('the followers of a vanished leader elect one of %i members within 1.2 s', async (nodes) => {
  for (let seed = 1; seed <= (IS_THOROUGH ? 4 : 2); seed++) {
    const { cluster } = await hostCluster({ nodes, seed });
    await cluster.advance(1000 + 23 * seed);
    const others = followersOf(cluster);
    const { name } = cluster.leader!;
    cluster.partition(
      [name],
      others.map((node) => node.name),
    );
    await cluster.until(
      () => others.every(({ node }) => ![null, name].includes(node.cluster().leader)),
      'a leader',
      1200,
    );
  }
});
