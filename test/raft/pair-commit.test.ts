/** Tests when a follower commits by itself, and what reads do meanwhile. */
import { describe, expect, test } from 'vitest';
import type { Configuration, Message, NodeId } from '../../src/raft/types.ts';
import { CoreCluster, configuration } from '../support/raft/core-cluster.ts';

const THREE = configuration(['1', '2', '3'], { learners: ['4'] });

let cluster: CoreCluster;

/** Node 1 leads, and has committed its first entry, at index 1. */
function start(initial: Configuration = THREE): void {
  cluster = new CoreCluster();
  for (const id of [...initial.voters, ...initial.learners]) cluster.add(id, initial).start();
  elect('1');
}

function elect(id: NodeId, only?: (id: NodeId) => boolean): void {
  while (cluster.node(id).status.role !== 'leader') {
    cluster.tick([id], 1, false);
    cluster.settle(only);
  }
}

/** Node 1 appends an entry and sends it. Its disk has not finished yet. */
function append(caller: NodeId | null = '2'): void {
  cluster.act('1', (host) => {
    host.propose([Uint8Array.of(1)]);
    if (caller !== null) host.awaitAt(caller);
    host.takeReady();
  });
}

function finish(id: NodeId): void {
  while (cluster.process(id));
}

function write(caller: NodeId | null = '2'): void {
  append(caller);
  finish('1');
}

function deliver(from: NodeId, to: NodeId): void {
  for (const packet of cluster.link(from, to).splice(0)) cluster.deliver(packet);
}

const commitOf = (id: NodeId): number => cluster.node(id).status.commit;
const inFlight = (): Message[] =>
  [...cluster.links.values()].flat().flatMap((packet) => (packet.kind === 'message' ? [packet.message] : []));
const vouchedTo = (): NodeId[] => inFlight().flatMap((one) => (one.type === 'Append' && one.vouches ? [one.to] : []));

/** Returns the answers to one read: its index, or null if it was refused. */
function read(id: NodeId): (number | null)[] {
  const answers: (number | null)[] = [];
  cluster.act(id, (host) => host.readIndex((index) => answers.push(index)));
  finish(id);
  return answers;
}

describe('a follower', () => {
  test('commits an entry when both disks have it, whichever is first', () => {
    start();
    append();
    deliver('1', '2');
    finish('2');
    expect(commitOf('2')).toBe(1);
    finish('1');
    for (const id of ['2', '3']) deliver('1', id);
    expect(['1', '2', '3'].map(commitOf)).toEqual([1, 2, 1]);
    finish('3');
    expect(['1', '2', '3'].map(commitOf)).toEqual([1, 2, 2]);
  });

  test('does not commit an entry that the leader has appended during its write', () => {
    start();
    append();
    append();
    cluster.act('1', (host) => host.persist());
    cluster.act('1', (host) => host.takeReady());
    deliver('1', '2');
    finish('2');
    expect(commitOf('2')).toBe(2);
  });

  test('needs no notice of that commit, and a learner gets one', () => {
    start();
    // A leader sends only two notices in a tick, unless they are due.
    for (let i = 0; i < 2; i++) {
      write(null);
      cluster.settle();
    }
    write();
    deliver('1', '2');
    finish('2');
    for (const id of ['3', '4']) deliver('1', id);
    deliver('2', '1');
    finish('1');
    expect(inFlight()).toMatchObject([{ to: '4', notice: true, commit: 4 }]);
  });

  test('does not use the vouch of an earlier term', () => {
    start();
    write();
    write();
    deliver('1', '2');
    cluster.links.clear();
    // Node 3 lacks both entries. Only its request reaches node 2 before that disk has finished.
    const envelope = { from: '3', to: '2', term: 2 };
    const request = { type: 'VoteRequest', preVote: false, transfer: true, lastIndex: 1, lastTerm: 1 } as const;
    cluster.act('2', (host) => host.step({ ...envelope, ...request }));
    finish('2');
    expect(commitOf('2')).toBe(1);
  });

  test('does not apply an old vouch to the entries of a new leader', () => {
    start();
    write();
    deliver('1', '2');
    cluster.links.clear();
    const entries = [{ index: 2, term: 2, kind: 'noop', data: new Uint8Array(0) }] as const;
    const message = { type: 'Append', from: '3', to: '2', term: 2, prevIndex: 1, prevTerm: 1 } as const;
    cluster.act('2', (host) => host.step({ ...message, commit: 1, entries }));
    finish('2');
    expect(commitOf('2')).toBe(1);
  });
});

describe('a leader vouches', () => {
  test('to both other voters of three', () => {
    start();
    write();
    expect(vouchedTo()).toEqual(['2', '3']);
  });

  test.each([null, '4'])('for no entry whose caller is at %s', (caller) => {
    start();
    write(caller);
    expect(vouchedTo()).toEqual([]);
  });

  test('for nothing among four voters', () => {
    start(configuration(['1', '2', '3', '4']));
    write();
    expect(vouchedTo()).toEqual([]);
  });

  test('for nothing before it has committed an entry of its term', () => {
    cluster = new CoreCluster();
    for (const id of ['1', '2', '3', '4']) cluster.add(id, THREE).start();
    cluster.transport = (packet) => {
      const isAck = packet.kind === 'message' && packet.message.type === 'AppendResponse' && packet.message.index > 0;
      if (!isAck) cluster.link(packet.from, packet.to).push(packet);
    };
    elect('1');
    for (const from of ['2', '3']) {
      const empty = { rejected: false, index: 0, hintIndex: 0, hintTerm: 0 };
      cluster.act('1', (host) => host.step({ type: 'AppendResponse', from, to: '1', term: 1, ...empty }));
    }
    write();
    expect([commitOf('1'), vouchedTo()]).toEqual([0, []]);
    expect(cluster.node('1').status.progress.slice(0, 2)).toMatchObject([{ next: 3 }, { next: 3 }]);
  });

  test('for nothing under an uncommitted configuration', () => {
    start();
    cluster.act('1', (host) => host.proposeConfig({ changes: [{ id: '4', to: 'removed' }] }));
    write();
    expect(vouchedTo()).toEqual([]);
  });

  test('for nothing under a joint configuration', () => {
    start({ ...THREE, votersOutgoing: ['1', '2'] });
    write();
    expect([cluster.node('1').status.configurationCommitted, vouchedTo()]).toEqual([true, []]);
  });

  test('for nothing while the disks of the followers lag, and again when they keep up', () => {
    start();
    const vouchesAfter = (lagMs: number): boolean => {
      write();
      cluster.now += lagMs;
      cluster.settle();
      write();
      const has = vouchedTo().length > 0;
      cluster.settle();
      return has;
    };
    expect([20, 0].map(vouchesAfter)).toEqual([false, true]);
    write();
    cluster.links.clear();
    cluster.now += 20;
    write();
    expect(vouchedTo()).toEqual([]);
  });
});

describe('a read', () => {
  test.each(['1', '3', '4'])('at node %s has an entry that only a follower has committed', (id) => {
    start();
    write();
    deliver('1', '2');
    finish('2');
    const delayed = cluster.link('2', '1').splice(0);
    // Node 3 confirms the leader, but does not get the entry.
    cluster.link('1', '3').length = 0;
    const answers = read(id);
    cluster.transport = (packet) => {
      if (packet.kind === 'message' && packet.message.type !== 'Append')
        cluster.link(packet.from, packet.to).push(packet);
    };
    cluster.settle();
    expect([commitOf('1'), commitOf('2'), answers]).toEqual([1, 2, []]);
    cluster.transport = (packet) => void cluster.link(packet.from, packet.to).push(packet);
    for (const packet of delayed) cluster.deliver(packet);
    cluster.tick(undefined, 5);
    expect(answers).toEqual([2]);
  });

  /** Delivers all messages, while only the disks of these nodes work. */
  function exchange(disks: readonly NodeId[] = ['1', '4']): void {
    for (let hop = 0; hop < 6; hop++) {
      for (const id of cluster.hosts.keys()) {
        if (disks.includes(id)) finish(id);
        else cluster.act(id, (host) => void (host.takeReady(), host.apply()));
      }
      for (const from of cluster.hosts.keys()) for (const to of cluster.hosts.keys()) deliver(from, to);
    }
  }

  function readWithoutDisk(id: NodeId): (number | null)[] {
    const answers: (number | null)[] = [];
    cluster.act(id, (host) => host.readIndex((index) => answers.push(index)));
    exchange();
    return answers;
  }

  test.each(['1', '3', '4'])('at node %s does not wait for an entry that no follower has stored', (id) => {
    start();
    write();
    const answers = readWithoutDisk(id);
    cluster.now += 20;
    expect(cluster.node('1').core.ticksUntilDue() === 1 || answers.length > 0).toBe(true);
    cluster.act('1', (host) => host.tick());
    exchange();
    expect(answers).toEqual([1]);
    expect(readWithoutDisk(id)).toEqual([1]);
  });

  test.each(['1', '3'])('at node %s waits if a follower has stored the entry since its last report', (id) => {
    start();
    write();
    cluster.now += 20;
    expect(readWithoutDisk(id)).toEqual([1]);
    finish('2');
    cluster.link('2', '1').length = 0;
    const first = readWithoutDisk(id);
    // With a further pending write, node 2 reports again.
    write();
    expect([commitOf('1'), commitOf('2'), readWithoutDisk(id), first]).toEqual([1, 2, [], []]);
  });

  test('waits for an entry that a follower has committed before its restart', () => {
    start();
    write();
    deliver('1', '2');
    finish('2');
    cluster.link('2', '1').length = 0;
    cluster.node('2').crash(0);
    cluster.act('2', (host) => host.start());
    expect(commitOf('2')).toBeLessThan(2);
    expect(readWithoutDisk('1')).toEqual([]);
  });

  test.each(['1', '3'])('at node %s is refused if the vouched entries are lost', (id) => {
    start();
    for (let i = 0; i < 3; i++) write();
    cluster.links.clear();
    const answers = read(id);
    cluster.settle();
    expect(answers).toEqual([]);
    for (const other of ['2', '3']) cluster.act(other, (host) => host.peerLost('1'));
    elect('2', (one) => one !== '1');
    cluster.links.clear();
    cluster.tick(['2'], 5);
    expect([commitOf('1'), answers]).toEqual([2, [null]]);
    const again = read(id);
    cluster.settle();
    expect(again).toEqual([2]);
  });
});

test('a leader that is repaired by a follower which is ahead releases its uncommitted bytes', () => {
  start();
  write();
  deliver('1', '2');
  finish('2');
  const { core } = cluster.node('1');
  expect(core.restore({ index: commitOf('2'), term: 1, configuration: THREE }, 1)).toBe(true);
  expect(core.status()).toMatchObject({ role: 'leader', commit: 2, uncommittedBytes: 0 });
});
