/** Tests how the command line and the metrics show instances that cannot work. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';

import { expect, onTestFinished, test } from 'vitest';

import { FailureRecord } from '../../src/client/shards/failure-record.ts';
import { startNode } from '../../src/index.ts';
import { ServiceKeys } from '../../src/kit/keys.ts';
import { inProcess } from '../support/in-process-cli.ts';

test('shards list, doctor and the metrics name each instance that cannot work, and why', async () => {
  const dataDir = mkdtempSync(path.join(tmpdir(), 'kvorum-test-'));
  const node = await startNode({ dataDir, http: { port: 0 } });
  const client = node.client();
  onTestFinished(async () => {
    await client.close();
    await node.close();
    rmSync(dataDir, { recursive: true, force: true });
  });
  const run = async (...args: string[]): Promise<string> =>
    (await inProcess(args, { KVORUM_ENDPOINTS: node.url! })).stdout;
  const space = 'shop/"eu"';
  await client.shards(space).create();
  const record = new FailureRecord(client.services, space, new AbortController().signal);
  await record.set({ name: 'shop-1', lease: '7', state: 'withdrawn', cause: 'check', reason: 'no database' });
  await client.put('_kvorum/services/shop%2F"eu".failing/by-hand', 'null');

  expect(await run('shards', 'list', space)).toMatch(/^CANNOT WORK +STATE +REASON\nshop-1 +withdrawn +no database$/m);
  expect(JSON.parse(await run('shards', 'list', space, '-o', 'json'))).toMatchObject({ failing: [{ name: 'shop-1' }] });
  expect(await run('doctor')).toMatch(/^warn +shards +shop\/"eu": shop-1 has withdrawn \(no database\)$/m);
  expect(await (await fetch(`${node.url}/metrics`)).text()).toContain(
    String.raw`kvorum_shard_instance_failing{space="shop/\"eu\"",name="shop-1",state="withdrawn",cause="check"} 1`,
  );
  await record.remove();
  expect(await run('doctor')).not.toContain('shop');

  await client.put(new ServiceKeys(space).declaration, '{}');
  for (const _ of [1, 2]) await client.shards(space).join();
  await expect
    .poll(() => run('doctor'), { interval: 500 })
    .toMatch(/^warn +shards +service\("shop.* use the same shard space/m);
});
