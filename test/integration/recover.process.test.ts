/**
 * Loss of the majority for good: two of three data directories are deleted, and the cluster
 * continues from the third one. The checker verifies the whole history of the clients, before and
 * after. The seed is printed, and can be set with `KVORUM_TEST_SEED`.
 */
import { rm } from 'node:fs/promises';
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { kvorum } from '../support/cli.ts';
import { KvClient } from '../suites/jepsen/kv-client.ts';
import { startLab } from '../suites/jepsen/lab.ts';
import { Load } from '../../src/lab/run/load.ts';
import { becomeNew } from '../suites/jepsen/members.ts';
import { RevisionLog } from '../suites/jepsen/revision-log.ts';
import { chooseWorkloads } from '../suites/jepsen/workloads.ts';
import { assertMatchesSample, sampleOf } from '../support/pages.ts';
import { IS_THOROUGH, TEST_SEED } from '../support/seed.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { report } from '../support/processes/report.ts';
import { retryingFetch } from './retries.ts';
import { until } from '../../src/lab/until.ts';
import { expectWholeHistory } from './whole-history.ts';

/**
 * Not `register`: it replaces values by their revision, and recovery gives a value another revision
 * if its write may not have been committed.
 */
const WORKLOADS = ['put-get', 'increments'];
const RATE = IS_THOROUGH ? 200 : 100;

interface Inspected {
  readonly clusterId: string;
  readonly term: number;
  readonly index: number;
}

test('the most advanced member recovers, two new nodes join it, and clients see one consistent history', async () => {
  const seed = TEST_SEED;
  const directory = testDirectory();
  const lab = await startLab({ nodes: 3, seed, network: 'proxy' });
  onTestFinished(async ({ task }) => {
    if (task.result?.state === 'fail') report(lab.logTails());
    await lab.dispose();
  });
  await lab.startAll();
  const revisionLog = new RevisionLog();
  const client = new KvClient(revisionLog);
  const failures: unknown[] = [];
  const load = new Load({
    workloads: chooseWorkloads(client, WORKLOADS),
    nodes: lab.nodes,
    clients: 6,
    rate: RATE,
    seed,
    fileOf: ({ name }) => path.join(directory, `${name}.jsonl`),
    failed: (error) => failures.push(error),
  });
  load.start();
  const written = async (count: number): Promise<void> => {
    const enough = revisionLog.acknowledgedCount + count;
    await until(() => failures.length > 0 || revisionLog.acknowledgedCount >= enough, {
      what: `${count} acknowledged writes`,
      explain: () => lab.logTails(),
    });
  };
  await written(200);
  const { revision } = (await lab.views())[0]!;
  await Promise.all(lab.nodes.map(async (node) => await node.kill('SIGKILL')));

  const inspected = await Promise.all(
    lab.nodes.map(async (node) => {
      const { stdout } = await kvorum(['recover', '--data-dir', node.dataDir, '--inspect', '-o', 'json']);
      return { node, ...(JSON.parse(stdout) as Inspected) };
    }),
  );
  assertMatchesSample(
    (await kvorum(['recover', '--data-dir', lab.nodes[2]!.dataDir, '--inspect'])).stdout,
    sampleOf('docs/operate/backup.md', '--inspect'),
    /(?<=cluster |term |index )\d+|\d{4}-[\d-]+T[\d:.]+Z|[\d.]+:\d+/gu,
  );
  const [best, ...others] = inspected.toSorted((a, b) => b.term - a.term || b.index - a.index);
  const survivor = best!.node;
  const lost = others.map(({ node }) => node);
  for (const node of lost) await rm(node.dataDir, { recursive: true });
  const recovered = await kvorum([
    'recover',
    '--data-dir',
    survivor.dataDir,
    '--lost',
    lost.map(({ name }) => name).join(','),
    '--yes',
    best!.clusterId,
    '-o',
    'json',
  ]);
  expect(recovered.stderr).toContain(`Cluster ${best!.clusterId} ends`);
  expect(recovered.code).toBe(0);
  const { clusterId, nextRevision } = JSON.parse(recovered.stdout) as { clusterId: string; nextRevision: number };
  expect(clusterId).not.toBe(best!.clusterId);
  expect(nextRevision).toBeGreaterThan(revision);

  // The survivor starts with the arguments that it always had.
  survivor.start();
  await survivor.ready();
  await written(50);
  for (const node of lost) {
    becomeNew(lab, node, { replaces: false });
    node.start();
    await node.ready();
  }
  await written(200);

  await expectWholeHistory({ title: `recovery, seed ${seed}`, lab, load, client, revisionLog, failures });
  const { members } = (await (await retryingFetch(`${survivor.url}/v1/cluster`)).json()) as {
    members: { name: string }[];
  };
  expect(members.map(({ name }) => name).toSorted()).toEqual(['n1', 'n2', 'n3']);
}, 240_000);
