import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { expect, onTestFinished, test, vi } from 'vitest';

import { startNode } from '../../src/index.ts';
import { service, type ServiceOptions } from '../../src/kit/index.ts';
import { testDirectory } from '../support/temporary-directory.ts';

test('a second instance without `cluster` is told to start `kvorum local` and to name the cluster', async () => {
  const folder = testDirectory();
  const first = await startNode({ dataDir: join(folder, '.kvorum', 'orders') });
  onTestFinished(() => first.close());
  vi.spyOn(process, 'cwd').mockReturnValue(folder);

  await expect(service('orders').start()).rejects.toMatchObject({
    code: 'ERR_DATA_DIR_IN_USE',
    details: { pid: process.pid },
    message:
      `service orders already runs in process ${process.pid}, with a node of its own in .kvorum/orders. Several ` +
      'instances need a shared cluster: start `kvorum local`, and name it in each instance: ' +
      'service("orders", { cluster: "http://127.0.0.1:7101" })',
  });
});

/** Returns whether the service had the run before. */
async function startOrder(name: string, options: ServiceOptions = {}, producer = false): Promise<boolean> {
  await using instance = service(name, options);
  await instance.start({ producer });
  const hadRun = (await instance.run({ name: 'checkout' }, '1')) !== null;
  await instance.startRun({ name: 'checkout' }, '1');
  return hadRun;
}

test("a service without endpoints refuses to start, unless it has cluster: 'own' or its directory", async () => {
  const folder = testDirectory();
  vi.spyOn(process, 'cwd').mockReturnValue(folder);
  const refusal = { code: 'ERR_CONFIG', message: expect.stringMatching(/set KVORUM_ENDPOINTS.*cluster: 'own'/u) };

  await expect(startOrder('orders')).rejects.toMatchObject(refusal);
  await expect(startOrder('orders', { cluster: undefined })).rejects.toMatchObject(refusal);
  await expect(startOrder('orders', {}, true)).rejects.toMatchObject(refusal);
  expect(existsSync(join(folder, '.kvorum'))).toBe(false);
  expect(await startOrder('orders', { cluster: 'own' })).toBe(false);
  expect(await startOrder('orders')).toBe(true);
});

test('a service without `cluster` uses KVORUM_ENDPOINTS, and refuses to start if it also has data', async () => {
  const folder = testDirectory();
  const node = await startNode({ dataDir: join(folder, 'node'), http: { port: 0 } });
  onTestFinished(() => node.close());
  vi.spyOn(process, 'cwd').mockReturnValue(folder);
  vi.stubEnv('KVORUM_ENDPOINTS', node.url!);
  const keysOf = async (name: string, options: ServiceOptions = {}, producer = false): Promise<number> => {
    await startOrder(name, options, producer);
    return await node.client().count({ prefix: `kit/s/${name}/` });
  };

  expect(await keysOf('worker')).toBeGreaterThan(0);
  expect(await keysOf('web', {}, true)).toBeGreaterThan(0);
  expect(existsSync(join(folder, '.kvorum'))).toBe(false);
  expect(await keysOf('old', { cluster: 'own' })).toBe(0);
  await expect(startOrder('old')).rejects.toMatchObject({
    code: 'ERR_CONFIG',
    message: expect.stringContaining('in .kvorum/old, but KVORUM_ENDPOINTS names another one'),
  });
  expect(await startOrder('old', { cluster: 'own' })).toBe(true);
});

test('a service without `cluster` and KVORUM_ENDPOINTS uses KVORUM_CELLS', () => {
  vi.stubEnv('KVORUM_CELLS', 'http://127.0.0.1:7101;http://127.0.0.1:7111;http://127.0.0.1:7121');
  expect(() => service('orders')).toThrow('cannot run on 3 cells');
});
