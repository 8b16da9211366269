/** Rules of the core for members that come and go: extra probes, forgetting, and absence. */
import { describe, expect, it } from 'vitest';
import { FormerMembers, MAX_FORMER_CONTACTS, MAX_TOMBSTONES } from '../../src/gossip/former-members.ts';
import type { AliveUpdate, GossipOptions } from '../../src/gossip/types.ts';
import { alive, CLUSTER, dead, idOf, left, peerOf, signed, Solo } from './solo.ts';

describe('a broken link', () => {
  /** Breaks the link to member 1, and runs until helpers are asked. No other probe is due. */
  function broken(options: Partial<GossipOptions> = {}): Solo {
    const solo = new Solo(4, { probeIntervalMs: 10_000, ...options });
    solo.receive(solo.lastPing!.member, { ...solo.lastPing!.ping, type: 'ack' });
    solo.do((core) => core.linkBroke(idOf(1), 0));
    solo.run(1000);
    return solo;
  }

  it.each([
    ['a helper has sent a nack', 'nack', false, 'suspect'],
    ['its host refuses', null, true, 'suspect'],
    ['its host refuses, but a helper reaches it', 'ack', true, 'alive'],
    ['nothing arrives, as when this node is cut off', null, false, 'alive'],
  ] as const)('if %s, is judged without harm to the local health', (_, type, isRefusing, state) => {
    const solo = broken({ isRefusing: () => isRefusing });
    const { sequence } = solo.sentOf('pingRequest')[0]!.message;
    if (type !== null) solo.receive(2, { type, sequence, health: 0, updates: [] });
    solo.run(9000);
    expect([solo.stateOf(1), solo.core.stats().health]).toEqual([state, 0]);
  });

  it('to each of a hundred members starts only a few dials at a time', () => {
    const solo = new Solo(101);
    solo.takeSent();
    for (let member = 1; member <= 100; member++) solo.do((core) => core.linkBroke(idOf(member), 0));
    solo.run(999);
    expect(solo.sentOf('ping')).toHaveLength(6);
  });
});

describe('a member that is gone', () => {
  function forgotten(options: Partial<GossipOptions> = {}): Solo {
    const solo = new Solo(3, options);
    solo.hear(2, dead(1, 2), left(2));
    solo.run(599_000);
    expect([solo.core.members().length, solo.core.activeMembers(solo.nowMs).length]).toEqual([3, 1]);
    solo.run(610_000);
    solo.takeSent();
    return solo;
  }

  it('is forgotten after ten minutes, unless it is expected', () => {
    const solo = forgotten({ isExpected: (id) => id === idOf(2) });
    expect([solo.stateOf(1), solo.stateOf(2)]).toEqual([undefined, 'left']);
  });

  it('is still contacted if it was dead, because it may be beyond a partition', () => {
    const solo = forgotten();
    solo.run(670_000);
    expect(solo.sentOf('digest').map(({ to }) => to)).toEqual([peerOf(1), peerOf(1)]);
  });

  it('does not come back by an old table, but by its own refutation', () => {
    const solo = forgotten();
    solo.receive(1, { type: 'sync', answer: false, updates: [alive(1), alive(2)] });
    expect(solo.core.members()).toHaveLength(1);
    expect(solo.sentOf('sync').map(({ message }) => message.updates)).toEqual([[dead(1, 0), dead(2, 0)]]);
    solo.hear(1, alive(1, 1));
    expect([solo.stateOf(1), solo.core.formerMembers()]).toEqual(['alive', []]);
  });

  it('comes back with an earlier boot epoch only once it is linked, as after a restore', () => {
    let isLinked = false;
    const solo = forgotten({ isLinked: () => isLinked });
    const earlier = signed<AliveUpdate>({ ...alive(2), incarnation: 0 }, 2);
    solo.hear(1, earlier);
    solo.run(solo.nowMs + 2000);
    expect(solo.stateOf(2)).toBeUndefined();
    expect(solo.sentOf('digest').map(({ to }) => to)).toContain(peerOf(2));
    isLinked = true;
    solo.hear(2, earlier);
    expect(solo.stateOf(2)).toBe('alive');
  });

  it('leaves a bounded trace, in which agents do not displace a voter', () => {
    const former = new FormerMembers([alive(1, 0, { role: 'voter' })]);
    const agents = Array.from({ length: MAX_TOMBSTONES + 10 }, (_, i) => alive(i + 2));
    for (const agent of agents) {
      former.addContact(agent);
      former.addTombstone(agent.id, agent.incarnation);
    }
    expect(agents.filter((agent) => former.isOutdated(agent))).toHaveLength(MAX_TOMBSTONES);
    expect(former.contacts()).toHaveLength(MAX_FORMER_CONTACTS);
    expect(former.contacts().at(-1)?.role).toBe('voter');
  });
});

it('a node that was away passes on only the entries that were confirmed since', () => {
  const solo = new Solo(4);
  const passedOn = (): string[] => {
    solo.takeSent();
    solo.receive(1, { type: 'digest', clusterId: CLUSTER, count: 0, hash: [0, 0], updates: [] });
    const updates = solo.sent.flatMap(({ message }) => ('updates' in message ? message.updates : []));
    return [...new Set(updates.map(({ id }) => id))].toSorted();
  };
  solo.hear(1);
  solo.tick(3_600_000);
  // This message has waited in the socket for an hour.
  solo.hear(1, alive(3), alive(4));
  expect(passedOn()).toEqual([idOf(0)]);
  solo.run(3_601_000);
  solo.receive(1, { type: 'sync', answer: false, updates: [alive(1), alive(2)] });
  expect(passedOn()).toEqual([idOf(0), idOf(1), idOf(2)]);
});
