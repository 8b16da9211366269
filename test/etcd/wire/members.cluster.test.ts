/** The Cluster and Maintenance services on a voter in a thread, a learner and an agent. */
import path from 'node:path';

import { afterAll, beforeAll, expect, test } from 'vitest';

import { startNode, type EmbeddedNode, type NodeOptions } from '../../../src/index.ts';
import { suiteDirectory } from '../../support/temporary-directory.ts';
import { GrpcClient, type Message } from '../compare/grpc-client.ts';

const SECRET = 'the secret of the test cluster';
const WAIT = { timeout: 30_000, interval: 20 };

const nodes = new Map<string, EmbeddedNode>();
const clients = new Map<string, GrpcClient>();
const directory = suiteDirectory();

async function start(name: string, options: NodeOptions): Promise<EmbeddedNode> {
  const common = { name, dataDir: path.join(directory, name), secret: SECRET, http: { port: 0 } };
  // A busy machine must not cause an election.
  const node = await startNode({
    ...common,
    store: { quotaBytes: 100_000 },
    timing: { electionTimeoutMs: 10_000 },
    ...options,
  });
  nodes.set(name, node);
  clients.set(name, new GrpcClient(node.url!));
  return node;
}

const idOf = (name: string): string => nodes.get(name)!.id;
const call = (name: string, method: string, request: Message = {}): Promise<Message> =>
  clients.get(name)!.call(method, request);

async function rolesAt(name: string): Promise<Record<string, boolean>> {
  const members = (await call(name, 'Cluster.MemberList'))['members'] as Message[];
  return Object.fromEntries(members.map((member) => [member['name'], member['isLearner'] === true]));
}

beforeAll(async () => {
  const join = [(await start('n1', { isolate: true })).address];
  await start('n2', { join, role: 'learner' });
  await start('a1', { join, role: 'agent' });
}, 90_000);

afterAll(async () => {
  for (const client of clients.values()) client.close();
  await Promise.all([...nodes.values()].map((node) => node.close({ drainTimeoutMs: 0 })));
});

test.each(['n1', 'n2', 'a1'])('%s serves keys, members, its status and its health', async (name) => {
  const { header } = await call(name, 'KV.Put', { key: name, value: 'x' });
  expect([header.member_id, header.cluster_id].map(String)).toEqual([idOf(name), nodes.get('n1')!.clusterId]);
  await expect.poll(() => rolesAt(name), WAIT).toEqual({ n1: false, n2: true });
  await expect.poll(async () => String((await call(name, 'Maintenance.Status'))['leader']), WAIT).toBe(idOf('n1'));
  await expect
    .poll(async () => await (await fetch(`${nodes.get(name)!.url}/health`)).text(), WAIT)
    .toBe('{"health":"true","reason":""}');
  expect((await call(name, 'Cluster.MemberList', { linearizable: true }))['members']).toHaveLength(2);
});

test('the gateway has the calls and fields of later versions, or says why not', async () => {
  const post = async (target: string, body = {}): Promise<unknown> =>
    await (await fetch(nodes.get('n1')!.url + target, { method: 'POST', body: JSON.stringify(body) })).json();
  expect(await post('/v3beta/maintenance/status')).toMatchObject({ dbSizeQuota: '100000', downgradeInfo: {} });
  expect(await post('/v3/maintenance/hashkv', { revision: 2 })).toMatchObject({ hash_revision: '2' });
  expect(await post('/v3/auth/status')).not.toHaveProperty('enabled');
  expect(await post('/v3/maintenance/downgrade')).toMatchObject({
    code: 12,
    message: expect.stringContaining('lowered'),
  });
  for (const target of ['/v3/auth/user/add', '/v3/auth/user/changepw']) {
    const refusal = { code: 12, message: expect.stringContaining('bcrypt') };
    expect(await post(target, { name: 'alice', hashedPassword: 'eA==' })).toMatchObject(refusal);
  }
});

test('NOSPACE is listed while the quota is full, and ends with a deletion', async () => {
  const alarms = async (): Promise<unknown> => (await call('n1', 'Maintenance.Alarm'))['alarms'];
  const statusOf = async (target: string): Promise<number> => (await fetch(nodes.get('n1')!.url + target)).status;
  const put = (key: string): Promise<Message> => call('n1', 'KV.Put', { key, value: 'x'.repeat(4000) });
  let count = 0;
  await expect.poll(() => put(`full/${count++}`), { ...WAIT, interval: 1 }).toHaveProperty('error.code', 8);
  await call('n1', 'Maintenance.Alarm', { action: 'DEACTIVATE', alarm: 'NOSPACE', memberID: idOf('n1') });
  expect(await alarms()).toMatchObject([{ alarm: 'Nospace' }]);
  expect((await call('n1', 'Maintenance.Status'))['errors']).toEqual([`memberID:${idOf('n1')} alarm:NOSPACE `]);
  expect(await statusOf('/health')).toBe(503);
  await expect.poll(() => statusOf('/health?exclude=NOSPACE'), WAIT).toBe(200);
  await call('n1', 'KV.DeleteRange', { key: 'full/', range_end: 'full0' });
  expect(await put('again')).not.toHaveProperty('error');
  expect(await alarms()).toBeUndefined();
});

test('of three voters with one dead, only the dead voter can be removed', { timeout: 90_000 }, async () => {
  const timing = { electionTimeoutMs: 3000 };
  const join = [(await start('v1', { timing })).address];
  for (const name of ['v2', 'v3']) await start(name, { join, timing });
  await expect.poll(() => rolesAt('v2'), WAIT).toEqual({ v1: false, v2: false, v3: false });
  await nodes.get('v1')!.members.promote('v3');
  await nodes.get('v3')!.close({ drainTimeoutMs: 0 });
  const refusal = { error: { code: 14, text: 'etcdserver: unhealthy cluster' } };
  expect(await call('v2', 'Cluster.MemberRemove', { ID: idOf('v2') })).toEqual(refusal);
  expect(await call('v2', 'Cluster.MemberRemove', { ID: idOf('v3') })).toMatchObject({ members: { length: 2 } });
});

test('a learner is promoted and takes the lead, and the former leader is removed', async () => {
  const refusal = { error: { code: 9, text: 'etcdserver: bad leader transferee' } };
  expect(await call('n1', 'Maintenance.MoveLeader', { targetID: idOf('n2') })).toEqual(refusal);
  const { members } = await call('n1', 'Cluster.MemberPromote', { ID: idOf('n2') });
  expect((members as Message[]).map((member) => member['isLearner'])).toEqual([undefined, undefined]);
  await expect.poll(() => rolesAt('n2'), WAIT).toEqual({ n1: false, n2: false });
  expect(await call('n1', 'Maintenance.MoveLeader', { targetID: idOf('n2') })).toEqual({});
  expect(await call('n2', 'Cluster.MemberRemove', { ID: idOf('n1') })).toMatchObject({ members: [{ name: 'n2' }] });
  expect(await call('n2', 'Cluster.MemberRemove', { ID: idOf('n2') })).toMatchObject({ error: { code: 9 } });
});
