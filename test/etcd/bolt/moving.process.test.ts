/** Moves keys, history, leases and users between a real etcd and Kvorum, by snapshots. */
import { execFile } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, onTestFinished, test } from 'vitest';

import { inProcess } from '../../support/in-process-cli.ts';
import { needs, program } from '../../support/needs.ts';
import { testDirectory } from '../../support/temporary-directory.ts';
import { enableAuth, logIn, must, SECRET, serveNode } from '../auth/served-node.ts';
import { GrpcClient, type Message } from '../compare/grpc-client.ts';
import { startEtcdServers, type EtcdOptions } from '../etcd-server.ts';

const ENVIRONMENT = { PATH: process.env['PATH'], ETCDCTL_API: '3' };

const ALL = { key: '\0', range_end: '\0' };
const LEASES = ['7587848943239472897', -5];
const TIME_LIMITS = ['--dial-timeout=30s', '--command-timeout=30s'];

async function etcdctl(...args: readonly string[]): Promise<string> {
  const options = { env: ENVIRONMENT, timeout: 60_000 };
  return (await promisify(execFile)('etcdctl', [...TIME_LIMITS, ...args], options)).stdout;
}

async function startEtcd(options: EtcdOptions = {}): Promise<{ readonly url: string; readonly client: GrpcClient }> {
  const servers = await startEtcdServers({
    ...options,
    args: ['--bcrypt-cost', '4', '--max-request-bytes', '2000000'],
  });
  const [url = ''] = servers.urls;
  const client = new GrpcClient(url);
  onTestFinished(async () => {
    client.close();
    await servers.stop();
  });
  return { url, client };
}

/** Writes a history whose tree has three levels. Returns the revision at which it is compacted. */
async function fill(client: GrpcClient): Promise<number> {
  const putMany = (round: number) => {
    const puts = Array.from({ length: 100 }, (_, at) => ({ key: `k/${at}`, value: `${round}`.padEnd(at * 30, '.') }));
    return must(client, 'KV.Txn', { success: puts.map((put) => ({ request_put: put })) });
  };
  await putMany(0);
  await must(client, 'KV.DeleteRange', { key: 'k/1', range_end: 'k/2' });
  const revision = (await putMany(1))['header'].revision as number;
  for (let round = 2; round < 6; round++) await putMany(round);
  await must(client, 'KV.Compact', { revision, physical: true });
  for (const ID of LEASES) {
    await must(client, 'Lease.LeaseGrant', { ID, TTL: 3600 });
    await must(client, 'KV.Put', { key: `leased/${ID}`, lease: ID });
  }
  await must(client, 'KV.Put', { key: '\xff\0', value: '\xfe'.repeat(20_000) });
  await must(client, 'KV.DeleteRange', { key: 'k/3', range_end: 'k/5' });
  await must(client, 'KV.Put', { key: 'k/3', value: 'again' });
  await must(client, 'KV.Put', { key: 'last' });
  return revision;
}

/** Returns all that clients can see of the history that `fill` has written. */
async function observe(client: GrpcClient, compacted: number, token?: string): Promise<Message> {
  const options = token === undefined ? {} : { metadata: { token } };
  const watch = client.stream('Watch.Watch', options);
  watch.send({ create_request: { ...ALL, start_revision: compacted + 1, prev_kv: true } });
  const events: Message[] = [];
  while (events.at(-1)?.['kv'].key !== 'last') {
    const answer = await watch.next();
    if ('error' in answer || 'canceled' in answer) throw new Error(`the watch has ended: ${JSON.stringify(answer)}`);
    events.push(...((answer['events'] ?? []) as Message[]));
  }
  watch.cancel();
  const reads: unknown[] = [];
  for (const revision of [compacted - 1, compacted, compacted + 3, 0]) {
    const { kvs, error } = await client.call('KV.Range', { ...ALL, revision }, options);
    reads.push(kvs ?? error);
  }
  const leases: unknown[] = [];
  for (const ID of LEASES) {
    const { grantedTTL, keys } = await must(client, 'Lease.LeaseTimeToLive', { ID, keys: true }, token);
    leases.push({ grantedTTL, keys });
  }
  const { perm } = await must(client, 'Auth.RoleGet', { role: 'shop' }, token);
  const { roles } = await must(client, 'Auth.UserGet', { name: 'alice' }, token);
  return { events, reads, leases, perm, roles };
}

describe('snapshots', { ...needs(program('etcd'), program('etcdctl')), timeout: 120_000 }, () => {
  test('a node that is restored from etcd has its data, and stays closed until root sets passwords', async () => {
    const directory = testDirectory();
    const [file, dataDir, secretFile] = ['etcd.db', 'node', 'secret'].map((name) => path.join(directory, name));
    const etcd = await startEtcd();
    await must(etcd.client, 'KV.Put', { key: 'large', value: 'x'.repeat(1_600_000) });
    const compacted = await fill(etcd.client);
    await enableAuth(etcd.client);
    const expected = await observe(etcd.client, compacted, await logIn(etcd.client, 'root'));
    await etcdctl('--endpoints', etcd.url, '--user', 'root:planted-root', 'snapshot', 'save', file!);

    const restore = (from: string) => inProcess(['snapshot', 'restore', from, '--data-dir', dataDir!]);
    const cut = path.join(directory, 'cut.db');
    writeFileSync(cut, readFileSync(file!).subarray(0, 100_000));
    expect(await restore(cut)).toMatchObject({
      code: 1,
      stderr: expect.stringMatching(/cut.db: .* ends after 100000/u),
    });
    expect(existsSync(dataDir!)).toBe(false);
    expect((await inProcess(['snapshot', 'verify', file!])).stdout).toMatch(/is complete: revision 15 of etcd/u);
    expect((await inProcess(['snapshot', 'ls', file!])).stderr).toMatch(/is a snapshot of etcd/u);
    const { stdout, stderr } = await restore(file!);
    expect(stdout).toMatch(/restored revision 15 of etcd .* leases: 2, users: 2, roles: 1/u);
    expect(stderr).toMatch(/"large" \(1600000 bytes\).*--max-value-bytes/u);
    expect(stderr).toMatch(/authentication stays enabled, and passwords are not restored.*: alice, root\./u);

    const { url, client } = await serveNode({ dataDir: dataDir!, name: 'n1', secret: SECRET });
    expect((await client.call('KV.Range', ALL))['error'].text).toBe('etcdserver: user name is empty');
    await expect(logIn(client, 'alice')).rejects.toThrow(/authentication failed/u);
    writeFileSync(secretFile!, SECRET, { mode: 0o600 });
    const issued = await inProcess(['access', 'token', 'root', '--secret-file', secretFile!, '--endpoints', url]);
    const root = await logIn(client, 'root', issued.stdout.trim());
    expect(await observe(client, compacted, root)).toEqual(expected);
    await must(client, 'Auth.UserChangePassword', { name: 'alice', password: 'planted-alice' }, root);
    const { header } = await must(client, 'KV.Put', { key: 'shop/1' }, await logIn(client, 'alice'));
    expect(header.revision).toBeGreaterThan(15);
    await must(client, 'Lease.LeaseRevoke', { ID: -5 }, root);
    expect(await must(client, 'KV.Range', { key: 'leased/-5' }, root)).not.toHaveProperty('kvs');
  });

  test('an etcd that is restored from a node has its data, and goes on writing and compacting', async () => {
    const directory = testDirectory();
    const [file, dataDir] = [path.join(directory, 'kvorum.db'), path.join(directory, 'etcd')];
    const { url, client } = await serveNode({ secret: SECRET });
    const compacted = await fill(client);
    await enableAuth(client);
    const root = await logIn(client, 'root');
    const expected = await observe(client, compacted, root);
    const { revision } = (await must(client, 'KV.Range', { key: 'a' }, root))['header'];
    await etcdctl('--endpoints', url, '--user', 'root:planted-root', 'snapshot', 'save', file);
    expect(readFileSync(file, 'latin1')).not.toMatch(/scrypt/u);
    expect(JSON.parse(await etcdctl('snapshot', 'status', file, '-w', 'json'))).toMatchObject({ revision });
    const peer = 'http://127.0.0.1:1';
    const member = ['--name', 'n1', '--initial-cluster', `n1=${peer}`, '--initial-advertise-peer-urls', peer];
    await etcdctl('snapshot', 'restore', file, '--data-dir', dataDir, ...member);

    const etcd = await startEtcd({ dataDir });
    expect(await observe(etcd.client, compacted)).toEqual(expected);
    const { header } = await must(etcd.client, 'KV.DeleteRange', ALL);
    expect(header.revision).toBe(revision + 1);
    await must(etcd.client, 'KV.Compact', { revision: header.revision, physical: true });
    await must(etcd.client, 'Auth.UserChangePassword', { name: 'root', password: 'planted-root' });
    await must(etcd.client, 'Auth.AuthEnable');
    await must(etcd.client, 'KV.Put', { key: 'a' }, await logIn(etcd.client, 'root'));
    await etcdctl('--endpoints', etcd.url, '--user', 'root:planted-root', 'snapshot', 'save', file);
    expect(JSON.parse(await etcdctl('snapshot', 'status', file, '-w', 'json'))).toMatchObject({
      revision: revision + 2,
    });
  });
});
