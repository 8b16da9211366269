/**
 * Runs a real control plane of Kubernetes on three nodes, with the settings of
 * docs/reference/etcd.md: TLS, client certificates and an enforced policy. It kills the leader
 * under load. Exit code 1: a check has failed.
 *
 *     node test/etcd/kubernetes.ts BIN [--kills 5]
 *
 * BIN is a folder with kube-apiserver, kube-controller-manager, kubeadm and kubectl.
 */
import assert from 'node:assert/strict';
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import https from 'node:https';
import os from 'node:os';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';

import { ENTRY } from '../support/cli.ts';
import { Cluster } from '../support/processes/node-cluster.ts';
import { until } from '../../src/lab/until.ts';
import { Authority, type Issued } from '../support/authority.ts';
import { removeAfterDeath } from '../support/processes/leftovers.ts';
import type { NodeProcess } from '../support/processes/node-process.ts';
import { freePorts } from '../support/processes/ports.ts';
import { ClientProcess } from './clients/client-process.ts';
import { ControlPlane, type StoreAccess } from './kubernetes/control-plane.ts';
import { checkPeersManifest } from './kubernetes/peers-manifest.ts';
import { preflightComplaints } from './kubernetes/preflight.ts';
import { checkRollouts } from './kubernetes/rollout.ts';

const PROGRAMS = ['kube-apiserver', 'kube-controller-manager', 'kubeadm', 'kubectl'];
const PRINCIPAL = 'kube-apiserver-etcd-client';
const MAPS = '/api/v1/namespaces/default/configmaps';
const DEPLOYMENTS = '/apis/apps/v1/namespaces/default/deployments';
const WRITERS = 4;
/** Acknowledged writes before and after each kill. */
const WRITES = 100;
const WAIT = { timeoutMs: 180_000, pollMs: 200 };

const configMap = (name: string, data = 'x'): object => ({ metadata: { name }, data: { data } });

/** Returns the policy as the manual has it. */
function documentedPolicy(): string {
  const page = readFileSync(path.join(import.meta.dirname, '../../docs/reference/etcd.md'), 'utf8');
  return /## Kubernetes\n.*?```json\n(.*?)```/su.exec(page)![1]!;
}

/** Calls the gateway. Resolves with the body, or with the code of the failed connection. */
function post(url: string, body: object, authority: Authority, client: Issued | null): Promise<string> {
  const tls = { ca: authority.certificate, ...(client !== null && { cert: client.certificate, key: client.key }) };
  return new Promise((resolve) => {
    const request = https.request(url, { method: 'POST', agent: false, ...tls }, (answer) => resolve(text(answer)));
    request.on('error', ({ code }: NodeJS.ErrnoException) => resolve(`closed: ${code}`)).end(JSON.stringify(body));
  });
}

async function checkRefusals({ nodes }: Cluster, store: StoreAccess, foreign: Issued): Promise<void> {
  const { urls, authority, client } = store;
  const range = { key: btoa('/registry/namespaces/default') };
  for (const [at, url] of urls.entries()) {
    const read = (as: Issued | null): Promise<string> => post(`${url}/v3/kv/range`, range, authority, as);
    assert.match(await read(client), /"count":"1"/u);
    for (const as of [null, foreign]) assert.match(await read(as), /"status":401.*needs a valid client certificate/u);
    assert.match(await read(authority.issue('stranger')), /permission denied/u);
    const plain = await fetch(`${nodes[at]!.url}/v3/kv/range`, { method: 'POST', body: JSON.stringify(range) });
    assert.match(await plain.text(), /user name is empty/u);
  }
}

function findLeader({ nodes }: Cluster, { urls, authority, client }: StoreAccess): Promise<NodeProcess> {
  const find = async (): Promise<NodeProcess | undefined> => {
    const texts = await Promise.all(urls.map((url) => post(`${url}/v3/maintenance/status`, {}, authority, client)));
    const statuses = texts.map((each) => JSON.parse(each) as { leader?: string; header: { member_id: string } });
    return nodes[statuses.findIndex(({ leader, header }) => leader === header.member_id)];
  };
  return until(find, { what: 'a leader', ...WAIT });
}

/** Resolves when the controllers have created the pods. No node runs them. */
async function scale(plane: ControlPlane, replicas: number): Promise<void> {
  const labels = { app: 'web' };
  const template = { metadata: { labels }, spec: { containers: [{ name: 'main', image: 'never.invalid/pulled' }] } };
  const deployment = { metadata: { name: 'web' }, spec: { replicas, selector: { matchLabels: labels }, template } };
  if (replicas === 1) await plane.must('POST', DEPLOYMENTS, deployment);
  else await until(() => plane.must('PATCH', `${DEPLOYMENTS}/web`, deployment), { what: 'a change', ...WAIT });
  const hasPods = async (): Promise<boolean> =>
    (await plane.must('GET', '/api/v1/namespaces/default/pods')).items!.length === replicas;
  await until(hasPods, { what: `${replicas} pods`, ...WAIT });
}

async function killLeaders(servers: Cluster, store: StoreAccess, plane: ControlPlane, kills: number) {
  await scale(plane, 1);
  const target = '/api/v1/namespaces/kube-public/configmaps';
  await until(() => plane.must('GET', `${target}/kube-root-ca.crt`), { what: 'the map of the controllers', ...WAIT });
  const start = (await plane.must('POST', target, configMap('start'))).metadata.resourceVersion;
  const events = await plane.watch(target, start);
  const acknowledged: string[] = [];
  const stop = new AbortController();
  let sent = 0;
  const writers = Array.from({ length: WRITERS }, async () => {
    for (; !stop.signal.aborted; await sleep(20)) {
      const name = `map-${sent++}`;
      if ((await plane.send('POST', target, configMap(name))).status === 201) acknowledged.push(name);
    }
  });
  const writing = Promise.all(writers);
  const awaitWrites = (goal = acknowledged.length + WRITES): Promise<unknown> =>
    Promise.race([writing, until(() => acknowledged.length >= goal, { what: `${WRITES} more writes`, ...WAIT })]);
  try {
    for (let kill = 1; kill <= kills; kill++) {
      await awaitWrites();
      const leader = await findLeader(servers, store);
      console.log(`     ${acknowledged.length} writes: kill -9 ${leader.name}, the leader`);
      await leader.kill('SIGKILL');
      await scale(plane, 1 + kill);
      await awaitWrites();
      await leader.restart();
    }
  } finally {
    stop.abort();
    await writing;
  }
  const stored = (await plane.must('GET', target))
    .items!.map(({ metadata }) => ({ name: metadata.name, version: Number(metadata.resourceVersion) }))
    .filter(({ version }) => version > Number(start))
    .toSorted((a, b) => a.version - b.version)
    .map(({ name }) => name);
  assert.deepEqual(
    acknowledged.filter((name) => !stored.includes(name)),
    [],
    'acknowledged writes are lost',
  );
  await until(() => events.length >= stored.length || events.includes('ENDED'), { what: 'the events', ...WAIT });
  assert.deepEqual(
    events,
    stored.map((name) => `ADDED ${name}`),
  );
  return `${acknowledged.length} of ${sent} writes acknowledged`;
}

async function check(title: string, run: () => Promise<string | void>): Promise<void> {
  const note = await run();
  console.log(`ok   ${title}${typeof note === 'string' ? ` (${note})` : ''}`);
}

async function run(bin: string, directory: string, kills: number, stops: (() => Promise<void>)[]): Promise<void> {
  const authority = new Authority(directory);
  mkdirSync(path.join(directory, 'foreign'));
  const foreign = new Authority(path.join(directory, 'foreign')).issue(PRINCIPAL);
  const addresses = (await freePorts(3)).map((port) => `127.0.0.1:${port}`);
  const auditLog = path.join(directory, 'audit.log');
  const servers = await Cluster.launch({
    args: ['--tls-client-ca', authority.certFile, '--audit-log', auditLog],
    argsOf(at) {
      const { certFile, keyFile } = authority.issue(`n${at + 1}`);
      return ['--https', addresses[at]!, '--tls-cert', certFile, '--tls-key', keyFile];
    },
  });
  stops.push(() => servers.destroy());
  const policy = path.join(directory, 'access.json');
  writeFileSync(policy, documentedPolicy());
  const asAdmin = ['--secret-file', servers.secretFile, '--endpoints', servers.urls[0]!];
  await new ClientProcess([process.execPath, ENTRY, 'access', 'apply', policy, ...asAdmin]).output();
  const store = {
    urls: addresses.map((address) => `https://${address}`),
    authority,
    client: authority.issue(PRINCIPAL),
  };

  await check("kubeadm's preflight accepts the cluster, but not with a foreign certificate", async () => {
    assert.deepEqual(await preflightComplaints(bin, directory, store), []);
    assert.match(String(await preflightComplaints(bin, directory, { ...store, client: foreign })), /EtcdVersion/u);
  });
  const plane = await ControlPlane.start(bin, directory, store);
  stops.push(() => plane.stop());
  await check("only the API server's certificate reads its keys", () => checkRefusals(servers, store, foreign));
  await check('the manifest of examples/peers is accepted', () => checkPeersManifest(plane, bin, directory));
  await check('a ConfigMap of 1 MiB is stored', async () => {
    await plane.must('POST', MAPS, configMap('large', 'x'.repeat(1024 * 1024)));
  });
  await check('kills of the leader lose no write and no event, and the controllers go on', () =>
    killLeaders(servers, store, plane, kills),
  );
  await check('consistent lists come from the watch cache', async () => {
    assert.ok((await plane.metric('apiserver_watch_cache_consistent_read_total', 'fallback="false"')) > 0);
  });
  await check('the API server compacts, and the policy has refused it nothing', async () => {
    const old = { key: btoa('/registry/a'), revision: 2 };
    const isCompacted = async (): Promise<boolean> =>
      (await post(`${store.urls[0]}/v3/kv/range`, old, authority, store.client)).includes('compacted');
    await until(isCompacted, { what: 'a compaction', ...WAIT });
    const refusals = readFileSync(auditLog, 'utf8').match(/ERR_FORBIDDEN.*/gu) ?? [];
    assert.ok(refusals.some((line) => line.includes('stranger')));
    assert.deepEqual(
      refusals.filter((line) => line.includes(PRINCIPAL)),
      [],
    );
  });
  await check('no change of ops/kubernetes/kvorum.yaml costs the majority', () => checkRollouts(plane, bin, directory));
  for (const program of plane.processes) assert.ok(program.isRunning, program.stderr.slice(-4000));
  for (const node of servers.nodes) assert.doesNotMatch(node.logs(), /"level":(?:"error"|50)/u);
}

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: { kills: { type: 'string', default: '5' } },
});
const bin = path.resolve(positionals[0] ?? '.');
const kills = Number(values.kills);
if (!Number.isSafeInteger(kills) || kills < 1 || !PROGRAMS.every((name) => existsSync(path.join(bin, name)))) {
  console.error(`usage: node test/etcd/kubernetes.ts BIN [--kills 5]\nBIN is a folder with ${PROGRAMS.join(', ')}`);
  process.exit(2);
}
const directory = mkdtempSync(path.join(os.tmpdir(), 'kvorum-kubernetes-'));
removeAfterDeath(directory);
const stops: (() => Promise<void>)[] = [];
try {
  await run(bin, directory, kills, stops);
  console.log('PASSED');
} catch (error) {
  console.log(`FAILED: ${(error as Error).stack}`);
  process.exitCode = 1;
}
for (const stop of stops.toReversed()) await stop();
rmSync(directory, { recursive: true, force: true });
process.exit();
