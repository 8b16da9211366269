/** Scheduled backups of three real members, whose leader is killed during an upload. */
import { randomBytes } from 'node:crypto';
import { expect, onTestFinished, test } from 'vitest';

import { ProcessCluster } from '../../src/lab/processes/process-cluster.ts';
import { inProcess } from '../support/in-process-cli.ts';
import { NodeProcess } from '../support/processes/node-process.ts';
import { KEYS } from '../support/s3/aws-variables.ts';
import { FakeBucket } from '../support/s3/fake-bucket.ts';
import { retryingFetch } from './retries.ts';
import { until } from '../../src/lab/until.ts';

const TIMEOUT_MS = 60_000;

test('a kill of the leader during an upload loses no backup, and another member completes the next', async () => {
  const bucket = await FakeBucket.start();
  const cluster = new ProcessCluster({ makeNode: (spec) => new NodeProcess(spec) });
  onTestFinished(async () => {
    await cluster.destroy();
    await bucket.close();
  });
  bucket.objects.set('p/notes.txt', Buffer.from('of the operator'));
  const args = ['--backup-to', 's3://bb/p', '--backup-every', '2s', '--backup-keep', '1'];
  await cluster.form(3, () => ({ args, env: bucket.variables }));
  await cluster.startAll();
  const backups = (): string[] => [...bucket.objects.keys()].filter((key) => key.endsWith('.kvorum'));
  await until(() => backups().length > 0, { timeoutMs: TIMEOUT_MS, what: 'a first backup' });

  let isHeld = false;
  bucket.intercept = ({ url }) => {
    const isSecondPart = url.searchParams.get('partNumber') === '2';
    isHeld ||= isSecondPart;
    return isSecondPart;
  };
  const body = randomBytes(1024 * 1024);
  for (let at = 0; at < 9; at++) await retryingFetch(`${cluster.urls[0]}/v1/kv/large/${at}`, { method: 'PUT', body });
  await until(() => isHeld, { timeoutMs: TIMEOUT_MS, what: 'an upload of several parts' });
  // It is the leader, unless the lead has moved meanwhile.
  const writer = await until(
    async () => {
      const texts = await Promise.all(cluster.urls.map(async (url) => await (await fetch(`${url}/metrics`)).text()));
      const busy = cluster.nodes.filter((_, at) => /^kvorum_backup_running 1$/mu.test(texts[at]!));
      return busy.length === 1 ? busy[0] : null;
    },
    { timeoutMs: TIMEOUT_MS, what: 'one member at work' },
  );
  await writer.kill();
  const verify = () => inProcess(['snapshot', 'verify', 's3://bb/p', '-o', 'json'], bucket.variables);
  expect(bucket.uploads.size).toBeGreaterThan(0);
  expect(JSON.parse((await verify()).stdout)).toMatchObject({ file: `s3://bb/${backups().sort().at(-1)}` });

  bucket.intercept = () => false;
  const isReplaced = (): boolean =>
    bucket.uploads.size === 0 && backups().every((key) => bucket.objects.get(key)!.length > 9 * body.length);
  await until(isReplaced, { timeoutMs: TIMEOUT_MS, what: 'the next backup, without leftovers' });
  await cluster.killAll();
  expect((await verify()).code).toBe(0);
  expect(bucket.objects.has('p/notes.txt')).toBe(true);
  for (const key of Object.values(KEYS)) for (const node of cluster.nodes) expect(node.logs()).not.toContain(key);
}, 240_000);
