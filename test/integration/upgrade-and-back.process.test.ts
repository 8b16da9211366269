/**
 * Rolling upgrade from the last release to this version, and back, under load through Kvorum's API
 * and etcd's. Both versions run as their packages have them. Each leads each mixed cluster, and
 * every member has clients. Both versions gossip with each other, and share a DHT.
 * The seed is printed, and can be set with `KVORUM_TEST_SEED`.
 */
import path from 'node:path';
import { inspect } from 'node:util';
import { expect, onTestFinished, test } from 'vitest';

import { VERSION } from '../../src/node/types/versions.ts';
import { KvClient } from '../suites/jepsen/kv-client.ts';
import type { LabNode } from '../../src/lab/types.ts';
import { startLab, type RunningLab } from '../suites/jepsen/lab.ts';
import { Load } from '../../src/lab/run/load.ts';
import { RevisionLog } from '../suites/jepsen/revision-log.ts';
import { chooseWorkloads } from '../suites/jepsen/workloads.ts';
import { needs } from '../support/needs.ts';
import { builtCommand } from '../support/processes/built-command.ts';
import { history, LAST_RELEASE, releasedVersion } from '../support/processes/released-version.ts';
import { IS_THOROUGH, TEST_SEED } from '../support/seed.ts';
import { EtcdTransactions } from './etcd-transactions.ts';
import { MixedHints } from './mixed-hints.ts';
import { report } from '../support/processes/report.ts';
import { retryingFetch } from './retries.ts';
import { until } from '../../src/lab/until.ts';
import { expectWholeHistory } from './whole-history.ts';

const WORKLOADS = ['register', 'txn', 'list', 'increments', 'locks'];
/** Work under each leader: operations of Kvorum's API, and etcd's transactions on each member. */
const OPERATIONS = IS_THOROUGH ? 60 : 30;
const TRANSACTIONS = 6;

test(
  `a cluster of ${LAST_RELEASE.version} is upgraded and goes back under load, and loses nothing`,
  { ...needs(history(LAST_RELEASE.commit)), timeout: 300_000 },
  async () => {
    const released = releasedVersion(LAST_RELEASE.commit);
    onTestFinished(() => released.remove());
    const older = await builtCommand(released.root);
    const newer = await builtCommand();
    const seed = TEST_SEED;
    const lab = await startLab({ nodes: 3, seed, network: 'proxy' });
    onTestFinished(async ({ task }) => {
      if (task.result?.state === 'fail') report(lab.logTails());
      await lab.dispose();
    });
    for (const node of lab.nodes) node.entry = older;
    await lab.startAll();
    const hints = new MixedHints(lab);
    await hints.check(lab.nodes[0]!);

    const revisionLog = new RevisionLog();
    const client = new KvClient(revisionLog, { staleReads: false });
    const failures: unknown[] = [];
    const failed = (error: unknown): void => void failures.push(error);
    const load = new Load({
      workloads: chooseWorkloads(client, WORKLOADS),
      nodes: lab.nodes,
      clients: 3,
      rate: IS_THOROUGH ? 150 : 40,
      seed,
      fileOf: ({ name }) => path.join(lab.directory, `${name}.jsonl`),
      failed,
    });
    load.start();
    onTestFinished(async () => await load.abandon());
    const etcd = new EtcdTransactions(
      lab.nodes.map(({ url }) => url),
      failed,
    );
    onTestFinished(async () => await etcd.stop());

    const workUnder = async (leader: LabNode): Promise<void> => {
      do {
        await elect(lab, leader);
        const [operations, transactions] = [load.timeline.total('ok'), etcd.counts()];
        await until(
          () =>
            load.timeline.total('ok') >= operations + OPERATIONS &&
            etcd.counts().every((count, member) => count >= transactions[member]! + TRANSACTIONS),
          { what: `work on all members under ${leader.name}`, explain: () => inspect(failures) },
        );
        // A busy machine may have caused an election meanwhile.
      } while ((await lab.agreedLeader()) !== leader);
    };

    await workUnder(await lab.agreedLeader());
    for (const { entry, version } of [
      { entry: newer, version: VERSION },
      { entry: older, version: LAST_RELEASE.version },
    ]) {
      for (const [at, node] of lab.nodes.entries()) {
        await node.kill('SIGTERM');
        node.entry = entry;
        node.start();
        await node.ready();
        expect(await (await retryingFetch(`${node.url}/v1/cluster`)).json()).toMatchObject({
          members: expect.arrayContaining([expect.objectContaining({ name: node.name, version })]) as unknown,
        });
        await workUnder(node);
        await hints.check(node);
        // The next member still runs the other version. It is then stopped as the leader.
        const next = lab.nodes[at + 1];
        if (next !== undefined) await workUnder(next);
      }
    }

    await etcd.stop();
    await expectWholeHistory({ title: `upgrade and back, seed ${seed}`, lab, load, client, revisionLog, failures });
    await etcd.expectSameHistory();
    for (const node of lab.nodes)
      expect(node.logTail(Infinity)).not.toMatch(/was marked as|the states? of .* differs?/);
  },
);

async function elect(lab: RunningLab, node: LabNode): Promise<void> {
  const isElected = async (): Promise<boolean> => {
    if ((await lab.agreedLeader()) === node) return true;
    const response = await fetch(`${node.url}/v1/cluster/transfer-leadership`, {
      method: 'POST',
      headers: { 'Content-Type': 'application/json' },
      body: JSON.stringify({ to: node.name }),
    });
    const body = await response.text();
    if (!response.ok) throw new Error(body);
    return false;
  };
  await until(isElected, { what: `${node.name} leads` });
}
