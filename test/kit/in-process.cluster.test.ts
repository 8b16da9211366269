/** Tests what a service takes from its process, and which warnings it gives to that process. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { expect, onTestFinished, test, vi } from 'vitest';

import { startNode } from '../../src/index.ts';
import { service, topic } from '../../src/kit/index.ts';

test('a service that a request starts has none of its context, and a second instance causes a warning', async () => {
  const dataDir = mkdtempSync(join(tmpdir(), 'kvorum-'));
  onTestFinished(() => rmSync(dataDir, { recursive: true, force: true }));
  const warnings = vi.spyOn(process, 'emitWarning').mockReturnValue();
  onTestFinished(() => warnings.mockRestore());
  const codes = (): unknown[] =>
    warnings.mock.calls.flatMap(([text, options]) => (String(text).includes('tenants') ? [options?.code] : []));
  await using node = await startNode({ dataDir, listen: '127.0.0.1:0' });
  const tenant = new AsyncLocalStorage<string>();
  const events = topic('visits', { made: { type: 'object', properties: { id: { type: 'string' } } } }, { key: 'id' });
  const handled = Promise.withResolvers<unknown>();
  const start = async () => {
    const tenants = service('tenants', { cluster: node.client() });
    tenants.flow('invoice', async (run) => {
      await run.sleep(1);
      return await run.step('write', () => tenant.getStore() ?? null);
    });
    tenants.on(events.made, () => handled.resolve(tenant.getStore()));
    await tenants.start();
    return tenants;
  };
  await using first = await tenant.run('first', start);
  await tenant.run('second', async () => {
    for (const id of ['1', '2']) expect(await first.execute({ name: 'invoice' }, id, null)).toBeNull();
    await first.publish(events.made, { id: '1' });
  });
  expect(await handled.promise).toBeUndefined();
  await first.close();
  await using _successor = await start();
  expect(codes()).toEqual([]);
  await using _reloaded = await start();
  expect(codes()).toEqual(['KVORUM_SECOND_INSTANCE']);
}, 60_000);
