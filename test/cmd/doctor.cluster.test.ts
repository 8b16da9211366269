/** Tests `kvorum doctor` with fake nodes: what it finds, and the exit codes. */
import { chmodSync, chownSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import path from 'node:path';

import { afterEach, beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest';

import { examine } from '../../cmd/doctor/checks.ts';
import type { Level, NodeReport } from '../../cmd/doctor/checks.ts';
import { checkModes } from '../../cmd/doctor/file-modes.ts';
import { Metrics } from '../../src/node/health/metrics-text.ts';
import { KvorumError, startNode } from '../../src/index.ts';
import { assertMatchesSample, ROOT, sampleOf } from '../support/pages.ts';
import { needs } from '../support/needs.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { FakeNode, json, proxyPage } from './fake-node.ts';
import { inProcess } from '../support/in-process-cli.ts';

const NOW = Date.UTC(2026, 11, 1);
const member = { role: 'voter', health: 'alive', version: '0.2.0', featureLevel: 3, http: null } as const;
const three = ['n1', 'n2', 'n3'].map((name) => ({ ...member, name }));

interface Options {
  readonly members?: readonly object[];
  readonly leader?: string | null;
  readonly metrics?: Readonly<Record<string, number>>;
  readonly endpoint?: string;
  readonly isOpen?: boolean;
  readonly clockOffset?: number;
}

function node(name: string, options: Options = {}): NodeReport {
  const { members = three, leader = 'n1', metrics = {}, endpoint = 'http://127.0.0.1:7101' } = options;
  const text = Object.entries(metrics).map(
    ([key, value]) => `kvorum_${key}${key.includes('{') ? '' : '{group="1"}'} ${value}\n`,
  );
  return {
    endpoint: new URL(endpoint),
    cluster: { clusterId: '7', name, leader, term: 3, revision: 9, featureLevel: 3, members } as never,
    metrics: new Metrics(text.join('')),
    clockOffset: options.clockOffset ?? 0,
    isOpen: options.isOpen ?? false,
    anonymousRights: null,
  };
}

const healthy = ['n1', 'n2', 'n3'].map((name) => node(name));

test('a healthy cluster has no problem', () => {
  expect(examine(healthy, NOW).filter(({ level }) => level !== 'ok')).toEqual([]);
});

describe('a cluster that chooses its voters', () => {
  const spare = { ...member, name: 'spare', role: 'learner', isSpare: true };
  const lost = (count: number) => three.map((one, at) => (at < 3 - count ? one : { ...one, health: 'unreachable' }));
  const findingsOf = (members: readonly { name: string; health: string }[], metrics = {}) => {
    const answers = members
      .filter(({ health }) => health === 'alive')
      .map(({ name }) => node(name, { members, metrics }));
    return examine(
      answers.map((each) => ({ ...each, cluster: { ...each.cluster, wantedVoters: 5 } })),
      NOW,
    );
  };
  const voters = (...given: Parameters<typeof findingsOf>) =>
    findingsOf(...given).filter(({ check }) => check === 'voters');

  test('shows the wanted voters and the spares, and may have four voters', () => {
    const message = '4 of 4 reachable, 1 may fail; 5 wanted, 1 spare';
    expect(voters([...three, { ...member, name: 'n4' }, spare])).toMatchObject([{ level: 'ok', message }]);
  });

  test('a gone learner changes no finding, even during a change of the secret', () => {
    const gone = { name: 'old', role: 'learner', health: 'unreachable', version: '0.1.0', isGone: true };
    const metrics = {
      'secret_fingerprint{position="0"}': 1,
      'secret_fingerprint{position="1"}': 2,
      raft_applied_index: 9,
    };
    expect(findingsOf([...three, gone], metrics)).toEqual(findingsOf(three, metrics));
  });

  test('fewer than three members that can vote are a warning', () => {
    const few = expect.objectContaining({ level: 'warn', message: expect.stringMatching(/^only 2 of the members/u) });
    expect(voters(three.slice(0, 2))).toEqual([few]);
    expect(voters(lost(1))).toContainEqual(few);
    expect(voters([...lost(1), spare])).not.toContainEqual(few);
  });

  test('no advice changes the members by hand', () => {
    for (const count of [0, 1, 2])
      expect(JSON.stringify(findingsOf(lost(count), { log_damaged: 1 }))).not.toContain('kvorum member');
    expect(voters(lost(2))).toMatchObject([{ level: 'fail', help: expect.stringContaining('save --stale') }]);
  });
});

test('voters that reach only the leader are no reserve', () => {
  const without = (missing: string) => three.map((one) => (one.name === missing ? { ...one, health: 'suspect' } : one));
  const nodes = [node('n1'), node('n2', { members: without('n3') }), node('n3', { members: without('n2') })];
  const voters = (answers: NodeReport[]) => examine(answers, NOW).filter(({ check }) => check === 'voters');
  expect(voters(nodes)).toMatchObject([{ level: 'warn', message: expect.stringMatching(/^n2, n3: not linked/u) }]);
  // A voter that has died a moment ago is no fault of n2.
  expect(voters(nodes.slice(0, 2))).toMatchObject([{ level: 'ok' }]);
});

test('the term of a stalled member does not hide the leader of the others', () => {
  const hung = node('n3', { leader: null, metrics: { 'replica_stalled{reason="disk"}': 1 } });
  const nodes = [...healthy.slice(0, 2), { ...hung, cluster: { ...hung.cluster, term: 4 } }];
  expect(examine(nodes, NOW).find(({ check }) => check === 'leader')).toMatchObject({ level: 'ok' });
});

test.each([
  [{ 'replica_stalled{reason="damaged"}': 1, replica_untrusted: 1 }, 'its state is damaged', /^it repairs itself/u],
  [{ 'replica_stalled{reason="diverged"}': 1, replica_untrusted: 1 }, 'its state differs', /^it repairs itself/u],
  [{ replica_untrusted: 1 }, 'its state is damaged, and no member can', /^start a healthy member/u],
  [{ log_damaged: 1, replica_untrusted: 0 }, 'its log is damaged', /`kvorum member remove n3`/u],
])('a member with %j is one failure, and still counts for the majority', (metrics, message, help) => {
  const findings = examine([...healthy.slice(0, 2), node('n3', { metrics })], NOW);
  expect(findings.filter(({ level }) => level !== 'ok')).toEqual([
    {
      check: 'replicas',
      level: 'fail',
      message: expect.stringContaining(`n3: ${message}`),
      help: expect.stringMatching(help),
      alert: 'log_damaged' in metrics ? 'KvorumLogDamaged' : 'KvorumRepairOverdue',
    },
  ]);
});

test('a node without metrics does not pass for healthy', () => {
  const findings = examine([...healthy.slice(0, 2), { ...node('n3'), metrics: null }], NOW);
  expect(findings.filter(({ level }) => level !== 'ok')).toMatchObject([
    { check: 'answers', message: 'n3: sent no metrics, so progress, disk, backup and credentials are not checked' },
  ]);
});

test.each([
  ['progress', 'raft_applied_index'],
  ['replicas', 'replica_diverged'],
  ['disk', 'disk_free_bytes'],
  ['limits', 'max_open_files'],
])('%s is ok only for the nodes that report %s', (name, metric) => {
  const found = (nodes: readonly NodeReport[]) => examine(nodes, NOW).filter(({ check }) => check === name);
  expect(found(healthy)).toEqual([]);
  expect(found([node('n1', { metrics: { [metric]: 9000 } }), ...healthy.slice(1)])).toMatchObject([
    { level: 'ok', message: expect.stringMatching(/ \(not checked: n2, n3\)$/u) },
  ]);
});

test.each([
  [null, null, 'it announces no HTTP address', /^name the HTTP address/u],
  [null, 'ERR_UNAVAILABLE', 'no answer over HTTP: why', /^check that the node runs/u],
  ['http://n3:7101', 'ERR_UNAVAILABLE', 'no answer over HTTP: why', /^check that the node runs/u],
  ['http://n3:7101', 'ERR_UNAUTHENTICATED', 'http://n3:7101 refuses: why', /^use a token/u],
] as const)('a member at %s whose endpoint fails with %s: %s', (url, code, reason, help) => {
  const members = [...three.slice(0, 2), { ...member, name: 'n3', http: url }];
  const failures = code === null ? [] : [{ endpoint: new URL('http://n3:7101'), error: new KvorumError(code, 'why') }];
  expect(examine([node('n1', { members }), node('n2', { members })], NOW, { failures }).at(-1)).toMatchObject({
    message: `n3: not checked, ${reason}`,
    help: expect.stringMatching(help),
  });
});

test.each([
  [[], ['demote n4']],
  [['n2'], ['remove n2', 'demote n2']],
  // Without a majority, no member can be changed.
  [['n2', 'n3'], []],
])('with %j of four voters down, the advice is to %j', (down: readonly string[], changes) => {
  const members = ['n1', 'n2', 'n3', 'n4'].map((name) => ({
    ...member,
    name,
    ...(down.includes(name) && { health: 'unreachable' }),
  }));
  const advice = examine([node('n1', { members })], NOW).map(({ help }) => help);
  expect(advice.join().match(/(?<=`kvorum member )[^`]+/gu) ?? []).toEqual(changes);
});

test('nodes of different clusters are a failure that names the clusters', () => {
  const other = node('n4');
  const nodes = [...healthy, { ...other, cluster: { ...other.cluster, clusterId: '8' } }];
  expect(examine(nodes, NOW)[0]).toMatchObject({
    check: 'cluster',
    level: 'fail',
    message: 'the nodes belong to different clusters: 7 (n1, n2, n3), 8 (n4)',
  });
  const joining = { ...other, cluster: { ...other.cluster, clusterId: '' } };
  expect(examine([...healthy, joining], NOW).some(({ check }) => check === 'cluster')).toBe(false);
});

const remote = 'http://10.0.0.2:7101';
const WITH_HEAP = { kv_quota_bytes: 100, state_heap_bytes: 90, state_heap_limit_bytes: 100 };
const gib = 2 ** 30;
const certificateFor = (seconds: number) => ({
  tls_not_after_seconds: NOW / 1000 + seconds,
  'credential_warn_after_seconds{kind="certificate"}': NOW / 1000 + seconds - 21 * 86_400,
});

const problems: readonly (readonly [check: string, level: Level, message: string, options: Options])[] = [
  ['leader', 'fail', 'no leader is known', { leader: null }],
  [
    'voters',
    'warn',
    'n3: unreachable; 0 more may fail',
    { members: [...three.slice(0, 2), { ...member, name: 'n3', health: 'unreachable' }] },
  ],
  [
    'voters',
    'fail',
    'no majority',
    { members: three.map((each, i) => (i === 0 ? each : { ...each, health: 'unreachable' })) },
  ],
  ['voters', 'warn', '4 voters survive no more failures than 3', { members: [...three, { ...member, name: 'n4' }] }],
  ['answers', 'warn', 'n5: not checked', { members: [...three, { ...member, name: 'n4' }, { ...member, name: 'n5' }] }],
  [
    'progress',
    'warn',
    'n2: applies 20000 entries late',
    { metrics: { raft_commit_index: 50_000, raft_applied_index: 30_000 } },
  ],
  ['voters', 'warn', 'n2: stalled; 0 more may fail', { metrics: { 'replica_stalled{reason="disk"}': 1 } }],
  ['progress', 'fail', 'n2: is stalled: its disk', { metrics: { 'replica_stalled{reason="disk"}': 1 } }],
  ['progress', 'warn', 'waits for a snapshot', { metrics: { 'replica_stalled{reason="snapshot"}': 1 } }],
  ['disk', 'fail', 'has not finished a write for 7 s', { metrics: { store_pending_write_seconds: 7.5 } }],
  ['disk', 'warn', 'in memory', { metrics: { disk_in_memory: 1 } }],
  ['replicas', 'fail', 'differ', { metrics: { replica_diverged: 1 } }],
  [
    'versions',
    'warn',
    '0.2.0 and 0.3.0',
    { members: [...three.slice(1), { ...member, name: 'n1', version: '0.3.0' }] },
  ],
  ['versions', 'warn', 'not finished', { members: three.map((each) => ({ ...each, featureLevel: 4 })) }],
  [
    'disk',
    'warn',
    'n2: 5 % of the disk is free (5.0 GiB)',
    { metrics: { disk_free_bytes: 5 * gib, disk_size_bytes: 100 * gib } },
  ],
  ['disk', 'fail', '1 % of the disk is free', { metrics: { disk_free_bytes: gib, disk_size_bytes: 100 * gib } }],
  ['disk', 'warn', 'a sync takes 250 ms', { metrics: { store_usual_sync_seconds: 0.25 } }],
  ['leader', 'warn', 'n2: knows no leader', { metrics: { raft_has_leader: 0 } }],
  ['hosts', 'warn', 'n2 is sick: its disk is slow', { metrics: { 'replica_sick{cause="disk"}': 1 } }],
  ['replicas', 'warn', 'n2: has repaired its state 2 times', { metrics: { replica_recent_repairs: 2 } }],
  ['quota', 'warn', '81 % of its quota', { metrics: { kv_live_bytes: 81, kv_bytes: 99, kv_quota_bytes: 100 } }],
  ['quota', 'fail', '97 % of its quota', { metrics: { kv_live_bytes: 97, kv_quota_bytes: 100 } }],
  ['quota', 'warn', '90 % of the keys that fit into memory', { metrics: { ...WITH_HEAP, kv_live_bytes: 81 } }],
  ['quota', 'fail', '96 % of its quota', { metrics: { ...WITH_HEAP, kv_live_bytes: 96 } }],
  ['clocks', 'warn', 'differ by 7.0 s', { clockOffset: -7 }],
  ['backup', 'warn', 'no backup has been confirmed', { metrics: { last_backup_seconds: 0 } }],
  ['backup', 'warn', '27 hours old', { metrics: { last_backup_seconds: NOW / 1000 - 27.5 * 3600 } }],
  ['backup', 'warn', 'in the future', { metrics: { last_backup_seconds: NOW / 1000 + 365 * 86_400 } }],
  [
    'backup',
    'warn',
    '4 hours old',
    { metrics: { last_backup_seconds: NOW / 1000 - 4.5 * 3600, backup_interval_seconds: 3600 } },
  ],
  [
    'backup',
    'warn',
    'n2: the scheduled backup fails: the folder or bucket is full',
    { metrics: { last_backup_seconds: NOW / 1000, 'backup_failed{reason="full"}': 1 } },
  ],
  ['limits', 'warn', 'may open 1024 files', { metrics: { max_open_files: 1024 } }],
  ['http', 'warn', 'everybody in the network', { endpoint: remote, isOpen: true }],
  ['http', 'warn', 'clear text', { endpoint: remote }],
  ['certificates', 'warn', 'expires in 3 days', { metrics: certificateFor(3.5 * 86_400) }],
  ['certificates', 'fail', 'has expired', { metrics: certificateFor(-60) }],
  [
    'certificates',
    'fail',
    'the former certificate is served',
    { metrics: { tls_not_after_seconds: NOW / 1000 + 90 * 86_400, tls_replacement_refused: 1 } },
  ],
];

test.each([
  ['full history', { kv_live_bytes: 1, kv_bytes: 100, kv_quota_bytes: 100 }],
  ['a single slow sync', { store_last_sync_seconds: 0.25, store_usual_sync_seconds: 0 }],
  ['a single repair', { replica_recent_repairs: 1, replica_repairs_total: 9 }],
  [
    'a weekly backup of three days ago',
    { last_backup_seconds: NOW / 1000 - 3 * 86_400, backup_interval_seconds: 7 * 86_400 },
  ],
  ['a fresh backup by a clock that is days behind', { clock_seconds: 5000, last_backup_seconds: 4000 }],
])('%s is no problem', (_, metrics) => {
  const findings = examine([...healthy.slice(0, 2), node('n3', { metrics })], NOW);
  expect(findings.filter(({ level }) => level !== 'ok')).toEqual([]);
});

test('a full memory names the member that limits it, by the report of the leader if that has one', () => {
  const naming = (member: string) => ({ ...WITH_HEAP, [`state_limiting_heap_bytes{member="${member}"}`]: gib });
  const helpOf = (...reports: Record<string, number>[]) => {
    const nodes = reports.map((metrics, at) => node(`n${at + 1}`, { metrics: { ...metrics, kv_live_bytes: 1 } }));
    return examine(nodes.toReversed(), NOW).find(({ check }) => check === 'quota')?.help;
  };
  expect(helpOf(naming('n3'), naming('n2'))).toMatch(/heap of n3, which has 1024 MiB.*`kvorum member remove n3`$/u);
  expect(helpOf(WITH_HEAP, naming('n2'))).toContain('start n2 with more memory');
  expect(helpOf(WITH_HEAP, WITH_HEAP)).toBe('delete keys, or give each member more memory');
});

test('one problem of a disk does not hide another one', () => {
  const metrics = { store_pending_write_seconds: 9, disk_free_bytes: 1, disk_size_bytes: gib };
  const alerts = examine([node('n1', { metrics })], NOW).flatMap(({ alert }) => alert ?? []);
  expect(alerts).toEqual(['KvorumSlowDisk', 'KvorumDiskFilling']);
});

test('the slow syncs of a starved process do not blame its disk', () => {
  const metrics = { store_usual_sync_seconds: 0.3, 'replica_sick{cause="processor"}': 1 };
  const alerts = examine([node('n1', { metrics })], NOW).flatMap(({ alert }) => alert ?? []);
  expect(alerts).toEqual(['KvorumMemberSick']);
});

test('advice names a section of a page that is in the package', () => {
  const findings = examine([node('n1', { endpoint: remote })], NOW, { clearText: ['n2'] });
  const { files } = JSON.parse(readFileSync(path.join(ROOT, 'package.json'), 'utf8')) as { files: string[] };
  expect(files).toContain('docs');
  const sections = findings.flatMap(({ help }) => [...(help ?? '').matchAll(/see "([^"]+)" in (\S+\.md)/gu)]);
  expect(sections).toHaveLength(2);
  for (const [, section, page = ''] of sections) {
    expect(path.resolve(page, '../..')).toBe(path.join(ROOT, 'docs'));
    expect(readFileSync(page, 'utf8')).toMatch(new RegExp(`^#+ ${section}$`, 'mu'));
  }
});

test.each([
  ['http', false, 'warn', 'n1: the token crosses the network in clear text'],
  ['http', true, 'warn', 'n1: everybody in the network can read and write'],
  ['https', false, 'ok', 'only with a token, and encrypted'],
  ['https', true, 'warn', 'n1: everybody in the network can read and write'],
])('asked over loopback, listening for others with %s, open: %s: %s', (protocol, isOpen, level, message) => {
  const listeners = ['http', 'https'].map(
    (each) => `kvorum_http_beyond_loopback{protocol="${each}"} ${each === protocol ? 1 : 0}\n`,
  );
  const report = { ...node('n1', { isOpen, members: three.slice(0, 1) }), metrics: new Metrics(listeners.join('')) };
  const found = examine([report], NOW).filter(({ check }) => check === 'http');
  expect(found).toEqual([expect.objectContaining({ level, message })]);
});

test('the advice against clear text moves the probes before it closes their port', () => {
  const report = node('n1', { endpoint: 'http://10.0.0.1:7101', members: three.slice(0, 1) });
  const { help } = examine([report], NOW).find(({ check }) => check === 'http')!;
  expect(help).toMatch(/health probes to it; then limit --http to 127\.0\.0\.1\. With --tls-client-ca, a probe/u);
});

test('the data of an embedded node is checked, not the open volume around it', needs('posix'), async () => {
  const volume = testDirectory();
  const dataDir = path.join(volume, 'node');
  chmodSync(volume, 0o777);
  const real = await startNode({ dataDir });
  onTestFinished(async () => await real.close());
  expect(checkModes(volume, [])).toMatchObject([{ level: 'ok' }]);
  chmodSync(dataDir, 0o755);
  expect(checkModes(volume, [])).toMatchObject([{ level: 'warn', help: `chmod go= ${dataDir}` }]);
});

test('a single node that listens for the network without a token is found over loopback', async () => {
  vi.stubEnv('KVORUM_HTTP_OPEN', 'true');
  onTestFinished(() => void vi.unstubAllEnvs());
  const dataDir = testDirectory();
  const real = await startNode({ dataDir, http: { host: '0.0.0.0', port: 0 } });
  onTestFinished(async () => await real.close());
  expect(real.url).toMatch(/^http:\/\/127\.0\.0\.1:/u);
  const { stdout } = await inProcess(['doctor', '--endpoints', real.url!]);
  expect(stdout).toMatch(/^warn +http +n1: everybody in the network can read and write\n +→ set --http-token-file$/mu);
});

test('a follower that has received little is behind, though it has applied all of it', () => {
  const at = (commit: number): Options => ({ metrics: { raft_commit_index: commit, raft_applied_index: commit } });
  const progress = (...commits: readonly number[]) =>
    examine(
      commits.map((commit, i) => node(`n${i + 1}`, at(commit))),
      NOW,
    ).filter(({ check }) => check === 'progress');
  expect(progress(50_000, 49_000, 300)).toMatchObject([
    { level: 'warn', message: 'n3: is 49700 entries behind the others' },
  ]);
  expect(progress(50_000, 49_000, 48_000)).toMatchObject([{ level: 'ok' }]);
});

test('the last backup counts, whichever node has sent it', () => {
  const at = (hoursAgo: number): Options => ({ metrics: { last_backup_seconds: NOW / 1000 - hoursAgo * 3600 } });
  const nodes = [node('n1', at(50)), node('n2', at(2.5)), node('n3', { metrics: { last_backup_seconds: 0 } })];
  expect(examine(nodes, NOW).find(({ check }) => check === 'backup')).toMatchObject({
    level: 'ok',
    message: 'the last one is 2 h old',
  });
});

test.each(problems)('%s: %s: %s', (check, level, message, options) => {
  const nodes = [
    node('n1', { members: options.members, leader: options.leader } as Options),
    node('n2', options),
    node('n3'),
  ];
  // The view with the highest revision counts.
  const newest = { ...nodes[1]!, cluster: { ...nodes[1]!.cluster, revision: 10 } };
  const found = examine([nodes[0]!, newest, nodes[2]!], NOW).filter((finding) => finding.check === check);
  expect(
    found.some((finding) => finding.level === level && finding.message.includes(message)),
    JSON.stringify(found),
  ).toBe(true);
  expect(found.every(({ help }) => help !== null)).toBe(true);
});

describe('kvorum doctor', () => {
  let nodes: FakeNode[];
  beforeEach(async () => {
    nodes = [await FakeNode.start(), await FakeNode.start()];
  });
  afterEach(async () => {
    await Promise.all(nodes.map(async (each) => await each.close()));
  });

  test('finds the other nodes, and ends with 1 if a check has failed', async () => {
    const [first, second] = nodes as [FakeNode, FakeNode];
    second.name = 'n2';
    first.members = second.members = [
      { ...first.members[0]!, http: first.url },
      { ...first.members[0]!, id: '102', name: 'n2', http: second.url },
      { ...first.members[0]!, id: '103', name: 'n3', http: null },
    ];
    const run = () => inProcess(['doctor', '-o', 'json', '--endpoints', first.url]);
    const { code, stdout } = await run();
    expect(code).toBe(0);
    const { findings } = JSON.parse(stdout) as { findings: { check: string; message: string }[] };
    expect(findings.find(({ check }) => check === 'answers')?.message).toMatch(/^n3: not checked/);
    expect(second.seen.map(({ path }) => path)).toContain('/metrics');
    first.leader = second.leader = null;
    expect((await run()).code).toBe(1);
  });

  test('with https:// endpoints, the token is sent to no member that advertises http://', async () => {
    const [first, second] = nodes as [FakeNode, FakeNode];
    second.name = 'n2';
    first.members = second.members = [
      { ...first.members[0]!, http: first.url },
      { ...first.members[0]!, id: '102', name: 'n2', http: second.url },
    ];
    // The fake nodes have no certificate.
    const spy = vi
      .spyOn(https, 'request')
      .mockImplementation(((options: https.RequestOptions) =>
        http.request({ ...options, protocol: 'http:', agent: false })) as typeof https.request);
    onTestFinished(() => spy.mockRestore());
    const run = async (token: Readonly<Record<string, string>>, ...endpoints: readonly string[]) => {
      second.seen.length = 0;
      const { stdout } = await inProcess(['doctor', '--endpoints', endpoints.join(',')], token);
      return { stdout, wasAsked: second.seen.length > 0 };
    };
    const secure = first.url.replace('http:', 'https:');
    const token = { KVORUM_HTTP_TOKEN: 'doctor-test-token' };
    const { stdout, wasAsked } = await run(token, secure);
    expect(wasAsked).toBe(false);
    expect(stdout).toContain('n2: not checked, the token would cross the network in clear text');
    expect(first.seen.some(({ headers }) => headers.authorization === `Bearer ${token.KVORUM_HTTP_TOKEN}`)).toBe(true);
    expect((await run({}, secure)).wasAsked).toBe(true);
    expect((await run(token, secure, first.url)).wasAsked).toBe(true);
  });

  const me = (rules: object | null, enforce = true): object => ({ principal: 'anonymous', enforce, rules });
  test.each([
    ['needs a token', 'token crosses', 401, {}],
    ['needs a token, behind a page to log in', 'token crosses', 200, null],
    ['lets callers without a token only read', 'token crosses', 200, me({ read: [''] })],
    ['lets callers without a token read', 'everybody in the network may read all keys$', 200, me({ read: [''] })],
    [
      'lets callers without a token remove members',
      'may read and write a/, b/; use the role operate$',
      200,
      me({ write: ['a/', 'b/'], roles: ['operate'] }),
    ],
    ['lets callers without a token see the members', 'may see the members$', 200, me({})],
    ['only counts refusals', 'everybody', 200, me({ read: [''] }, false)],
    ['lets callers without a token write', 'everybody', 200, me({ write: [''] })],
    ['has no policy and no token', 'everybody', 200, { principal: null, enforce: false, rules: null }],
    ['has no access control', 'everybody', 404, {}],
  ])('a remote node that %s: %s', async (_, message, status, answer) => {
    const [first] = nodes as [FakeNode];
    first.members = [{ ...first.members[0]!, http: null }];
    first.failure = ({ path, headers }, response) => {
      if (headers.authorization !== undefined || (status === 404 && path !== '/v1/access/me')) return false;
      if (answer === null) proxyPage(response, 200, '<p>Log in</p>');
      else json(response, status, answer);
      return true;
    };
    // The fake node listens on loopback, where the check has nothing to say.
    const { request } = http;
    const { port } = new URL(first.url);
    const spy = vi
      .spyOn(http, 'request')
      .mockImplementation(((options: http.RequestOptions) =>
        request({ ...options, hostname: '127.0.0.1', port })) as typeof http.request);
    onTestFinished(() => spy.mockRestore());
    const token = { KVORUM_HTTP_TOKEN: 'doctor-test-token' };
    const { stdout } = await inProcess(['doctor', '--endpoints', 'http://n1.test:7101'], token);
    expect(stdout).toMatch(new RegExp(`^warn +http +n1: .*${message}`, 'mu'));
  });

  test('checks the modes of the files that the config names', needs('posix'), async () => {
    const directory = testDirectory();
    const config = path.join(directory, 'kvorum.json');
    const [secret, data] = [path.join(directory, 'secret'), path.join(directory, 'data')];
    writeFileSync(config, JSON.stringify({ name: 'n1', dataDir: 'data', secretFile: 'secret', tlsKey: 'tls.key' }));
    writeFileSync(secret, 'the secret of a test', { mode: 0o600 });
    mkdirSync(data, { mode: 0o700 });
    const modes = async (): Promise<string> => {
      const { stdout } = await inProcess(['doctor', '--config', config, '--endpoints', nodes[0]!.url]);
      return stdout.slice(stdout.search(/^\w+ +modes/mu));
    };
    expect(await modes()).toMatch(/^warn +modes +.*tls\.key: not checked: ENOENT.*\n.*→ run .*\n$/u);
    writeFileSync(path.join(directory, 'tls.key'), 'a key', { mode: 0o600 });
    expect(await modes()).toMatch(/^ok +modes +no other user can read the files of this node\n$/u);
    chmodSync(secret, 0o640);
    chmodSync(data, 0o755);
    expect(await modes()).toMatch(
      /data \(mode 755\)\n.*→ chmod go= .*data\n.*secret \(mode 640\)\n.*→ chmod go= .*secret\n$/u,
    );
  });

  test('never advises to take the access from the node', needs('root'), () => {
    const directory = testDirectory();
    const [secret, data] = [path.join(directory, 'secret'), path.join(directory, 'data')];
    writeFileSync(secret, 'the secret of a test');
    mkdirSync(data);
    const advice = (owner: number, dataMode: number, secretMode: number): readonly (string | null)[] => {
      chownSync(data, owner, 999);
      chmodSync(data, dataMode);
      chownSync(secret, 0, 999);
      chmodSync(secret, secretMode);
      return checkModes(data, [secret]).map(({ help }) => help);
    };
    // A service of systemd whose secret belongs to root and to the group of the service.
    expect(advice(999, 0o700, 0o640)).toEqual([null]);
    expect(advice(999, 0o700, 0o644)).toEqual([`chown 999 ${secret} && chmod go= ${secret}`]);
    // A volume and a secret of Kubernetes.
    expect(advice(0, 0o2775, 0o440)).toEqual([`chmod o= ${data}`]);
    expect(advice(0, 0o2770, 0o440)).toEqual([null]);
    expect(advice(0, 0o777, 0o440)).toEqual([`chown USER_OF_THE_NODE ${data} && chmod go= ${data}`]);
  });

  test('shows one line for each finding, and what to do', async () => {
    const { stdout } = await inProcess(['doctor', '--endpoints', nodes[0]!.url]);
    expect(stdout).toContain('ok    leader');
    expect(stdout).toMatch(/^fail {2}voters .*unreachable; .*\n {2,}→ start them/m);
  });

  test('shows the lines of the manual for a lost voter and a full disk', async () => {
    const [first, second] = nodes as [FakeNode, FakeNode];
    second.name = 'n2';
    first.members = second.members = [
      first.members[0]!,
      { ...first.members[0]!, id: '102', name: 'n2', http: second.url },
      { ...first.members[0]!, id: '103', name: 'n3', http: null, health: 'unreachable' },
    ];
    const serveMetrics = (fake: FakeNode, metrics: string): void => {
      const text = `kvorum_raft_applied_index{group="1"} 9\n${metrics}`;
      fake.failure = (request, response) => request.path === '/metrics' && Boolean(response.end(text));
    };
    serveMetrics(first, `kvorum_last_backup_seconds ${Date.now() / 1000 - 9.5 * 3600}\n`);
    serveMetrics(second, `kvorum_disk_free_bytes ${410 * 2 ** 20}\nkvorum_disk_size_bytes ${40 * gib}\n`);
    const { stdout } = await inProcess(['doctor', '--endpoints', first.url]);
    // The manual uses the default endpoint, and shows only some checks.
    const excerpt = stdout.match(/^\w+ +(?:leader|voters|disk|backup) .*\n(?: +→ .*\n)?/gmu)!.join('');
    assertMatchesSample(
      excerpt.replaceAll(` --endpoints ${first.url}`, ''),
      sampleOf('docs/reference/command-line.md', 'n1 leads, term'),
    );
  });
});
