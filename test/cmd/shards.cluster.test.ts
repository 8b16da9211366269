/** Tests `kvorum shards` without processes: requests, output and exit codes. */
import { describe, expect, test } from 'vitest';

import { changesOf, rangesOf, showChanges, showShards, showSpace } from '../../cmd/output/shards-output.ts';
import type { ShardInstance, ShardMap, ShardOwner } from '../../src/api/shards.ts';
import { FIRST_GRANT_MS } from '../support/http/fake-node.ts';
import { serve, type Served } from '../support/http/wire.ts';
import { inProcess, type Ended } from '../support/in-process-cli.ts';

function shards({ server }: Served, ...args: string[]): Promise<Ended> {
  return inProcess(['shards', ...args], { KVORUM_ENDPOINTS: server.url });
}

test('a space, from its creation to its deletion', async () => {
  const http = await serve();
  const options = ['--drain-timeout', '30s', '--stabilization-time', '0', '--max-moving-ratio', '.5'];
  expect((await shards(http, 'create', 'a/b', '--shards', '64', ...options)).stdout).toBe('created\n');
  expect(http.node.calls.at(-1)).toMatchObject({
    method: 'shards.create',
    args: ['a/b'],
    options: { shards: 64, drainTimeoutMs: 30_000, stabilizationMs: 0, maxMovingRatio: 0.5 },
  });
  expect((await shards(http, 'create', 'a/b')).stdout).toBe('the space exists; its settings are as given\n');
  expect((await shards(http, 'create', 'a/b', '--shards', '128')).code).toBe(2);
  expect((await shards(http, 'pause', 'a/b')).stdout).toBe('balancing is paused\n');
  expect((await shards(http, 'list')).stdout).toBe(
    'SPACE  SHARDS  BALANCING  DRAIN TIMEOUT  STABILIZATION  MAX MOVING\n' +
      'a/b    64      paused     30s            0ms            0.5\n',
  );
  expect((await shards(http, 'resume', 'a/b', '-o', 'json')).stdout).toBe('{"paused":false}\n');
  await http.node.shards.join('a/b', { name: 'one', address: 'h:1' });
  await http.node.pass(FIRST_GRANT_MS);
  expect((await shards(http, 'owner', 'a/b', '42')).stdout).toMatch(/^shard 6: "one" at h:1, token \d+\n$/);
  expect((await shards(http, 'move', 'a/b', '7', 'one')).stdout).toBe('shard 7 moves to "one"\n');
  expect((await shards(http, 'delete', 'a/b')).code).toBe(4);
  expect(await shards(http, 'delete', 'none')).toMatchObject({ code: 3, stdout: 'there is no such space\n' });
  expect((await shards(http, 'list', 'none')).code).toBe(3);
  expect((await shards(http, 'list', 'a/b', '-o', 'json')).stdout).toBe(
    `${JSON.stringify(await http.node.shards.get('a/b'))}\n`,
  );
});

test('a key whose shard has no owner is exit code 3', async () => {
  const http = await serve();
  await http.node.shards.create('a', { shards: 64 });
  expect(await shards(http, 'owner', 'a', '42')).toMatchObject({ code: 3, stdout: 'shard 6: no owner\n' });
});

test.each<[string[], RegExp]>([
  [['create', 'a', '--shards', '100'], /--shards: "100" is not a power of two from 16 to 16384/],
  [['create', 'a', '--max-moving-ratio', '0'], /is not a number above 0 and up to 1/],
  [['create', 'a', '--max-moving-ratio', '1.5'], /is not a number above 0 and up to 1/],
  [['create', '..'], /cannot stand in a path/],
  [['list', '--all'], /--all needs the name of a SPACE/],
  [['move', 'a', '-1', 'b'], /unknown option|SHARD/],
  [['move', 'a', '16384', 'b'], /SHARD: "16384" is not a whole number from 0 to 16383/],
  [['run', '--', 'true'], /SPACE is missing/],
  [['run', 'a'], /the worker is missing/],
  [['run', 'a', '--weight', '0', '--', 'true'], /weight/],
  [['run', 'a', '--ttl', '10ms', '--', 'true'], /ttl/],
])('wrong arguments end with exit code 2, and nothing is sent: %j', async (args, message) => {
  const http = await serve();
  const { code, stderr } = await shards(http, ...args);
  expect([code, stderr]).toEqual([2, expect.stringMatching(message)]);
  expect(http.node.calls).toEqual([]);
});

const INSTANCES: readonly ShardInstance[] = [
  { lease: '7', name: 'one', address: 'h:1', appVersion: '1.4', weight: 2, since: 0, leaving: false },
  { lease: '8', name: 'tw\u001Bo', address: null, appVersion: null, weight: 1, since: 0, leaving: true },
];

function owner(shard: number, change: Partial<ShardOwner>): ShardOwner {
  const free = { lease: null, token: null, draining: false, next: null, pinned: false, waitUntil: null };
  return { shard, ...free, ...change };
}

const MAP: ShardMap = {
  space: 'a',
  shards: 6,
  version: 9,
  drainTimeoutMs: 1,
  stabilizationMs: 1,
  maxMovingRatio: 1,
  paused: true,
  instances: INSTANCES,
  owners: [
    owner(0, { lease: '7', token: 3, pinned: true }),
    owner(1, { lease: '8', token: 4, draining: true, next: '7' }),
    owner(2, { waitUntil: 1_800_000_000_000 }),
    ...[3, 4].map((shard) => owner(shard, {})),
    owner(5, { lease: '7', token: 5 }),
  ],
};

describe('as text', () => {
  test('a space: its instances, and the shards without a working owner', () => {
    expect(showSpace(MAP)).toBe(`shard space "a": 6 shards, 2 instances, balancing is paused

INSTANCE   ADDRESS  VERSION  WEIGHT  SHARDS  DRAINING  LEASE
one        h:1      1.4      2       2       0         7
tw\\u001bo  -        -        1       1       1         8      leaving

SHARD  STATE                                                       OWNER      NEXT OWNER
1      draining                                                    tw\\u001bo  one
2      waits until 2027-01-15T08:00:00.000Z: its owners were lost  -          -
3-4    without owner                                               -          -
`);
  });

  test('every shard', () => {
    expect(showShards(MAP).split('\n').slice(0, 4)).toEqual([
      'SHARD  OWNER      TOKEN  STATE          NEXT OWNER',
      '0      one        3      owned, moved   -',
      '1      tw\\u001bo  4      draining       one',
      '2      -          -      waiting        -',
    ]);
  });

  test('changes: the first is the whole map', () => {
    expect(showChanges(null, MAP)).toBe(
      [
        ['paused', '-', '-'],
        ['joined', 'one', 'h:1'],
        ['joined', 'tw\\u001bo', 'lease 8'],
        ['leaves', 'tw\\u001bo', 'lease 8'],
        ['owns', 'one', '0,5'],
        ['drains', 'tw\\u001bo', '1'],
        ['without owner', '-', '2-4'],
      ]
        .map((line) => `9\t${line.join('\t')}\n`)
        .join(''),
    );
    const later: ShardMap = {
      ...MAP,
      version: 10,
      paused: false,
      instances: INSTANCES.slice(0, 1),
      owners: MAP.owners.map((one) => (one.shard === 1 ? owner(1, { lease: '7', token: 6 }) : { ...one })),
    };
    expect(showChanges(MAP, later)).toBe('10\tresumed\t-\t-\n10\tleft\ttw\\u001bo\tlease 8\n10\towns\tone\t1\n');
    expect(changesOf(MAP, later)).toMatchObject({ since: 9, instances: [], owners: [{ shard: 1 }], left: ['8'] });
    expect(changesOf(later, { ...later, shards: 0, owners: [] })).toMatchObject({ since: null });
  });

  test('ranges of shards', () => {
    expect(rangesOf([0, 1, 2, 5, 7, 8].map((shard) => ({ shard })))).toBe('0-2,5,7-8');
    expect(rangesOf([])).toBe('');
  });
});
