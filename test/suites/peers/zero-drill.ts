/** Scales to one, to zero and back under load, with backups on a real S3 server. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';

import { apiOf, until, type Deployment, type Pod } from '../../../examples/peers/deployment.ts';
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
    assert.equal((await client.get('reservation'))?.value, 'kept', 'a key with a TTL is lost');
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
  await deployment.client.put('reservation', 'kept', { ttl: '1d' });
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
  for (const count of [5, 1, 3]) {
    if (count !== 5) await stopAll();
    // The last cluster stores no scheduled backup, for the kill below.
    if (count === 3) gate.refuses = 'backups';
    const writeMs = await wake(deployment, count);
    const goal = customers.paid + 20;
    customers.start();
    await until('further orders', () => customers.paid >= goal);
    await checkVoters(deployment);
    await check(`from 0 to ${count}, first write after ${writeMs} ms`);
  }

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
  assert.match(await stopAll(), /the writes since the last backup.*No final backup was stored: cannot list s3:/u);
  gate.refuses = 'nothing';
  await deployment.start(1);
  await assert.rejects(deployment.found('--if-needed'), /writes may be missing.* it is not final/u);
  console.log('  S3 down at the last stop: logged, and refused');
}

/** Starts instances, and runs no command. Resolves with the milliseconds until the first write. */
async function wake(deployment: Deployment, count: number): Promise<number> {
  const startMs = performance.now();
  const scaling = deployment.scale(count);
  const writing = async (): Promise<number> => {
    for (; ; await sleep(20))
      for (const pod of deployment.pods)
        if (await put(deployment, pod, 'woken')) return Math.round(performance.now() - startMs);
  };
  return (await Promise.all([writing(), scaling]))[0];
}

/** Resolves with false if the node refuses the write, or the connection. */
async function put({ env }: Deployment, pod: Pod, key: string): Promise<boolean> {
  const request = { method: 'PUT', body: 'paid', headers: { authorization: `Bearer ${env['KVORUM_HTTP_TOKEN']}` } };
  const response = await fetch(`${apiOf(pod)}/v1/kv/${key}`, request).catch(() => null);
  await response?.body?.cancel();
  return response?.ok === true;
}

/** Writes to each node until its process has ended. The service stops taking orders before that. */
async function writeUntilTheEnd(deployment: Deployment, receipts: string[]): Promise<void> {
  const { pods } = deployment;
  const writers = pods.map(async (pod) => {
    let count = 0;
    for (; pods.includes(pod); await sleep(20)) {
      const key = `receipts/${pod.name}-${count}`;
      if (await put(deployment, pod, key)) count = receipts.push(key);
    }
    assert.ok(count > 0, `${pod.name} has taken no write`);
  });
  await Promise.all(writers);
}
