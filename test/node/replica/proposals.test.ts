import { describe, expect, it } from 'vitest';
import type { KvorumError } from '../../../src/errors.ts';
import { encodeCommand } from '../../../src/machine/command.ts';
import type { CommandResult } from '../../../src/machine/types.ts';
import { Proposals, type Proposal } from '../../../src/node/replica/proposals.ts';

interface Probe extends Proposal {
  readonly ends: { error: KvorumError | null; result: CommandResult | null }[];
}

function probe(deadline = 1000, bytes = 10): Probe {
  const ends: Probe['ends'] = [];
  return { data: new Uint8Array(bytes), deadline, ends, done: (error, result) => ends.push({ error, result }) };
}

const result: CommandResult = { ok: true, revision: 7, created: true };
const limits = { maxPending: 4, maxQueuedBytes: 100 };

describe('Proposals', () => {
  it('answers an appended proposal with the result of the entry at its index', () => {
    const proposals = new Proposals(limits);
    const [a, b] = [probe(), probe()];
    proposals.add(a);
    proposals.add(b);
    proposals.appended(proposals.take(10, 1000), 5, 2);
    proposals.applied(5, 2, result);
    proposals.applied(6, 2, result);
    expect(a.ends).toEqual([{ error: null, result }]);
    expect(b.ends).toEqual([{ error: null, result }]);
    expect(proposals.pending).toBe(0);
  });

  it('answers a forwarded proposal once, from the entry at its place or from the leader', () => {
    const proposals = new Proposals(limits);
    const [a, b] = [probe(), probe()];
    const request = proposals.forward('n1', [a, b]);
    const frame = { bootEpoch: 1, request, term: 2 };
    proposals.placed('n3', { ...frame, places: [[1, 5]] });
    proposals.placed('n1', {
      ...frame,
      places: [
        [0, 5],
        [1, 6],
        [1, 7],
        [2, 8],
      ],
    });
    expect(proposals.placedCount).toBe(2);
    proposals.answerPlaced(5, 2, result);
    proposals.answerPlaced(6, 3, result);
    expect([a.ends, b.ends]).toEqual([[{ error: null, result }], []]);
    const answer = { error: null, result: null, retry: false };
    proposals.answered('n1', request, 0, [answer, answer]);
    expect([a.ends.length, b.ends.length, proposals.pending, proposals.placedCount]).toEqual([1, 1, 0, 0]);
  });

  it.each<[string, (proposals: Proposals) => void]>([
    ['its deadline', (proposals) => proposals.sweep(1000)],
    ['the loss of its link', (proposals) => proposals.peerGone('n1')],
  ])('forgets the places of a request at %s', (_, end) => {
    const proposals = new Proposals(limits);
    const request = proposals.forward('n1', [probe()]);
    proposals.placed('n1', { bootEpoch: 1, request, term: 2, places: [[0, 5]] });
    end(proposals);
    expect(proposals.placedCount).toBe(0);
  });

  it('reports outcome none when an entry of another term was committed at its index', () => {
    const proposals = new Proposals(limits);
    const a = probe();
    proposals.add(a);
    proposals.appended(proposals.take(10, 1000), 5, 2);
    proposals.applied(5, 3, null);
    expect(a.ends[0]?.error).toMatchObject({ code: 'ERR_NO_LEADER', outcome: 'none' });
  });

  it('reports outcome none for all of an earlier term at and behind the first entry of a later one, and for no other', () => {
    const proposals = new Proposals(limits);
    const [before, at, behind] = [probe(), probe(), probe()];
    for (const one of [before, at, behind]) proposals.add(one);
    proposals.appended(proposals.take(10, 1000), 5, 2);
    proposals.applied(5, 2, result);
    proposals.applied(6, 3, null);
    expect(before.ends).toEqual([{ error: null, result }]);
    for (const lost of [at, behind])
      expect(lost.ends[0]?.error).toMatchObject({ code: 'ERR_NO_LEADER', outcome: 'none' });
    expect(proposals.pending).toBe(0);
  });

  it('never takes an entry of an earlier term, brought back by a later leader, for its own', () => {
    const proposals = new Proposals(limits);
    const a = probe();
    proposals.add(a);
    proposals.appended(proposals.take(10, 1000), 5, 3);
    proposals.applied(4, 2, null);
    proposals.applied(5, 2, result);
    expect(a.ends).toHaveLength(1);
    expect(a.ends[0]?.error).toMatchObject({ code: 'ERR_NO_LEADER', outcome: 'none' });
    expect(proposals.pending).toBe(0);
  });

  it('ends a proposal whose index this node itself fills with another entry, outcome unknown', () => {
    const proposals = new Proposals(limits);
    const [before, after] = [probe(), probe()];
    proposals.add(before);
    proposals.appended(proposals.take(10, 1000), 5, 3);
    proposals.add(after);
    proposals.appended(proposals.take(10, 1000), 5, 5);
    expect(before.ends[0]?.error).toMatchObject({ code: 'ERR_TIMEOUT', outcome: 'unknown' });
    proposals.applied(5, 5, result);
    expect(after.ends).toEqual([{ error: null, result }]);
    expect(before.ends).toHaveLength(1);
  });

  it('ends a proposal of an earlier leader term when its index is used again, outcome unknown', () => {
    const proposals = new Proposals(limits);
    const [first, second] = [probe(), probe()];
    proposals.add(first);
    proposals.appended(proposals.take(1, 1000), 5, 2);
    proposals.add(second);
    proposals.appended(proposals.take(1, 1000), 5, 4);
    expect(first.ends[0]?.error).toMatchObject({ code: 'ERR_TIMEOUT', outcome: 'unknown' });
    proposals.applied(5, 4, result);
    expect(first.ends).toHaveLength(1);
    expect(second.ends).toEqual([{ error: null, result }]);
  });

  it('knows after a snapshot that the later entries of an earlier term are lost', () => {
    const proposals = new Proposals(limits);
    const [covered, behind] = [probe(), probe()];
    proposals.add(covered);
    proposals.add(behind);
    proposals.appended(proposals.take(2, 1000), 5, 2);
    proposals.snapshotInstalled(5, 3);
    expect(covered.ends[0]?.error?.outcome).toBe('unknown');
    expect(behind.ends[0]?.error?.outcome).toBe('none');
    expect(proposals.pending).toBe(0);
  });

  it('refuses beyond its bounds in count and in bytes, and takes one over-size proposal when the queue is empty', () => {
    const counted = new Proposals(limits);
    const all = Array.from({ length: 5 }, () => probe());
    for (const one of all) counted.add(one);
    expect(all[4]?.ends[0]?.error).toMatchObject({ code: 'ERR_OVERLOADED', outcome: 'none' });
    expect(counted.pending).toBe(4);

    const weighed = new Proposals(limits);
    const [large, small] = [probe(1000, 500), probe(1000, 1)];
    weighed.add(large);
    weighed.add(small);
    expect(large.ends).toEqual([]);
    expect(small.ends[0]?.error?.code).toBe('ERR_OVERLOADED');
    weighed.take(1, 1);
    expect(weighed.queuedBytes).toBe(0);
  });

  it.each([
    { type: 'leaseRenew', leases: ['7'] },
    { type: 'upgrade', level: 6 },
  ] as const)('has twice the room for $type', (operation) => {
    const proposals = new Proposals({ maxPending: 4, maxQueuedBytes: 10_000 });
    const renewal = (): Probe => {
      const data = encodeCommand({
        version: 1,
        group: 1,
        time: 0,
        principal: null,
        authRevision: 0,
        once: null,
        operation,
      });
      return { ...probe(), data };
    };
    const writes = Array.from({ length: 5 }, () => probe());
    const renewals = Array.from({ length: 5 }, renewal);
    for (const proposal of [...writes, ...renewals]) proposals.add(proposal);
    expect([writes, renewals].map((all) => all.filter(({ ends }) => ends.length === 0).length)).toEqual([4, 4]);
  });

  it('takes in order, within count and bytes, and puts back at the head', () => {
    const proposals = new Proposals(limits);
    const all = Array.from({ length: 4 }, () => probe());
    for (const one of all) proposals.add(one);
    expect(proposals.take(3, 25)).toEqual(all.slice(0, 2));
    proposals.putBack(all.slice(0, 2));
    expect(proposals.take(3, 1000)).toEqual(all.slice(0, 3));
    expect(proposals.queuedBytes).toBe(10);
  });

  it('ends queued ones with outcome none and appended or forwarded ones with unknown when their time is over', () => {
    const proposals = new Proposals(limits);
    const [queued, appended, forwarded, later] = [probe(10), probe(10), probe(10), probe(50)];
    proposals.add(appended);
    proposals.appended(proposals.take(1, 1000), 1, 1);
    proposals.add(forwarded);
    proposals.add(later);
    const request = proposals.forward('2', proposals.take(2, 1000));
    proposals.add(queued);
    proposals.sweep(10);
    expect(queued.ends[0]?.error).toMatchObject({ code: 'ERR_NO_LEADER', outcome: 'none' });
    expect(appended.ends[0]?.error).toMatchObject({ code: 'ERR_TIMEOUT', outcome: 'unknown' });
    expect(forwarded.ends[0]?.error).toMatchObject({ code: 'ERR_TIMEOUT', outcome: 'unknown' });
    expect(later.ends).toEqual([]);
    // A late answer ends only proposals that are still pending.
    const answer = { error: null, result, retry: false };
    proposals.answered('2', request, 0, [answer, answer]);
    expect(forwarded.ends).toHaveLength(1);
    expect(later.ends).toEqual([{ error: null, result }]);
    expect(proposals.pending).toBe(0);
  });

  it('answers at once when the peer that it forwarded to disconnects', () => {
    const proposals = new Proposals(limits);
    const [a, b] = [probe(), probe()];
    proposals.add(a);
    proposals.forward('2', proposals.take(1, 1000));
    proposals.add(b);
    proposals.forward('3', proposals.take(1, 1000));
    proposals.peerGone('2');
    expect(a.ends[0]?.error).toMatchObject({ code: 'ERR_TIMEOUT', outcome: 'unknown' });
    expect(b.ends).toEqual([]);
    expect(proposals.pending).toBe(1);
  });

  it('ignores answers from another peer, of another length, or repeated ones', () => {
    const proposals = new Proposals(limits);
    const a = probe();
    proposals.add(a);
    const request = proposals.forward('2', proposals.take(1, 1000));
    const answer = { error: null, result, retry: false };
    proposals.answered('3', request, 0, [answer]);
    proposals.answered('2', request, 0, [answer, answer]);
    expect(a.ends).toEqual([]);
    proposals.answered('2', request, 0, [answer]);
    proposals.answered('2', request, 0, [answer]);
    expect(a.ends).toHaveLength(1);
  });

  it('takes the answers to one request in parts', () => {
    const proposals = new Proposals(limits);
    const [a, b, c] = [probe(), probe(), probe()];
    for (const one of [a, b, c]) proposals.add(one);
    const request = proposals.forward('2', proposals.take(3, 1000));
    const answer = { error: null, result, retry: false };
    proposals.answered('2', request, 1, [answer]);
    expect([a.ends, b.ends, c.ends].map((ends) => ends.length)).toEqual([0, 1, 0]);
    proposals.answered('2', request, 2, [answer, answer]);
    proposals.answered('2', request, 0, [answer, answer]);
    expect([a.ends, b.ends, c.ends].map((ends) => ends.length)).toEqual([1, 1, 0]);
    expect(proposals.pending).toBe(1);
    proposals.peerGone('2');
    expect(c.ends[0]?.error?.outcome).toBe('unknown');
    expect([a.ends, b.ends, c.ends].map((ends) => ends.length)).toEqual([1, 1, 1]);
    expect(proposals.pending).toBe(0);
  });

  it('queues proposals again that the other node has neither appended nor forwarded', () => {
    const proposals = new Proposals(limits);
    const a = probe();
    proposals.add(a);
    const request = proposals.forward('2', proposals.take(1, 1000));
    proposals.answered('2', request, 0, [{ error: null, result: null, retry: true }]);
    expect(proposals.take(1, 1000)).toEqual([a]);
  });

  it('ends everything once when it closes', () => {
    const proposals = new Proposals(limits);
    const [queued, appended, forwarded] = [probe(), probe(), probe()];
    proposals.add(appended);
    proposals.appended(proposals.take(1, 1000), 1, 1);
    proposals.add(forwarded);
    proposals.forward('2', proposals.take(1, 1000));
    proposals.add(queued);
    const closed = Object.assign(new Error('closed'), { code: 'ERR_CLOSED' }) as KvorumError;
    proposals.close(closed);
    proposals.close(closed);
    expect([queued, appended, forwarded].map((one) => one.ends.length)).toEqual([1, 1, 1]);
    expect(queued.ends[0]?.error).toBe(closed);
    expect(appended.ends[0]?.error?.outcome).toBe('unknown');
    expect(forwarded.ends[0]?.error?.outcome).toBe('unknown');
  });
});
