import type { Registry } from 'prom-client';
import { expect, test, vi } from 'vitest';

import type { NodeId } from '../../src/raft/types.ts';
import { FRAME, packFrame } from '../../src/node/peers/frame-kinds.ts';
import { COMPARE_EVERY, ReplicaComparison } from '../../src/node/replica/replica-comparison.ts';
import type { ReplicaDifference } from '../../src/node/replica/replica-comparison.ts';
import { simCluster } from '../../src/testing/index.ts';

const frame = (...body: unknown[]): Uint8Array => Buffer.concat(packFrame(FRAME.digest, body));

function compare(voters: readonly NodeId[], learners: readonly NodeId[] = []) {
  const members = { voters: [...voters], learners: [...learners] };
  const sent: NodeId[] = [];
  const reports: ReplicaDifference[] = [];
  const comparison = new ReplicaComparison({
    id: 'n1',
    members: () => members,
    send: (to) => void sent.push(to),
    differs: (difference) => void reports.push(difference),
  });
  const from = (id: NodeId, index: number, digest: string): boolean => comparison.frame(id, frame(1, index, digest));
  return { comparison, members, sent, reports, from };
}

test('a digest goes to all other members', () => {
  const { comparison, sent } = compare(['n1', 'n2', 'n3'], ['n4']);
  comparison.add(4096, 'a');
  expect(sent).toEqual(['n2', 'n3', 'n4']);
  expect(comparison.difference).toBeNull();
});

test('the replica that differs from a majority is named, whichever digest comes first', () => {
  const { comparison, reports, from } = compare(['n1', 'n2', 'n3']);
  from('n2', 4096, 'b');
  comparison.add(4096, 'a');
  expect(reports).toEqual([{ index: 4096, between: ['n2', 'n1'], wrong: null }]);
  expect(comparison.isWrong).toBe(false);
  from('n3', 4096, 'b');
  expect(reports[1]).toMatchObject({ index: 4096, wrong: ['n1'] });
  expect(comparison.isWrong).toBe(true);
  comparison.add(8192, 'c');
  from('n2', 8192, 'd');
  expect(reports.length).toBe(2);
  expect(comparison.isWrong).toBe(true);
});

test('the difference ends when the wrong member is replaced', () => {
  const { comparison, members, from } = compare(['n1', 'n2', 'n3']);
  comparison.add(4096, 'a');
  from('n2', 4096, 'a');
  from('n3', 4096, 'b');
  expect(comparison.difference?.wrong).toEqual(['n3']);
  comparison.add(8192, 'c');
  from('n2', 8192, 'c');
  // n3 has not said anything about this index yet.
  expect(comparison.difference?.wrong).toEqual(['n3']);
  members.voters = ['n1', 'n2', 'n4'];
  comparison.add(12_288, 'd');
  from('n4', 12_288, 'd');
  from('n2', 12_288, 'd');
  expect(comparison.difference).toBeNull();
});

test('strangers, other formats and malformed frames change nothing', () => {
  const { comparison, from } = compare(['n1', 'n2']);
  comparison.add(4096, 'a');
  expect(from('stranger', 4096, 'b')).toBe(true);
  expect(comparison.frame('n2', frame(2, 4096, 'b'))).toBe(true);
  expect(comparison.frame('n2', Buffer.concat(packFrame(FRAME.stored, [])))).toBe(false);
  for (const body of [
    [1, -1, 'b'],
    [1, 4096, 7],
    [1, 4096, 'b'.repeat(65)],
  ]) {
    expect(() => comparison.frame('n2', frame(...body))).toThrow('malformed digest frame');
  }
  expect(comparison.difference).toBeNull();
});

test('a flipped bit on one replica is reported within 4,096 log entries, and the replica is not ready', async () => {
  let flips = 0;
  const cluster = await simCluster({
    seed: 5,
    platform: (node, platform) => ({
      ...platform,
      joined: (parts) => {
        platform.joined?.(parts);
        if (node.name !== 'n3') return;
        const { machine } = parts.replica;
        const apply = machine.applyInSteps.bind(machine);
        vi.spyOn(machine, 'applyInSteps').mockImplementation((entry) => {
          if (entry.index !== 100) return apply(entry);
          const data = Uint8Array.from(entry.data);
          data[Buffer.from(data).indexOf('value') + 1]! ^= 1;
          flips++;
          return apply({ ...entry, data });
        });
      },
    }),
  });
  const client = cluster.client();
  for (let i = 0; i < COMPARE_EVERY; i += 256) {
    await cluster.run(Promise.all(Array.from({ length: 256 }, (_, j) => client.put(`k${j}`, `value ${i}`))));
  }
  await cluster.advance(1000);
  expect(flips).toBe(1);
  const ready = cluster.nodes.map(({ node }) => node.readiness());
  expect(ready.map((each) => each.ready)).toEqual([true, true, false]);
  expect(ready[2]!.checks.find(({ name }) => name === 'same-state')?.detail).toContain('replace this member');
  await expect(cluster.nodes[2]!.node.watch({ from: 1 })).rejects.toThrow('stalled: its state differs');
  const registry = cluster.nodes[0]!.node.registry as Registry;
  expect(await registry.getSingleMetricAsString('kvorum_replica_diverged')).toContain('{group="1"} 1');
  cluster.close();
});
