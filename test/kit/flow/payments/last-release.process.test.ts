/** Instances of the last release and of this one take turns, as in a deploy and its rollback. */
import { afterAll, describe, expect, test } from 'vitest';

import type * as Kit from '../../../../src/kit/index.ts';
import { repairRun } from '../../../../src/kit/tools.ts';
import { needs } from '../../../support/needs.ts';
import {
  history,
  LAST_RELEASE,
  releasedVersion,
  type ReleasedVersion,
} from '../../../support/processes/released-version.ts';
import { kitEnvironment } from '../../sim.ts';
import { releasedKit } from '../generated/released-kit.ts';
import { ORDER, PART, PaymentWorld, type Answer, type Code } from './payment-world.ts';

let released: ReleasedVersion | undefined;
let loaded: Promise<typeof Kit> | undefined;
const oldKit = (): Promise<typeof Kit> => (loaded ??= releasedKit((released = releasedVersion(LAST_RELEASE.commit))));
afterAll(() => released?.remove());

const EXACT = { strict: 'exact' } as const;
const shipped =
  (then: Code): Code =>
  async (run, tools, input) => {
    await run.step('charge', tools.post('charge'), { undo: tools.post('refund') });
    await run.step('ship', tools.post('ship'), { irreversible: true });
    return await then(run, tools, input);
  };
const keyless: Code = (run, { sdk }) => run.step('pay', () => sdk('pay'), { irreversible: true });

describe('the last release', { ...needs(history(LAST_RELEASE.commit)), timeout: 120_000 }, () => {
  test.for<[string, Code, Record<string, Answer[]>, boolean]>([
    ['a payment without a key', keyless, { pay: ['lost'] }, false],
    ['a bug', shipped((_run, _tools, input) => (input as { city: string }).city), {}, false],
    ['a throw after an irreversible step', shipped(() => Promise.reject(new Error('no'))), {}, false],
    ['a cancel after an irreversible step', shipped((run) => run.waitFor('packed')), {}, true],
    ['a cancel during an irreversible step', shipped(() => null), { ship: [503] }, true],
  ])('does not get past the stop for %s', async ([, code, script, isCancelled]) => {
    const world = await PaymentWorld.start(code, script);
    if (isCancelled) await world.repair({ action: 'cancel' });
    const [{ stop }, requests] = [await world.after('5s'), [...world.requests]];
    await world.deploy(code, { kit: await oldKit() });
    await world.cluster.advance('1m');
    expect([world.requests, String(world.app.errors[0])]).toEqual([requests, expect.stringContaining('needs 0.11')]);
    await world.deploy(code);
    expect([(await world.after('5s')).stop, world.requests]).toEqual([stop!, requests]);
  });

  test('may attempt a step that a handoff has postponed, so a cancel undoes that step', async () => {
    const gates = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const code: Code = (run, { post }) =>
      Promise.all([
        run
          .step('prepare', () => gates[0]!.promise)
          .then(() => run.step('charge', post('charge'), { undo: post('refund') })),
        run.step('slow', () => gates[1]!.promise),
      ]);
    const world = await PaymentWorld.start(code, { charge: ['lost'] });
    await world.app.run(({ shop }) => void shop.close());
    for (const gate of gates) await world.cluster.advance('1s').then(gate.resolve);
    await world.cluster.advance('3s');
    await world.up(code, { kit: await oldKit() });
    await world.cluster.advance('1s');
    await world.app.run(({ shop }) => shop.close());
    world.script['charge'] = ['ok'];
    const settings = { author: 'ada', environment: kitEnvironment(world.cluster) };
    await world.cluster.run(repairRun(world.cluster.client(), ORDER, { action: 'cancel' }, settings));
    await world.up(code);
    expect([(await world.after('20s')).state, world.bookings]).toEqual(['cancelled', ['charge', 'refund']]);
  });

  test('continues a run whose stop an operator has resolved', async () => {
    const code: Code = async (run, tools) => [await keyless(run, tools, null), await run.waitFor('packed')];
    const world = await PaymentWorld.start(code, { pay: ['lost'] });
    await world.settle('pay');
    await world.deploy(code, { kit: await oldKit() });
    await world.send('packed');
    expect([(await world.after('2s')).state, world.bookings]).toEqual(['finished', ['pay']]);
  });

  test('takes turns with this one at a charge and a refund with lost responses, under the same keys', async () => {
    const code: Code = async (run, { post }) => {
      await run.step('charge', post('charge'), { undo: post('refund') });
      throw new Error('sold out');
    };
    const kit = await oldKit();
    const world = await PaymentWorld.start(code, { charge: ['lost'], refund: ['lost'] }, { kit, flow: EXACT });
    for (const path of ['charge', 'refund']) {
      for (const deploy of [{}, { kit, flow: EXACT }, {}])
        await world.after('2m').then(() => world.deploy(code, deploy));
      world.script[path] = ['ok'];
    }
    expect([(await world.after('2m')).state, world.bookings]).toEqual(['failed', ['charge', 'refund']]);
  });

  test('ignores a settle without effect, instead of taking it for a success', async () => {
    const code: Code = (run, { post }) => run.step('pay', post('pay'), { irreversible: true });
    const world = await PaymentWorld.start(code, { pay: [503] }, { kit: await oldKit(), flow: EXACT });
    expect((await world.settle('pay', { withoutEffect: true })).requestedRepairs).toEqual(['settle']);
    await world.deploy(code);
    expect((await world.after('2s')).state).toBe('failed');
  });

  test('may have begun an undo without storing that, so its age counts from the last stored time', async () => {
    const code: Code = async (run, { post }) => {
      await run.step('charge', post('charge'), { undo: post('refund') });
      throw new Error('sold out');
    };
    const world = await PaymentWorld.start(code, { refund: ['hangs', 'ok'] }, { kit: await oldKit() });
    world.app.crash();
    await world.cluster.jumpClocks('2d');
    await world.up(code);
    expect([(await world.after('15s')).stop, world.count('refund')]).toMatchObject([
      { of: 'undo', obstacle: 'oldKey' },
      1,
    ]);
  });

  test('has stopped a payment without a key, which a retry of this release continues', async () => {
    const code: Code = (run, { sdk }) => run.step('pay', () => sdk('pay'), { irreversible: true, attempts: 2 });
    const world = await PaymentWorld.start(code, { pay: [503, 503, 'ok'] }, { kit: await oldKit(), flow: EXACT });
    expect((await world.after('5s')).stop).toEqual({
      kind: 'unknownOutcome',
      step: 'pay',
      of: 'step',
      obstacle: 'noKey',
    });
    await world.deploy(code);
    expect([(await world.repair({ action: 'retry' })).state, world.count('pay')]).toEqual(['finished', 3]);
  });

  test('has held a run for an uncaught unknown outcome, which a retry of this release continues', async () => {
    const code: Code = (run, { post }) => run.step('pay', post('pay'), { attempts: 2 });
    const world = await PaymentWorld.start(code, { pay: ['lost'] }, { kit: await oldKit(), flow: EXACT });
    const stop = { kind: 'uncaughtDoubt', step: 'pay', hasLaterSteps: false };
    expect((await world.after('1m')).stop).toEqual(stop);
    await world.deploy(code);
    expect(await world.after('5s')).toMatchObject({ stop, reason: expect.stringContaining('kvorum kit retry') });
    world.script['pay'] = ['ok'];
    expect([(await world.repair({ action: 'retry' })).state, world.bookings]).toEqual(['finished', ['pay']]);
  });

  test('has finished an irreversible step, which is a point of no return for this release', async () => {
    const code = shipped((run) => run.waitFor('packed'));
    const world = await PaymentWorld.start(code, {}, { kit: await oldKit() });
    await world.deploy(code);
    expect([(await world.repair({ action: 'cancel' })).state, world.bookings]).toEqual(['held', ['charge', 'ship']]);
  });

  test('has finished an irreversible step of a child, which is a point of no return for its parent', async () => {
    const code: Code = async (run, { post }) => {
      await run.step('charge', post('charge'), { undo: post('refund') });
      await run.child(PART, 'parcel', null);
      throw new Error('no');
    };
    const child: Code = (run, { post }) =>
      run.step('ship', post('ship'), { irreversible: true }).then(() => run.sleep('1m'));
    const world = await PaymentWorld.start(code, {}, { kit: await oldKit(), child });
    await world.deploy(code, { child });
    expect([(await world.after('2m')).state, world.bookings]).toEqual(['held', ['charge', 'ship']]);
  });

  test('has finished an irreversible step, which the replay reaches only after a cancel', async () => {
    const code = shipped((run) => run.waitFor('packed'));
    const world = await PaymentWorld.start(code, {}, { kit: await oldKit() });
    await world.deploy((_run, _tools, input) => (input as { city: string }).city);
    await world.repair({ action: 'cancel' });
    await world.after('1m');
    await world.deploy(code);
    expect([(await world.after('1m')).stop?.kind, world.bookings]).toEqual(['pointOfNoReturn', ['charge', 'ship']]);
  });

  test('has ended a run, whose finished steps a restart has to name', async () => {
    const code: Code = (run, tools) =>
      (keyless(run, tools, null) as Promise<unknown>).then(() => Promise.reject(new Error('no')));
    const world = await PaymentWorld.start(code, {}, { kit: await oldKit() });
    await expect(world.repair({ action: 'restart' })).rejects.toThrow('would do so again: "pay"');
  });

  test('has finished a payment of a run that fails later, which a restart has to name', async () => {
    const code: Code = async (run, { post }) => {
      await run.step('pay', post('pay'));
      await run.sleep('1m');
      throw new Error('no');
    };
    const world = await PaymentWorld.start(code, {}, { kit: await oldKit() });
    await world.deploy(code);
    await world.after('2m');
    await expect(world.repair({ action: 'restart' })).rejects.toThrow('would do so again: "pay"');
  });

  test('replaces the reason of a stop, whose fields then no longer count', async () => {
    const named =
      (name: string): Code =>
      (run) =>
        run.step(name, () => 1).then(() => run.waitFor('packed'));
    const world = await PaymentWorld.start(named('a'));
    await world.deploy(named('b'));
    await world.send('packed');
    expect((await world.after('15s')).stop?.kind).toBe('mismatch');
    await world.deploy(named('c'), { kit: await oldKit(), flow: EXACT });
    expect((await world.after('15s')).stop).toEqual({
      kind: 'mismatch',
      problem: expect.stringContaining('the step c'),
    });
    await world.deploy(named('a'), { kit: await oldKit() });
    expect((await world.after('5s')).state).toBe('finished');
  });
});
