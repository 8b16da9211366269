/** After the function has thrown, no step is retried, except to learn an unknown outcome. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import type { Flows } from '../../../../../src/kit/flow/flows.ts';
import { NonRetryableError } from '../../../../../src/kit/index.ts';
import type { Run } from '../../../../../src/kit/index.ts';
import type { FlowProcess } from '../../flow-process.ts';
import { FlowWorld } from '../../flow-world.ts';

let world: FlowWorld;
let calls: string[];

beforeEach(async () => {
  world = await FlowWorld.create(32);
  calls = [];
});

afterEach(() => world.cluster.close());

function refused(name: string): () => never {
  return () => {
    calls.push(name);
    throw new Error('too many requests');
  };
}

/** Races `work` against the message `cancel`, after a step with an undo. */
function checkout(work: (run: Run) => Promise<unknown>): (flows: Flows) => void {
  return (flows) =>
    void flows.declare('checkout', async (run) => {
      await run.step('charge', () => null, { undo: () => void calls.push('refund') });
      if (await Promise.race([run.waitFor('cancel'), work(run)])) throw new NonRetryableError('cancelled');
    });
}

async function cancelAfterSeconds(declare: (flows: Flows) => void): Promise<FlowProcess> {
  const { cluster, caller, id } = world;
  const owner = await world.owner(declare);
  await cluster.run(caller.flows.startRun('checkout', id, null));
  await cluster.advance('5s');
  await cluster.run(caller.flows.send('checkout', id, 'cancel', null));
  await cluster.advance(200);
  return owner;
}

const describeRun = (): Promise<unknown> => world.cluster.run(world.caller.flows.describe('checkout', world.id));
const FOREVER = { attempts: Infinity, maxPause: '1s' } as const;

test('a step that backs off is not retried while another step ends as usual', async () => {
  await cancelAfterSeconds(
    checkout((run) =>
      Promise.all([
        run.step('ship', refused('ship'), FOREVER),
        run.step('pack', () => run.sleep('20s').then(() => void calls.push('packed'))),
      ]),
    ),
  );
  expect(calls.splice(0).length).toBeGreaterThan(3);
  await world.cluster.advance('20s');
  expect(calls).toEqual(['packed', 'refund']);
  expect(await describeRun()).toMatchObject({ state: 'failed', error: { message: 'cancelled' } });
});

test('a step inside of an attempt is still retried', async () => {
  const inner = (): unknown => (world.cluster.now < until ? refused('label')() : calls.push('labelled'));
  const until = world.cluster.now + 15_000;
  await cancelAfterSeconds(checkout((run) => run.step('ship', () => run.step('label', inner, FOREVER))));
  await world.cluster.advance('20s');
  expect(calls.slice(-2)).toEqual(['labelled', 'refund']);
});

test('the failure is stored while an unknown outcome is learnt, and holds under other code', async () => {
  let isUp = false;
  const ship = ({ key }: { readonly key: string }): string => (isUp ? key : refused('ship')());
  const work = (run: Run): Promise<unknown> =>
    run.step('ship', ship, { ...FOREVER, undo: () => void calls.push('recall') });
  const first = await cancelAfterSeconds(checkout(work));
  expect(await describeRun()).toMatchObject({ state: 'undoing', error: { message: 'cancelled' } });
  first.die();
  isUp = true;
  calls.length = 0;
  await world.owner((flows) =>
    flows.declare('checkout', async (run) => {
      await run.step('charge', () => null, { undo: () => void calls.push('refund') });
      await Promise.all([run.waitFor('cancel'), work(run)]);
    }),
  );
  await world.cluster.advance('15s');
  expect(calls).toEqual(['recall', 'refund']);
  expect(await describeRun()).toMatchObject({ state: 'failed' });
});

test('the first call after a caught continueAsNew holds the run, and is not executed', async () => {
  const { cluster, caller, id } = world;
  const owner = await world.owner((flows) =>
    flows.declare('billing', async (run, month: number) => {
      try {
        if (month === 1) run.continueAsNew(2);
      } catch {
        for (const name of ['remind', 'charge again']) await run.step(name, () => void calls.push(name));
      }
    }),
  );
  await cluster.run(caller.flows.startRun('billing', id, 1));
  await cluster.advance('1s');
  expect([await cluster.run(caller.flows.describe('billing', id)), calls]).toMatchObject([
    { state: 'held', stop: { kind: 'mistake' } },
    [],
  ]);
  expect(owner.errors).toMatchObject([{ message: expect.stringContaining('calls remind after continueAsNew') }]);
});
