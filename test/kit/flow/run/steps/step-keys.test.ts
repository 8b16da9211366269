/** Tests that a step keeps its idempotency key: with long ids, older versions, and messages. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import { currentTrace } from '../../../../../src/kit/index.ts';
import type { Run, StepAttempt } from '../../../../../src/kit/index.ts';
import { ServiceKeys } from '../../../../../src/kit/keys.ts';
import { simCluster } from '../../../../../src/testing/index.ts';
import type { SimCluster } from '../../../../../src/testing/index.ts';
import { outcomeOf, restart, startFlow } from '../../flow-app.ts';
import type { FlowApp } from '../../flow-app.ts';

let cluster: SimCluster;

beforeEach(async () => {
  cluster = await simCluster({ seed: 30, nodes: 1 });
});

afterEach(() => cluster.close());

const LONG_ID = '注文'.repeat(40);
const RUN = 'r'.repeat(24);
const longKey = (id: string): string => `orders/checkout/${encodeURIComponent(id)}/${RUN}/charge`;

/** Starts a flow with a step and its undo. `keys` gets the keys of the requests. */
function start(keys: string[]): Promise<FlowApp> {
  cluster.serve('bank.example', (request) => {
    keys.push(request.headers.get('idempotency-key')!);
    return Response.json('booked');
  });
  return startFlow(cluster, async (run, _input, { bank, delay }) => {
    const charge = async (): Promise<void> => {
      await bank.post('/charges');
      await delay(3000);
    };
    await run.step('charge', charge, { undo: () => bank.post('/refunds') });
    throw new Error('no courier');
  });
}

/** Stores a run that is due. */
async function store(id: string, record: object, entry?: object): Promise<void> {
  const names = new ServiceKeys('orders');
  const client = cluster.client();
  await cluster.run(client.put(names.run('checkout', id), JSON.stringify({ run: RUN, ...record })));
  if (entry !== undefined) await cluster.run(client.put(`${names.run('checkout', id)}s/charge`, JSON.stringify(entry)));
  await cluster.run(client.put(names.timer(0, 'checkout', id, ''), ''));
}

/** Stores a run, and returns the keys with which a new owner finishes it. */
async function keysOfStored(id: string, record: object, entry?: object): Promise<string[]> {
  await store(id, record, entry);
  const keys: string[] = [];
  await cluster.run(outcomeOf(await start(keys), id));
  return keys;
}

test('a long id gives different keys of at most 255 characters, which a crash does not change', async () => {
  const keys: string[] = [];
  const app = await start(keys);
  const outcomes = Promise.all(['a', 'b'].map((end) => outcomeOf(app, LONG_ID + end)));
  await cluster.until(() => keys.length === 2, 'both steps have called the bank');
  await restart(cluster, app);
  await cluster.run(outcomes);
  expect(keys).toHaveLength(6);
  expect(new Set(keys).size).toBe(4);
  for (const key of keys) expect(key).toMatch(/^orders\/checkout\/[!-~]{1,239}$/u);
});

test('a key of 255 characters stays as it is, and the longer key of its undo is shortened', async () => {
  const id = 'x'.repeat(255 - longKey('').length);
  const [first, ...others] = await keysOfStored(id, { format: 1 });
  expect(first).toBe(longKey(id));
  expect(others.map(({ length }) => length <= 255)).toEqual([true]);
});

test.each([
  ['a short key', 'o1', /^`\$\{key\}\/2`$/u],
  ['a key of 255 characters', 'x'.repeat(255 - longKey('').length), /^"orders\/checkout\/x+~[\w-]{43}"$/u],
])('the hold for a second write with %s names the key that the write has had', async (_, id, former) => {
  cluster.serve('bank.example', () => Response.json('booked'));
  await store(id, { format: 1 });
  const app = await startFlow(cluster, (run, _input, { bank }) =>
    run.step('charge', () => bank.post('/charges').then(() => bank.post('/fees'))),
  );
  await cluster.advance('15s');
  const { reason } = (await app.run(({ orders, flow }) => orders.run(flow, id)))!;
  expect(/give it idempotencyKey: (\S+),/u.exec(reason!)?.[1]).toMatch(former);
});

test.each([
  ['has started the run', {}, undefined],
  [
    'has begun the step',
    { format: 1 },
    { type: 'step', at: 1_700_000_000_000, attempts: 1, error: { name: 'Error', message: 'late' } },
  ],
])('an older version %s, and the long keys stay', async (_what, record, entry) => {
  const key = longKey(LONG_ID);
  expect(await keysOfStored(LONG_ID, record, entry)).toEqual([key, `${key}/undo`]);
});

test('a transaction keeps its long key, under which the database has its result', async () => {
  const app = await startFlow(cluster, (run) => run.tx('book', () => currentTrace().key), { db: cluster.database() });
  expect(await cluster.run(outcomeOf(app, LONG_ID))).toContain(`/${encodeURIComponent(LONG_ID)}/`);
});

interface Branch {
  readonly run: Run;
  readonly charge: (attempt: StepAttempt) => Promise<void>;
  /** Takes a second after the crash, and no time before it. */
  readonly cache: () => Promise<void>;
  readonly delay: (ms: number) => Promise<void>;
}

const BRANCHES: Record<string, (branch: Branch) => Promise<unknown>> = {
  'the first step': ({ run, charge, cache }) => cache().then(() => run.step('charge', charge)),
  'a step that follows a result at once': async ({ run, charge, cache }) => {
    await run.step('reserve', () => null);
    await cache();
    await run.step('charge', charge);
  },
  'a step that follows a stored result': async ({ run, charge, cache, delay }) => {
    await run.step('reserve', () => null);
    await delay(500);
    await cache();
    await run.step('charge', charge);
  },
  'a step in a step': ({ run, charge, cache }) => run.step('pay', () => cache().then(() => run.step('charge', charge))),
  'an added step': ({ run, charge, cache }) => cache().then(() => run.step('charge', charge, { added: 'run' })),
};

test.each(Object.keys(BRANCHES).flatMap((step) => [[step, undefined] as const, [step, 'run'] as const]))(
  '%s keeps its key if a message comes after a crash, before the replay reaches it (wait added: %s)',
  async (step, added) => {
    const keys: string[] = [];
    const app = await startFlow(cluster, (run, _input, { delay }) => {
      const isCold = keys.length > 0;
      const cache = (): Promise<void> => (isCold ? delay(1000) : Promise.resolve());
      const charge = ({ key }: StepAttempt): Promise<void> => {
        keys.push(key);
        return delay(3000);
      };
      return Promise.all([BRANCHES[step]!({ run, charge, cache, delay }), run.waitFor('shipped', { added })]);
    });
    void outcomeOf(app, 'o1');
    await cluster.until(() => keys.length === 1, 'the step has begun');
    await restart(cluster, app);
    await app.run(({ orders, flow }) => orders.send(flow, 'o1', 'shipped'));
    expect(await cluster.run(outcomeOf(app, 'o1'))).toHaveLength(2);
    expect(keys).toEqual([keys[0], keys[0]]);
  },
);

// The journal has only the name of the transaction, so the next owner stores it as a step.
test('a transaction keeps its long key if a message comes between two crashes', async () => {
  const keys: unknown[] = [];
  const app = await startFlow(
    cluster,
    (run, _input, { delay }) => {
      const book = async (): Promise<void> => {
        await run.step('reserve', () => null);
        if (keys.length > 0) await delay(1000);
        await run.tx('book', () => {
          keys.push(currentTrace().key);
          return delay(3000);
        });
      };
      return Promise.all([book(), run.waitFor('shipped', { added: 'run' })]);
    },
    { db: cluster.database() },
  );
  void outcomeOf(app, LONG_ID);
  await cluster.until(() => keys.length === 1, 'the transaction has begun');
  await restart(cluster, app);
  await app.run(({ orders, flow }) => orders.send(flow, LONG_ID, 'shipped'));
  await cluster.until(() => keys.length === 2, 'the transaction has begun again');
  await restart(cluster, app);
  expect(await cluster.run(outcomeOf(app, LONG_ID))).toHaveLength(2);
  expect(keys[0]).toContain(`/${encodeURIComponent(LONG_ID)}/`);
  expect(keys).toEqual([keys[0], keys[0], keys[0]]);
});
