/** Programs made for etcd, unchanged, on a cluster of three processes that all tests share. */
import { join } from 'node:path';

import { Etcd3, EtcdLockFailedError } from 'etcd3';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';

import { ClientProcess, PYTHON, whyMissing } from '../etcd/clients/client-process.ts';
import { startEtcdServers } from '../etcd/etcd-server.ts';
import { needs, program } from '../support/needs.ts';
import { Cluster, STABLE } from '../support/processes/node-cluster.ts';
import { until } from '../../src/lab/until.ts';

const ETCDCTL = needs(program('etcdctl'));
const PYTHON_CLIENT = { name: 'python3-etcd3', obstacle: whyMissing('python3-etcd3', PYTHON, '-c', 'import etcd3') };
let cluster: Cluster;

beforeAll(async () => {
  cluster = await Cluster.create({ args: STABLE });
  await cluster.startAll();
});
afterAll(async () => await cluster.destroy());

function urls(): string[] {
  return cluster.nodes.map(({ url }) => url);
}

/** Starts etcdctl. `words` are separated by spaces. */
function start(words: string, endpoints: readonly string[] = urls()): ClientProcess {
  const options = [`--endpoints=${endpoints.join(',')}`, '--dial-timeout=30s', '--command-timeout=30s'];
  const client = new ClientProcess(['etcdctl', ...options, ...words.split(' ')]);
  onTestFinished(async () => await client.stop());
  return client;
}

async function etcdctl(words: string, endpoints?: readonly string[]): Promise<string> {
  return await start(words, endpoints).output();
}

/** Resolves with the revision of the put. */
async function put(key: string, value: string): Promise<number> {
  const { header } = JSON.parse(await etcdctl(`put ${key} ${value} -w json`)) as { header: { revision: number } };
  return header.revision;
}

async function untilKeys(prefix: string, count: number): Promise<void> {
  const hasAll = async (): Promise<boolean> =>
    (await etcdctl(`get ${prefix} --prefix -w fields`)).includes(`"Count" : ${count}\n`);
  await until(hasAll, { what: `${count} keys under ${prefix}`, pollMs: 100 });
}

test('etcdctl: the first put of a new cluster has revision 2', ETCDCTL, async () => {
  expect(await etcdctl('put a b')).toBe('OK\n');
  expect(JSON.parse(await etcdctl('get a -w json'))).toMatchObject({
    kvs: [{ key: 'YQ==', value: 'Yg==', create_revision: 2, mod_revision: 2, version: 1 }],
  });
});

test('etcdctl: get, txn, del, watch and compact print what they print with etcd', ETCDCTL, async () => {
  const first = await put('k/a', '1');
  await put('k/b', '2');
  expect(await etcdctl('put k/a 3 --prev-kv')).toBe('OK\nk/a\n1\n');
  expect(await etcdctl('get k/ --prefix --sort-by=VALUE')).toBe('k/b\n2\nk/a\n3\n');
  expect(await etcdctl(`get k/a --rev=${first} --print-value-only`)).toBe('1\n');
  const txn = 'value("k/a") = "3"\n\nput k/c 4\nget k/b\n\nget k/a\n\n';
  expect(await start('txn').output(txn)).toBe('SUCCESS\n\nOK\n\nk/b\n2\n');
  expect(await start('txn').output(txn.replace('"3"', '"0"'))).toBe('FAILURE\n\nk/a\n3\n');
  const watch = start(`watch k/ --prefix --rev=${first + 3}`);
  expect(await etcdctl('del k/b k/d --prev-kv')).toBe('2\nk/b\n2\nk/c\n4\n');
  await watch.prints(/^PUT\nk\/c\n4\nDELETE\nk\/b\n\nDELETE\nk\/c\n\n$/u);
  expect(await etcdctl(`compact ${first + 1}`)).toBe(`compacted revision ${first + 1}\n`);
  await expect(etcdctl(`get k/a --rev=${first}`)).rejects.toThrow('mvcc: required revision has been compacted');
  await expect(etcdctl(`watch k/a --rev=${first}`, [(await cluster.leader()).url])).rejects.toThrow(
    'has been compacted',
  );
});

test('etcdctl: a lease is granted, listed, renewed and revoked with its key', ETCDCTL, async () => {
  const id = /^lease ([\da-f]{16}) granted with TTL\(600s\)\n$/u.exec(await etcdctl('lease grant 600'))?.[1];
  await etcdctl(`put leased x --lease=${id}`);
  expect(await etcdctl('lease list')).toBe(`found 1 leases\n${id}\n`);
  expect(await etcdctl(`lease timetolive ${id} --keys`)).toMatch(/remaining\(\d+s\), attached keys\(\[leased\]\)\n$/u);
  expect(await etcdctl(`lease keep-alive ${id} --once`)).toBe(`lease ${id} keepalived with TTL(600)\n`);
  expect(await etcdctl(`lease revoke ${id}`)).toBe(`lease ${id} revoked\n`);
  expect(await etcdctl('get leased')).toBe('');
  await expect(etcdctl(`lease revoke ${id}`)).rejects.toThrow('requested lease not found');
});

test('etcdctl: the second candidate of an election leads after the first one resigns', ETCDCTL, async () => {
  const first = start('elect boss first');
  await first.prints(/^boss\/[\da-f]+\nfirst\n$/u);
  const second = start('elect boss second');
  const observer = start('elect boss --listen');
  await observer.prints(/\nfirst\n$/u);
  await untilKeys('boss/', 2);
  expect(second.stdout).toBe('');
  await first.stop('SIGINT');
  await second.prints(/^boss\/[\da-f]+\nsecond\n$/u);
  await observer.prints(/\nfirst\nboss\/[\da-f]+\nsecond\n$/u);
});

test('etcdctl: member list, endpoint status and endpoint health name all nodes', ETCDCTL, async () => {
  const rows = (text: string): string[][] =>
    text
      .trim()
      .split('\n')
      .map((line) => line.split(', '));
  const members = rows(await etcdctl('member list')).map(([, state, name, , url]) => `${name} ${state} ${url}`);
  expect(members.toSorted()).toEqual(cluster.nodes.map(({ name, url }) => `${name} started ${url}`));
  const status = rows(await etcdctl('endpoint status --cluster', urls().slice(0, 1)));
  expect(new Set(status.map(([url]) => url))).toEqual(new Set(urls()));
  expect(status.filter((row) => row[4] === 'true').map(([url]) => url)).toEqual([(await cluster.leader()).url]);
  const health = JSON.parse(await etcdctl('endpoint health -w json')) as { health: boolean }[];
  expect(health.map((endpoint) => endpoint.health)).toEqual([true, true, true]);
});

test(
  'etcdctl: make-mirror copies keys and later changes, from etcd and back',
  needs(program('etcdctl'), program('etcd')),
  async () => {
    const etcd = await startEtcdServers();
    onTestFinished(async () => await etcd.stop());
    for (const [prefix, source, target] of [
      ['from/', etcd.urls, urls()],
      ['back/', urls(), etcd.urls],
    ] as const) {
      const untilCopied = async (text: string): Promise<void> => {
        const isCopied = async (): Promise<boolean> => (await etcdctl(`get ${prefix} --prefix`, target)) === text;
        await until(isCopied, { what: `the copy of ${prefix}`, pollMs: 100, explain: () => mirror.stderr });
      };
      await etcdctl(`put ${prefix}a 1`, source);
      const mirror = start(`make-mirror --prefix=${prefix} ${target[0]}`, source);
      await untilCopied(`${prefix}a\n1\n`);
      await etcdctl(`put ${prefix}b 2`, source);
      await etcdctl(`del ${prefix}a`, source);
      await untilCopied(`${prefix}b\n2\n`);
      await mirror.stop();
    }
  },
);

test('curl: the gateway answers with the JSON of etcd', needs(program('curl')), async () => {
  const post = async (path: string, body: string): Promise<{ header: { revision: string } }> =>
    JSON.parse(await new ClientProcess(['curl', '-sS', '-d', body, `${urls()[0]}/v3/${path}`]).output()) as never;
  const { revision } = (await post('kv/put', '{"key":"Y3VybA==","value":"Yg=="}')).header;
  expect(await post('kv/range', '{"key":"Y3VybA=="}')).toMatchObject({
    kvs: [{ key: 'Y3VybA==', value: 'Yg==', create_revision: revision, mod_revision: revision, version: '1' }],
    count: '1',
  });
  expect(await post('kv/range', '{}')).toMatchObject({ error: 'etcdserver: key is not provided', code: 3 });
});

test('python3-etcd3: keys, transactions, watches, leases and locks work', needs(PYTHON_CLIENT), async () => {
  const script = join(import.meta.dirname, '../etcd/clients/python-client.py');
  const output = await new ClientProcess([PYTHON, script, String((await cluster.leader()).httpPort)]).output();
  expect(JSON.parse(output)).toEqual({
    previous: '1',
    get: ['3', 2],
    descending: ['2', '3'],
    replace: [false, true],
    transaction: [true, '4'],
    lease: [4711, 600, ['python/keys/c'], 600],
    revoked: [null, -1],
    events: [
      ['PutEvent', 'python/keys/a', '1'],
      ['PutEvent', 'python/keys/b', '2'],
      ['PutEvent', 'python/keys/a', '3'],
      ['PutEvent', 'python/keys/b', '4'],
      ['DeleteEvent', 'python/keys/a', ''],
      ['PutEvent', 'python/keys/c', '5'],
      ['DeleteEvent', 'python/keys/c', ''],
    ],
    lock: [true, true, true, false],
    members: ['n1', 'n2', 'n3'],
    hasLeader: true,
  });
});

test('npm etcd3: keys, transactions, watches, leases, locks and elections work', async () => {
  const root = new Etcd3({ hosts: (await cluster.leader()).url });
  onTestFinished(() => root.close());
  const client = root.namespace('npm/');
  const events: string[] = [];
  const watcher = await client.watch().prefix('k').withPreviousKV().create();
  watcher.on('put', ({ key, value }) => events.push(`${key.toString()}=${value.toString()}`));
  watcher.on('delete', ({ key }, previous) => events.push(`${key.toString()} was ${previous?.value.toString()}`));

  await client.put('k1').value('1');
  const swap = async (from: string): Promise<boolean> =>
    (await client.if('k1', 'Value', '==', from).then(client.put('k1').value('2')).commit()).succeeded;
  expect([await swap('0'), await swap('1')]).toEqual([false, true]);
  await client.stm().transact(async (tx) => await tx.put('k2').value((await tx.get('k1').number())! + 1));
  const lease = client.lease(600);
  await lease.put('k3').value('4');
  expect(await client.getAll().prefix('k').strings()).toEqual({ k1: '2', k2: '3', k3: '4' });
  expect((await lease.keepaliveOnce()).TTL).toBe('600');
  await lease.revoke();
  await expect.poll(() => events).toEqual(['k1=1', 'k1=2', 'k2=3', 'k3=4', 'k3 was 4']);
  await watcher.cancel();

  const lock = await client.lock('lock').acquire();
  await expect(client.lock('lock').acquire()).rejects.toThrow(EtcdLockFailedError);
  await lock.release();
  expect(await client.lock('lock').do(() => 'free')).toBe('free');

  const election = client.election('boss');
  const first = await election.campaign('first').wait();
  const second = election.campaign('second');
  const elected = second.wait();
  expect(await election.leader()).toBe('first');
  await first.resign();
  await elected;
  expect(await election.leader()).toBe('second');
  await second.resign();
});

test('etcdctl: watch and lock continue after the leader is killed', ETCDCTL, async () => {
  const leader = await cluster.leader();
  const revision = await put('w', 'before');
  // The first watch knows only the leader, so its stream breaks for certain.
  const pinned = start(`watch w --rev=${revision}`, [leader.url]);
  const roaming = start(`watch w --rev=${revision}`);
  const holder = start('lock door --ttl=60');
  const [key] = await holder.prints(/^door\/[\da-f]+/u);
  const waiter = start('lock door --ttl=60');
  await untilKeys('door/', 2);
  for (const watch of [pinned, roaming]) await watch.prints(/before\n/u);

  await leader.kill('SIGKILL');
  await cluster.leader();
  await put('w', 'after');
  await roaming.prints(/^PUT\nw\nbefore\nPUT\nw\nafter\n$/u);
  expect(await etcdctl('get door/ --prefix --sort-by=CREATE --limit=1 --keys-only')).toBe(`${key}\n\n`);
  expect([holder.isRunning, waiter.stdout]).toEqual([true, '']);
  await holder.stop('SIGINT');
  await waiter.prints(/^door\/[\da-f]+\n/u);
  await leader.restart();
  await pinned.prints(/^PUT\nw\nbefore\nPUT\nw\nafter\n$/u);
});
