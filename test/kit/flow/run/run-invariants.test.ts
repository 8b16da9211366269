/** A broken invariant of the kit makes its run stuck, and is no failure that starts undos. */
import { afterEach, beforeEach, expect, test, vi } from 'vitest';

import { KvorumError } from '../../../../src/errors.ts';
import type { Flows } from '../../../../src/kit/flow/flows.ts';
import { readRun } from '../../../../src/kit/flow/record/read-run.ts';
import type { ChildrenState } from '../../../../src/kit/flow/stored/records.ts';
import { Journal } from '../../../../src/kit/flow/stored/journal.ts';
import { RunMachine } from '../../../../src/kit/flow/run/run-machine.ts';
import type { RunEffect } from '../../../../src/kit/flow/run/run-machine.ts';
import type { Run } from '../../../../src/kit/index.ts';
import { FlowWorld } from '../flow-world.ts';

let world: FlowWorld;
/** Steps, undos and `catch` blocks that were executed. */
let executed: string[];

beforeEach(async () => {
  world = await FlowWorld.create(37);
  executed = [];
});
afterEach(() => {
  vi.restoreAllMocks();
  world.cluster.close();
});

/** The flow `order` charges, and then does `rest`. */
function flowsWith(rest: (run: Run) => unknown): (flows: Flows) => void {
  return (flows) => {
    flows.declare('ship', () => 'shipped');
    flows.declare('order', async (run) => {
      await run.step('charge', () => void executed.push('charge'), { undo: () => void executed.push('refund') });
      try {
        return await rest(run);
      } catch (error) {
        executed.push('catch');
        throw error;
      }
    });
  };
}

/** Starts an order, and expects that it is stuck for `reason`, while another run succeeds. */
async function expectStuck(declare: (flows: Flows) => void, reason: string): Promise<void> {
  const owner = await world.owner(declare);
  await world.cluster.run(world.caller.flows.startRun('order', world.id, undefined));
  await world.cluster.advance(10_000);
  expect(owner.errors).toMatchObject([{ code: 'ERR_RUN_STUCK', cause: { code: 'ERR_INVARIANT', message: reason } }]);
  const name = { service: 'orders', flow: 'order', id: world.id };
  expect(await world.cluster.run(readRun(world.cluster.client(), name))).toMatchObject({ state: 'stuck' });
  vi.restoreAllMocks();
  expect(await world.cluster.run(world.caller.flows.execute('ship', world.id, undefined))).toBe('shipped');
  expect(executed).toEqual(['charge']);
}

test.each<[string, RunEffect['type'], (run: Run) => unknown]>([
  ['while the function waits', 'advance', (run) => run.sleep('1s').then(() => 'done')],
  ['when the function returns', 'conclude', () => 'done'],
])('a wrong decision to undo %s makes the run stuck, and corrected code finishes it', async (_, type, rest) => {
  const { decide } = RunMachine.prototype;
  vi.spyOn(RunMachine.prototype, 'decide').mockImplementation(function (this: RunMachine, facts) {
    const effect = decide.call(this, facts);
    return effect?.type === type && !facts.hasOpenStep ? { type: 'undo' } : effect;
  });
  await expectStuck(flowsWith(rest), 'only a failed run is undone');

  await world.owner(flowsWith(rest));
  expect(await world.cluster.run(world.caller.flows.execute('order', world.id, undefined))).toBe('done');
  expect(executed).toEqual(['charge']);
});

test.each<[string, Partial<ChildrenState>, string]>([
  ['inside the call of the function', { count: 0 }, 'a call of children has the children of its entry'],
  ['while the children are started', { swept: 5 }, 'a call of children has swept <= slotted <= count'],
])('a damaged entry of children that is found %s does not fail the run', async (_, damage, reason) => {
  const { set } = Journal.prototype;
  vi.spyOn(Journal.prototype, 'set').mockImplementation(function (this: Journal, name, entry) {
    set.call(this, name, entry.children ? { ...entry, children: { ...entry.children, ...damage } } : entry);
  });
  await expectStuck(
    flowsWith((run) => run.child({ name: 'ship' }, 'parcel')),
    reason,
  );
});

test('a step that gets ERR_INVARIANT from elsewhere fails, and the run is undone', async () => {
  const error = new KvorumError('ERR_INVARIANT', 'a node has stopped');
  await world.owner(flowsWith((run) => run.step('store', () => Promise.reject(error), { attempts: 1 })));
  const result = world.cluster.run(world.caller.flows.execute('order', world.id, undefined));
  await expect(result).rejects.toThrow('a node has stopped');
  expect(executed).toEqual(['charge', 'catch', 'refund']);
});
