/** Tests messages with a schema, also when another owner replays the run. */
import { afterEach, beforeEach, expect, expectTypeOf, test } from 'vitest';
import * as z from 'zod';

import type { Flows } from '../../../../../src/kit/flow/flows.ts';
import type { Run } from '../../../../../src/kit/index.ts';
import { shardOf } from '../../../../../src/kit/keys.ts';
import { simCluster } from '../../../../../src/testing/index.ts';
import type { SimCluster } from '../../../../../src/testing/index.ts';
import { FlowProcess, idOfShard, ShardGranter } from '../../flow-process.ts';

let cluster: SimCluster;
let granter: ShardGranter;
let caller: FlowProcess;

const SHARD = 9;
const ID = idOfShard(SHARD);
const parcel = z.object({ parcel: z.string(), at: z.coerce.date() });

beforeEach(async () => {
  cluster = await simCluster({ seed: 14, nodes: 1 });
  granter = new ShardGranter(cluster);
  await granter.join();
  caller = new FlowProcess(cluster, () => undefined);
});

afterEach(() => cluster.close());

async function owner(work: (run: Run) => Promise<unknown>, { again = false } = {}): Promise<FlowProcess> {
  const process = new FlowProcess(cluster, (flows: Flows) => void flows.declare('pack', work));
  await cluster.run(process.own(again ? await granter.grantAgain(SHARD) : granter.get(SHARD)));
  return process;
}

const send = (data: unknown): Promise<void> => cluster.run(caller.flows.send('pack', ID, 'packed', data));

/** Starts the run, and returns why it has stopped. */
async function stopOfRun(): Promise<unknown> {
  await cluster.run(caller.flows.startRun('pack', ID, undefined));
  await cluster.advance(1000);
  return (await cluster.run(caller.flows.describe('pack', ID)))?.stop;
}

/** Results of two waits. An error counts as its message. */
const packs =
  (schema: z.ZodType) =>
  async (run: Run): Promise<unknown[]> => {
    const results: unknown[] = [];
    for (let i = 0; i < 2; i++) {
      results.push(await run.waitFor('packed', { schema }).catch((error: unknown) => (error as Error).message));
    }
    await run.waitFor('end');
    return results;
  };

test('data is validated once: a replay with another schema gets the same results', async () => {
  const asynchronous = parcel.refine(() => Promise.resolve(true));
  const first = await owner(packs(asynchronous));
  await cluster.run(caller.flows.startRun('pack', ID, undefined));
  await send({ parcel: 7, at: 'noon' });
  await send({ parcel: '4711', at: '2026-01-02', more: true });
  await cluster.advance(1000);
  first.die();
  await owner(packs(z.literal('something else')), { again: true });
  await cluster.run(caller.flows.send('pack', ID, 'end', undefined));
  expect(await cluster.run(caller.flows.execute('pack', ID, undefined))).toEqual([
    expect.stringMatching(/^the data of the message packed does not match its schema: parcel: .+; at: /u),
    { data: { parcel: '4711', at: '2026-01-02T00:00:00.000Z' } },
  ]);
});

test('a run that does not catch a message without the right data is held', async () => {
  await owner(async (run) => {
    const packed = await run.waitFor('packed', { schema: parcel });
    expectTypeOf(packed).toEqualTypeOf<{ readonly data: { parcel: string; at: string } } | null>();
    expectTypeOf(await run.waitFor('packed')).toEqualTypeOf<{ readonly data: unknown } | null>();
  });
  await send('4711');
  expect(await stopOfRun()).toMatchObject({ kind: 'invalidMessage', wait: 'wait/packed/1' });
});

test('a schema that is none holds the run', async () => {
  await owner((run) => run.waitFor('packed', { schema: { type: 'object' } as unknown as typeof parcel }));
  expect(await stopOfRun()).toMatchObject({ kind: 'mistake', problem: expect.stringContaining('Standard Schema') });
});

test('a message is sent if and only if the run has got it, wherever the sender pauses', async () => {
  await owner((run) => run.waitFor('packed', { timeout: '1s' }));
  const ids = Array.from({ length: 10_000 }, (_, i) => `${i}`).filter((id) => shardOf(id) === SHARD);
  const outcomes = new Set<string>();
  for (const [index, id] of ids.entries()) {
    const sender = new FlowProcess(cluster, () => undefined);
    sender.onArrival = () => {
      if (sender.arrivals === index + 1) sender.pause();
    };
    const sent = sender.flows.send('pack', id, 'packed', 1).then(
      () => 'sent',
      (error: unknown) => (error as { code: string }).code,
    );
    await cluster.advance(1000);
    const isPaused = sender.arrivals > index;
    const result = await cluster.run(caller.flows.execute('pack', id, undefined));
    sender.resume();
    const outcome = await cluster.run(sent);
    expect(outcome).toBe(result === null ? 'ERR_RUN_FINISHED' : 'sent');
    outcomes.add(outcome);
    if (!isPaused) break;
  }
  expect(outcomes).toEqual(new Set(['ERR_RUN_FINISHED', 'sent']));
  const { entries } = await cluster.run(cluster.client().keys({ prefix: 'kit/s/orders/f/' }));
  expect(entries).toEqual([]);
});
