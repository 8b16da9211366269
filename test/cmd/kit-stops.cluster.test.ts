/** `kvorum kit` resolves the stops that protect money. */
import { expect, onTestFinished, test } from 'vitest';

import { startNode } from '../../src/index.ts';
import { service } from '../../src/kit/index.ts';
import { inProcess } from '../support/in-process-cli.ts';
import { testDirectory } from '../support/temporary-directory.ts';

const POLL = { timeout: 30_000 };

async function openShop() {
  const node = await startNode({ dataDir: testDirectory(), http: { port: 0 } });
  onTestFinished(() => node.close({ drainTimeoutMs: 0 }));
  const cluster = node.client();
  onTestFinished(() => cluster.close());
  const shop = service('shop', { cluster, onError: () => undefined });
  onTestFinished(() => shop.close());
  const effects: string[] = [];
  const order = shop.flow('order', async (run) => {
    const effect = (name: string) => (): number => effects.push(`${name} ${run.id}`);
    await run.step('reserve', effect('reserve'), { undo: effect('release') });
    const charge = (): unknown => (run.id === 'lost' ? Promise.reject(new Error('hang up')) : effect('charge')());
    await run.step('charge', charge, { undo: effect('refund') });
    await run.step('ship', effect('ship'), { irreversible: true });
    throw new Error('no invoice');
  });
  await shop.start();
  const reaches = (id: string, state: string) =>
    expect.poll(async () => (await shop.run(order, id))?.state, POLL).toBe(state);
  const kit = (line: string) => inProcess(['kit', ...line.split(' ')], { KVORUM_ENDPOINTS: node.url! });
  return { effects, reaches, kit, start: (id: string) => shop.startRun(order, id, undefined) };
}

test('settle --without-effect lets a step fail whose outcome is unknown', async () => {
  const { effects, reaches, kit, start } = await openShop();
  await start('lost');
  await reaches('lost', 'stuck');
  expect(JSON.parse((await kit('run shop order lost -o json')).stdout)).toMatchObject({
    stop: { kind: 'unknownOutcome', step: 'charge', obstacle: 'noKey' },
  });
  expect((await kit('undo shop order lost')).stderr).toContain('it is not held after an irreversible step');
  const settle = 'settle shop order lost --step charge --note asked --without-effect';
  expect(await kit(`${settle} --result 1`)).toMatchObject({ code: 2 });
  expect(await kit(settle)).toMatchObject({ code: 0 });
  await reaches('lost', 'failed');
  expect(effects).toEqual(['reserve lost', 'refund lost', 'release lost']);
}, 60_000);

test('undo releases the undos that settle has not waived, and restart asks before it repeats', async () => {
  const { effects, reaches, kit, start } = await openShop();
  await start('a');
  await reaches('a', 'held');
  expect((await kit('settle shop order a --step charge --note delivered')).stdout).toContain('the undo of charge');
  expect(await kit('undo shop --flow order --yes')).toMatchObject({ code: 0 });
  await reaches('a', 'failed');
  expect(effects).toEqual(['reserve a', 'charge a', 'ship a', 'release a']);

  expect((await kit('restart shop --failed')).stderr).toMatch(/WOULD REPEAT.*\norder +a +failed +charge, ship /u);
  const refused = await kit('restart shop order a --repeat ship');
  expect([refused.code, refused.stderr]).toEqual([4, expect.stringContaining('would do so again: "charge".')]);
  expect(await kit('restart shop order a --repeat ship --repeat charge')).toMatchObject({ code: 0 });
  await reaches('a', 'held');
  expect(effects.slice(4)).toEqual(['reserve a', 'charge a', 'ship a']);
}, 60_000);
