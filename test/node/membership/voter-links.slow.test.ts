/** Readiness of restarted members, and rolling updates behind a DNS cache. On virtual time. */
import { afterEach, describe, expect, test } from 'vitest';
import { LINKS_WAIT_MS } from '../../../src/node/membership/voter-links.ts';
import { loadLastHosts, stageLastHosts } from '../../../src/node/records/join-records.ts';
import { SimCluster, simCluster } from '../../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import { IS_THOROUGH, TEST_SEED } from '../../support/seed.ts';

const SEEDS = Array.from({ length: IS_THOROUGH ? 16 : 4 }, (_, i) => 1000 * TEST_SEED + i);
/** With these seeds, gossip makes the leader briefly suspect a voter that it can reach. */
const SUSPICION_SEEDS = [270_102_012, 270_102_014];
const DNS_CACHE_MS = 30_000;
/** Time within which a member that waits for nothing is ready. */
const USUAL_START_MS = 2000;

let cluster: SimCluster;
/** Number of stored addresses that each start of a pod has found. */
let foundHosts: number[];

afterEach(() => cluster.close());

const isReady = (node: SimNode): boolean => node.state === 'running' && node.node.readiness().ready;
const followers = (): SimNode[] => cluster.nodes.filter((node) => node !== cluster.leader);

function shuffled<T>(list: readonly T[]): T[] {
  const ranked = list.map((item) => ({ item, rank: cluster.random.float() }));
  return ranked.toSorted((a, b) => a.rank - b.rank).map(({ item }) => item);
}

/** Starts the node, and returns the time until it is ready. */
async function timeToReady(node: SimNode): Promise<number> {
  const startMs = cluster.now;
  void node.start();
  await cluster.until(() => isReady(node), `${node.name} is ready`);
  return cluster.now - startMs;
}

/** Collects the warnings about links of the node's next starts. */
function warningsOf(node: SimNode): string[] {
  const warnings: string[] = [];
  const ignore = (): void => undefined;
  const warn = (_: object, message: string): void => {
    if (message.includes('without a link')) warnings.push(message);
  };
  node.options = { ...node.options, logger: { debug: ignore, info: ignore, warn, error: ignore } };
  return warnings;
}

/** Members with DNS names, which get a new IP address at each start. Old addresses are silent. */
async function startPods(seed: number, nodes: number, { storesHosts }: { storesHosts: boolean }) {
  foundHosts = [];
  cluster = new SimCluster({
    seed,
    nodes,
    platform: (_, platform) => ({
      ...platform,
      openStore: async (options) => {
        const store = await platform.openStore(options);
        foundHosts.push(loadLastHosts(store).size);
        if (!storesHosts) stageLastHosts(store, new Map());
        return store;
      },
    }),
  });
  const nameOf = ({ name }: SimNode): string => `${name}.pods:1`;
  const initialCluster = Object.fromEntries(cluster.nodes.map((node) => [node.name, nameOf(node)]));
  const addresses = Array.from({ length: 2 * nodes }, (_, i) => `10.0.0.${i + 1}:1`);
  const unused = [...addresses];
  const place = (node: SimNode): string => {
    const listen = unused.shift()!;
    node.options = { ...node.options, initialCluster, listen, advertise: nameOf(node) };
    return listen;
  };
  for (const node of cluster.nodes) cluster.network.addAlias(nameOf(node), place(node));
  await cluster.start();
  await cluster.advance(5000);

  /** Replaces the pod, and returns the time until the new one is ready. */
  return async (node: SimNode): Promise<number> => {
    await cluster.run(node.close());
    await cluster.advance(cluster.random.between(100, 2000));
    for (const other of addresses) cluster.network.cut(node.options.listen!, other);
    const listen = place(node);
    cluster.time.schedule(DNS_CACHE_MS, () => cluster.network.addAlias(nameOf(node), listen));
    return timeToReady(node);
  };
}

/** Replaces all pods in a random order, each when the previous one is ready, under writes. */
async function rollOut(replace: (node: SimNode) => Promise<number>) {
  const client = cluster.client();
  const result = { failed: 0, longestWriteMs: 0, longestStartMs: 0 };
  const state = { isDone: false };
  const writing = (async () => {
    while (!state.isDone) {
      const startMs = cluster.now;
      await client.put('probe', 'x').catch(() => result.failed++);
      result.longestWriteMs = Math.max(result.longestWriteMs, cluster.now - startMs);
      await new Promise<void>((resolve) => void cluster.time.schedule(200, resolve));
    }
  })();
  for (const node of shuffled(cluster.nodes))
    result.longestStartMs = Math.max(result.longestStartMs, await replace(node));
  state.isDone = true;
  await cluster.run(writing.then(() => client.close()));
  return result;
}

describe.each([...SEEDS, ...SUSPICION_SEEDS])('seed %i', (seed) => {
  const nodes = seed % 2 === 0 ? 3 : 5;
  const voters = seed % 4 < 2 ? undefined : nodes;

  test('a rolling update that must wait for a DNS cache pauses writes for less than 2 s', async () => {
    const { failed, longestWriteMs, longestStartMs } = await rollOut(
      await startPods(seed, nodes, { storesHosts: false }),
    );
    expect(longestWriteMs).toBeLessThan(2000);
    expect(failed).toBe(0);
    expect(longestStartMs).toBeLessThan(LINKS_WAIT_MS);
  });

  test('members that have stored the IP addresses of their peers do not wait for a DNS cache', async () => {
    const { failed, longestWriteMs, longestStartMs } = await rollOut(
      await startPods(seed, nodes, { storesHosts: true }),
    );
    expect(longestWriteMs).toBeLessThan(2000);
    expect(failed).toBe(0);
    expect(longestStartMs).toBeLessThan(USUAL_START_MS);
  });

  test('the disk of a running member has no IP addresses, so a copy of it cannot find the cluster', async () => {
    const replace = await startPods(seed, nodes, { storesHosts: true });
    const [node] = shuffled(cluster.nodes) as [SimNode];
    await replace(node);
    await cluster.advance(5000);
    node.crash();
    await replace(node);
    expect(foundHosts.slice(nodes)).toEqual([nodes - 1, 0]);
  });

  /** Stops a follower, and cuts it off from another follower in one direction or both. */
  async function separate() {
    cluster = await simCluster({ seed, nodes, voters });
    const [node, other] = shuffled(followers()) as [SimNode, SimNode];
    node.crash();
    const [from, to] = shuffled([node.address, other.address]) as [string, string];
    if (cluster.random.chance(0.5)) cluster.network.cut(from, to);
    else cluster.network.cutOneWay(from, to);
    return { node, other, warnings: warningsOf(node) };
  }

  test('a restarted member is not ready until it has a link to a voter that the leader reaches', async () => {
    const { node, other, warnings } = await separate();
    void node.start();
    const healMs = cluster.now + cluster.random.between(3000, 30_000);
    await cluster.until(() => isReady(node) || cluster.now >= healMs, 'the cut ends');
    expect(node.node.readiness().checks.filter(({ ok }) => !ok)).toEqual([
      { name: 'links', ok: false, detail: `no link to ${other.name} yet, which the leader may reach` },
    ]);
    // A service with an embedded node listens when its start resolves.
    expect(node.state).toBe(voters === undefined ? 'running' : 'starting');
    expect(isReady(other)).toBe(true);
    cluster.heal();
    await cluster.until(() => isReady(node), 'the member is ready', 6000);
    expect(warnings).toEqual([]);
  });

  test('if the link stays cut, the member becomes ready after 40 s, and names the voter once', async () => {
    const { node, other, warnings } = await separate();
    const waitedMs = await timeToReady(node);
    expect(waitedMs).toBeGreaterThanOrEqual(LINKS_WAIT_MS);
    expect(waitedMs).toBeLessThan(LINKS_WAIT_MS + 5000);
    await cluster.advance(5000);
    expect(warnings).toEqual([expect.stringContaining(`became ready without a link to ${other.name} after 40 s`)]);
  });

  test('the wait for a link ends when the leader loses that voter too', async () => {
    const { node, other, warnings } = await separate();
    void node.start();
    await cluster.advance(8000);
    other.crash();
    await cluster.until(() => isReady(node), 'the member is ready', USUAL_START_MS);
    expect(warnings).toEqual([]);
  });

  test('the wait also ends if that voter falls silent without closing its links', async () => {
    const { node, other, warnings } = await separate();
    void node.start();
    await cluster.advance(8000);
    for (const { address } of cluster.nodes) cluster.network.cut(other.address, address);
    await cluster.until(() => isReady(node), 'the member is ready');
    expect(warnings).toEqual([]);
  });

  test('a voter that is down does not delay the readiness of a restarted member', async () => {
    cluster = await simCluster({ seed, nodes: 5, voters: voters && 5 });
    const [node, down] = shuffled(followers()) as [SimNode, SimNode];
    down.crash();
    node.crash();
    await cluster.advance(cluster.random.between(0, 5000));
    expect(await timeToReady(node)).toBeLessThan(USUAL_START_MS);
  });

  test('a member that has been ready stays ready when it loses a link later', async () => {
    cluster = await simCluster({ seed, nodes, voters });
    const [node, other] = shuffled(followers()) as [SimNode, SimNode];
    node.crash();
    expect(await timeToReady(node)).toBeLessThan(USUAL_START_MS);
    cluster.network.cut(node.address, other.address);
    cluster.network.reset(node.address, other.address);
    const endMs = cluster.now + 15_000;
    await cluster.until(() => !cluster.nodes.every(isReady) || cluster.now >= endMs, 'time passes');
    expect(cluster.nodes.filter((one) => !isReady(one)).map(({ name }) => name)).toEqual([]);
  });
});
