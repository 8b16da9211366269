/** Cases of the Cluster and Maintenance services, of the gateway, and of gRPC itself. */
import http2 from 'node:http2';
import { setTimeout as sleep } from 'node:timers/promises';

import { frame, frameHead } from '../../wire/frames.ts';
import type { Message } from '../grpc-client.ts';
import type { Case, Side } from '../side.ts';

const NO_MEMBER = 5;

/** Returns the status of each member, once all know the same leader. */
async function statuses(side: Side): Promise<Message[]> {
  for (;;) {
    const all = await Promise.all(side.clients.map((client) => client.call('Maintenance.Status')));
    if (all.every(({ leader }) => leader !== undefined && leader === all[0]!['leader'])) return all;
    await sleep(20);
  }
}

/**
 * Commits an entry without an effect through each member. etcd responds to a membership change
 * before its leader counts it as applied, and never responds to a change that arrives in between.
 */
async function finishMemberChange(side: Side): Promise<void> {
  for (const client of side.clients) await client.call('KV.DeleteRange', { key: 'absent' });
}

/**
 * Sends a request to the gateway. `hasOwnText`: each JSON parser words the error itself. Debian
 * builds etcd with a later gateway than etcd's releases, whose errors lack the field `error`.
 */
async function post(side: Side, path: string, body: string | object, hasOwnText = false): Promise<void> {
  const text = typeof body === 'string' ? body : JSON.stringify(body);
  const signal = AbortSignal.timeout(20_000);
  const response = await fetch(`${side.urls[side.member]}/v3/${path}`, { method: 'POST', body: text, signal });
  const lines = (await response.text()).split('\n').filter((line) => line !== '');
  const answers = lines.map((line) => {
    if (!line.startsWith('{')) return line;
    const { error: _, ...answer } = JSON.parse(line) as Message;
    return hasOwnText ? (answer['code'] as unknown) : answer;
  });
  side.record(`POST ${path} ${text}`, [response.status, answers]);
}

/** Sends bytes as a call of Range, and records how the call ends. */
async function sendBytes(side: Side, what: string, bytes: Buffer, headers: object = {}): Promise<void> {
  const session = http2.connect(side.urls[side.member]!);
  const common = { ':method': 'POST', ':path': '/etcdserverpb.KV/Range', 'content-type': 'application/grpc' };
  try {
    const outcome = await new Promise((resolve, reject) => {
      const read = ({ 'grpc-status': status, 'grpc-message': message = '' }: http2.IncomingHttpHeaders): void => {
        if (status !== undefined) resolve([status, message]);
      };
      session.on('error', reject);
      const stream = session.request({ ...common, ...headers });
      stream.on('response', read).on('trailers', read).resume().end(bytes);
      stream.on('error', ({ message }: Error) => resolve(message));
    });
    side.record(what, outcome);
  } finally {
    session.destroy();
  }
}

export const SERVER_CASES: readonly Case[] = [
  {
    name: 'Cluster: members',
    async run(side) {
      const { header, members } = (await side.client.call('Cluster.MemberList')) as {
        header: Message;
        members: Message[];
      };
      const ids = members.map(({ ID }) => BigInt(ID as string));
      side.record('header of the list', header);
      const linearizable = await side.client.call('Cluster.MemberList', { linearizable: true });
      side.record('a linearizable list', [linearizable['header'], linearizable['members'].length]);
      side.record(
        'fields',
        members.map((member) => Object.keys(member)),
      );
      side.record(
        'ordered by id',
        ids.every((id, at) => at === 0 || ids[at - 1]! < id),
      );
      side.record(
        'client URLs',
        side.urls.map((url) => members.filter(({ clientURLs }) => clientURLs[0] === url).length),
      );
      side.record('promote a voter', await side.client.call('Cluster.MemberPromote', { ID: header['member_id'] }));
      await finishMemberChange(side);
      await side.call('Cluster.MemberRemove', { ID: NO_MEMBER });
      await finishMemberChange(side);
      await side.call('Cluster.MemberPromote', { ID: NO_MEMBER });
      await finishMemberChange(side);
      await side.call('Cluster.MemberUpdate', { ID: NO_MEMBER });
      await side.call('Cluster.MemberAdd');
      await side.call('Cluster.MemberAdd', { peerURLs: ['no URL'] });
      const { peerURLs } = members.find(({ ID }) => ID === header['member_id'])!;
      await finishMemberChange(side);
      const { error } = await side.client.call('Cluster.MemberUpdate', { ID: header['member_id'], peerURLs });
      side.record('update a member to its own address', error ?? 'accepted');
      await finishMemberChange(side);
      side.record('add a member twice', await side.client.call('Cluster.MemberAdd', { peerURLs }));
    },
  },
  {
    name: 'Maintenance: status, alarms and leadership',
    async run(side) {
      await side.call('KV.Put', { key: 'a', value: 'b' });
      const status = await side.client.call('Maintenance.Status');
      side.record('status', [Object.keys(status), status['header'], status['version']]);
      await side.call('Maintenance.Alarm');
      await side.call('Maintenance.Alarm', { action: 'GET', alarm: 'CORRUPT' });
      await side.call('Maintenance.Alarm', { action: 'DEACTIVATE', alarm: 'NOSPACE', memberID: NO_MEMBER });
      await side.call('Maintenance.Defragment');
      await side.call('Maintenance.Downgrade', { version: '3.4' });
      const all = await statuses(side);
      const ids = all.map(({ header }) => header.member_id as unknown);
      const leader = ids.indexOf(all[0]!['leader']);
      const follower = (leader + 1) % ids.length;
      const move = (from: number, targetID: unknown): Promise<Message> =>
        side.clients[from]!.call('Maintenance.MoveLeader', { targetID });
      side.record('move at a follower', await move(follower, ids[follower]));
      side.record('move to no member', await move(leader, NO_MEMBER));
      side.record('move to a follower', await move(leader, ids[follower]));
      side.record('the follower leads', (await statuses(side))[0]!['leader'] === ids[follower]);
    },
  },
  {
    name: 'Gateway: JSON',
    async run(side) {
      const [key, value] = ['YQ==', '/+8='];
      await post(side, 'lease/grant', '{"TTL":600,"ID":9007199254740993}');
      await post(side, 'kv/put', { key, value, lease: '9007199254740993' });
      await post(side, 'kv/put', { key, prevKv: true, ignore_lease: true, unknown: 1 });
      await post(side, 'kv/range', { key, range_end: 'AA==', sortOrder: 'DESCEND', sort_target: 1, limit: null });
      await post(side, 'kv/range', `${JSON.stringify({ key })} ignored`);
      await post(side, 'kv/txn', {
        compare: [{ key, target: 'VERSION', result: 'GREATER', version: 0 }],
        success: [
          { requestRange: { key } },
          { request_txn: { success: [{ request_delete_range: { key, prev_kv: true } }] } },
        ],
      });
      await post(side, 'lease/keepalive', '{"ID":9007199254740993} {"ID":"5"}');
      await post(side, 'lease/keepalive', '');
      for (const path of ['lease/leases', 'kv/lease/leases', 'maintenance/alarm', 'nothing'])
        await post(side, path, {});
      for (const body of ['', 'null', { KEY: key }, { key, revision: '999999999' }]) await post(side, 'kv/range', body);
      await post(side, 'lease/grant', '{"TTL":600,"ID":9007199254740993}');
      await post(side, 'kv/lease/revoke', { ID: 5 });
      await post(side, 'election/leader', { name: key });
      await post(side, '../v3beta/kv/range', { key });
      const malformed = [
        '{',
        '[]',
        { key: 'YQ' },
        { key: '-_8=' },
        { key: 1 },
        { key, limit: 'x' },
        { key, limit: 1.5 },
      ];
      for (const body of [...malformed, { key, sort_order: '1' }, { key, keys_only: 'true' }])
        await post(side, 'kv/range', body, true);
      await post(side, 'election/observe', { name: 1 }, true);
      for (const [method, path] of [
        ['GET', 'version'],
        ['GET', 'health'],
        ['GET', 'health?serializable=true&exclude=NOSPACE'],
        ['GET', 'livez?exclude=serializable_read&exclude=NOSPACE'],
        ['GET', 'livez/serializable_read'],
        ...['data_corruption', 'serializable_read', 'linearizable_read', 'non_learner'].map(
          (check) => ['GET', `readyz/${check}`] as const,
        ),
        ['POST', 'health'],
        ['GET', 'v3/kv/range'],
      ] as const) {
        const response = await fetch(`${side.urls[side.member]}/${path}`, { method });
        side.record(`${method} ${path}`, [
          response.status,
          response.headers.get('content-type'),
          await response.text(),
        ]);
      }
    },
  },
  {
    name: 'gRPC: frames and headers',
    async run(side) {
      const request = frame('RangeRequest', { key: Buffer.from('a') });
      await sendBytes(side, 'no message', Buffer.alloc(0));
      await sendBytes(side, 'half a message', request.subarray(0, -1));
      await sendBytes(side, 'two messages', Buffer.concat([request, request]));
      await sendBytes(side, 'too large', frameHead(3_000_000));
      await sendBytes(side, 'compressed', frameHead(0, 1));
      await sendBytes(side, 'unknown flag', frameHead(0, 2));
      await sendBytes(side, 'gzip', request, { 'grpc-encoding': 'gzip' });
      await sendBytes(side, 'malformed deadline', request, { 'grpc-timeout': 'x' });
      await sendBytes(side, 'unknown method', request, { ':path': '/etcdserverpb.KV/X' });
      await sendBytes(side, 'unknown service', request, { ':path': '/a.B/X' });
      await sendBytes(side, 'health', frameHead(0), { ':path': '/grpc.health.v1.Health/Check' });
      await sendBytes(side, 'unknown token', request, { token: 'abc' });
      await sendBytes(side, 'hasleader', request, { hasleader: 'true' });
    },
  },
];
