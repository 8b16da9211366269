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
