import { describe, expect, test } from 'vitest';
import { checkClient, checkHello } from '../../../src/node/membership/admission-rules.ts';
import type { AdmissionContext } from '../../../src/node/membership/admission-rules.ts';
import type { PeerRecord } from '../../../src/node/peers/peer-history.ts';
import type { Hello } from '../../../src/transport/types.ts';

const MEMBERS = ['a', 'b', 'c'].map((name) => ({
  id: `1${name.charCodeAt(0)}`,
  name,
  peerId: `p-${name}`,
  address: `${name}:1`,
}));

function context(remembered?: PeerRecord, featureLevel = 2): AdmissionContext {
  const removed = [{ id: '77', name: 'z' }];
  const leaving = [{ id: '88', name: 'y' }];
  return { clusterId: '42', members: MEMBERS, removed, leaving, featureLevel, remembered: () => remembered };
}

function hello(given: Partial<Hello> = {}): Hello {
  return {
    clusterId: '42',
    id: MEMBERS[1]!.id,
    name: 'b',
    peerId: 'p-b',
    bootEpoch: 5,
    address: 'b:1',
    http: '',
    pid: 1,
    protocol: 5,
    extra: { lastIndex: { 1: 100 } },
    ...given,
  };
}

describe('a cluster that has finished its upgrade', () => {
  const says = (extra: Record<string, unknown>, given: Partial<Hello> = {}) =>
    checkHello(context(undefined, 3), hello({ ...given, extra }));

  test('admits members that support its feature level', () => {
    expect(says({ featureLevel: 3 })).toEqual({ ok: true });
    expect(says({ featureLevel: 4 })).toEqual({ ok: true });
  });

  test('refuses older members and joining nodes, and names the version that they need', () => {
    const refused = {
      ok: false,
      code: 'ERR_WRONG_PROTOCOL',
      message: expect.stringMatching(
        /feature level 3, and \w supports levels up to 2: start \w with Kvorum \d/,
      ) as string,
    };
    expect(says({})).toEqual(refused);
    const joiner = { clusterId: null, id: '99', name: 'd', peerId: 'p-d' };
    expect(says({ join: 'voter', role: 'voter' }, joiner)).toEqual(refused);
  });

  test('admits older agents, which have no log', () => {
    expect(says({ role: 'agent' }, { id: '99', name: 'd', peerId: 'p-d' })).toEqual({ ok: true });
  });
});

describe('a member of a formed cluster', () => {
  test('admits the other members, also those that have not adopted the map yet', () => {
    expect(checkHello(context(), hello())).toEqual({ ok: true });
    expect(checkHello(context(), hello({ clusterId: null }))).toEqual({ ok: true });
    expect(checkHello(context({ bootEpoch: 5, indexes: { 1: 100 } }), hello())).toEqual({ ok: true });
    expect(checkHello(context({ bootEpoch: 1, indexes: { 1: 7 } }), hello())).toEqual({ ok: true });
  });

  test('admits a node of the cluster that it does not know yet, because it may have been added', () => {
    expect(checkHello(context(), hello({ id: '99', name: 'd', peerId: 'p-d' }))).toEqual({ ok: true });
    // The new node has the name of the member that it replaces.
    expect(checkHello(context(), hello({ id: '99', peerId: 'p-b2' }))).toEqual({ ok: true });
  });

  test('admits a leaving member that has not stored the cluster map yet: its vote still counts', () => {
    const leaving = { clusterId: null, id: '88', name: 'y', peerId: 'p-y' };
    expect(checkHello(context(), hello(leaving))).toEqual({ ok: true });
    expect(checkHello(context(), hello({ ...leaving, id: '99' }))).toMatchObject({ code: 'ERR_BOOTSTRAP_CONFLICT' });
  });

  test('admits a joining node with any name; the join request decides about that', () => {
    const joiner = { clusterId: null, id: '99', peerId: 'p-b2', extra: { join: 'voter', role: 'voter' } };
    expect(checkHello(context(), hello(joiner))).toEqual({ ok: true });
    expect(checkHello(context(), hello({ ...joiner, extra: { join: 'voter', role: 'learner' } }))).toMatchObject({
      ok: false,
    });
  });

  const refused: [string, PeerRecord | undefined, Partial<Hello>, string, RegExp][] = [
    [
      'another cluster',
      undefined,
      { clusterId: '43' },
      'ERR_WRONG_CLUSTER',
      /b belongs to cluster 43, this is cluster 42/,
    ],
    [
      'a member of another cluster with the name of ours',
      undefined,
      { clusterId: '43', peerId: 'x' },
      'ERR_WRONG_CLUSTER',
      /43/,
    ],
    ['a wiped member', undefined, { clusterId: null, peerId: 'p-b2' }, 'ERR_MEMBER_REPLACED', /wiped.*--replace b/s],
    [
      'a fresh node nobody knows',
      undefined,
      { clusterId: null, name: 'd', peerId: 'p-d' },
      'ERR_BOOTSTRAP_CONFLICT',
      /formed already/,
    ],
    ['a removed member', undefined, { id: '77', name: 'z', peerId: 'p-z' }, 'ERR_MEMBER_REMOVED', /was the member z/],
    [
      'a removed member that would join again',
      undefined,
      { clusterId: null, id: '77', name: 'y', peerId: 'p-z', extra: { join: 'voter' } },
      'ERR_MEMBER_REMOVED',
      /empty data directory/,
    ],
    ['a member under another name', undefined, { name: 'd' }, 'ERR_MEMBER_REPLACED', /belongs to the member b/],
    ['an old boot epoch', { bootEpoch: 6, indexes: {} }, {}, 'ERR_MEMBER_REPLACED', /old copy.*boot 5.*boot 6/s],
    [
      'another start at the boot epoch of the last one',
      { bootEpoch: 5, start: [5, 'one'], indexes: {} },
      { extra: { starts: [[5, 'other']] } },
      'ERR_MEMBER_REPLACED',
      /data directory of b exists twice.*the other copy only/s,
    ],
    [
      'another start at that boot epoch, after any number of restarts',
      { bootEpoch: 3, start: [3, 'one'], indexes: {} },
      {
        extra: {
          starts: [
            [1, 'first'],
            [3, 'other'],
            [4, 'more'],
            [5, 'last'],
          ],
        },
      },
      'ERR_MEMBER_REPLACED',
      /exists twice/,
    ],
    [
      'a log that ends before what it acknowledged',
      { bootEpoch: 5, indexes: { 1: 101 } },
      {},
      'ERR_MEMBER_REPLACED',
      /entry 100.*entry 101/s,
    ],
  ];
  test.each(refused)('refuses %s', (_what, remembered, given, code, message) => {
    expect(checkHello(context(remembered), hello(given))).toEqual({
      ok: false,
      code,
      message: expect.stringMatching(message) as unknown,
    });
  });

  test('admits a member that has had the start that is remembered of it', () => {
    const remembered: PeerRecord = { bootEpoch: 4, start: [3, 'one'], indexes: {} };
    for (const starts of [
      [
        [3, 'one'],
        [5, 'next'],
      ],
      // The number of the last handshake stays valid after a refusal.
      [
        [2, 'one'],
        [5, 'next'],
      ],
      // The peer was away while everything that it had kept was compacted.
      [
        [4, 'next'],
        [5, 'last'],
      ],
    ]) {
      expect(checkHello(context(remembered), hello({ extra: { starts } }))).toEqual({ ok: true });
    }
  });

  test('admits a member of which no start is remembered', () => {
    const starts = [[5, 'one']];
    expect(checkHello(context({ bootEpoch: 4, indexes: {} }), hello({ extra: { starts } }))).toEqual({ ok: true });
  });

  test('uses only the boot epoch if the peer does not send its last index', () => {
    expect(checkHello(context({ bootEpoch: 5, indexes: { 1: 101 } }), hello({ extra: {} }))).toEqual({ ok: true });
  });
});

describe('a client', () => {
  const client = (given: Partial<Hello> = {}): Hello =>
    hello({ clusterId: null, name: 'web', peerId: 'p-web', id: '9', address: '', extra: { client: true }, ...given });

  test('is admitted if it has no name of a member', () => {
    expect(checkClient({ clusterId: '42', members: MEMBERS }, client())).toBeNull();
    expect(checkClient({ clusterId: '42', members: MEMBERS }, client({ clusterId: '42' }))).toBeNull();
    expect(checkClient({ clusterId: null, members: [] }, client())).toBeNull();
  });

  test.each([
    [{ clusterId: '43' }, 'ERR_WRONG_CLUSTER'],
    [{ name: 'b' }, 'ERR_FORBIDDEN'],
    [{ peerId: 'p-b' }, 'ERR_FORBIDDEN'],
  ])('is refused with %j', (given, code) => {
    expect(checkClient({ clusterId: '42', members: MEMBERS }, client(given))).toMatchObject({ ok: false, code });
  });
});
