/** Takes examples/peers through a deploy, a crashing release, and a scale to zero and back. */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { parseAllDocuments } from 'yaml';

import { readPage } from '../../support/pages.ts';
import type { Drill } from './drill.ts';
import { PATIENCE_S } from './namespace.ts';
import { Disturbance, PodLoad, summaryOf } from './pod-load.ts';
import { secret, startS3 } from './resources.ts';

const ORDERS = 'deployment/orders';
/** A release that gets ready, and crashes some seconds later. */
const CRASH = 'setTimeout(() => process.exit(1), 20_000); await import("/opt/kvorum/dist/examples/peers/instance.js")';

export async function drillPeers(drill: Drill): Promise<void> {
  const namespace = await drill.newNamespace();
  const awaitRollout = async (): Promise<void> => {
    await namespace.kubectl('rollout', 'status', ORDERS, `--timeout=${PATIENCE_S}s`);
    await namespace.eventually('five pods', async () => assert.equal((await namespace.pods('orders')).length, 5));
  };
  let load!: PodLoad;
  const disturbing = (title: string, run: () => Promise<unknown>): Promise<void> =>
    drill.step(title, async () => summaryOf(await load.during(run)));

  await drill.step('bootstrap five instances', async () => {
    const manifest = readPage('examples/peers/kubernetes.yaml')
      .replace('image: kvorum', () => `image: ${JSON.stringify(drill.image)}`)
      // Six instances and their callers must fit on a small machine.
      .replace('cpu: 250m', 'cpu: 100m');
    await namespace.apply(
      secret('orders', {
        KVORUM_SECRET: randomBytes(32).toString('hex'),
        KVORUM_HTTP_TOKEN: randomBytes(32).toString('hex'),
        BACKUP_TO: 's3://backups/orders',
        ...(await startS3(namespace, drill.s3Image)),
      }),
      ...parseAllDocuments(manifest).map((document) => document.toJS() as object),
    );
    await namespace.eventually('the first cluster', () =>
      namespace.shell(ORDERS, 'kvorum found --join orders-peers:7201'),
    );
    await awaitRollout();
    assert.match(await namespace.shell(ORDERS, 'kvorum doctor'), /^ok +modes/mu);
    load = await PodLoad.start(namespace, drill.image, ['orders', 'http://orders']);
  });
  await drill.step('deploy', async () => {
    const experience = await load.during(async () => {
      await namespace.kubectl('rollout', 'restart', ORDERS);
      await awaitRollout();
    });
    if (experience.failures.length > 0) throw new Disturbance(summaryOf(experience));
    return summaryOf(experience);
  });
  await disturbing('roll back a release that crashes', async () => {
    const before = (await namespace.pods('orders')).map(({ metadata }) => metadata.uid);
    const containers = [{ name: 'orders', command: ['node', '--input-type=module', '--eval', CRASH] }];
    await namespace.kubectl(
      'patch',
      ORDERS,
      '--patch',
      JSON.stringify({ spec: { template: { spec: { containers } } } }),
    );
    await namespace.eventually('two crashes', async () => {
      const pods = await namespace.pods('orders');
      assert.ok(pods.some(({ status }) => (status.containerStatuses?.[0]?.restartCount ?? 0) >= 2));
    });
    await namespace.kubectl('rollout', 'undo', ORDERS);
    await awaitRollout();
    const after = (await namespace.pods('orders')).map(({ metadata }) => metadata.uid);
    assert.deepEqual(after, before, 'the release has replaced a healthy pod');
  });
  await disturbing('scale to zero and back', async () => {
    await namespace.kubectl('scale', ORDERS, '--replicas=0');
    await namespace.eventually('no pod', async () => assert.equal((await namespace.pods('orders')).length, 0));
    await namespace.kubectl('scale', ORDERS, '--replicas=5');
    await awaitRollout();
  });
  await drill.step('no paid order is lost', async () => {
    const paid = (await load.calls()).flatMap(({ key, error }) => (error === null ? [key] : []));
    const rows = (await namespace.shell(ORDERS, 'kvorum ls orders/ --all --limit 1000')).split('\n');
    const stored = new Set(rows.filter((row) => row.includes('"paid":100')).map((row) => row.split('\t')[0]));
    assert.deepEqual(
      paid.filter((key) => !stored.has(key)),
      [],
    );
    return `${paid.length} orders`;
  });
}
