/** Follows docs/operate/kubernetes.md with the chart, under load from another namespace. */
import assert from 'node:assert/strict';
import path from 'node:path';

import { readPage, ROOT } from '../../docs/pages.ts';
import { Authority } from '../operations/authority.ts';
import type { Drill } from './drill.ts';
import { PATIENCE_S, type Namespace } from './namespace.ts';
import { longestPauseMs, PodLoad } from './pod-load.ts';
import { secret, startS3 } from './resources.ts';

const CHART = path.join(ROOT, 'ops/helm/kvorum');
const WAIT = ['--wait', `--timeout=${PATIENCE_S}s`];

/** Returns the values for the name of an image, which may have a port or a digest. */
function imageValues(image: string): { repository: string; tag: string } {
  const [, repository = '', tag = ''] = /^((?:[^@]*\/)?[^:@]+):?(.*)$/u.exec(image)!;
  return { repository, tag: tag === '' || tag.startsWith('@') ? `latest${tag}` : tag };
}

/** Release runs the commands of an operator on the release `kvorum`. */
class Release {
  readonly namespace: Namespace;

  constructor(namespace: Namespace) {
    this.namespace = namespace;
  }

  kvorum(args: string): Promise<string> {
    return this.namespace.shell('kvorum-0', `kvorum ${args}`);
  }

  /** Changes some values, and does not wait. */
  async change(values: object): Promise<void> {
    await this.namespace.helm(['upgrade', 'kvorum', CHART, '--reuse-values', '--values=-'], JSON.stringify(values));
  }

  async upgrade(values: object, members = 3): Promise<void> {
    await this.change(values);
    await this.awaitMembers(members);
  }

  /** Waits until all pods are current and ready, and exactly these pods vote. */
  async awaitMembers(count: number): Promise<void> {
    await this.namespace.kubectl('rollout', 'status', 'statefulset/kvorum', `--timeout=${PATIENCE_S}s`);
    await this.namespace.eventually(`${count} voters`, async () => {
      const pods = await this.namespace.pods('kvorum');
      assert.equal(pods.length, count);
      assert.ok(pods.every(({ status }) => status.containerStatuses?.[0]?.ready));
      const { members } = JSON.parse(await this.kvorum('status -o json')) as {
        members: { name: string; role: string; health: string }[];
      };
      assert.deepEqual(
        members.flatMap(({ name, role, health }) => (role === 'voter' ? [`${name} ${health}`] : [])).toSorted(),
        pods.map(({ metadata }) => `${metadata.name} alive`),
      );
    });
  }

  async assertHealthy(): Promise<void> {
    // For up to 30 s after a restart, DNS may have the former address of a pod.
    await this.namespace.eventually('doctor finds nothing', async () => {
      assert.doesNotMatch(await this.kvorum('doctor'), /^(?:warn|fail)/imu);
      assert.doesNotMatch(await this.kvorum('status'), /unreachable/u);
    });
  }

  async uids(): Promise<string[]> {
    return (await this.namespace.pods('kvorum')).map(({ metadata }) => metadata.uid);
  }

  storedSecret(): Promise<string> {
    return this.namespace.kubectl('get', 'secret', 'kvorum', '--output=jsonpath={.data}');
  }

  /** Returns the number of keys, all of which the cluster must have. */
  async assertStored(keys: readonly string[]): Promise<number> {
    const stored = new Set((await this.kvorum('ls load/ --all --limit 1000 --keys-only')).split('\n'));
    assert.ok(keys.length > 0);
    assert.deepEqual(
      keys.filter((key) => !stored.has(key)),
      [],
      'acknowledged writes are lost',
    );
    return keys.length;
  }
}

async function acknowledgedKeys(load: PodLoad): Promise<string[]> {
  return (await load.calls()).flatMap(({ key, error }) => (error === null ? [key] : []));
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
  await namespace.helm(['install', 'kvorum', CHART, '--values=-', ...WAIT], JSON.stringify(values));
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

/** Returns the blocks of the manual that restore a backup. */
function restoreScripts(): string[] {
  const [, section = ''] = readPage('docs/operate/kubernetes.md').split('## Restore and recovery\n');
  return section.match(/(?<=```bash\n).*?(?=```)/gsu)!.slice(0, 3);
}

async function restore(release: Release, load: PodLoad): Promise<string> {
  const before = await acknowledgedKeys(load);
  const [, revision] = /"revision":\s*(\d+)/u.exec(await release.kvorum('status -o json'))!;
  await release.namespace.eventually('a scheduled backup with these writes', async () => {
    const newest = await release.kvorum('snapshot verify "$KVORUM_BACKUP_TO" -o json');
    assert.ok((JSON.parse(newest) as { revision: number }).revision >= Number(revision), newest);
  });
  const [stop = '', replace = '', start = ''] = restoreScripts();
  await assert.rejects(release.namespace.bash(replace, path.join(ROOT, 'ops/helm')), /a node runs here\n$/u);
  let untilStop: readonly string[] = [];
  const experience = await load.during(async () => {
    await release.namespace.bash(`${stop}${replace}`, path.join(ROOT, 'ops/helm'));
    untilStop = await acknowledgedKeys(load);
    await release.namespace.bash(start, path.join(ROOT, 'ops/helm'));
    await release.awaitMembers(3);
  });
  const after = (await acknowledgedKeys(load)).slice(untilStop.length);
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

  await orderly('upgrade to the new image', () => release.upgrade({ image: imageValues(drill.image) }));
  await orderly('finish the upgrade; doctor and status are clean', async () => {
    await release.kvorum('upgrade --finish');
    await release.assertHealthy();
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
    return `${await release.assertStored(await acknowledgedKeys(load))} writes`;
  });
  await drill.step('restore the newest backup', () => restore(release, load));
  await drill.step('the generated secret never changes', async () => {
    assert.equal(await release.storedSecret(), generated);
    await namespace.helm(['uninstall', 'kvorum']);
    assert.equal(await release.storedSecret(), generated);
    await namespace.kubectl('delete', 'secret', 'kvorum');
    await assert.rejects(namespace.helm(['install', 'kvorum', CHART]), /the secret kvorum is missing/u);
  });
}
