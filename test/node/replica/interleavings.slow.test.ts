/**
 * Schedules that have broken the replica loop, or nearly so. Each test is named after the effect of
 * its bug.
 */
import { describe, expect, it } from 'vitest';
import { MemoryCluster, type MemoryNode } from '../memory-cluster.ts';

/** First byte of the frame that begins the transfer of a snapshot. */
const BEGIN = 1;

function others(cluster: MemoryCluster, ...nodes: MemoryNode[]): MemoryNode[] {
  return cluster.nodes.filter((node) => !nodes.includes(node));
}

describe('writes', () => {
  it('are not acknowledged with the result of an older entry that took their place in the log', async () => {
    const cluster = await MemoryCluster.start();
    const first = await cluster.leader();
    const [a, b] = others(cluster, first) as [MemoryNode, MemoryNode];
    await cluster.time.pass(200);
    cluster.network.cut(first.address, a.address);
    cluster.network.cut(first.address, b.address);
    // The first leader appends two writes of the earlier term at the indexes where the second one
    // has its no-op and a write.
    const older = [first.put('x', 'older', 60_000), first.put('y', 'older', 60_000)];
    await cluster.time.run(() => a.leads || b.leads, 10_000);
    const [second, third] = a.leads ? [a, b] : [b, a];
    cluster.network.cut(second.address, third.address);
    const lost = second.put('y', 'newer', 60_000).then(
      () => 'acknowledged',
      (error: unknown) => error,
    );
    await cluster.time.pass(5000);
    // The older writes have no majority yet. Their leader was deposed, returns in a third term, and
    // commits them.
    cluster.network.heal(first.address, third.address);
    await cluster.settle(Promise.all(older));
    cluster.network.healAll();
    expect(await cluster.settle(lost)).toMatchObject({ code: 'ERR_NO_LEADER', outcome: 'none' });
    expect(await cluster.settle(second.get('y'))).toBe('older');
  });

  it('forwarded by a follower, with answers that together exceed a frame, do not stop the leader', async () => {
    const cluster = await MemoryCluster.start();
    const leader = await cluster.leader();
    const [asker] = others(cluster, leader) as [MemoryNode];
    const large = new Uint8Array(1024 * 1024);
    for (let i = 0; i < 20; i++) await cluster.settle(leader.put(`k${i}`, large));
    const before = cluster.time.now;
    const outcomes = Array.from({ length: 20 }, (_, i) =>
      asker.put(`k${i}`, 'small', 4000, true).then(
        (result) => (result.ok && 'prev' in result ? (result.prev?.value.length ?? 0) : 0),
        (error: unknown) => error,
      ),
    );
    for (const [i, outcome] of (await cluster.settle(Promise.all(outcomes))).entries()) {
      // If the result exceeds the queue of the link, the caller gets an error at once instead.
      if (i < 12) expect(outcome).toBe(large.length);
      else if (outcome !== large.length) expect(outcome).toMatchObject({ code: 'ERR_TIMEOUT', outcome: 'unknown' });
    }
    expect(leader.failure).toBeNull();
    expect(cluster.time.now - before).toBeLessThan(1000);
    expect(await cluster.settle(asker.get('k19'))).toBe('small');
  });
});

describe('reads', () => {
  it('end on a follower although a round takes longer than the time after which it is asked for again', async () => {
    const cluster = await MemoryCluster.start({ delayMs: 60 });
    const leader = await cluster.leader();
    const [reader] = others(cluster, leader) as [MemoryNode];
    await cluster.settle(leader.put('a', '1'));
    expect(await cluster.settle(reader.get('a'))).toBe('1');
    const before = cluster.time.now;
    // Further reads must not delay them either.
    const reads = Array.from({ length: 20 }, (_, i) => cluster.time.pass(0).then(() => reader.get('a', 3000 + i)));
    for (const read of reads) expect(await cluster.settle(read)).toBe('1');
    expect(cluster.time.now - before).toBeLessThan(600);
  });
});

/** Returns a leader, and a follower that needs a snapshot from it. */
async function behind(cluster: MemoryCluster, puts = 60): Promise<{ leader: MemoryNode; late: MemoryNode }> {
  const leader = await cluster.leader();
  const [late] = others(cluster, leader) as [MemoryNode];
  const disk = await late.crash();
  for (let i = 0; i < puts; i++) await cluster.settle(leader.put(`k${i}`, 'x'.repeat(50_000)));
  await cluster.time.run(() => leader.replica.core.status().firstIndex > 10, 5000);
  await late.start(disk);
  return { leader, late };
}

describe('snapshots', () => {
  it('that begin between the end of one and its installation do not stop the node', async () => {
    const cluster = await MemoryCluster.start({ limits: { logKeepBytes: 8 * 1024 } });
    const { leader, late } = await behind(cluster);
    let begin: Uint8Array | null = null;
    const { transport } = leader;
    const send = transport.send.bind(transport);
    transport.send = (to, channel, parts) => {
      if (channel === 'snapshot' && to === late.id) begin ??= Buffer.concat(parts);
      return send(to, channel, parts);
    };
    let injected = false;
    const own = late.transport;
    const answer = own.send.bind(own);
    own.send = (to, channel, parts) => {
      const sent = answer(to, channel, parts);
      // The last chunk is acknowledged, so the snapshot is complete. The turn that installs it runs
      // at the end of this iteration.
      if (channel === 'snapshot' && late.replica.activeSnapshots === 0 && begin !== null && !injected) {
        injected = true;
        late.replica.snapshotFrame(leader.id, begin);
      }
      return sent;
    };
    await cluster.time.run(() => injected, 20_000);
    await cluster.time.run(() => late.failure !== null || late.replica.machine.kv.get('k59') !== null, 30_000);
    expect(late.failure).toBeNull();
    await cluster.settle(leader.put('after', '1'));
    await cluster.time.run(() => !late.replica.loading && late.stale('after') === '1', 30_000);
  });

  it('reach a follower under load although more is written meanwhile than the log keeps', async () => {
    const cluster = await MemoryCluster.start({ limits: { logKeepBytes: 8 * 1024 } });
    const { leader, late } = await behind(cluster);
    let transfers = 0;
    let isSlow = true;
    const delayed: (() => unknown)[] = [];
    const { transport } = leader;
    const send = transport.send.bind(transport);
    transport.send = (to, channel, parts) => {
      if (channel === 'snapshot' && to === late.id && parts[0]![0] === BEGIN) transfers++;
      if (channel !== 'snapshot' || !isSlow) return send(to, channel, parts);
      delayed.push(() => send(to, channel, parts));
      return true;
    };
    let stop = false;
    const writers = Array.from({ length: 20 }, async (_, writer) => {
      for (let i = 0; !stop; i++) await leader.put(`w${writer}`, `${i} ${'x'.repeat(200)}`);
    });
    const caughtUp = (): boolean => {
      const follower = leader.replica.core.status().progress.find(({ id }) => id === late.id);
      return follower?.state === 'replicate' && follower.match > leader.replica.core.status().commit - 100;
    };
    // The transfer lasts for several flushes, each of which would let the leader compact its log.
    await cluster.time.run(() => transfers > 0, 3000);
    await cluster.time.pass(200);
    isSlow = false;
    for (const deliver of delayed) deliver();
    await cluster.time.run(caughtUp, 3000);
    const { firstIndex } = leader.replica.core.status();
    await cluster.time.pass(500);
    expect([caughtUp(), transfers]).toEqual([true, 1]);
    // The leader compacts the log once the follower has the snapshot.
    expect(leader.replica.core.status().firstIndex).toBeGreaterThan(firstIndex);
    // The log shrinks with each flush of the state, every 50 ms.
    await cluster.time.run(() => leader.store.log.bytes < 64 * 1024, 50);
    stop = true;
    await cluster.settle(Promise.all(writers));
  });

  it('carry the largest value that can be configured', async () => {
    const cluster = await MemoryCluster.start({ limits: { logKeepBytes: 8 * 1024 } });
    const leader = await cluster.leader();
    await cluster.settle(leader.put('large', new Uint8Array(8 * 1024 * 1024)));
    const [late] = others(cluster, leader) as [MemoryNode];
    const disk = await late.crash();
    for (let i = 0; i < 20; i++) await cluster.settle(leader.put(`k${i}`, 'x'.repeat(50_000)));
    await cluster.time.run(() => leader.replica.core.status().firstIndex > 10, 5000);
    // An empty replica gets everything.
    expect(disk.state.flushed.index).toBeLessThan(leader.replica.core.status().firstIndex);
    await late.start(disk);
    await cluster.time.run(() => !late.replica.loading && late.replica.machine.kv.get('k19') !== null, 20_000);
    expect(leader.failure).toBeNull();
    expect(late.stale('large')).toHaveLength(8 * 1024 * 1024);
  });
});
