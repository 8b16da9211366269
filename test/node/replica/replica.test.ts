import { describe, expect, it } from 'vitest';
import { MemoryCluster, type MemoryNode } from '../memory-cluster.ts';

function follower(cluster: MemoryCluster, leader: MemoryNode): MemoryNode {
  return cluster.nodes.find((node) => node.running && node !== leader) as MemoryNode;
}

async function converged(cluster: MemoryCluster): Promise<void> {
  await cluster.time.run(() => {
    const running = cluster.nodes.filter((node) => node.running);
    const [first] = running;
    return running.every(
      (node) => !node.replica.loading && node.replica.machine.digest() === first?.replica.machine.digest(),
    );
  }, 20_000);
}

describe('replicas joined to memory', () => {
  it('elect a leader, take writes on every node, and read them linearizably on every node', async () => {
    const cluster = await MemoryCluster.start();
    await cluster.leader();
    for (const [i, node] of cluster.nodes.entries()) {
      const result = await cluster.settle(node.put(`k${i}`, `v${i}`));
      expect(result).toMatchObject({ ok: true, revision: i + 1, created: true });
      for (const reader of cluster.nodes) expect(await cluster.settle(reader.get(`k${i}`))).toBe(`v${i}`);
    }
    await converged(cluster);
  });

  it('answer a cluster of one at once', async () => {
    const cluster = await MemoryCluster.start({ nodes: 1 });
    const [node] = cluster.nodes as [MemoryNode];
    const before = cluster.time.now;
    await cluster.settle(node.put('a', '1'));
    expect(await cluster.settle(node.get('a'))).toBe('1');
    expect(cluster.time.now - before).toBeLessThan(50);
  });

  it('have caught up by the time of the first answer', async () => {
    for (const nodes of [1, 3]) {
      const cluster = await MemoryCluster.start({ nodes });
      const leader = await cluster.leader();
      await cluster.settle(leader.put('a', '1'));
      expect(leader.replica.caughtUp).toBe(true);
    }
  });

  it('elect another leader soon after the process of the first one has died', async () => {
    const cluster = await MemoryCluster.start();
    const leader = await cluster.leader();
    await cluster.settle(leader.put('a', '1'));
    const survivor = follower(cluster, leader);
    const died = cluster.time.now;
    await leader.crash();
    // The first attempt may be forwarded to the dead leader before its end is noticed. Its outcome
    // is unknown, so it is repeated.
    const retried = async (): Promise<void> => {
      for (;;) {
        const error: unknown = await survivor.put('a', '2').then(
          () => null,
          (caught: unknown) => caught,
        );
        if (error === null) return;
        expect(error).toMatchObject({ code: 'ERR_TIMEOUT', outcome: 'unknown' });
      }
    };
    await cluster.settle(retried());
    expect(cluster.time.now - died).toBeLessThan(300);
    expect(await cluster.settle(survivor.get('a'))).toBe('2');
  });

  it('end a forwarded write at once, outcome unknown, when the leader dies with it', async () => {
    const cluster = await MemoryCluster.start();
    const leader = await cluster.leader();
    const asker = follower(cluster, leader);
    leader.store.disk.hold();
    for (const node of cluster.nodes) node.store.disk.hold();
    const write = asker.put('a', '1');
    const outcome = cluster.settle(write.catch((error: unknown) => error));
    await cluster.time.pass(20);
    const died = cluster.time.now;
    const disk = leader.crash();
    expect(await outcome).toMatchObject({ code: 'ERR_TIMEOUT', outcome: 'unknown' });
    expect(cluster.time.now - died).toBeLessThan(50);
    await disk;
  });

  it('keep every acknowledged write when all lose power at once, with all that was not synced', async () => {
    const cluster = await MemoryCluster.start();
    await cluster.leader();
    for (let round = 0; round < 5; round++) {
      const leader = await cluster.leader();
      const acknowledged = new Map<string, string>();
      const writes = Array.from({ length: 50 }, (_, i) => {
        const node = cluster.nodes[i % 3] as MemoryNode;
        const [key, value] = [`k${i}`, `r${round}`];
        return node.put(key, value).then(
          () => acknowledged.set(key, value),
          () => null,
        );
      });
      await cluster.settle(leader.put('last', 'of all'));
      const disks = await Promise.all(cluster.nodes.map((node) => node.crash()));
      await Promise.all(writes);
      expect(acknowledged.size).toBeGreaterThan(0);
      for (const [i, node] of cluster.nodes.entries()) await node.start(disks[i]);
      await cluster.leader();
      for (const [key, value] of acknowledged) {
        expect(await cluster.settle((cluster.nodes[round % 3] as MemoryNode).get(key))).toBe(value);
      }
      await converged(cluster);
    }
  });

  it('bring back a follower by snapshot if the log that it needs is compacted, without a new term', async () => {
    const cluster = await MemoryCluster.start({ limits: { logKeepBytes: 8 * 1024 } });
    const leader = await cluster.leader();
    const late = follower(cluster, leader);
    await cluster.settle(leader.put('before', 'the crash'));
    const disk = await late.crash();
    const { term } = leader.replica.core.status();
    for (let i = 0; i < 300; i++) await cluster.settle(leader.put(`k${i % 50}`, `${i} ${'x'.repeat(100)}`));
    await cluster.time.run(() => leader.replica.core.status().firstIndex > 100, 5000);
    await late.start(disk);
    let stop = false;
    const writing = (async () => {
      for (let i = 0; !stop; i++) await leader.put(`w${i % 10}`, String(i));
    })();
    await cluster.time.run(() => late.replica.machine.kv.get('k49') !== null && !late.replica.loading, 20_000);
    stop = true;
    await cluster.settle(writing);
    await converged(cluster);
    expect(late.stale('before')).toBe('the crash');
    expect(late.store.log.firstIndex()).toBeGreaterThan(100);
    expect(leader.replica.core.status().term).toBe(term);
    // State from a snapshot survives the next power loss.
    const again = await late.crash();
    await late.start(again);
    await converged(cluster);
    expect(late.stale('before')).toBe('the crash');
  });

  it('resume a snapshot that broke off in the middle', async () => {
    const cluster = await MemoryCluster.start({ limits: { logKeepBytes: 8 * 1024 } });
    const leader = await cluster.leader();
    const late = follower(cluster, leader);
    const disk = await late.crash();
    for (let i = 0; i < 60; i++) await cluster.settle(leader.put(`k${i}`, 'x'.repeat(50_000)));
    await cluster.time.run(() => leader.replica.core.status().firstIndex > 10, 5000);
    await late.start(disk);
    await cluster.time.run(() => leader.replica.activeSnapshots > 0, 5000);
    // The link breaks after a few chunks.
    await cluster.time.pass(6);
    cluster.network.cut(late.address, leader.address);
    await cluster.time.pass(15_000);
    cluster.network.healAll();
    await converged(cluster);
    expect(late.stale('k59')).toHaveLength(50_000);
  });

  it('stop for good when a disk write fails, and acknowledge nothing afterwards', async () => {
    const cluster = await MemoryCluster.start();
    const leader = await cluster.leader();
    const enospc = Object.assign(new Error('no space left on device'), { code: 'ENOSPC' });
    leader.store.disk.failNextWrite(enospc);
    const outcome = await cluster.settle(leader.put('a', '1').catch((error: unknown) => error));
    expect(outcome).toMatchObject({ code: 'ERR_CLOSED', outcome: 'unknown' });
    expect(leader.failure?.code).toBe('ERR_STORE_POISONED');
    const after = await cluster.settle(leader.put('b', '1').catch((error: unknown) => error));
    expect(after).toMatchObject({ code: 'ERR_CLOSED', outcome: 'none' });
    await leader.crash();
    await cluster.leader();
    await cluster.settle(follower(cluster, leader).put('c', '1'));
  });

  it('limit the uncommitted bytes without a quorum, and free all of them later', async () => {
    const cluster = await MemoryCluster.start({ limits: { maxPending: 100 } });
    const leader = await cluster.leader();
    const others = cluster.nodes.filter((node) => node !== leader);
    const disks = await Promise.all(others.map((node) => node.crash()));
    const outcomes: Promise<unknown>[] = [];
    for (let i = 0; i < 300; i++) {
      outcomes.push(leader.put(`k${i}`, 'v', 1000).catch((error: { code: string }) => error.code));
    }
    expect(leader.replica.pendingProposals).toBeLessThanOrEqual(100);
    const codes = (await cluster.settle(Promise.all(outcomes))) as string[];
    expect(codes.filter((code) => code === 'ERR_OVERLOADED')).toHaveLength(200);
    expect(codes.filter((code) => code === 'ERR_TIMEOUT' || code === 'ERR_NO_LEADER')).toHaveLength(100);
    expect(leader.replica.pendingProposals).toBe(0);
    await cluster.time.pass(5000);
    expect(leader.replica.softState.leader).toBeNull();
    const refused = await cluster.settle(leader.get('a', 500).catch((error: unknown) => error));
    expect(refused).toMatchObject({ code: 'ERR_NO_LEADER', outcome: 'none' });
    await (others[0] as MemoryNode).start(disks[0]);
    await cluster.leader();
    await cluster.settle(leader.put('again', 'works'));
  });
});
