/**
 * Every stop has a way out, which its reason names. point-of-no-return and mistakes follow the
 * advice of their stops, and lost-writes that of a restore.
 */
import { expect, test } from 'vitest';
import { z } from 'zod';

import type { RunDescription } from '../../../../src/kit/index.ts';
import { continueRun } from '../../../../src/kit/tools.ts';
import { ORDER, PaymentWorld, type Answer, type Code } from './payment-world.ts';

const keyless: Code = (run, { sdk }) => run.step('pay', () => sdk('pay'), { irreversible: true });
const refunded: Code = async (run, { sdk, post }) => {
  const undo = ({ result }: { result: unknown }): unknown => result && post(`refund-${result as string}`)();
  await run.step('pay', () => sdk('pay'), { undo });
};
const undone =
  (undo: boolean, undoRetryFor?: '1d'): Code =>
  async (run, { post, sdk }) => {
    await run.step('pay', post('pay'), undo ? { undo: () => sdk('refund'), undoRetryFor } : {});
    await run.waitFor('packed');
  };
const named =
  (name: string, options = {}): Code =>
  (run, { post }) =>
    run.step(name, post('pay'), options).then(() => run.waitFor('packed'));

const cancel = (world: PaymentWorld): Promise<unknown> => world.repair({ action: 'cancel' });
const changeTo = (code: Code) => (world: PaymentWorld) => world.deploy(code).then(() => world.send('packed'));

interface Case {
  readonly code: Code;
  readonly script?: Record<string, Answer[]>;
  readonly cause?: (world: PaymentWorld) => Promise<unknown>;
  readonly stop: object;
  /** Advice in the reason → what the operator does, and the end of the run with its bookings. */
  readonly ways: Record<string, [(world: PaymentWorld) => Promise<unknown>, Partial<RunDescription>, string[]]>;
}

const CASES: Record<string, Case> = {
  'a step with an unknown outcome': {
    code: keyless,
    script: { pay: [503, 'ok'] },
    stop: { kind: 'unknownOutcome', of: 'step' },
    ways: {
      'use kvorum kit settle.': [(world) => world.settle('pay', { result: 7 }), { state: 'finished', result: 7 }, []],
      'kvorum kit retry': [(world) => world.repair({ action: 'retry' }), { state: 'finished' }, ['pay']],
      'kvorum kit settle --without-effect': [
        (world) => world.crash().then(() => world.settle('pay', { withoutEffect: true })),
        { state: 'failed', error: { name: 'Error', message: 'status 503' } },
        [],
      ],
      'set retryFor': [
        (world) =>
          world.deploy((run, { sdk }) => run.step('pay', () => sdk('pay'), { irreversible: true, retryFor: '1h' })),
        { state: 'finished' },
        ['pay'],
      ],
    },
  },
  'an unknown outcome before an undo': {
    code: refunded,
    script: { pay: ['lost'] },
    cause: cancel,
    stop: { kind: 'unknownOutcome', of: 'before undo' },
    ways: {
      'kvorum kit settle --result': [
        (world) => world.settle('pay', { result: 'a' }),
        { state: 'cancelled' },
        ['pay', 'refund-a'],
      ],
      'kvorum kit settle --without-effect': [
        (world) => world.settle('pay', { withoutEffect: true }),
        { state: 'cancelled' },
        ['pay'],
      ],
    },
  },
  'an undo with an unknown outcome': {
    code: undone(true),
    script: { refund: [503, 'ok'] },
    cause: cancel,
    stop: { kind: 'unknownOutcome', of: 'undo' },
    ways: {
      'use kvorum kit settle.': [(world) => world.settle('pay'), { state: 'cancelled' }, ['pay']],
      'kvorum kit retry': [(world) => world.repair({ action: 'retry' }), { state: 'cancelled' }, ['pay', 'refund']],
      'set undoRetryFor': [(world) => world.deploy(undone(true, '1d')), { state: 'cancelled' }, ['pay', 'refund']],
    },
  },
  'an undo that keeps failing': {
    code: undone(true, '1d'),
    script: { refund: [503] },
    cause: (world) => cancel(world).then(() => world.after('10m')),
    stop: { kind: 'failingUndo' },
    ways: {
      'Fix the cause': [
        (world) => ((world.script['refund'] = ['ok']), world.after('1m')),
        { state: 'cancelled' },
        ['pay', 'refund'],
      ],
      'kvorum kit settle': [(world) => world.settle('pay'), { state: 'cancelled' }, ['pay']],
    },
  },
  'a missing undo': {
    code: undone(true),
    cause: (world) => world.deploy(undone(false)).then(() => cancel(world)),
    stop: { kind: 'missingUndo' },
    ways: {
      'Deploy that undo': [(world) => world.deploy(undone(true)), { state: 'cancelled' }, ['pay', 'refund']],
      'kvorum kit settle': [(world) => world.settle('pay'), { state: 'cancelled' }, ['pay']],
    },
  },
  'a renamed step': {
    code: named('pay'),
    cause: changeTo(named('charge')),
    stop: { kind: 'mismatch' },
    ways: { "was: 'pay'": [(world) => world.deploy(named('charge', { was: 'pay' })), { state: 'finished' }, ['pay']] },
  },
  'a cancelled run that does not reach its step': {
    code: named('pay'),
    cause: (world) => changeTo(() => null)(world).then(() => cancel(world)),
    stop: { kind: 'mismatch' },
    ways: {
      'kvorum kit continue --removed pay': [
        (world) => world.cluster.run(continueRun(world.cluster.client(), ORDER, { removed: ['pay'] })),
        { state: 'cancelled' },
        ['pay'],
      ],
    },
  },
  'a step that has become a transaction': {
    code: named('pay'),
    cause: changeTo((run) => run.tx('pay', () => 1)),
    stop: { kind: 'other' },
    ways: {
      'give the new one another name': [
        (world) => world.deploy((run) => run.tx('book', () => 1), { flow: { removed: ['pay', 'wait/packed/1'] } }),
        { state: 'finished' },
        ['pay'],
      ],
    },
  },
  'an invalid message': {
    code: (run) => run.waitFor('packed', { schema: z.string() }),
    cause: (world) => world.send('packed'),
    stop: { kind: 'invalidMessage', wait: 'wait/packed/1' },
    ways: {
      'Send a valid message, and then drop this one with kvorum kit retry': [
        (world) =>
          world.app
            .run(({ shop, flow }) => shop.send(flow, '1', 'packed', 'P-7'))
            .then(() => world.repair({ action: 'retry' })),
        { state: 'finished', result: { data: 'P-7' } },
        [],
      ],
    },
  },
};

for (const [name, { code, script = {}, cause, stop, ways }] of Object.entries(CASES)) {
  test.for(Object.entries(ways))(`${name}: %s`, async ([advice, [follow, end, bookings]]) => {
    const world = await PaymentWorld.start(code, structuredClone(script));
    await cause?.(world);
    expect(await world.after('25s')).toMatchObject({ stop, reason: expect.stringContaining(advice) });
    await follow(world);
    expect([await world.after('15s'), world.bookings]).toMatchObject([end, bookings]);
  });
}

test('one retry permits one attempt, also if the cluster and the instance fail as that attempt begins', async () => {
  let isPermitted = false;
  const world: PaymentWorld = await PaymentWorld.start(
    (run, { sdk }) => {
      const pay = (): Promise<unknown> => {
        if (isPermitted) world.cluster.nodes[0]!.crash();
        isPermitted = false;
        return sdk('pay');
      };
      return run.step('pay', pay, { irreversible: true, attempts: 1 });
    },
    { pay: [503, 'hangs', 'ok'] },
  );
  isPermitted = true;
  void world.app.run(({ shop, flow }) => shop.retry(flow, '1')).catch(() => undefined);
  await world.cluster.until(() => world.bookings.length > 0, 'the payment');
  world.app.crash();
  await world.cluster.run(world.cluster.nodes[0]!.start());
  await world.crash();
  expect([(await world.after('30s')).stop, world.bookings]).toMatchObject([{ obstacle: 'atMostOnce' }, ['pay']]);
});
