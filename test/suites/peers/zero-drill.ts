/** Scales to one and to zero under load, with backups on a real S3 server. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';

import { apiOf, until, type Deployment } from '../../../examples/peers/deployment.ts';
import { variablesFor } from '../../support/s3/aws-variables.ts';
import { startSeaweed } from '../../support/s3/seaweed-server.ts';
import { openBucketGate } from './bucket-gate.ts';
import { checkData, checkVoters, fill, found, type Stage } from './fleet-drills.ts';

export async function zero(stage: Stage): Promise<void> {
  const { deployment, customers } = stage;
  await using ends = new AsyncDisposableStack();
  const s3 = ends.adopt(await startSeaweed(), (server) => server.stop());
  const gate = ends.use(await openBucketGate(s3.variables['AWS_ENDPOINT_URL']!));
  const place = `s3://${s3.bucket}/orders`;
  Object.assign(deployment.env, variablesFor(gate.url), { BACKUP_TO: place });
  const receipts: string[] = [];
  let lastToken = 0;
  const check = async (title: string): Promise<void> => {
    const { client } = deployment;
    assert.match(await deployment.found('--if-needed'), /nothing to found/u);
    const token = await client.withLock('drill', { ttl: '30s' }, (lock) => lock.token);
    assert.ok(token > lastToken, `the token ${token} follows ${lastToken}`);
    lastToken = token;
    await checkData(stage);
    const stored = new Set<string>();
    for await (const { key } of client.entries({ prefix: 'receipts/' })) stored.add(key);
    const lost = receipts.filter((key) => !stored.has(key));
    assert.deepEqual(lost, []);
    console.log(
      `  ${title}: all ${customers.paid} orders and ${receipts.length} last writes are there, token ${token}`,
    );
  };
  const stopAll = async (): Promise<string> => {
    const logs = deployment.pods.map(({ dataDir }) => `${dataDir}.log`);
    const writing = writeUntilTheEnd(deployment, receipts);
    await sleep(1000);
    await Promise.all([deployment.scale(0), writing]);
    return logs.map((log) => readFileSync(log, 'utf8')).join('');
  };

  await found(deployment, 5);
  await fill(stage);
  for (const count of [1, 5]) {
    customers.start();
    await deployment.scale(count);
    await checkVoters(deployment);
    await check(`to ${count}`);
  }
  const [, bytes, durationMs] =
    /"bytes":(\d+),"durationMs":(\d+).*final backup stored/u.exec(await stopAll()) ?? assert.fail('no final backup');
  console.log(
    `  to 0: a final backup of ${Math.round(Number(bytes) / 1e6)} MB, ${durationMs} ms after the call of close()`,
  );
  gate.refuses = 'backups';
  const seconds = await found(deployment, 5, '--if-needed');
  const goal = customers.paid + 20;
  customers.start();
  await until('further orders', () => customers.paid >= goal);
  await check(`to 5, in ${seconds} s`);

  await deployment.end(deployment.pods, 'SIGKILL');
  gate.refuses = 'nothing';
  await deployment.start(3);
  await assert.rejects(deployment.found('--if-needed'), /writes may be missing.* has gone on after it/u);
  console.log('  killed before the first scheduled backup: refused');

  await found(deployment, 0, place);
  const { clusterId } = await deployment.client.cluster();
  await until('a scheduled backup', async () =>
    (await s3.list('orders')).some((name) => name.endsWith(`${clusterId}.kvorum.sha256`)),
  );
  gate.refuses = 'all';
  assert.match(await stopAll(), /the writes since the last backup.*No final backup was stored: cannot reach/u);
  gate.refuses = 'nothing';
  await deployment.start(1);
  await assert.rejects(deployment.found('--if-needed'), /writes may be missing.* it is not final/u);
  console.log('  S3 down at the last stop: logged, and refused');
}

/** Writes to each node until its process has ended. The service stops taking orders before that. */
async function writeUntilTheEnd({ env, pods }: Deployment, receipts: string[]): Promise<void> {
  const request = { method: 'PUT', body: 'paid', headers: { authorization: `Bearer ${env['KVORUM_HTTP_TOKEN']}` } };
  const writers = pods.map(async (pod) => {
    let count = 0;
    for (; pods.includes(pod); await sleep(20)) {
      const key = `receipts/${pod.name}-${count}`;
      // A node that has closed refuses the connection.
      const response = await fetch(`${apiOf(pod)}/v1/kv/${key}`, request).catch(() => null);
      await response?.body?.cancel();
      if (response?.ok === true) count = receipts.push(key);
    }
    assert.ok(count > 0, `${pod.name} has taken no write`);
  });
  await Promise.all(writers);
}
