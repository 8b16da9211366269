/** Tests runs that find many messages, for example after an outage. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import type { Flows } from '../../../../../src/kit/flow/flows.ts';
import { FlowWorld } from '../../flow-world.ts';

let world: FlowWorld;

beforeEach(async () => {
  world = await FlowWorld.create(22);
});

afterEach(() => world.cluster.close());

/** Takes items until the message `end` comes. */
const collect = (flows: Flows): void => {
  flows.declare('collect', async (run, count: number) => {
    await run.step('begin', () => 0);
    const items: unknown[] = [];
    while (items.length < count) items.push((await run.waitFor('item'))!.data);
    await run.waitFor('end');
    return items;
  });
};

async function sendItems(count: number): Promise<readonly number[]> {
  const { cluster, caller, id } = world;
  const items = Array.from({ length: count }, (_, i) => i);
  await cluster.run(caller.flows.startRun('collect', id, count));
  for (const item of items) await cluster.run(caller.flows.send('collect', id, 'item', item));
  return items;
}

test.each([45, 95])('a run takes %i messages that wait for it', async (count) => {
  const { cluster, caller, id } = world;
  const items = await sendItems(count);
  const process = await world.owner(collect);
  await cluster.advance(1000);
  await cluster.run(caller.flows.send('collect', id, 'end', undefined));
  expect(await cluster.run(caller.flows.execute('collect', id, count))).toEqual(items);
  expect(process.errors).toEqual([]);
});

test('a message is deleted only when its result is stored', async () => {
  const { cluster, caller, id } = world;
  const items = await sendItems(50);
  const first = await world.owner(collect);
  // The journal has more entries than one commit: the commit with the last one never arrives.
  first.delayRequests('wait/item/50', 1000);
  await cluster.advance(500);
  first.die();
  await world.owner(collect);
  await cluster.run(caller.flows.send('collect', id, 'end', undefined));
  expect(await cluster.run(caller.flows.execute('collect', id, 50))).toEqual(items);
});
