/** A member predicts whether the acquisition of a batch would wait. */
import { expect, onTestFinished, test } from 'vitest';

import { simCluster } from '../../../src/testing/index.ts';

test('a follower takes a lock for free as soon as it has answered its release, and not before', async () => {
  const cluster = await simCluster({});
  onTestFinished(() => cluster.close());
  const { locks } = cluster.nodes.find((each) => each !== cluster.leader)!.node;
  const options = { waitMs: 1, unlessInUse: true };
  const lockOften = async (): Promise<void> => {
    for (let count = 0; count < 20; count++)
      await locks.release('a', { token: (await locks.acquire('a', options)).token });
    await locks.acquire('a', options);
  };
  await cluster.run(lockOften());
  await cluster.advance('1s');
  await expect(cluster.run(locks.acquire('a', options))).rejects.toMatchObject({ details: { isUntried: true } });
});
