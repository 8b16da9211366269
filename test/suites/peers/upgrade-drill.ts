/** A cluster of the last release is upgraded to `voters`, or redeployed, under load. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

import { connect } from '../../../src/client/index.ts';
import { Cluster } from '../../support/processes/node-cluster.ts';
import { until } from '../../../src/lab/until.ts';
import { LAST_RELEASE, releasedVersion } from '../../support/processes/released-version.ts';
import { builtProgram } from '../load/built-program.ts';
import { checkVoters, found, type Stage } from './fleet-drills.ts';
import { longestPause } from './write-probe.ts';

/** Longer than the silence after which a vote moves. */
const SILENCE_MS = 40_000;

export async function upgrade(): Promise<void> {
  await using ends = new AsyncDisposableStack();
  const released = ends.adopt(releasedVersion(LAST_RELEASE.commit), (version) => version.remove());
  const releasedEntry = path.join(released.root, 'dist/cmd/kvorum.js');
  execFileSync(process.execPath, [path.join(released.root, 'scripts/bundle-command.ts'), path.dirname(releasedEntry)]);
  const cluster = ends.adopt(await Cluster.create({ nodes: 5 }), (each) => each.destroy());
  const { nodes } = cluster;
  for (const node of nodes) node.entry = releasedEntry;
  await cluster.startAll();
  const client = ends.adopt(connect([...cluster.urls], { timeout: '60s' }), (each) => each.close());
  const voters = async (): Promise<string[]> =>
    (await client.cluster()).members.flatMap(({ name, role }) => (role === 'voter' ? [name] : []));
  const restart = async (name: string, entry: string, ...args: readonly string[]): Promise<void> => {
    const node = cluster.node(name);
    if (node.alive) await node.kill('SIGTERM');
    node.entry = entry;
    node.start(args);
    await node.ready();
  };
  const counter = client.counter('writes');
  let writes = 0;
  const step = async (title: string, action: () => Promise<void>): Promise<void> => {
    const pauseMs = await longestPause(async () => assert.equal(await counter.add(1), ++writes), action);
    console.log(`  ${title}: longest pause ${pauseMs} ms`);
  };
  const wait = { timeoutMs: 120_000, pollMs: 500, explain: () => cluster.logTails() };

  await step('one member with --voters 3, and back to the release', async () => {
    await restart('n1', builtProgram(), '--voters', '3');
    await restart('n1', releasedEntry);
    // With the option, n1 gives up its vote when it stops.
    await until(async () => (await voters()).length === 5, { what: 'the vote of n1', ...wait });
  });
  await step('rolling restarts with --voters 3 leave three voters and two spares', async () => {
    for (const { name } of nodes) await restart(name, builtProgram(), '--voters', '3');
    await until(async () => (await voters()).length === 3, { what: 'three voters', ...wait });
    assert.equal((await client.cluster()).members.filter(({ isSpare }) => isSpare).length, 2);
  });
  await step('a spare takes the vote of the killed leader', async () => {
    const leader = await cluster.leader();
    await leader.kill();
    await until(async () => !(await voters()).includes(leader.name), { what: 'the move of the vote', ...wait });
    assert.equal((await voters()).length, 3);
    await restart(leader.name, builtProgram(), '--voters', '3');
  });
  await step('after rolling restarts without the option, all vote, and a silent voter keeps its vote', async () => {
    for (const { name } of nodes) await restart(name, builtProgram());
    await until(async () => (await client.cluster()).wantedVoters === undefined, { what: 'no wanted voters', ...wait });
    await until(async () => (await voters()).length === 5, { what: 'votes for the spares', ...wait });
    const before = await voters();
    await cluster.node(before[0]!).kill();
    await sleep(SILENCE_MS);
    assert.deepEqual(await voters(), before);
  });
  await step('the release opens the data again', async () => {
    const downFirst = nodes.toSorted((a, b) => Number(a.alive) - Number(b.alive));
    for (const { name } of downFirst) await restart(name, releasedEntry);
  });
}

/** The example of a release is replaced by today's in a rolling deploy, and the other way round. */
export async function redeploy({ deployment, directory }: Stage): Promise<void> {
  using ends = new DisposableStack();
  const { root } = ends.adopt(releasedVersion(LAST_RELEASE.commit, 'examples/peers'), (version) => version.remove());
  const [current, released] = [deployment.program, path.join(root, 'examples/peers/instance.ts')];
  deployment.env['BACKUP_TO'] = path.join(directory, 'backups');
  let writes = 0;
  const write = async (): Promise<void> => assert.equal(await deployment.client.counter('writes').add(1), ++writes);
  const deploy = async (title: string, program: string): Promise<void> => {
    deployment.program = program;
    console.log(`  ${title}: longest pause ${await longestPause(write, () => deployment.deploy())} ms`);
    await checkVoters(deployment);
  };

  deployment.program = released;
  await found(deployment, 5);
  await deploy('from the release', current);
  await deployment.scale(0);
  await deployment.scale(3);
  await deploy('through zero, and back to the release', released);
}
