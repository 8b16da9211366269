/** Drills with the instances of examples/peers. Each begins with an empty deployment. */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { globSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

import type { Customers } from '../../../examples/peers/customers.ts';
import { apiOf, until, type Deployment, type Pod } from '../../../examples/peers/deployment.ts';
import { longestPause } from './write-probe.ts';

export interface Stage {
  readonly deployment: Deployment;
  readonly customers: Customers;
  readonly directory: string;
  readonly megabytes: number;
}

const VALUE_BYTES = 20_000;
const KILL_EVERY_MS = 60_000;
const WRITERS = 64;
const RATE_MS = 10_000;

/** Scales, deploys and kills under load. */
export async function life(stage: Stage): Promise<void> {
  const { deployment, customers, directory } = stage;
  await found(deployment, 3);
  await fill(stage);
  customers.start();
  const holds = new Map<string, string>();
  const step = async (title: string, action: () => Promise<unknown>, victim?: Pod): Promise<void> => {
    const startMs = performance.now();
    const probe = () => deployment.serving.findLast((pod) => pod !== victim)!.client.put('probe', title);
    const pauseMs = await longestPause(probe, action);
    const seconds = Math.round((performance.now() - startMs) / 1000);
    const repeats = customers.repeats.splice(0);
    console.log(`  ${title}: ${seconds} s, longest pause ${pauseMs} ms, ${repeats.length} requests repeated`);
    for (const repeat of repeats) console.log(`    ${repeat}`);
    await checkHolds(deployment, holds);
    await checkVoters(deployment);
  };
  await step('no change', () => sleep(10_000));
  await step('3 → 10', () => deployment.scale(10));
  await step('10 → 3', () => deployment.scale(3));
  await step('deploy, one at a time', () => deployment.deploy());
  await step('deploy, all new ones first', () => deployment.deploy(3));
  await step('3 → 7', () => deployment.scale(7));
  const stopped = await leaderOf(deployment);
  await step('orderly stop of the leader', () => deployment.end([stopped], 'SIGTERM'), stopped);
  for (let kill = 1; kill <= 3; kill++) {
    const leader = await leaderOf(deployment);
    await step(
      `kill ${kill} of the leader`,
      () => Promise.all([deployment.end([leader], 'SIGKILL'), sleep(KILL_EVERY_MS)]),
      leader,
    );
  }
  await checkData(stage);
  for (const log of globSync(path.join(directory, '*.log')))
    assert.equal(
      /.*(?:ERR_(?:LOCK|SHARD|LEASE)_LOST|the lock of \S+ has expired).*/.exec(readFileSync(log, 'utf8'))?.[0],
      undefined,
      log,
    );
  const doctor = await deployment.kvorum('doctor', '--endpoints', apiOf(deployment.pods[0]!));
  assert.doesNotMatch(doctor, /^warn +(?:voters|answers|secret)/m);
  console.log(`  ${customers.paid} orders, none failed, and no running instance lost a lock`);
}

/** Loses all instances, and then the majority. */
export async function losses(stage: Stage): Promise<void> {
  const { deployment, customers, directory } = stage;
  const backups = path.join(directory, 'backups/');
  deployment.env['BACKUP_TO'] = backups;
  const trade = async (): Promise<void> => {
    const goal = customers.paid + 20;
    customers.start();
    await until('further orders', () => customers.paid >= goal);
    await checkData(stage);
  };

  await deployment.start(5);
  const results = await Promise.allSettled([deployment.found(), deployment.found()]);
  const refusals = results.flatMap((result) => (result.status === 'rejected' ? [String(result.reason)] : []));
  assert.ok(refusals.length > 0, 'both commands have founded a cluster');
  for (const refusal of refusals) assert.match(refusal, /ERR_BOOTSTRAP_CONFLICT/);
  if (refusals.length === 2) await deployment.found();
  await deployment.ready();
  await assert.rejects(deployment.found(), /ERR_BOOTSTRAP_CONFLICT/);
  const views = await Promise.all(deployment.pods.map(({ client }) => client.cluster()));
  assert.equal(new Set(views.map(({ clusterId }) => clusterId)).size, 1);
  console.log(`  two commands at once (${refusals.length} refused), and another one later: one cluster`);

  await fill(stage);
  await trade();
  await deployment.kvorum('snapshot', 'save', backups, '--endpoints', apiOf(deployment.pods[0]!), '--timeout', '60s');
  await deployment.end(deployment.pods, 'SIGKILL');
  await deployment.start(5);
  await assert.rejects(deployment.found(), /has backups/);
  console.log(`  all instances lost: back from the backup in ${await found(deployment, 0, backups)} s`);
  await trade();

  const file = path.join(directory, 'survivor.kvorum');
  await deployment.end(deployment.pods.slice(0, 3), 'SIGKILL');
  await until('the loss of the leader', async () => (await deployment.client.cluster()).leader === null);
  const said = await deployment.kvorum('snapshot', 'save', '--stale', file, '--endpoints', apiOf(deployment.pods[0]!));
  for (const { name } of deployment.pods) assert.ok(said.includes(`${name} is at index`), said);
  await deployment.start(3);
  await assert.rejects(deployment.found(file), /ERR_BOOTSTRAP_CONFLICT/);
  await deployment.end(deployment.serving, 'SIGKILL');
  console.log(`  majority lost: back from a survivor in ${await found(deployment, 2, file)} s`);
  await trade();
}

/** Measures the rate of writes, and their cost, by the number of instances. */
export async function rates({ deployment }: Stage): Promise<void> {
  await found(deployment, 3);
  for (const count of [3, 10, 20]) {
    await deployment.scale(count);
    await write(deployment.pods);
    const { pods } = deployment;
    const leader = pods.indexOf(await leaderOf(deployment));
    const before = pods.map(cpuMsOf);
    const { writes, seconds } = await write(pods);
    const costs = pods.map((pod, at) => (cpuMsOf(pod) - before[at]!) / writes);
    const [own = 0] = costs.splice(leader, 1);
    const other = costs.reduce((sum, cost) => sum + cost) / costs.length;
    const cost = `CPU for each: ${own.toFixed(2)} ms on the leader, ${other.toFixed(2)} ms on another instance`;
    console.log(`  ${count} instances: ${Math.round(writes / seconds)} writes/s; ${cost}`);
  }
}

async function write(pods: readonly Pod[]): Promise<{ writes: number; seconds: number }> {
  const startMs = performance.now();
  let writes = 0;
  const writer = async (_: unknown, at: number): Promise<void> => {
    const { client } = pods[at % pods.length]!;
    for (; performance.now() - startMs < RATE_MS; writes++) await client.put(`rate/${at}`, 'x'.repeat(256));
  };
  await Promise.all(Array.from({ length: WRITERS }, writer));
  return { writes, seconds: (performance.now() - startMs) / 1000 };
}

/** Reads utime and stime of proc(5), which count in hundredths of a second. */
function cpuMsOf({ child }: Pod): number {
  const fields = readFileSync(`/proc/${child.pid}/stat`, 'utf8').split(') ')[1]!.split(' ');
  return (Number(fields[11]) + Number(fields[12])) * 10;
}

/** Starts `count` further instances. Returns the seconds from the command until all serve. */
export async function found(deployment: Deployment, count: number, ...backup: readonly string[]): Promise<number> {
  await deployment.start(count);
  const startMs = performance.now();
  await deployment.found(...backup);
  await deployment.ready();
  return Math.round((performance.now() - startMs) / 1000);
}

const valuesIn = (megabytes: number): number => (megabytes * 1e6) / VALUE_BYTES;

export async function fill({ deployment: { client }, megabytes }: Stage): Promise<void> {
  let next = 0;
  const writer = async (): Promise<void> => {
    while (next < valuesIn(megabytes))
      await client.put(`data/${next++}`, randomBytes(VALUE_BYTES * 0.75).toString('base64'));
  };
  await Promise.all(Array.from({ length: 16 }, writer));
}

export async function checkData({ deployment, customers, megabytes }: Stage): Promise<void> {
  await customers.checkBooks();
  for (const { client } of deployment.pods) assert.equal(await client.count({ prefix: 'data/' }), valuesIn(megabytes));
}

/** Checks that each running instance has its first lease, and the reporter its first token. */
async function checkHolds({ client, pods }: Deployment, holds: Map<string, string>): Promise<void> {
  const { instances } = await client.shards('orders').get();
  const reporter = await client.election('report').leader();
  for (const { name } of pods) {
    const lease = instances.find((instance) => instance.name === name)?.lease;
    assert.ok(lease !== undefined, `${name} has lost its shards`);
    const held = `lease ${lease},${reporter?.value === name ? ` report ${reporter.token}` : ''}`;
    assert.ok(held.startsWith(holds.get(name) ?? ''), `${name} had ${holds.get(name)} and has ${held}`);
    holds.set(name, held);
  }
}

export async function checkVoters({ client, pods }: Deployment): Promise<void> {
  const voters = async () => (await client.cluster()).members.filter(({ role }) => role === 'voter');
  for (const { name } of await voters())
    assert.ok(
      pods.some((pod) => pod.name === name),
      `${name} is gone, and votes`,
    );
  // While a vote moves to another zone, both members have one.
  await until('the votes of the newcomers', async () => (await voters()).length >= Math.min(5, pods.length));
}

async function leaderOf({ client, pods }: Deployment): Promise<Pod> {
  const { leader } = await client.cluster();
  return pods.find(({ name }) => name === leader) ?? assert.fail('there is no leader');
}
