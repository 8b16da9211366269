import type { Registry } from 'prom-client';
import { expect, test, vi } from 'vitest';

import { leastProtocolOf } from '../../../src/node/frame-table.ts';
import { Messenger } from '../../../src/node/peers/messenger.ts';
import type { NodeId } from '../../../src/raft/types.ts';
import { FRAME, packFrame } from '../../../src/node/peers/frame-kinds.ts';
import { COMPARE_EVERY, COMPARE_EVERY_MS, ReplicaComparison } from '../../../src/node/replica/replica-comparison.ts';
import type { ComparedState, ReplicaDifference } from '../../../src/node/replica/replica-comparison.ts';
import { simCluster } from '../../../src/testing/index.ts';

const frame = (...body: unknown[]): Uint8Array => Buffer.concat(packFrame(FRAME.digest, body));

function compare(voters: readonly NodeId[], learners: readonly NodeId[] = []) {
  const members = { voters: [...voters], learners: [...learners] };
  const sent: NodeId[] = [];
  const reports: ReplicaDifference[] = [];
  const outvoted: number[] = [];
  let own: ComparedState | null = null;
  const comparison = new ReplicaComparison({
    id: 'n1',
    members: () => members,
    state: () => own,
    isCaughtUp: () => true,
    messenger: new Messenger({
      env: { after: () => () => undefined },
      others: () => [],
      hello: () => ({ protocol: 5, extra: {} }),
      leastProtocolOf,
      send: (to) => void sent.push(to),
    }),
    differs: (difference) => void reports.push(difference),
    outvoted: (index) => void outvoted.push(index),
  });
  const apply = (appliedIndex: number, digest: string, { sum = 1, time = 0 } = {}): void => {
    own = { appliedIndex, time, digest: () => digest, sum: () => sum };
    comparison.entryApplied(own);
  };
  const from = (id: NodeId, index: number, digest: string, sum = 1, wantsAnswer = false): void =>
    comparison.frame(id, frame(1, index, digest, sum, wantsAnswer));
  return { comparison, members, sent, reports, outvoted, apply, from };
}

test('a digest goes to all other members', () => {
  const { comparison, sent, apply } = compare(['n1', 'n2', 'n3'], ['n4']);
  apply(4096, 'a');
  expect(sent).toEqual(['n2', 'n3', 'n4']);
  expect(comparison.difference).toBeNull();
});

test('digests are taken by the time of the log too', () => {
  const { sent, apply } = compare(['n1', 'n2', 'n3']);
  apply(4096, 'a');
  apply(4097, 'b', { time: COMPARE_EVERY_MS - 1 });
  expect(sent.splice(0)).toEqual(['n2', 'n3']);
  apply(4098, 'c', { time: COMPARE_EVERY_MS });
  apply(4099, 'd', { time: COMPARE_EVERY_MS + 1 });
  expect(sent).toEqual(['n2', 'n3']);
});

test('a member at rest asks for digests after its start, after its last entry, and once a minute', () => {
  const { comparison, sent, apply, from } = compare(['n1', 'n2']);
  let now = 0;
  const framesIn = (ms: number): number => {
    for (const end = now + ms; now < end; now += 200) comparison.tick(now);
    return sent.splice(0).length;
  };
  apply(7, 'a');
  sent.length = 0;
  expect([framesIn(200), framesIn(30_000)]).toEqual([1, 0]);
  apply(8, 'b');
  expect([framesIn(COMPARE_EVERY_MS), framesIn(50_000), framesIn(15_000)]).toEqual([1, 0, 1]);
  from('n2', 8, 'b', 1, false);
  expect(sent).toEqual([]);
  from('n2', 8, 'b', 1, true);
  expect(sent).toEqual(['n2']);
});

test('the replica that differs from a majority is named, whichever digest comes first', () => {
  const { reports, outvoted, apply, from } = compare(['n1', 'n2', 'n3']);
  from('n2', 4096, 'b');
  apply(4096, 'a');
  expect(reports).toEqual([{ index: 4096, between: ['n2', 'n1'], wrong: null }]);
  expect(outvoted).toEqual([]);
  from('n3', 4096, 'b');
  expect(reports[1]).toMatchObject({ index: 4096, wrong: ['n1'] });
  expect(outvoted).toEqual([4096]);
  apply(8192, 'c');
  from('n2', 8192, 'd');
  expect(reports.length).toBe(2);
});

test('a replica that has lost a record is outvoted by the sums, and equal again after its repair', () => {
  const { comparison, outvoted, apply, from } = compare(['n1', 'n2', 'n3']);
  apply(4096, 'a', { sum: 5 });
  from('n2', 4096, 'a', 6);
  expect([comparison.difference?.wrong, outvoted]).toEqual([null, []]);
  from('n3', 4096, 'a', 6);
  expect(outvoted).toEqual([4096]);
  comparison.stateReplaced();
  apply(4096, 'a', { sum: 6 });
  expect([comparison.difference, outvoted]).toEqual([null, [4096]]);
});

test('the difference ends when the wrong member is replaced', () => {
  const { comparison, members, apply, from } = compare(['n1', 'n2', 'n3']);
  apply(4096, 'a');
  from('n2', 4096, 'a');
  from('n3', 4096, 'b');
  expect(comparison.difference?.wrong).toEqual(['n3']);
  apply(8192, 'c');
  from('n2', 8192, 'c');
  // n3 has not said anything about this index yet.
  expect(comparison.difference?.wrong).toEqual(['n3']);
  members.voters = ['n1', 'n2', 'n4'];
  apply(12_288, 'd');
  from('n4', 12_288, 'd');
  from('n2', 12_288, 'd');
  expect(comparison.difference).toBeNull();
});

test('strangers, other formats and malformed frames change nothing', () => {
  const { comparison, apply, from } = compare(['n1', 'n2']);
  apply(4096, 'a');
  from('stranger', 4096, 'b');
  comparison.frame('n2', frame(2, 4096, 'b'));
  for (const body of [
    [1, -1, 'b'],
    [1, 4096, 7],
    [1, 4096, 'b', 'c'],
    [1, 4096, 'b'.repeat(65)],
  ]) {
    expect(() => comparison.frame('n2', frame(...body))).toThrow('malformed digest frame');
  }
  expect(comparison.difference).toBeNull();
});

test('a flipped bit on one replica is found within 4,096 log entries, and the replica is repaired', async () => {
  let flips = 0;
  const whileMarked: unknown[] = [];
  const cluster = await simCluster({
    seed: 5,
    platform: (node, platform) => ({
      ...platform,
      joined: (parts) => {
        platform.joined?.(parts);
        if (node.name !== 'n3') return;
        const { machine, trust } = parts.replica;
        trust.subscribe(() => {
          const { ready, checks } = node.node.readiness();
          if (trust.mark !== null) whileMarked.push([ready, checks.find(({ name }) => name === 'same-state')?.detail]);
        });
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
  await cluster.advance(3000);
  expect(flips).toBe(1);
  expect(whileMarked).toEqual([[false, 'the state differs from that of a majority, and awaits its repair']]);
  expect(cluster.nodes.map(({ node }) => node.readiness().ready)).toEqual([true, true, true]);
  const [first, , third] = cluster.nodes.map(({ node }) => node.registry as Registry);
  expect(await first!.getSingleMetricAsString('kvorum_replica_diverged')).toContain('{group="1"} 0');
  expect(await third!.getSingleMetricAsString('kvorum_replica_repairs_total')).toMatch(/ 1$/);
  cluster.close();
});
