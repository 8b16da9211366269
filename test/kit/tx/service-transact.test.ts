/** `service.transact`: starts and messages are part of the commit. */
import { expect, onTestFinished, test } from 'vitest';

import { json, type KvorumError } from '../../../src/client/index.ts';
import {
  service,
  type Flow,
  type Service,
  type ServiceOptions,
  type ServiceTransaction,
} from '../../../src/kit/index.ts';
import { simCluster, type SimClusterOptions } from '../../../src/testing/index.ts';

/** Returns its input and the data of its messages, up to the message `last`. */
const collect: Flow<unknown, unknown[]> = { name: 'collect' };

async function open(options: ServiceOptions = {}, clusterOptions: SimClusterOptions = {}) {
  const cluster = await simCluster({ nodes: 1, ...clusterOptions });
  onTestFinished(() => cluster.close());
  const errors: string[] = [];
  const start = (declare: ((shop: Service) => void) | null) =>
    cluster.startProcess(async (given) => {
      const shop = service('shop', { ...given, ...options, onError: (error) => void errors.push(String(error)) });
      declare?.(shop);
      await shop.start({ producer: declare === null });
      return shop;
    });
  return { cluster, errors, start };
}

function declareCollect(shop: Service): void {
  shop.flow(collect, async (run, input) => {
    for (const all = [input]; ;) {
      const { data } = (await run.waitFor('item'))!;
      if (data === 'last') return all;
      all.push(data);
    }
  });
}

const codeOf = (call: Promise<unknown>): Promise<unknown> =>
  call.catch((error: KvorumError) => error.code ?? error.message);

async function add(tx: ServiceTransaction): Promise<number> {
  const next = ((await tx.get<number>('n')) ?? 0) + 1;
  tx.put('n', next);
  return next;
}

test('a producer starts a run and sends its messages in order, early ones included', async () => {
  const { start, errors } = await open();
  await start(declareCollect);
  const producer = await start(null);
  const numbers = Array.from({ length: 12 }, (_, at) => at);
  const result = await producer.run(async (shop) => {
    await shop.transact((tx) => tx.send(collect, 'a', 'item', 'early'));
    await shop.transact((tx) => {
      const input = { n: 1 };
      tx.start(collect, 'a', input);
      input.n = 2;
      for (const n of numbers) tx.send(collect, 'a', 'item', n);
    });
    await shop.transact((tx) => {
      tx.start(collect, 'a', { n: 1 });
      tx.send(collect, 'a', 'item', 'last');
    });
    return await shop.execute(collect, 'a');
  });
  expect([result, errors]).toEqual([[{ n: 1 }, 'early', ...numbers], []]);
});

test('a transaction that throws starts nothing, and a repetition with once starts nothing again', async () => {
  const { cluster, start } = await open();
  const app = await start(declareCollect);
  const results = await app.run(async (shop) => {
    const order = (id: string, once: string): Promise<unknown> =>
      shop.transact(
        (tx) => {
          tx.start(collect, id, null);
          if (id === 'thrown') throw new Error('mine');
          return id;
        },
        { once },
      );
    const ids = [await codeOf(order('thrown', 'x')), await order('first', 'y'), await order('second', 'y')];
    return [
      ids,
      await Promise.all(['thrown', 'first', 'second'].map(async (id) => (await shop.run(collect, id)) !== null)),
    ];
  });
  expect(results).toEqual([
    ['mine', 'first', 'first'],
    [false, true, false],
  ]);
  expect(await cluster.run(cluster.client().with(json()).get('kit/s/shop/once/y'))).toMatchObject({
    value: { result: 'first' },
  });
});

test('contended transactions that start runs with new ids share commits', async () => {
  const { cluster, start } = await open();
  await start(declareCollect);
  const producer = await start(null);
  let ids = 0;
  const started = await producer.run((shop) =>
    Promise.all(
      Array.from({ length: 50 }, () =>
        shop.transact(async (tx) => {
          const id = `order-${ids++}`;
          tx.start(collect, id, await add(tx));
          return id;
        }),
      ),
    ),
  );
  const client = cluster.client();
  expect((await cluster.run(client.get('n')))!.version).toBeLessThanOrEqual(3);
  const { entries } = await cluster.run(client.keys({ prefix: 'kit/s/shop/f/', limit: 1000 }));
  const runs = entries.flatMap(({ key }) => /\/collect\/([^/]+)\/$/u.exec(key)?.[1] ?? []);
  expect(runs.toSorted()).toEqual(started.toSorted());
});

test('a start or a message for a finished run is reported once, and the writes are committed', async () => {
  const { start, errors } = await open();
  const app = await start(declareCollect);
  const results = await app.run(async (shop) => {
    await shop.send(collect, 'a', 'item', 'last');
    await shop.execute(collect, 'a', 'first');
    const late = (tx: ServiceTransaction): Promise<number> => {
      tx.start(collect, 'a', 'first');
      tx.send(collect, 'a', 'item', 1);
      return add(tx);
    };
    return [
      await shop.transact(late, { once: 'k' }),
      await shop.transact(late, { once: 'k' }),
      await shop.execute(collect, 'a'),
    ];
  });
  expect(results).toEqual([1, 1, ['first']]);
  expect(errors).toEqual([
    expect.stringContaining('this start has no effect'),
    expect.stringContaining('does not get the message item'),
  ]);
});

test('a message for a finished run is reported even if its transaction writes nothing', async () => {
  const { start, errors } = await open();
  const app = await start(declareCollect);
  await app.run(async (shop) => {
    await shop.send(collect, 'a', 'item', 'last');
    await shop.execute(collect, 'a', null);
    await shop.transact((tx) => tx.send(collect, 'a', 'item', 1));
  });
  expect(errors).toEqual([expect.stringContaining('does not get the message item')]);
});

test('a start past maxRuns, with a Map, or in a moved service fails its transaction', async () => {
  const { cluster, start } = await open({ maxRuns: 1 });
  const app = await start(declareCollect);
  const order = (id: string, input: unknown): Promise<unknown> =>
    app.run((shop) => codeOf(shop.transact((tx) => (tx.start(collect, id, input), add(tx)))));
  const results = [await order('a', new Map()), await order('a', 1), await order('b', 1), await order('a', 1)];
  await cluster.run(cluster.client().put('kit/s/shop/moved', '{"to":"elsewhere"}'));
  expect([...results, await order('a', 1)]).toEqual(['ERR_INVALID_ARGUMENT', 1, 'ERR_OVERLOADED', 2, 'ERR_CONFIG']);
});

test('a start through the service inside the function is refused', async () => {
  const app = await (await open()).start(declareCollect);
  const result = await app.run((shop) => codeOf(shop.transact(() => shop.startRun(collect, 'a', null))));
  expect([result, await app.run((shop) => shop.run(collect, 'a'))]).toEqual(['ERR_INVALID_ARGUMENT', null]);
});

test('a transaction of the database inside the function is refused', async () => {
  const app = await (await open()).start(declareCollect);
  const failure = await app.run((shop) => shop.transact(() => shop.tx(() => 1)).catch(String));
  expect(failure).toContain('a write inside transact()');
});

test('a service on several cells refuses a transaction', async () => {
  const app = await (await open({}, { cells: 2 })).start(declareCollect);
  expect(await app.run((shop) => codeOf(shop.transact(add)))).toBe('ERR_CONFIG');
});

test.each([
  ['its function', 'failed'],
  ['the step afterwards', 'stuck'],
  ['a second transaction', 'stuck'],
])('in a step with the key as once, an error of %s leaves the run %s', async (thrower, state) => {
  const { cluster, start } = await open();
  const pay: Flow<null, void> = { name: 'pay' };
  const app = await start((shop) =>
    shop.flow(pay, (run) =>
      run.step(
        'debit',
        async ({ key }) => {
          const debit = (tx: ServiceTransaction): unknown =>
            thrower === 'its function' ? Promise.reject(new Error('no funds')) : add(tx);
          await shop.transact(debit, { once: key });
          if (thrower === 'the step afterwards') throw new Error('after the commit');
          await shop.transact(() => Promise.reject(new Error('no such account')), { once: `${key}/credit` });
        },
        { attempts: 2, irreversible: true },
      ),
    ),
  );
  await app.run((shop) => shop.startRun(pay, 'a', null));
  await cluster.advance('20s');
  expect(await app.run((shop) => shop.run(pay, 'a'))).toMatchObject({ state });
  expect((await cluster.run(cluster.client().get('n')))?.value).toBe(state === 'stuck' ? '1' : undefined);
});
