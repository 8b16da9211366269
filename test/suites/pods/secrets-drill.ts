/**
 * Installs the chart, changes its credentials, and loses the whole cluster twice. All commands of
 * the operator come from the manual.
 */
import assert from 'node:assert/strict';
import { cpSync, mkdtempSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';

import { blocksOf, valuesOf } from '../../ops/chart-manual.ts';
import type { Drill } from './drill.ts';
import type { Namespace } from './namespace.ts';
import { PodLoad } from './pod-load.ts';
import { CHART, imageValues, Release } from './release.ts';
import { changeS3Key, secret, startS3 } from './resources.ts';

/** An id such as OpenShift assigns. The image has no user with this id. */
const USER_ID = 1_000_680_000;
const SAVED_SECRET = 'kvorum-secret.yaml';
const SECRET_WARNING = /another (?:cluster )?secret/u;
const TOKEN_REFUSAL = /ERR_UNAUTHENTICATED/u;

type Variables = Readonly<Record<string, string>>;

/** Site is a release in a new namespace, with the folder in which its operator works. */
class Site extends Release {
  readonly #drill: Drill;
  readonly #folder: string;

  private constructor(drill: Drill, namespace: Namespace) {
    super(namespace);
    this.#drill = drill;
    this.#folder = mkdtempSync(path.join(drill.directory, 'site-'));
  }

  /** Writes the files that an installation needs. */
  static async prepare(drill: Drill, s3: Variables, moreValues: object = {}): Promise<Site> {
    const site = new Site(drill, await drill.newNamespace());
    const principals = { root: { roles: ['admin'] }, orders: { write: ['orders/', 'load/'] } };
    const values = {
      ...valuesOf('Installing'),
      image: imageValues(drill.image),
      initialPolicy: { enforce: true, principals },
      backup: { to: 's3://backups/kvorum', every: '20s', existingSecret: 'kvorum-s3' },
      podSecurityContext: { runAsUser: USER_ID, fsGroup: USER_ID },
      resources: { requests: { cpu: '100m' } },
      ...moreValues,
    };
    cpSync(CHART, path.join(site.#folder, 'kvorum'), { recursive: true });
    site.write('values.yaml', JSON.stringify(values));
    site.writeS3(s3);
    return site;
  }

  read(file: string): string {
    return readFileSync(path.join(this.#folder, file), 'utf8');
  }

  write(file: string, text: string): void {
    writeFileSync(path.join(this.#folder, file), text);
  }

  writeS3(variables: Variables): void {
    const lines = Object.entries(variables).map(([name, value]) => `${name}=${value}\n`);
    this.write('s3.env', lines.join(''));
  }

  /** Returns the output of the script, including its warnings. */
  run(script: string): Promise<string> {
    return this.namespace.bash(`exec 2>&1\n${script}`, this.#folder);
  }

  /** Runs some of the blocks under a heading of the manual. */
  follow(heading: string, ...indexes: readonly number[]): Promise<string> {
    const blocks = blocksOf(heading, 'bash');
    return this.run(indexes.map((index) => blocks[index] ?? assert.fail(`${heading} lacks a block`)).join(''));
  }

  readOrder(token: string): Promise<string> {
    return this.namespace.shell(
      'kvorum-0',
      `echo ${token.trim()} > token; kvorum get orders/1 --http-token-file token`,
    );
  }

  async startLoad(token: string): Promise<PodLoad> {
    const urls = ['kvorum-client', 'kvorum'].map((name) => `https://${name}.${this.namespace.name}.svc:7143`);
    const files = { token, 'ca.crt': this.read('ca.crt') };
    return await PodLoad.start(await this.#drill.newNamespace(), this.#drill.image, ['keys', ...urls], files);
  }

  /** Deletes the namespace, and returns a new site that has only the saved secret of this site. */
  async lose(s3: Variables, moreValues: object = {}): Promise<Site> {
    await this.namespace.delete();
    const next = await Site.prepare(this.#drill, s3, moreValues);
    next.write(SAVED_SECRET, this.read(SAVED_SECRET));
    const [installation = ''] = blocksOf('Installing', 'bash');
    await next.run(installation.slice(0, installation.indexOf('helm install')));
    return next;
  }

  /** Restores the newest backup, starts the nodes, and returns the output of the commands. */
  async restore(): Promise<string> {
    const output = await this.follow('Restore and recovery', 1, 2);
    await this.awaitRestoredMembers();
    return output;
  }
}

async function install(drill: Drill, site: Site): Promise<void> {
  await site.follow('Installing', 0);
  await site.awaitMembers(3);
  assert.equal(await site.namespace.shell('kvorum-0', 'stat -c %u /data/node'), `${USER_ID}\n`);
  const [client = ''] = blocksOf('A first client', 'yaml');
  site.write('client.yaml', client.replace(/(?<=image: ).*/u, drill.image).replace('NAMESPACE', site.namespace.name));
  assert.match(await site.follow('A first client', 0), /^paid$/mu);
  await site.assertHealthy();
}

/** Returns a token that the new secret has signed. */
async function changeClusterSecret(site: Site, load: PodLoad): Promise<string> {
  const pods = await site.uids();
  await site.follow('Changing the cluster secret', 0, 1);
  const token = await site.kvorum('access token orders');
  await load.renewToken(token);
  await site.namespace.eventually('doctor allows step 2', async () => {
    assert.match(await site.kvorum('doctor'), /step 2 is due/u);
  });
  await site.follow('Changing the cluster secret', 0, 2);
  await site.assertHealthy();
  await assert.rejects(site.readOrder(site.read('orders.token')), TOKEN_REFUSAL);
  assert.deepEqual(await site.uids(), pods);
  return token;
}

export async function drillSecrets(drill: Drill): Promise<void> {
  const storage = await drill.newNamespace();
  const s3 = await startS3(storage, drill.s3Image);
  const revokeS3Key = async (): Promise<void> => {
    s3['AWS_SECRET_ACCESS_KEY'] = await changeS3Key(storage);
  };
  const keyFile = (): object => {
    const keys = ['AWS_ACCESS_KEY_ID', 'AWS_SECRET_ACCESS_KEY'].map((name) => `${name.toLowerCase()}=${s3[name]}`);
    return secret('s3-keys', { credentials: ['[default]', ...keys].join('\n') });
  };
  let site = await Site.prepare(drill, s3);
  await drill.step(`install as user ${USER_ID}, and run a first client`, () => install(drill, site));
  let token = site.read('orders.token');
  let load = await site.startLoad(token);
  const orderly = (title: string, run: () => Promise<unknown>): Promise<void> =>
    drill.step(title, () => load.undisturbed(run));

  await orderly('change the cluster secret without a restart', async () => {
    token = await changeClusterSecret(site, load);
  });
  await orderly('change the S3 keys in variables, with a restart', async () => {
    await revokeS3Key();
    await site.namespace.eventually('S3 refuses the old keys', () =>
      assert.rejects(site.kvorum('snapshot verify "$KVORUM_BACKUP_TO"'), /SignatureDoesNotMatch/u),
    );
    site.writeS3(s3);
    await site.follow('Changing the S3 keys', 0);
    await site.awaitMembers(3);
    await site.awaitBackup();
  });
  await drill.step('total loss: old tokens work in a new cluster', async () => {
    const keys = await load.acknowledgedKeys();
    await site.awaitBackup();
    await load.stop();
    const withoutKeys = Object.fromEntries(Object.entries(s3).filter(([name]) => !name.includes('ACCESS_KEY')));
    site = await site.lose(withoutKeys, valuesOf('Changing the S3 keys'));
    await site.namespace.apply(keyFile());
    await site.follow('In a new cluster', 0);
    assert.doesNotMatch(await site.restore(), SECRET_WARNING);
    await site.follow('In a new cluster', 1);
    await site.assertStored(keys);
    assert.match(await site.readOrder(token), /^paid$/mu);
    load = await site.startLoad(token);
    await site.assertHealthy();
    return `all ${keys.length} writes before the backup are stored`;
  });
  await orderly('change the S3 keys in a file, without a restart', async () => {
    const pods = await site.uids();
    await revokeS3Key();
    await site.namespace.apply(keyFile());
    await site.awaitBackup();
    assert.deepEqual(await site.uids(), pods);
  });
  await drill.step('total loss: the restore warns of a generated secret, and the saved one replaces it', async () => {
    await load.stop();
    site = await site.lose(s3);
    await site.run('helm install kvorum ./kvorum --values values.yaml');
    await site.follow('Restore and recovery', 0);
    const output = await site.restore();
    await assert.rejects(site.readOrder(token), TOKEN_REFUSAL);
    await site.follow('A restore under another secret', 0);
    await site.awaitMembers(3);
    assert.match(await site.readOrder(token), /^paid$/mu);
    await site.assertHealthy();
    assert.match(output, SECRET_WARNING);
  });
}
