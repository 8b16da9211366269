import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { expect, onTestFinished, test, vi } from 'vitest';

import { startNode } from '../../src/index.ts';
import { service } from '../../src/kit/index.ts';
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

test('a service without `cluster` uses KVORUM_ENDPOINTS, unless it has data of its own', async () => {
  const folder = testDirectory();
  const node = await startNode({ dataDir: join(folder, 'node'), http: { port: 0 } });
  onTestFinished(() => node.close());
  await (await startNode({ dataDir: join(folder, '.kvorum', 'old') })).close();
  vi.spyOn(process, 'cwd').mockReturnValue(folder);
  const warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => undefined);
  vi.stubEnv('KVORUM_ENDPOINTS', node.url!);
  const keysOf = async (name: string, producer = false): Promise<number> => {
    const instance = service(name);
    await instance.start({ producer });
    await instance.startRun({ name: 'checkout' }, '1');
    await instance.close();
    return await node.client().count({ prefix: `kit/s/${name}/` });
  };

  expect(await keysOf('worker')).toBeGreaterThan(0);
  vi.stubEnv('NODE_ENV', 'production');
  expect(await keysOf('web', true)).toBeGreaterThan(0);
  expect(warn.mock.calls.filter(([text]) => String(text).includes('joins'))).toEqual([
    [expect.stringMatching(/worker .*KVORUM_ENDPOINTS/u), { type: 'KvorumWarning', code: 'KVORUM_INHERITED_CLUSTER' }],
  ]);
  expect(existsSync(join(folder, '.kvorum', 'worker'))).toBe(false);
  const kind = { type: 'KvorumWarning', code: 'KVORUM_OWN_CLUSTER' };
  expect(warn).not.toHaveBeenCalledWith(expect.anything(), kind);
  expect(await keysOf('old')).toBe(0);
  expect(warn).toHaveBeenCalledWith(expect.stringMatching(/data in \.kvorum\/old.*ignores KVORUM_ENDPOINTS/u), kind);
});

test('a service without `cluster` and KVORUM_ENDPOINTS uses KVORUM_CELLS', () => {
  vi.stubEnv('KVORUM_CELLS', 'http://127.0.0.1:7101;http://127.0.0.1:7111;http://127.0.0.1:7121');
  expect(() => service('orders')).toThrow('cannot run on 3 cells');
});
