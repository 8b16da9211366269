/** Follows docs/operate/kubernetes.md with the chart, under load from another namespace. */
import assert from 'node:assert/strict';
import path from 'node:path';

import { readPage, ROOT } from '../../support/pages.ts';
import { blocksOf } from '../../ops/chart-manual.ts';
import { Authority } from '../../support/authority.ts';
import type { Drill } from './drill.ts';
import { longestPauseMs, PodLoad } from './pod-load.ts';
import { CHART, imageValues, Release, WAIT } from './release.ts';
import { awaitReady, pod, secret, startS3 } from './resources.ts';
import { assertStoredAsRendered } from './stored-objects.ts';

/** Copies the chart of the last release out of its image, and returns its folder. */
async function copyPreviousChart(drill: Drill, { namespace }: Release): Promise<string> {
  const folder = path.join(drill.directory, 'previous-chart');
  await namespace.apply(pod('previous', { image: drill.previousImage, command: ['sleep', 'infinity'] }, {}));
  await awaitReady(namespace, 'previous');
  await namespace.kubectl('cp', 'previous:/opt/kvorum/ops/helm/kvorum', folder);
  await namespace.kubectl('delete', 'pod/previous');
  return folder;
}

async function install(drill: Drill, release: Release): Promise<PodLoad> {
  const { namespace } = release;
  const authority = new Authority(drill.directory);
  const [client, headless] = ['kvorum-client', 'kvorum'].map((name) => `${name}.${namespace.name}.svc`);
  const names = `DNS:${client},DNS:${headless},DNS:*.${headless}`;
  const { certificate, key } = authority.issue('kvorum', '/CN=kvorum', names);
  await namespace.apply(
    secret('kvorum-tls', { 'tls.crt': certificate, 'tls.key': key, 'ca.crt': authority.certificate }),
    secret('kvorum-s3', await startS3(namespace, drill.s3Image)),
  );
  const values = {
    image: imageValues(drill.previousImage),
    tls: { existingSecret: 'kvorum-tls' },
    initialPolicy: { enforce: true, principals: { orders: { write: ['load/'] }, root: { roles: ['admin'] } } },
    backup: { to: 's3://backups/kvorum', every: '1m', existingSecret: 'kvorum-s3' },
    networkPolicy: {
      enabled: true,
      clients: [{ namespaceSelector: {}, podSelector: { matchLabels: { app: 'load' } } }],
    },
    // Five members and their callers must fit on a small machine.
    resources: { requests: { cpu: '100m' } },
  };
  const chart = await copyPreviousChart(drill, release);
  await namespace.helm(['install', 'kvorum', chart, '--values=-', ...WAIT], JSON.stringify(values));
  await release.awaitMembers(3);

  const files = { token: await release.kvorum('access token orders'), 'ca.crt': authority.certificate };
  const callers = await drill.newNamespace();
  const urls = [client, headless].map((host) => `https://${host}:7143`);
  const load = await PodLoad.start(callers, drill.image, ['keys', ...urls], files);
  await assert.rejects(callers.shell('load', `kvorum put stock/7 1 --endpoints ${urls[0]}`), /may not write stock/u);
  return load;
}

async function rollBackWrongImage(drill: Drill, release: Release): Promise<void> {
  const before = await release.uids();
  await release.change({ image: { ...imageValues(drill.image), tag: 'missing', pullPolicy: 'Never' } });
  await release.namespace.eventually('a pod without its image', async () => {
    const last = (await release.namespace.pods('kvorum')).at(-1);
    assert.equal(last?.status.containerStatuses?.[0]?.state.waiting?.reason, 'ErrImageNeverPull');
  });
  await release.namespace.helm(['rollback', 'kvorum', ...WAIT]);
  await release.awaitMembers(3);
  assert.deepEqual((await release.uids()).slice(0, 2), before.slice(0, 2), 'the update went past the broken pod');
}

async function restore(release: Release, load: PodLoad): Promise<string> {
  const before = await load.acknowledgedKeys();
  await release.awaitBackup();
  const [stop = '', replace = '', start = ''] = blocksOf('Restore and recovery', 'bash');
  await assert.rejects(release.namespace.bash(replace, path.join(ROOT, 'ops/helm')), /a node runs here\n$/u);
  let untilStop: readonly string[] = [];
  const experience = await load.during(async () => {
    await release.namespace.bash(`${stop}${replace}`, path.join(ROOT, 'ops/helm'));
    untilStop = await load.acknowledgedKeys();
    await release.namespace.bash(start, path.join(ROOT, 'ops/helm'));
    await release.awaitRestoredMembers();
  });
  const after = (await load.acknowledgedKeys()).slice(untilStop.length);
  await release.assertStored([...before, ...after]);
  const outage = `the callers waited ${Math.round(longestPauseMs(experience) / 1000)} s`;
  return `all ${before.length} writes before the backup and ${after.length} after the restore are stored; ${outage}`;
}

export async function drillChart(drill: Drill): Promise<void> {
  const release = new Release(await drill.newNamespace());
  const { namespace } = release;
  let load!: PodLoad;
  await drill.step('install the last release with TLS, a policy and backups', async () => {
    load = await install(drill, release);
  });
  const generated = await release.storedSecret();
  const orderly = (title: string, run: () => Promise<unknown>): Promise<void> =>
    drill.step(title, () => load.undisturbed(run));

  await orderly('upgrade the chart and the image with --reuse-values', () =>
    release.upgrade({ image: imageValues(drill.image) }),
  );
  await orderly('finish the upgrade; doctor and status are clean', async () => {
    await release.kvorum('upgrade --finish');
    await release.assertHealthy();
  });
  await orderly('the same values over the new defaults restart no pod', async () => {
    const before = await release.uids();
    const upgrade = ['upgrade', 'kvorum', CHART, '--reset-then-reuse-values'];
    await namespace.helm([...upgrade, '--dry-run=server']);
    await namespace.helm([...upgrade, ...WAIT]);
    await release.awaitMembers(3);
    assert.deepEqual(await release.uids(), before);
  });
  await drill.step('the API server stores the chart and the plain manifest as they are', async () => {
    await assertStoredAsRendered(namespace, await namespace.helm(['get', 'manifest', 'kvorum']), ['get']);
    const plain = readPage('ops/kubernetes/kvorum.yaml');
    await assertStoredAsRendered(await drill.newNamespace(), plain, ['create', '--dry-run=server']);
  });
  await orderly('change an option', () => release.upgrade({ env: { KVORUM_QUOTA: '1GiB' } }));
  await orderly('roll back a wrong image', () => rollBackWrongImage(drill, release));
  await orderly('scale to five members', () => release.upgrade({ replicas: 5 }, 5));
  await orderly('refuse to scale down while a member that stays is down', async () => {
    await namespace.kubectl('delete', 'pod/kvorum-1', '--wait=false');
    await assert.rejects(release.change({ replicas: 3 }), /cannot scale down while kvorum-1 is not ready/u);
    await namespace.eventually('the new pod', async () => {
      assert.ok((await namespace.pods('kvorum')).every(({ metadata }) => metadata.deletionTimestamp === undefined));
    });
    await release.awaitMembers(5);
  });
  await orderly('scale to three members', () => release.upgrade({ replicas: 3 }));
  await drill.step('lose the volume of the leader', async () => {
    const { leader } = JSON.parse(await release.kvorum('status -o json')) as { leader: string };
    return await load.undisturbed(async () => {
      await namespace.kubectl('delete', `pvc/data-${leader}`, `pod/${leader}`);
      await release.awaitMembers(3);
    });
  });
  await drill.step('no acknowledged write is lost', async () => {
    await release.assertHealthy();
    return `${await release.assertStored(await load.acknowledgedKeys())} writes`;
  });
  await drill.step('restore the newest backup', () => restore(release, load));
  await drill.step('after kubectl scale, an upgrade needs --force-conflicts', async () => {
    await namespace.kubectl('scale', 'statefulset/kvorum', '--replicas=5');
    await assert.rejects(release.change({}), /conflict.*replicas/su);
    await namespace.helm(['upgrade', 'kvorum', CHART, '--reuse-values', '--force-conflicts']);
    assert.equal(await namespace.kubectl('get', 'statefulset/kvorum', '--output=jsonpath={.spec.replicas}'), '3');
  });
  await drill.step('the generated secret never changes', async () => {
    assert.equal(await release.storedSecret(), generated);
    await namespace.helm(['uninstall', 'kvorum']);
    assert.equal(await release.storedSecret(), generated);
    await namespace.kubectl('delete', 'secret', 'kvorum');
    await assert.rejects(namespace.helm(['install', 'kvorum', CHART]), /the secret kvorum is missing/u);
  });
}
