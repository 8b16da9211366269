/** Backs up to a real server of S3, loses the disk, and restores from the bucket. */
import { randomBytes } from 'node:crypto';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest';

import { startNode } from '../../src/index.ts';
import { BucketRepository, PART_BYTES } from '../../src/node/backup/repository/bucket-repository.ts';
import { until } from '../integration/until.ts';
import { needs } from '../support/needs.ts';
import { SEAWEED, startSeaweed, type SeaweedServer } from '../support/s3/seaweed-server.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { inProcess } from './in-process.ts';

describe('with SeaweedFS', { ...needs('posix', SEAWEED), timeout: 120_000 }, () => {
  let server: SeaweedServer;
  beforeAll(async () => void (server = await startSeaweed()), 150_000);
  afterAll(() => server.stop());

  test('a scheduled backup of several parts replaces an older one, and all commands read the newest', async () => {
    const directory = testDirectory();
    const prefix = "cell 1/zoé+&<a>'%41";
    const to = `s3://${server.bucket}/${prefix}`;
    const repository = new BucketRepository({ bucket: server.bucket, key: prefix }, server.variables);
    const notes = await repository.create('notes.txt');
    await notes.write(Buffer.from('of the operator'));
    await notes.finish();

    const options = { dataDir: path.join(directory, 'old'), http: { port: 0 } };
    const filled = await startNode(options);
    const large = randomBytes(1024 * 1024);
    for (let at = 0; at < 9; at++) await filled.put(`large/${at}`, large);
    await filled.put('config/db', 'primary');
    await filled.close();
    const older = `000001-20260101T000000Z-${filled.clusterId}.kvorum`;
    await (await repository.create(older)).finish();
    const interrupted = await repository.create(older.replace('000001', '000002'));
    await interrupted.write(Buffer.alloc(PART_BYTES + 1));

    for (const [name, value] of Object.entries(server.variables)) vi.stubEnv(name, value);
    onTestFinished(() => void vi.unstubAllEnvs());
    const old = await startNode({ ...options, backup: { to, keep: 1 } });
    onTestFinished(() => old.close());
    const isStored = async (): Promise<boolean> => (await server.list(prefix)).some((name) => name.endsWith('.sha256'));
    const isClean = async (): Promise<boolean> => {
      const hasOlder = (await server.list(prefix)).includes(older);
      return !hasOlder && (await repository.leftovers().next()).done === true;
    };
    await until(async () => (await isStored()) && (await isClean()), { timeoutMs: 60_000, what: 'a backup' });
    await old.close();
    expect((await server.list(prefix)).join()).toMatch(/^(000002-\S+\.kvorum),\1\.sha256,notes\.txt$/u);

    const kvorum = (...args: string[]) => inProcess(args, { ...server.variables, XDG_CACHE_HOME: directory });
    expect((await kvorum('snapshot', 'verify', to)).stdout).toContain('is complete');
    expect(await kvorum('snapshot', 'get', to, 'config/db')).toMatchObject({ code: 0, stdout: 'primary' });
    const dataDir = path.join(directory, 'new');
    expect(await kvorum('snapshot', 'restore', to, '--data-dir', dataDir)).toMatchObject({ code: 0, stderr: '' });
    const restored = await startNode({ dataDir, http: { port: 0 } });
    onTestFinished(() => restored.close());
    expect(large.equals((await restored.get('large/8')).entry!.value)).toBe(true);

    await restored.deleteRange({ prefix: 'large/' });
    const endpoints = ['--endpoints', restored.url!];
    expect((await kvorum('snapshot', 'save', to, ...endpoints)).stdout).toContain(
      `${restored.clusterId}-manual.kvorum`,
    );
    await restored.delete('config/db');
    const undone = await kvorum('undo', '--all', '--snapshot', to, '--yes', ...endpoints);
    expect(undone).toMatchObject({ code: 0, stdout: 'restored 1\n' });
  });

  test('a wrong key and a missing bucket are named, and no key is shown', async () => {
    const verify = (bucket: string, variables: Record<string, string> = {}) =>
      inProcess(['snapshot', 'verify', `s3://${bucket}/any`], { ...server.variables, ...variables });
    const wrong = await verify(server.bucket, { AWS_SECRET_ACCESS_KEY: 'another-key' });
    expect(wrong.stderr).toMatch(/ERR_CONFIG: GET s3:\/\/backups\/ was answered with 403 SignatureDoesNotMatch/u);
    expect(wrong.stderr).not.toContain('another-key');
    expect((await verify('missing')).stderr).toContain('404 NoSuchBucket');
    expect((await verify(server.bucket)).stderr).toContain('ERR_NOT_FOUND: there is no backup in s3://backups/any/');
  });
});
