/** The Helm release that the drills of the chart operate. */
import assert from 'node:assert/strict';
import path from 'node:path';

import { ROOT } from '../../support/pages.ts';
import { PATIENCE_S, type Namespace } from './namespace.ts';

export const CHART = path.join(ROOT, 'ops/helm/kvorum');
export const WAIT = ['--wait', `--timeout=${PATIENCE_S}s`];

/** Returns the values for the name of an image, which may have a port or a digest. */
export function imageValues(image: string): { repository: string; tag: string } {
  const [, repository = '', tag = ''] = /^((?:[^@]*\/)?[^:@]+):?(.*)$/u.exec(image)!;
  return { repository, tag: tag === '' || tag.startsWith('@') ? `latest${tag}` : tag };
}

/** Release runs the commands of an operator on the release `kvorum`. */
export class Release {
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
      assert.deepEqual(
        await this.#voters(),
        pods.map(({ metadata }) => `${metadata.name} alive`),
      );
    });
  }

  /**
   * Waits for three ready pods. A rollout treats that state as safe, although only the restored
   * member votes at first. So this stops that member at once, and the others must go on.
   */
  async awaitRestoredMembers(): Promise<void> {
    const ready = '--for=jsonpath={.status.readyReplicas}=3';
    await this.namespace.kubectl('wait', ready, `--timeout=${PATIENCE_S}s`, 'statefulset/kvorum');
    await this.namespace.kubectl('delete', 'pod/kvorum-0');
    await this.namespace.shell('kvorum-1', 'kvorum put after-the-restore yes --timeout 2s');
    await this.awaitMembers(3);
  }

  /** Returns the name and the health of each voter. */
  async #voters(): Promise<string[]> {
    const { members } = JSON.parse(await this.kvorum('status -o json')) as {
      members: { name: string; role: string; health: string }[];
    };
    return members.flatMap(({ name, role, health }) => (role === 'voter' ? [`${name} ${health}`] : [])).toSorted();
  }

  /** Waits for a scheduled backup that has all writes so far. */
  async awaitBackup(): Promise<void> {
    const [, revision] = /"revision":\s*(\d+)/u.exec(await this.kvorum('status -o json'))!;
    await this.namespace.eventually(`a scheduled backup with revision ${revision}`, async () => {
      const newest = await this.kvorum('snapshot verify "$KVORUM_BACKUP_TO" -o json');
      assert.ok((JSON.parse(newest) as { revision: number }).revision >= Number(revision), newest);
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
