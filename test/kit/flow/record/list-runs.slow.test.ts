/** `service.runs` for runs that a service executes, compared with a model. */
import { expect, onTestFinished, test } from 'vitest';

import { NonRetryableError, service } from '../../../../src/kit/index.ts';
import type { Run, RunState, ServiceOptions } from '../../../../src/kit/index.ts';
import { simCluster } from '../../../../src/testing/index.ts';
import { seededRandom } from '../../../support/random.ts';
import { TEST_SEED } from '../../../support/seed.ts';
import { clientOf, keyIn } from '../../cells/shop.ts';
import { FLOWS, ListModel, type ModelRun } from './list-model.ts';

type Tags = Record<string, string>;

const WORLDS = [
  { name: 'without a database', cells: 1, hasDatabase: false },
  { name: 'with a database', cells: 1, hasDatabase: true },
  { name: 'on cells', cells: 2, hasDatabase: false },
  { name: 'on cells with a database', cells: 2, hasDatabase: true },
];

/** Does what its message says. */
async function obey(run: Run<Tags>): Promise<unknown> {
  await run.report({ phase: 'waiting' });
  const [order, tags] = (await run.waitFor('go'))!.data as [string, Tags];
  if (order === 'continue') return run.continueAsNew(tags);
  if (order === 'hold') {
    await run.step('charge', () => 1, { undo: () => undefined });
    await run.step('ship', () => 1, { irreversible: true });
  }
  if (order !== 'finish') throw new NonRetryableError('declined');
  return null;
}

async function open({ cells, hasDatabase }: (typeof WORLDS)[number]) {
  const cluster = await simCluster({ seed: TEST_SEED, nodes: 1, cells });
  onTestFinished(() => cluster.close());
  const db = hasDatabase ? cluster.database() : undefined;
  const start = (isProducer: boolean) =>
    cluster.startProcess(
      async (options: ServiceOptions) => {
        const shop = service('shop', options);
        if (!isProducer) {
          const [child] = FLOWS.map((name) => shop.flow(name, obey, { tags: (tags: Tags) => tags }));
          shop.flow('batch', (run) =>
            run.children(
              'all',
              child!,
              ['c1', 'c2', 'c3'].map((id) => ({ id, input: {} })),
            ),
          );
        }
        await shop.start({ producer: isProducer });
        return shop;
      },
      { db },
    );
  const worker = await start(false);
  await cluster.advance('4s');
  return { cluster, worker, producer: await start(true) };
}

test.each(WORLDS)('random runs, restarts and ends are listed as in the model: $name', async (world) => {
  const { cluster, worker, producer } = await open(world);
  const model = new ListModel(seededRandom(TEST_SEED + WORLDS.indexOf(world)));
  /** Returns the run as it should be after the change. */
  const change = (run: ModelRun | undefined): Promise<ModelRun> =>
    producer.call(async (shop) => {
      const { flow: name, id } = run ?? model.newName();
      const [flow, tags] = [{ name }, model.newTags()];
      const changed = (state: RunState, now = run?.tags): ModelRun => ({
        flow: name,
        id,
        state,
        tags: now,
        startedAt: 0,
      });
      if (run === undefined) {
        model.set(changed('waiting', tags));
        return await shop.startRun(flow, id, tags).then(() => changed('waiting', tags));
      }
      if (run.state === 'finished') return run;
      if (run.state === 'held') return await shop.undo(flow, id).then(() => changed('failed'));
      if (run.state !== 'waiting')
        return await shop.restart(flow, id, { input: tags, repeat: ['ship'] }).then(() => changed('waiting', tags));
      const order = model.pick(['finish', 'fail', 'fail', 'hold', 'continue', 'cancel'] as const);
      await (order === 'cancel' ? shop.cancel(flow, id) : shop.send(flow, id, 'go', [order, tags]));
      const states = {
        finish: 'finished',
        fail: 'failed',
        hold: 'held',
        continue: 'waiting',
        cancel: 'cancelled',
      } as const;
      return changed(states[order], order === 'continue' ? tags : run.tags);
    });
  for (let round = 0; round < 5; round++) {
    const chosen = [...model.runs.values()].filter(() => model.pick([true, true, false]));
    const changed = await cluster.run(
      Promise.all([...chosen, ...Array.from({ length: 8 }, () => undefined)].map(change)),
    );
    if (round === 2) {
      worker.crash();
      await cluster.run(worker.start());
    }
    await cluster.advance('20s');
    for (const run of changed) {
      const { startedAt } = (await producer.run((shop) => shop.run({ name: run.flow }, run.id)))!;
      model.set({ ...run, startedAt });
    }
    await model.compare((options) => producer.run((shop) => shop.runs(options)), 20);
  }
  if (!world.hasDatabase) return;
  await cluster.skip('26h');
  await model.compare((options) => producer.run((shop) => shop.runs(options)), 20);
});

test('tags and progress are shown for an open run, for its result, for its row, and after a repeated start', async () => {
  const { cluster, producer } = await open(WORLDS[1]!);
  const [flow, tags] = [{ name: 'pay' }, { seller: '42' }];
  const expectShown = async (state: RunState): Promise<void> => {
    await cluster.advance('3s');
    const shown = { id: '1', state, tags, progress: { phase: 'waiting' } };
    expect(await producer.run((shop) => shop.run(flow, '1'))).toMatchObject(shown);
    expect((await producer.run((shop) => shop.runs({ tags: { seller: 42 } }))).runs).toMatchObject([shown]);
  };
  await producer.run((shop) => shop.startRun(flow, '1', tags));
  await expectShown('waiting');
  await producer.run((shop) => shop.send(flow, '1', 'go', ['finish']));
  await expectShown('finished');
  await cluster.skip('26h');
  await expectShown('finished');
  await producer.run((shop) => shop.startRun(flow, '1', tags));
  await expectShown('finished');
});

test('an open call of children shows how many have ended', async () => {
  const { cluster, producer } = await open(WORLDS[2]!);
  const flow = { name: 'batch' };
  await producer.run((shop) => shop.startRun(flow, '1', null));
  await producer.run((shop) => shop.send({ name: 'pay' }, 'c1', 'go', ['finish']));
  await producer.run((shop) => shop.send({ name: 'pay' }, 'c3', 'go', ['fail']));
  await cluster.advance('3s');
  expect((await producer.run((shop) => shop.run(flow, '1')))!.steps[0]!.children).toMatchObject({ count: 3, ended: 2 });
  expect((await producer.run((shop) => shop.runs({ flow }))).runs).toEqual([
    {
      flow: 'batch',
      id: '1',
      state: 'waiting',
      reason: null,
      startedAt: expect.any(Number),
      endedAt: null,
      children: { count: 3, ended: 2 },
    },
  ]);
});

test('ended runs are still found by their tags after the service has moved from one cluster to cells', async () => {
  const cluster = await simCluster({ seed: TEST_SEED, nodes: 1, cells: 2 });
  onTestFinished(() => cluster.close());
  const start = (isOnCells: boolean) =>
    cluster.startProcess(async (given: ServiceOptions) => {
      const shop = service('shop', isOnCells ? given : { ...given, cluster: clientOf(given, 0) });
      shop.flow('pay', () => 1, { tags: () => ({ seller: 'ann' }) });
      await shop.start();
      return shop;
    });
  const ids = [keyIn(0), keyIn(1)];
  const old = await start(false);
  for (const id of ids) await old.run((shop) => shop.execute({ name: 'pay' }, id, null));
  await old.run((shop) => shop.close());
  const { runs } = await (await start(true)).run((shop) => shop.runs({ tags: { seller: 'ann' } }));
  expect(runs.map(({ id }) => id).toSorted()).toEqual(ids.toSorted());
});
