/** Embedded members on real disks repair their damaged states. The damage drill has more cases. */
import { execFile } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import path from 'node:path';
import { promisify } from 'node:util';
import type { Registry } from 'prom-client';
import { afterEach, beforeEach, expect, test } from 'vitest';

import { accessOf } from '../../src/api/access.ts';
import { connect, put } from '../../src/client/index.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { inProcess } from '../support/in-process-cli.ts';
import { STATE_DAMAGE } from '../suites/operations/state-damage.ts';
import { freePorts } from '../support/processes/ports.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { until } from '../../src/lab/until.ts';

const SECRET = 'correct horse battery';
const NAMES = ['n1', 'n2', 'n3'];
const OPENER = path.join(import.meta.dirname, '../storage/opener.ts');
const VALUES = new Map(
  Array.from({ length: 100 }, (_, n) => [`k/${n + 100}`, randomBytes(n % 10 === 0 ? 4000 : 400).toString('hex')]),
);

let directory: string;
let ports: number[];
const running = new Map<string, Promise<EmbeddedNode>>();

const dirOf = (name: string): string => path.join(directory, name);
const peerOf = (name: string): string => `127.0.0.1:${ports[NAMES.indexOf(name)]}`;
const httpPortOf = (name: string): number => ports[NAMES.length + NAMES.indexOf(name)]!;
const urlOf = (name: string): string => `http://127.0.0.1:${httpPortOf(name)}`;

function start(name: string): Promise<EmbeddedNode> {
  const initialCluster = Object.fromEntries(NAMES.map((each) => [each, peerOf(each)]));
  const node = startNode({
    name,
    dataDir: dirOf(name),
    secret: SECRET,
    initialCluster,
    http: { port: httpPortOf(name) },
  });
  running.set(name, node);
  return node;
}

async function stop(...names: readonly string[]): Promise<void> {
  for (const name of names) {
    const node = await running.get(name)!;
    running.delete(name);
    await node.close();
  }
}

async function metric(node: EmbeddedNode, name: string): Promise<number> {
  const text = await (node.registry as Registry).metrics();
  return Number(new RegExp(`^kvorum_${name}(?:\\{.*\\})? (\\S+)$`, 'mu').exec(text)?.[1]);
}

async function expectRepaired(node: EmbeddedNode, repairs: number): Promise<void> {
  const isRepaired = async (): Promise<boolean> =>
    (await metric(node, 'replica_repairs_total')) >= repairs && node.readiness().ready;
  await until(isRepaired, { what: `${node.name} is repaired`, explain: () => JSON.stringify(node.readiness()) });
  const { entries } = await node.client().list({ prefix: 'k/' });
  expect(new Map(entries.map(({ key, value }) => [key, value]))).toEqual(VALUES);
  expect([await metric(node, 'replica_repairs_total'), await metric(node, 'replica_untrusted')]).toEqual([repairs, 0]);
}

async function doctor(endpoint: string, ...options: readonly string[]) {
  const { stdout } = await inProcess(['doctor', ...options, '-o', 'json', '--endpoints', endpoint]);
  const { findings } = JSON.parse(stdout) as { findings: { check: string; level: string }[] };
  return findings.filter(({ check, level }) => level !== 'ok' && ['files', 'replicas', 'voters'].includes(check));
}

beforeEach(async () => {
  directory = testDirectory();
  ports = await freePorts(2 * NAMES.length);
  const [first] = await Promise.all(NAMES.map(start));
  await first!.client({ timeout: '60s' }).txn({ then: [...VALUES].map(([key, value]) => put(key, value)) });
  for (const node of running.values()) await (await node).client({ timeout: '60s' }).get('k/100');
});

afterEach(async () => {
  await stop(...running.keys());
});

test('a member repairs each kind of damage at its start, and its first call succeeds', async () => {
  // A start turns LevelDB's write-ahead file into a table, and so does a repair.
  await stop('n3');
  await start('n3');
  for (const [at, damage] of Object.values(STATE_DAMAGE).entries()) {
    await stop('n3');
    await damage(dirOf('n3'));
    const node = await start('n3');
    expect((await node.client({ timeout: '60s' }).get('k/100'))?.value).toBe(VALUES.get('k/100'));
    await expectRepaired(node, at + 1);
  }
  for (const name of ['n1', 'n2']) expect(await metric(await running.get(name)!, 'replica_repairs_total')).toBe(0);
}, 120_000);

test('a leader that `doctor --deep` finds damaged is repaired, and its embedded client goes on', async () => {
  await stop(...NAMES);
  const [node] = (await Promise.all(NAMES.map(start))) as [EmbeddedNode];
  const client = node.client({ timeout: '60s' });
  const lock = await client.lock('held', { ttl: '60s' });
  const watch = client.watch({ prefix: 'later/' });
  await watch.ready();
  await node.transferLeadership('n1');
  STATE_DAMAGE['flip-values'](dirOf('n1'));
  expect(await doctor(urlOf('n2'), '--deep')).toMatchObject([
    {
      check: 'files',
      level: 'fail',
      message: expect.stringMatching(/^n1: \w+\.val is damaged at offset \d+.*k\/1\d0/u),
      help: expect.stringContaining('repairs itself'),
    },
  ]);
  await client.put('later/1', 'seen');
  expect((await watch[Symbol.asyncIterator]().next()).value).toMatchObject({ events: [{ key: 'later/1' }] });
  await expectRepaired(node, 1);
  expect(lock.signal.aborted).toBe(false);
  expect(await doctor(urlOf('n2'), '--deep')).toEqual([]);
}, 120_000);

test('a running member repairs itself if its db/ is deleted altogether', async () => {
  const node = await running.get('n3')!;
  STATE_DAMAGE['delete-db'](dirOf('n3'));
  const report = await (await fetch(`${node.url}/v1/disk-check`)).text();
  expect(report).toMatch(/CURRENT cannot be read.*"done":true/u);
  await expectRepaired(node, 1);
  await stop('n3');
  await expectRepaired(await start('n3'), 1);
}, 120_000);

test('a member without a state keeps its directory locked, and its access policy in force', async () => {
  const access = accessOf(await running.get('n3')!)!;
  const principals = { prometheus: { roles: ['monitor'] }, anonymous: { read: ['public/'] } };
  await access.apply({ enforce: true, principals }, { timeoutMs: 60_000 });
  const { token } = await access.createToken('prometheus', { timeoutMs: 60_000 });
  await stop(...NAMES);
  STATE_DAMAGE['delete-db'](dirOf('n3'));
  // Without a donor, the start takes its time. HTTP is served meanwhile.
  const starting = start('n3');
  const call = async (method: string, route: string, body?: object, headers = {}): Promise<[number, string]> => {
    const init = { method, headers: { ...headers, ...(body && { 'content-type': 'application/json' }) } };
    const response = await fetch(urlOf('n3') + route, { ...init, ...(body && { body: JSON.stringify(body) }) });
    return [response.status, await response.text()];
  };
  await until(async () => (await call('GET', '/readyz'))[1].includes('awaits its repair'), { what: 'n3 is marked' });

  expect((await promisify(execFile)(process.execPath, [OPENER, dirOf('n3')])).stdout).toBe('ERR_DATA_DIR_IN_USE\n');

  const refused = [
    [503, 'POST', '/v1/cluster/tokens', {}],
    [503, 'POST', '/v1/access/tokens', { name: 'prometheus' }],
    [503, 'PUT', '/v1/access', { enforce: false, principals: {} }],
    [503, 'GET', '/v1/access'],
    [503, 'PUT', '/v1/kv/k/100', {}],
    [503, 'GET', '/v1/kv/k/100?consistency=stale'],
    [503, 'GET', '/v1/snapshot'],
    [503, 'GET', '/v1/disk-check'],
    [503, 'GET', '/v1/stats'],
    [403, 'GET', '/metrics'],
    [503, 'POST', '/v3/kv/range', { key: btoa('k/100'), serializable: true }],
    [503, 'POST', '/v3/auth/user/add', { name: 'intruder', password: 'a long password' }],
    [503, 'POST', '/v3/auth/disable', {}],
    // etcd's answer to a caller without a name.
    [400, 'POST', '/v3/maintenance/defragment', {}],
  ] as const;
  const answers = await Promise.all(refused.map(async ([, method, route, body]) => await call(method, route, body)));
  expect(answers.map(([status]) => status)).toEqual(refused.map(([status]) => status));
  await using peer = connect(`kvorum://${peerOf('n3')}`, { token, timeout: '2s' });
  await expect(peer.get('k/100', { consistency: 'stale' })).rejects.toMatchObject({
    code: 'ERR_UNAVAILABLE',
    message: expect.stringContaining('awaits its repair'),
  });
  // The alert of a lasting mark needs the metrics.
  const [status, metrics] = await call('GET', '/metrics', undefined, { authorization: `Bearer ${token}` });
  expect([status, metrics]).toEqual([200, expect.stringMatching(/^kvorum_replica_untrusted\S* 1$/mu)]);
  const { stdout } = await inProcess(['doctor', '--endpoints', urlOf('n3')], { KVORUM_HTTP_TOKEN: token });
  expect(stdout).toMatch(/^fail +replicas +n3: its state is damaged, and awaits its repair$/mu);

  await start('n1');
  await expectRepaired(await starting, 1);
  expect((await call('POST', '/v1/cluster/tokens', {}))[0]).toBe(403);
}, 120_000);
