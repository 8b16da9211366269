/**
 * Rolling upgrade from the last release to the built program, under load. Nodes are replaced one
 * at a time, and some go back and forward again. The histories of all clients are checked. The seed
 * is printed, and can be set with `KVORUM_TEST_SEED`.
 */
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { FEATURE_LEVEL } from '../../src/machine/feature-level.ts';
import { KvClient } from '../suites/jepsen/kv-client.ts';
import type { LabNode } from '../../src/lab/types.ts';
import { startLab, type RunningLab } from '../suites/jepsen/lab.ts';
import { Load } from '../../src/lab/run/load.ts';
import { RevisionLog } from '../suites/jepsen/revision-log.ts';
import { chooseWorkloads } from '../suites/jepsen/workloads.ts';
import { needs } from '../support/needs.ts';
import { builtCommand } from '../support/processes/built-command.ts';
import { joinArguments, NodeProcess } from '../support/processes/node-process.ts';
import { freePorts } from '../support/processes/ports.ts';
import { history, LAST_RELEASE, releasedVersion } from '../support/processes/released-version.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { report } from '../support/processes/report.ts';
import { IS_THOROUGH, TEST_SEED } from '../support/seed.ts';
import { retryingKvorum } from './retries.ts';
import { until } from '../../src/lab/until.ts';
import { expectWholeHistory } from './whole-history.ts';

const WORKLOADS = ['register', 'put-get', 'increments', 'locks'];
const RATE = IS_THOROUGH ? 120 : 50;

test(
  'a cluster of the last release is upgraded node by node under load, and loses nothing',
  { ...needs(history(LAST_RELEASE.commit)), timeout: 240_000 },
  async () => {
    const released = releasedVersion(LAST_RELEASE.commit);
    onTestFinished(() => released.remove());
    const built = await builtCommand();
    const seed = TEST_SEED;
    const directory = testDirectory();
    const lab = await startLab({ nodes: 3, seed, network: 'proxy' });
    onTestFinished(async ({ task }) => {
      if (task.result?.state === 'fail') report(lab.logTails());
      await lab.dispose();
    });
    const [n1, n2, n3] = lab.nodes as [LabNode, LabNode, LabNode];
    const upgrade = async (...args: string[]) => {
      const endpoints = lab.nodes.map(({ url }) => url).join(',');
      return await retryingKvorum(['upgrade', ...args], { env: { KVORUM_ENDPOINTS: endpoints } });
    };
    /** A started node may not be connected to all members yet, whose versions it reports. */
    const upgradeSays = async (pattern: RegExp, ...args: string[]): Promise<void> => {
      let said = '';
      await until(
        async () => {
          const { stdout, stderr } = await upgrade(...args);
          said = stdout + stderr;
          return pattern.test(said);
        },
        { what: `kvorum upgrade ${args.join(' ')} says ${String(pattern)}`, explain: () => said },
      );
    };

    for (const node of lab.nodes) node.entry = released.entry;
    await lab.startAll();
    const revisionLog = new RevisionLog();
    const client = new KvClient(revisionLog, { staleReads: false });
    const failures: unknown[] = [];
    const load = new Load({
      workloads: chooseWorkloads(client, WORKLOADS),
      nodes: lab.nodes,
      clients: 3,
      rate: RATE,
      seed,
      fileOf: ({ name }) => path.join(directory, `${name}.jsonl`),
      failed: (error) => failures.push(error),
    });
    load.start();

    // One node at a time. Until the upgrade is finished, the log has no command that the last
    // release does not know.
    await restart(n1, built);
    await upgradeSays(/ERR_FEATURE_LEVEL.*n2 supports feature levels up to \d+.*n3 supports/, '--finish');
    expect((await upgrade('--finish')).code).toBe(4);
    await restart(n2, built);
    await upgradeSays(/next: upgrade n3/);
    await restart(n3, built);
    await upgradeSays(/next: `kvorum upgrade --finish`/);

    // All nodes run this version, and each can still go back.
    await restart(n1, released.entry);
    await restart(n1, built);

    expect(await upgrade('--finish', '-o', 'json')).toMatchObject({
      code: 0,
      stdout: `{"featureLevel":${FEATURE_LEVEL},"changed":true}\n`,
    });
    expect(await upgrade('--finish', '-o', 'json')).toMatchObject({
      code: 0,
      stdout: `{"featureLevel":${FEATURE_LEVEL},"changed":false}\n`,
    });

    // From now on the last release is refused: by the data of a member, and by the members when it
    // joins.
    await n3.kill('SIGTERM');
    expect(await lastWords(lab, released.entry, n3.args, n3.dataDir)).toMatch(/ERR_DATA_VERSION/);
    await restart(n3, built);
    const [http = 0, peer = 0] = await freePorts(2);
    // The network of the lab accepts only its own nodes, so the new node connects to the member
    // directly.
    const member = n1.args[n1.args.indexOf('--listen') + 1] ?? '';
    const join = [...joinArguments(n3.args, [member], null), '--listen', `127.0.0.1:${peer}`];
    const newcomer = [...join, '--name', 'n4', '--http', `127.0.0.1:${http}`, '--data-dir', path.join(directory, 'n4')];
    expect(await lastWords(lab, released.entry, newcomer, path.join(directory, 'n4'))).toMatch(
      new RegExp(
        `ERR_WRONG_PROTOCOL.*feature level ${FEATURE_LEVEL}, and n4 supports levels up to \\d+: start n4 with Kvorum`,
      ),
    );

    await expectWholeHistory({ title: `rolling upgrade, seed ${seed}`, lab, load, client, revisionLog, failures });
    expect(revisionLog.acknowledgedCount).toBeGreaterThan(100);
  },
);

/** Stops the node as an operator does, and starts the other version on its data. */
async function restart(node: LabNode, entry: string): Promise<void> {
  await node.kill('SIGTERM');
  node.entry = entry;
  node.start();
  await node.ready();
}

/** Log of a node that is expected to stop itself. */
async function lastWords(lab: RunningLab, entry: string, args: readonly string[], dataDir: string): Promise<string> {
  const logFile = path.join(lab.directory, 'refused.log');
  const node = new NodeProcess({ name: 'refused', dataDir, logFile, http: '127.0.0.1:0', args });
  node.entry = entry;
  node.start();
  const { code } = await node.exited;
  expect(code).not.toBe(0);
  return node.logTail(3);
}
