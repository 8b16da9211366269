/**
 * Transfers for the sixth release (7570615): several names in one lock, and the owner of a lock.
 * It must compile and run with every later version, so it never changes.
 */
import { deepEqual, match, rejects } from 'node:assert/strict';

import { connect } from '../../../src/client/index.ts';
import { KvorumError, startNode } from '../../../src/index.ts';
import { faultLab } from '../../../src/lab/index.ts';

export async function run(dataDir: string): Promise<void> {
  const node = await startNode({ dataDir, http: { port: 0 } });
  const client = connect(String(node.url));
  try {
    await client.withLock(['accounts/7', 'accounts/3'], { wait: '5s', owner: 'transfer' }, async ({ tokens }) => {
      deepEqual(Object.keys(tokens).toSorted(), ['accounts/3', 'accounts/7']);
      match(JSON.stringify(await node.locks.get('accounts/7')), /"owner":"transfer"/);
      await rejects(client.lock(['accounts/1', 'accounts/7']), (error) => KvorumError.is(error, 'ERR_LOCK_HELD'));
      await client.withLock('accounts/1', { wait: '5s' }, () => undefined);
    });
  } finally {
    await client.close();
    await node.close();
  }
}

/** A fault test. It is only compiled, since the tests of the lab run such tests. */
export async function countsOnce(out: string): Promise<boolean> {
  const lab = await faultLab();
  const client = connect([...lab.endpoints]);
  try {
    const result = await lab.run({ model: 'counter', faults: ['kill-leader'], out }, (caller) =>
      caller.record({ op: 'add', key: caller.key, input: 1 }, () => client.counter(caller.key).add(1)),
    );
    return result.verdict === 'ok';
  } finally {
    await client.close();
    await lab.close();
  }
}
