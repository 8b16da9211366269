/** Tests `kvorum snapshot save | verify | restore | get | ls` with a node in this process. */
import { mkdir, readFile, readdir, stat, writeFile } from 'node:fs/promises';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';

import { Metrics } from '../../src/node/health/metrics-text.ts';
import { openFileTarget } from '../../src/node/backup/repository/file-target.ts';
import type { SnapshotSource } from '../../src/api/snapshot.ts';
import { writeEtcdDatabase } from '../../src/etcd/bolt/etcd-export.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { bytesOf, withSha256 } from '../etcd/bolt/memory-files.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';
import { FakeNode } from './fake-node.ts';
import { inProcess, type Ended } from '../support/in-process-cli.ts';

let node: EmbeddedNode;
const directory = suiteDirectory();
let file: string;

const run = (...args: string[]): Promise<Ended> => inProcess(['snapshot', ...args]);
const saveFrom = (url: string | null, ...args: string[]): Promise<Ended> =>
  run('save', ...args, '--endpoints', url ?? '');

beforeAll(async () => {
  file = path.join(directory, 'backup.kvorum');
  node = await startNode({ dataDir: path.join(directory, 'n1'), http: { port: 0 } });
  await node.put('config/a', 'first');
  await node.put('config/b', Buffer.from([0xff, 0]));
  await node.put('config/a', 'second');
  await node.put('gone', 'x');
  await node.delete('gone');
  await node.put('zoé', '');
  const { code, stderr } = await saveFrom(node.url, file);
  if (code !== 0) throw new Error(stderr);
});
afterAll(() => node.close());

test('`list` shows the backups of a folder, and each reader takes an earlier one by --time', async () => {
  const folder = path.join(directory, 'history');
  const own = await startNode({ dataDir: path.join(directory, 'own'), http: { port: 0 } });
  onTestFinished(() => own.close());
  await mkdir(folder);
  expect((await run('list', folder)).code).toBe(3);
  const fileOf = (day: number): string =>
    path.join(folder, `00000${day}-2026010${day}T000000Z-${own.clusterId}.kvorum`);
  for (const day of [1, 2, 3]) {
    await own.put('day', String(day));
    await saveFrom(own.url, fileOf(day));
  }
  await writeFile(`${fileOf(2)}.sha256`, '');
  expect((await run('list', folder)).stdout).toContain(`\n2026-01-02T00:00:00Z  scheduled   ${fileOf(2)}\n2026-01-03`);

  const time = ['--time', '2026-01-02T23:59Z'];
  expect((await run('get', folder, 'day', ...time)).stdout).toBe('2');
  expect((await run('get', folder, 'day', '--time', '1h')).stdout).toBe('3');
  expect((await run('ls', folder, ...time)).stdout).toBe('day\t2\n');
  for (const command of [['verify'], ['restore', '--data-dir', path.join(directory, 'earlier')]]) {
    expect(JSON.parse((await run(...command, folder, ...time, '-o', 'json')).stdout)).toMatchObject({
      file: fileOf(2),
    });
  }
  const variables = { KVORUM_ENDPOINTS: own.url!, XDG_CACHE_HOME: directory };
  await inProcess(['undo', 'day', '--snapshot', folder, ...time, '--overwrite', '--yes'], variables);
  expect((await inProcess(['get', 'day'], variables)).stdout).toBe('2');
  expect((await run('verify', folder, '--time', '2025-01-01T00:00Z')).code).toBe(3);
  expect([(await run('verify', fileOf(3), ...time)).code, (await run('list', fileOf(3))).code]).toEqual([2, 2]);
});

describe('kvorum snapshot save', () => {
  test('names the revision and the cluster; only the owner can read the file', async () => {
    const { code, stdout } = await saveFrom(node.url, file);
    expect(code).toBe(0);
    expect(stdout).toMatch(new RegExp(`^saved revision 7 of cluster ${node.clusterId}, last command .*, \\d+ B in /`));
    expect((await stat(file)).mode & 0o777).toBe(0o600);
    expect(await readdir(directory)).not.toContain('backup.kvorum.part');
  });

  test('a snapshot counts as a backup once its file is stored, or its writer has confirmed it', async () => {
    const fresh = await startNode({ dataDir: path.join(directory, 'fresh'), http: { port: 0 } });
    onTestFinished(async () => await fresh.close());
    const lastSeconds = async (): Promise<number> => {
      const metrics = new Metrics(await (await fetch(`${fresh.url}/metrics`)).text());
      return metrics.max('kvorum_last_backup_seconds')!;
    };
    expect((await saveFrom(fresh.url, path.join(directory, 'missing/backup.kvorum'))).code).not.toBe(0);
    expect((await saveFrom(fresh.url, '-')).stderr).toContain('after `kvorum snapshot confirm`');
    expect(await lastSeconds()).toBe(0);
    const before = Math.floor(Date.now() / 1000);
    await saveFrom(fresh.url, path.join(directory, 'fresh.kvorum'));
    expect(await lastSeconds()).toBeGreaterThanOrEqual(before);
  });

  test('`confirm` passes by a node without the route, and fails if no endpoint takes it', async () => {
    const other = await FakeNode.start();
    onTestFinished(async () => await other.close());
    const confirm = (...urls: readonly string[]) => inProcess(['snapshot', 'confirm', '--endpoints', urls.join()]);
    expect(await confirm(other.url, node.url!)).toMatchObject({ code: 0, stdout: 'confirmed the backup\n' });
    expect(await confirm(other.url)).toMatchObject({ code: 3, stderr: expect.stringContaining('name a member') });
  });

  test('has every write that was acknowledged before', async () => {
    for (let i = 0; i < 2; i++) {
      const { revision } = await node.put('counted', String(i));
      const { stdout } = await saveFrom(node.url, path.join(directory, 'counted.kvorum'), '-o', 'json');
      expect(JSON.parse(stdout)).toMatchObject({ revision });
    }
  });

  test('an answer that ends early leaves the last snapshot as it was', async () => {
    const before = await readFile(file);
    const broken = await FakeNode.start();
    try {
      broken.failure = ({ path: asked }, response) => {
        if (asked !== '/v1/snapshot') return false;
        response.end(before.subarray(0, before.length - 1));
        return true;
      };
      const { code, stderr } = await saveFrom(broken.url, file);
      expect(code).toBe(1);
      expect(stderr).toMatch(/^kvorum: ERR_CORRUPT: .*the file ends too early/);
    } finally {
      await broken.close();
    }
    expect(await readFile(file)).toEqual(before);
    expect(await readdir(directory)).not.toContain('backup.kvorum.part');
  });

  test('of two commands that write the same file, none puts half a snapshot in its place', async () => {
    const target = path.join(directory, 'shared.kvorum');
    const first = await openFileTarget(target);
    await first.write(Buffer.from('whole'));
    const second = await openFileTarget(target);
    await second.write(Buffer.from('ha'));
    await expect(first.finish()).rejects.toMatchObject({
      code: 'ERR_CONFIG',
      message: expect.stringContaining('another command is writing it'),
    });
    await first.discard();
    expect(await readdir(directory)).not.toContain('shared.kvorum');
    await second.write(Buffer.from('lf'));
    await second.finish();
    expect(await readFile(target, 'utf8')).toBe('half');
    expect((await readdir(directory)).filter((name) => name.endsWith('.part'))).toEqual([]);
  });

  test('a folder takes numbered backups, and stands for the newest', async () => {
    const folder = path.join(directory, 'folder');
    await mkdir(folder);
    expect(await run('verify', folder)).toMatchObject({ code: 3, stderr: expect.stringContaining('no backup in') });
    for (let i = 0; i < 2; i++) await saveFrom(node.url, folder);
    const [older = '', newest = ''] = (await readdir(folder)).sort().map((name) => path.join(folder, name));
    expect(path.basename(newest)).toMatch(new RegExp(`^000002-\\d{8}T\\d{6}Z-${node.clusterId}-manual\\.kvorum$`));
    expect((await run('verify', folder)).stdout).toContain(`${newest} is complete`);
    await writeFile(newest, 'damaged');
    expect(await run('verify', folder)).toMatchObject({
      code: 1,
      stderr: expect.stringContaining(`before it is ${older}`),
    });
  });

  test('`verify -` and `get -` read standard input', async () => {
    const fromInput = async (bytes: Buffer, ...args: string[]) =>
      await inProcess(['snapshot', ...args], { XDG_CACHE_HOME: directory }, [], bytes);
    const bytes = await readFile(file);
    expect((await fromInput(bytes, 'verify', '-')).stdout).toContain('standard input is complete');
    expect((await fromInput(bytes.subarray(0, -1), 'verify', '-')).code).toBe(1);
    expect((await fromInput(bytes, 'get', '-', 'config/a')).stdout).toBe('second');
    expect(await readdir(path.join(directory, 'kvorum/undo'))).toEqual([]);
  });

  test('a snapshot that cannot get its name leaves no copy', async () => {
    const target = path.join(directory, 'late');
    const written = await openFileTarget(target);
    await written.write(Buffer.from('secret'));
    await mkdir(target);
    await expect(written.finish()).rejects.toMatchObject({ code: 'ERR_CONFIG' });
    await written.discard();
    expect((await readdir(directory)).filter((name) => name.startsWith('late'))).toEqual(['late']);
  });

  test('a directory that does not exist is named', async () => {
    const { code, stderr } = await saveFrom(node.url, path.join(directory, 'no', 'file'));
    expect(code).toBe(2);
    expect(stderr).toMatch(/^kvorum: ERR_CONFIG: cannot write .*no\/file\.part: ENOENT/);
  });
});

describe('kvorum snapshot verify', () => {
  test('accepts a whole file, and refuses a changed one', async () => {
    expect(await run('verify', file)).toMatchObject({ code: 0, stdout: expect.stringContaining('is complete') });
    const damaged = await readFile(file);
    damaged[damaged.length >> 1]! ^= 1;
    const other = path.join(directory, 'damaged.kvorum');
    await writeFile(other, damaged);
    const { code, stderr } = await run('verify', other, '-o', 'json');
    expect(code).toBe(1);
    expect(JSON.parse(stderr)).toMatchObject({ code: 'ERR_CORRUPT', offset: expect.any(Number) });
  });

  test('refuses other files', async () => {
    const other = path.join(directory, 'other.txt');
    await writeFile(other, 'a text\nof two lines\n');
    expect((await run('verify', other)).stderr).toContain('does not begin as a snapshot of Kvorum does');
    expect((await run('verify', path.join(directory, 'missing'))).code).toBe(2);
  });
});

describe('kvorum snapshot get and ls', () => {
  test('show the newest values, as `kvorum get` and `kvorum ls` do', async () => {
    expect(await run('get', file, 'config/a')).toMatchObject({ code: 0, stdout: 'second' });
    expect((await run('ls', file)).stdout).toBe('config/a\tsecond\nconfig/b\t(2 bytes)\nzoé\t\n');
    expect((await run('ls', file, 'config/', '--keys-only')).stdout).toBe('config/a\nconfig/b\n');
    const { entries } = JSON.parse((await run('ls', file, 'config/a', '-o', 'json')).stdout);
    expect(entries).toEqual([JSON.parse((await run('get', file, 'config/a', '-o', 'json')).stdout)]);
    expect(entries).toMatchObject([
      { key: 'config/a', value: 'second', createRevision: 2, modRevision: 4, version: 2 },
    ]);
  });

  test('a deleted key is not found', async () => {
    expect(await run('get', file, 'gone')).toMatchObject({ code: 3, stdout: '' });
  });
});

describe('kvorum snapshot restore', () => {
  test('makes a new cluster, which a node starts on', async () => {
    const dataDir = path.join(directory, 'm1');
    const lease = await node.leases.grant({ ttlMs: 60_000 });
    await node.put('leased', 'x', { lease: lease.id });
    const saved = path.join(directory, 'leased.kvorum');
    await saveFrom(node.url, saved);
    const { code, stdout } = await run('restore', saved, '--data-dir', dataDir, '--name', 'm1', '-o', 'json');
    expect(code).toBe(0);
    const told = JSON.parse(stdout);
    expect(told).toMatchObject({ dataDir, revision: node.head().revision, endedLeases: 1 });
    const restored = await startNode({ name: 'm1', dataDir });
    try {
      expect(restored.clusterId).toBe(told.clusterId);
      expect((await restored.get('config/a')).entry?.version).toBe(2);
      expect((await restored.get('leased')).entry).toBeNull();
      expect(await restored.put('config/a', 'third')).toMatchObject({ revision: told.nextRevision, created: false });
    } finally {
      await restored.close();
    }
    const again = await run('restore', saved, '--data-dir', dataDir);
    expect(again.stderr).toMatch(/^kvorum: ERR_DATA_DIR_FOREIGN: .* is not empty/);
  });

  test("ends the leases, locks and watches of Kvorum's clients also if etcdctl has saved the file", async () => {
    const [saved, dataDir] = [path.join(directory, 'kvorum.db'), path.join(directory, 'from-etcdctl')];
    const lease = await node.leases.grant({ ttlMs: 60_000 });
    await node.locks.acquire('held', { lease: lease.id });
    const snapshot = await (node as unknown as SnapshotSource).snapshot();
    await writeFile(saved, withSha256(await bytesOf(await writeEtcdDatabase(await snapshot.content()))));
    snapshot.close();
    const { revision: seen } = await node.put('config/c', 'lost');

    expect((await run('restore', saved, '--data-dir', dataDir, '--name', 'm2')).stdout).toMatch(
      /leases? ended\nnext: start m2/u,
    );
    const restored = await startNode({ name: 'm2', dataDir });
    try {
      expect((await restored.get('config/a')).entry?.version).toBe(2);
      await expect(restored.leases.renew(lease.id)).rejects.toMatchObject({ code: 'ERR_LEASE_NOT_FOUND' });
      await expect(restored.watch({ from: seen + 1 })).rejects.toMatchObject({ code: 'ERR_COMPACTED' });
    } finally {
      await restored.close();
    }
  });

  test('a damaged file is refused, and the directory stays empty', async () => {
    const damaged = await readFile(file);
    damaged[damaged.length - 1]! ^= 1;
    const other = path.join(directory, 'damaged.kvorum');
    await writeFile(other, damaged);
    const dataDir = path.join(directory, 'm2');
    expect((await run('restore', other, '--data-dir', dataDir)).stderr).toMatch(/^kvorum: ERR_CORRUPT: .*SHA-256/);
    expect(await readdir(dataDir)).toEqual([]);
  });
});

test('kvorum recover --inspect leaves the files of a recovery alone that another process has begun', async () => {
  const dataDir = path.join(directory, 'inspected');
  expect((await run('restore', file, '--data-dir', dataDir)).code).toBe(0);
  const begun = path.join(dataDir, 'unfinished', '0123456789abcdef');
  await mkdir(begun, { recursive: true });
  const { code, stdout } = await inProcess(['recover', '--data-dir', dataDir, '--inspect']);
  expect([code, stdout]).toEqual([0, expect.stringContaining('other voters: none')]);
  expect((await stat(begun)).isDirectory()).toBe(true);
  const missing = path.join(directory, 'missing');
  expect((await inProcess(['recover', '--data-dir', missing, '--inspect'])).stderr).toContain('ERR_CONFIG');
  expect(await readdir(directory)).not.toContain('missing');
});
