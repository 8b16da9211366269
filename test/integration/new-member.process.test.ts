/**
 * A new member receives its first snapshot in a spare database (ADR 0094). It crashes meanwhile,
 * and starts again as this version or as the last release. Both run as their packages have them.
 */
import { execFile } from 'node:child_process';
import { createHash, randomBytes } from 'node:crypto';
import { existsSync, readdirSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import path from 'node:path';
import { promisify } from 'node:util';
import { expect, onTestFinished, test } from 'vitest';

import { connect, put } from '../../src/client/index.ts';
import { Random } from '../../src/testing/random.ts';
import { probeShim, Shim } from '../suites/jepsen/faults/shim.ts';
import { needs } from '../support/needs.ts';
import { builtCommand } from '../support/processes/built-command.ts';
import { joinArguments, startArguments } from '../support/processes/node-process.ts';
import { history, LAST_RELEASE, releasedVersion } from '../support/processes/released-version.ts';
import { IS_THOROUGH, TEST_SEED } from '../support/seed.ts';
import { cleanEnvironment } from '../support/cli.ts';
import { Cluster, freePorts, type NodeProcess } from '../support/processes/node-cluster.ts';
import { report } from '../support/processes/report.ts';
import { until } from '../../src/lab/until.ts';

/** About 10 MiB, so that LevelDB writes a table during the transfer, and has more in its memory. */
const KEYS = 3400;
/** Every 50th value is large enough for a value file. */
const bytesOf = (number: number): number => (number % 50 === 0 ? 10_000 : 3000);
/**
 * Distance between the syncs at which a member crashes. A join has about 90 early syncs, most of
 * them alike, and 40 from the first table on.
 */
const STRIDE = IS_THOROUGH ? { early: 7, late: 1 } : { early: 50, late: 10 };

interface Versions {
  readonly older: string;
  readonly newer: string;
}

async function buildVersions(): Promise<Versions> {
  const released = releasedVersion(LAST_RELEASE.commit);
  onTestFinished(() => released.remove());
  return { older: await builtCommand(released.root), newer: await builtCommand() };
}

async function run(entry: string, ...args: readonly string[]): Promise<void> {
  await promisify(execFile)(process.execPath, [entry, ...args], { env: cleanEnvironment() });
}

/** Returns a member of the last release, whose log no longer has the first of its keys. */
async function startSender(cluster: Cluster, { older }: Versions): Promise<NodeProcess> {
  const sender = cluster.nodes[0]!;
  sender.entry = older;
  await sender.restart();
  await using client = connect(sender.url, { timeout: '60s' });
  for (let first = 0; first < KEYS; first += 100) {
    const numbers = Array.from({ length: 100 }, (_, at) => first + at);
    await client.txn({ then: numbers.map((n) => put(`key/${n}`, randomBytes(bytesOf(n) / 2).toString('hex'))) });
  }
  await until(async () => (await sender.api.metric('kvorum_raft_first_index')) > 20, { what: 'a shorter log' });
  return sender;
}

async function startAs(node: NodeProcess, entry: string): Promise<void> {
  await node.stop();
  node.entry = entry;
  await node.restart();
}

/** Adds a node with a directory and ports of its own. It joins `sender` as a learner, if given. */
async function addNode(cluster: Cluster, name: string, entry: string, sender?: NodeProcess): Promise<NodeProcess> {
  const [http, peerAddress] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`) as [string, string];
  const dataDir = path.join(cluster.directory, name);
  const own = startArguments({
    name,
    dataDir,
    http,
    members: `${name}=${peerAddress}`,
    secretFile: cluster.secretFile,
  });
  const args =
    sender === undefined
      ? own
      : [...joinArguments(own, [sender.peerAddress], null), '--listen', peerAddress, '--role', 'learner'];
  return cluster.add({ name, dataDir, http, peerAddress, args, entry });
}

/** Returns a hash of the keys and values on the disk of this node. */
async function contentOf(node: NodeProcess): Promise<string> {
  await until(async () => (await node.api.metric('kvorum_kv_keys')) >= KEYS, {
    what: `the keys on ${node.name}`,
    explain: () => node.logTail(),
  });
  const hash = createHash('sha1');
  for await (const { key, value } of node.api.list('key/', { consistency: 'stale' })) hash.update(`${key} ${value} `);
  return hash.digest('hex');
}

/** A repair would hide damage from a comparison of the content. */
async function expectIntact(node: NodeProcess, content: string): Promise<void> {
  expect(await contentOf(node), node.name).toBe(content);
  expect(await node.api.metric('kvorum_replica_repairs_total'), node.name).toBe(0);
  expect(node.logs()).not.toMatch(/ERR_CORRUPT|was marked as|damage/);
}

/** Returns how far the first snapshot of a node that is down has come. */
function phaseOf({ dataDir }: NodeProcess): string {
  const database = path.join(dataDir, 'db');
  const names = existsSync(database) ? readdirSync(database) : [];
  const spare = names.find((name) => name.startsWith('repair-'));
  const hasValues = names.some((name) => name.endsWith('.val'));
  if (spare === undefined) return hasValues ? 'installed' : 'no snapshot';
  if (spare === 'repair-moving' || !names.includes('CURRENT')) return 'exchange of the files';
  return readdirSync(path.join(database, spare)).some((name) => name.endsWith('.ldb')) ? 'tables' : 'first batches';
}

test(
  `a new member that is killed or loses power at a sync finds no damage, also as ${LAST_RELEASE.version}`,
  { ...needs(history(LAST_RELEASE.commit), { name: 'shim', obstacle: probeShim() }), timeout: 1_800_000 },
  async () => {
    const versions = await buildVersions();
    const cluster = await Cluster.prepare({ nodes: 1, args: ['--log-keep-bytes', '1MiB'] });
    const sender = await startSender(cluster, versions);
    await startAs(sender, versions.newer);
    const content = await contentOf(sender);
    const random = new Random(TEST_SEED);
    const crashes = new Map<string, number>();
    for (let round = 0, sync = STRIDE.early, hasCrashed = true; hasCrashed; round++) {
      // Four consecutive seeds try each combination in each round.
      const losesPower = (round + TEST_SEED) % 2 === 0;
      const successor = (round + TEST_SEED) % 4 < 2 ? 'older' : 'newer';
      const name = `sync-${sync}-${losesPower ? 'power' : 'kill'}-${successor}`;
      const node = await addNode(cluster, name, versions.newer, sender);
      const shim = new Shim(node.dataDir, path.join(cluster.directory, `${name}-shim`));
      onTestFinished(() => shim.close());
      Object.assign(node.env, shim.env);
      shim.killAtSync(sync);
      node.start();
      await until(async () => !node.alive || (await node.api.metric('kvorum_kv_keys')) >= KEYS, { what: name });
      hasCrashed = !node.alive;
      expect(await node.kill(), node.logTail()).toMatchObject({ signal: 'SIGKILL' });
      shim.heal();
      if (losesPower) shim.cutPower(random);
      const phase = phaseOf(node);
      crashes.set(phase, (crashes.get(phase) ?? 0) + 1);
      sync += phase === 'no snapshot' || phase === 'first batches' ? STRIDE.early : STRIDE.late;

      await startAs(node, versions[successor]);
      await expectIntact(node, content);
      await node.destroy();
      expect((await sender.api.call('DELETE', `/v1/cluster/members/${name}`)).status).toBe(200);
      await rm(node.dataDir, { recursive: true });
    }
    report(`seed ${TEST_SEED}, crashes: ${JSON.stringify(Object.fromEntries(crashes))}`);
    const phases = ['first batches', 'installed', ...(IS_THOROUGH ? ['tables', 'exchange of the files'] : [])];
    expect([...crashes.keys()]).toEqual(expect.arrayContaining(phases));
  },
);

test(
  `this version and ${LAST_RELEASE.version} join each other, and restore each other's backups`,
  { ...needs(history(LAST_RELEASE.commit)), timeout: 300_000 },
  async () => {
    const versions = await buildVersions();
    const cluster = await Cluster.prepare({ nodes: 1, args: ['--log-keep-bytes', '1MiB'] });
    const sender = await startSender(cluster, versions);
    const content = await contentOf(sender);
    for (const [from, to] of [
      ['older', 'newer'],
      ['newer', 'older'],
    ] as const) {
      await startAs(sender, versions[from]);
      const joined = await addNode(cluster, `joined-${to}`, versions[to], sender);
      const restored = await addNode(cluster, `restored-${to}`, versions[to]);
      const file = path.join(cluster.directory, `${from}.kvorum`);
      await run(versions[from], 'snapshot', 'save', file, '--endpoints', sender.url, '--timeout', '60s');
      const member = ['--name', restored.name, '--initial-cluster', `${restored.name}=${restored.peerAddress}`];
      await run(versions[to], 'snapshot', 'restore', file, '--data-dir', restored.dataDir, ...member);
      // A restored cluster has the feature level of the version that has restored it.
      for (const [node, version] of [
        [joined, to],
        [joined, from],
        [restored, to],
      ] as const) {
        await startAs(node, versions[version]);
        await expectIntact(node, content);
        await node.stop();
      }
    }
  },
);
