/** `kvorum kit retry --keyless` continues the runs whose step has an idempotency key of its own. */
import { expect, onTestFinished, test } from 'vitest';

import { startNode } from '../../src/index.ts';
import { service, type Run } from '../../src/kit/index.ts';
import { repairRun } from '../../src/kit/tools.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { inProcess } from '../support/in-process-cli.ts';

const ORDERS = Array.from({ length: 20 }, (_, n) => `order-${n}`);
const POLL = { timeout: 30_000 };

test('one command continues the runs of a step with a key of its own, and no other run', async () => {
  const node = await startNode({ dataDir: testDirectory(), http: { port: 0 } });
  onTestFinished(() => node.close({ drainTimeoutMs: 0 }));
  const cluster = node.client();
  onTestFinished(() => cluster.close());
  const reports: string[] = [];
  const shop = service('shop', { cluster, onError: (error) => void reports.push(String(error)) });
  onTestFinished(() => shop.close());

  let isBankDown = true;
  const calls: string[] = [];
  const callBank = (run: Run, step: string, isLost = isBankDown): void => {
    calls.push(`${step} ${run.id}`);
    if (isLost) throw new Error('socket hang up');
  };
  const pay = (run: Run, step: string, isLost?: boolean): Promise<void> =>
    run.step(step, () => callBank(run, step, isLost), { undo() {} });
  const checkout = shop.flow('checkout', async (run) => {
    if (run.id === 'keyed') await run.step('mail', ({ key }) => callBank(run, `mail ${key}`), { attempts: 1 });
    if (run.id === 'other step') await pay(run, 'charge fee');
    await Promise.all([pay(run, 'charge'), run.id === 'two steps' && run.sleep('1s').then(() => pay(run, 'tip'))]);
    if (run.id === 'next step') await pay(run, 'payout', true);
  });
  const refund = shop.flow('refund', (run) => pay(run, 'charge'));
  const kit = (line: string) => inProcess(['kit', ...line.split(' ')], { KVORUM_ENDPOINTS: node.url! });
  const statesOf = (ids: string[]) => Promise.all(ids.map(async (id) => (await shop.run(checkout, id))?.state));
  const reasonOf = async (id: string) => (await shop.run(checkout, id))?.reason;

  await shop.start();
  const chosen = [...ORDERS, 'two steps', 'next step'];
  await Promise.all([...chosen, 'keyed', 'other step'].map((id) => shop.startRun(checkout, id, undefined)));
  await shop.startRun(refund, 'other flow', undefined);
  await expect.poll(() => calls, POLL).toContain('tip two steps');
  await expect.poll(() => statesOf(chosen), POLL).toEqual(chosen.map(() => 'stuck'));
  await expect.poll(() => statesOf(['keyed', 'other step']), POLL).toEqual(['stuck', 'stuck']);
  await expect.poll(async () => (await shop.run(refund, 'other flow'))?.state, POLL).toBe('stuck');
  const reason = await reasonOf('next step');
  expect(reason).toMatch(/set retryFor.*kvorum kit retry/u);
  expect(reports).toContainEqual(expect.stringContaining(reason!));

  isBankDown = false;
  calls.length = 0;
  expect(await kit('retry shop --keyless charge --yes')).toMatchObject({ code: 2 });
  const line = 'retry shop --flow checkout --keyless charge --since 23h --timeout 20s --yes';
  // The request of a second operator is stored only when its run has reached the next step.
  const mayStore = Promise.withResolvers<void>();
  const listed = { service: 'shop', flow: 'checkout', id: 'next step' };
  const retryLate = async (isGuarded: boolean): Promise<{ readonly done: Promise<unknown> }> => {
    const [slow, hasLooked] = [node.client(), Promise.withResolvers<void>()];
    onTestFinished(() => slow.close());
    const txn = slow.txn.bind(slow);
    slow.txn = async (given) => (
      hasLooked.resolve(),
      await mayStore.promise,
      txn(isGuarded ? given : { ...given, if: [] })
    );
    const settings = { author: 'clerk', keylessStep: 'charge', waitMs: 30_000 };
    const done = repairRun(slow, listed, { action: 'retry' }, settings).catch(String);
    await hasLooked.promise;
    return { done };
  };
  const late = [await retryLate(true), await retryLate(false)];
  expect(await kit(line)).toMatchObject({ code: 0 });
  await expect.poll(() => statesOf(ORDERS), POLL).toEqual(ORDERS.map(() => 'finished'));
  await expect.poll(() => reasonOf('two steps'), POLL).toContain('the step tip has');
  await expect.poll(() => reasonOf('next step'), POLL).toContain('the step payout has');

  // Neither the command nor an older list of it reaches the steps at which these runs are now.
  expect(await kit(line)).toMatchObject({ code: 3 });
  mayStore.resolve();
  expect(await Promise.all(late.map(({ done }) => done))).toEqual([
    expect.stringContaining('it has changed meanwhile'),
    expect.stringContaining('it is no longer at the step charge'),
  ]);
  await expect(
    repairRun(cluster, listed, { action: 'retry' }, { author: 'clerk', keylessStep: 'charge' }),
  ).rejects.toThrow('it has changed meanwhile');
  expect(calls.toSorted()).toEqual([...chosen.map((id) => `charge ${id}`), 'payout next step'].toSorted());
  expect(await statesOf(['keyed', 'other step'])).toEqual(['stuck', 'stuck']);
  expect(await shop.run(refund, 'other flow')).toMatchObject({ state: 'stuck' });
}, 120_000);
