/** Join addresses may include that of a node that is joining itself. */
import { afterEach, expect, test } from 'vitest';
import { simCluster, type SimCluster } from '../../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';

let cluster: SimCluster;

afterEach(() => cluster.close());

test.each(['by the secret', 'by a token too'])(
  'a node with a join token asks the members although one of its addresses is of a node that is joining itself %s',
  async (how) => {
    cluster = await simCluster();
    const { token } = await cluster.run(cluster.node('n1').node.members.createToken({ ttlMs: 600_000 }));
    // Node n4 stays in its join, because it cannot reach a member.
    const n4 = cluster.add('n4', how === 'by the secret' ? {} : { joinToken: token });
    cluster.partition(['n4'], ['n1', 'n2', 'n3']);
    void n4.start();
    await cluster.advance(500);
    const other = await cluster.run(cluster.node('n1').node.members.createToken({ ttlMs: 600_000 }));
    // Its join addresses are those of n1, n2, n3 and n4.
    const n5 = cluster.add('n5', { joinToken: other.token });
    cluster.network.cut('n5:1', 'n1:1');
    cluster.network.cut('n5:1', 'n2:1');
    cluster.network.cut('n5:1', 'n3:1');
    void n5.start();
    await cluster.advance(1000);
    cluster.heal();
    await cluster.advance(20_000);
    expect(n5.failure).toBe(null);
    expect(n5.state).toBe('running');
  },
);

test.each([1, 2, 3])('two that join at the same time by tickets, each knowing the other: seed %i', async (seed) => {
  cluster = await simCluster({ seed });
  const make = () => cluster.run(cluster.node('n1').node.members.createToken({ ttlMs: 600_000 }));
  const n4 = cluster.add('n4', { joinToken: (await make()).token, role: 'learner' });
  const n5 = cluster.add('n5', { joinToken: (await make()).token, role: 'learner' });
  void n4.start();
  void n5.start();
  await cluster.advance(20_000);
  expect([n4, n5].map(({ failure }) => failure)).toEqual([null, null]);
});

test.each(['voter', 'learner'] as const)('a %s joins although its only configured member is gone', async (role) => {
  cluster = await simCluster();
  const n3 = cluster.node('n3');
  const n4 = cluster.add('n4', { role });
  n4.options = { ...n4.options, join: [n3.address] };
  // Node n3 admits n4, and keeps its join request while n3 knows no leader.
  cluster.partition(['n3', 'n4'], ['n1', 'n2']);
  void n4.start();
  await cluster.advance(5000);
  expect(n4.state).toBe('starting');
  // Node n3 is gone for good, and n4 is not told of that.
  n3.crash();
  cluster.heal();
  await cluster.until(() => n4.state === 'running' && n4.node.readiness().ready, 'n4 is let in');
  expect(n4.node.cluster().members.map(({ name }) => name)).toContain('n4');
});

// A node that joins by the secret must not stop because of another node's bad token.
test.each([1, 2, 3])('of three that join together none stops because of another one’s token: seed %i', async (seed) => {
  let packets = 0;
  cluster = await simCluster({
    seed,
    network: {
      delayMs: (from, to, traffic, bytes) => {
        // Packets from n6 to n5: the answer to the dial (0 bytes), the challenge, the proof.
        if (traffic !== 'control' || from !== 'n6:1' || to !== 'n5:1') return 1;
        if (bytes > 0) return ++packets === 2 ? 600 : 1;
        return packets < 2 ? 1 : 2000; // The next connection is slow.
      },
    },
  });
  const { token } = await cluster.run(cluster.node('n1').node.members.createToken({ ttlMs: 600_000 }));
  const n6 = cluster.add('n6', { role: 'learner' });
  n6.options = { ...n6.options, join: ['n1:1', 'n5:1', 'n4:1'] };
  const n5 = cluster.add('n5', { role: 'learner', joinToken: token });
  n5.options = { ...n5.options, join: ['n1:1', 'n6:1'] };
  const n4 = cluster.add('n4', { role: 'learner' });
  n4.options = { ...n4.options, join: ['n1:1', 'n6:1'] };
  cluster.partition(['n6', 'n4'], ['n1', 'n2', 'n3']);
  void n6.start();
  await cluster.advance(500);
  // A handshake between n5 and n6 begins with the token, and ends after n5 has joined: n6 refuses
  // it.
  void n5.start();
  await cluster.advance(700);
  expect([n5.state, n6.state, n6.failure]).toEqual(['running', 'starting', null]);
  // Node n4 only answers that it cannot add n6.
  void n4.start();
  await cluster.advance(10_000);
  cluster.heal();
  await cluster.advance(20_000);
  expect([n4, n5, n6].map(({ state, failure }) => failure?.message ?? state)).toEqual(Array(3).fill('running'));
});

test.each([1, 2, 3])(
  'a newcomer is no old copy because its first hello to the leader is late: seed %i',
  async (seed) => {
    let late = '';
    cluster = await simCluster({
      seed,
      writeMs: (name) => (name === 'n4' ? 20 : 0.3),
      network: {
        delayMs: (from, to, traffic, bytes) => {
          if (traffic !== 'control' || from !== 'n4:1' || to !== late || bytes <= 300) return 1;
          late = '';
          return 2500;
        },
      },
    });
    const leader = cluster.leader as SimNode;
    const follower = cluster.nodes.find((node) => node !== leader) as SimNode;
    late = leader.address;
    // The follower handles the join. The leader, which has the new entry, dials n4 before n4 has
    // stored the answer.
    const n4 = cluster.add('n4');
    n4.options = { ...n4.options, join: [leader.address, follower.address] };
    void n4.start();
    await cluster.until(() => n4.state === 'running', 'n4 is let in');
    // Node n4 acknowledges entries. Then its first hello arrives, according to which it has none.
    for (let i = 0; i < 20; i++) {
      await cluster.run(leader.node.put(`k${i}`, 'v'));
      await cluster.advance(100);
    }
    await cluster.advance(5000);
    expect(n4.failure?.message ?? n4.state).toBe('running');
  },
);
