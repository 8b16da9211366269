/** The waits and sleeps that a replay has to repeat, and those that it may leave out. */
import { expect, test } from 'vitest';

import type { Run } from '../../../../../src/kit/index.ts';
import { deploy, newCluster, startShop, type Declare } from '../../billing-app.ts';

const PAY = { name: 'pay' };

/** Starts a run with one function, and sends `go` to it after a deploy of the other. */
async function resultAfterDeploy(before: (run: Run) => unknown, after = before): Promise<unknown> {
  const cluster = await newCluster();
  const code =
    (work: (run: Run) => unknown): Declare =>
    (shop) =>
      shop.flow('pay', work);
  let app = await startShop(cluster, code(before));
  await app.run((shop) => shop.startRun(PAY, '1'));
  await cluster.advance('3s');
  app = await deploy(cluster, app, code(after));
  await app.run((shop) => shop.send(PAY, '1', 'go'));
  return await app.run((shop) => shop.execute(PAY, '1'));
}

test('a sleep whose computed duration is negative ends at once', async () => {
  const work = (run: Run) => run.sleep(-1500).then(() => run.waitFor('go'));
  expect(await resultAfterDeploy(work)).toEqual({});
});

test('a replay does not expect the sleep that a finished step has called', async () => {
  const work = async (run: Run) => {
    await run.step('poll', () => run.sleep('1s', { name: 'pause' }));
    return await run.waitFor('go');
  };
  expect(await resultAfterDeploy(work)).toEqual({});
});

test('a run in a later wait is past an added step, and skips it', async () => {
  const work = (hasCheck: boolean) => async (run: Run) => {
    await run.step('charge', () => 1);
    const checked = hasCheck && (await run.step('check', () => 'checked', { added: 'skip' }));
    await run.waitFor('go');
    return checked ?? 'skipped';
  };
  expect(await resultAfterDeploy(work(false), work(true))).toBe('skipped');
});
