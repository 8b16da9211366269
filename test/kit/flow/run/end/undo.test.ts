/** Tests the undo of steps whose requests have failed. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import { KvorumError } from '../../../../../src/errors.ts';
import type { Outcome } from '../../../../../src/errors.ts';
import type { Flows } from '../../../../../src/kit/flow/flows.ts';
import type { FlowProcess } from '../../flow-process.ts';
import { FlowWorld } from '../../flow-world.ts';

let world: FlowWorld;

beforeEach(async () => {
  world = await FlowWorld.create(34);
});

afterEach(() => world.cluster.close());

/** Outcomes of the requests that fail; the later ones succeed. */
const pay =
  (...failures: Outcome[]) =>
  (flows: Flows, process: FlowProcess): void => {
    flows.declare('pay', async (run) => {
      const charge = async ({ key }: { readonly key: string }): Promise<number> => {
        await process.call(() => 0);
        const outcome = failures.shift();
        if (outcome !== undefined) throw new KvorumError('ERR_UNAVAILABLE', 'no connection', { outcome });
        return world.bank.book(key, 1);
      };
      await run.step('charge', charge, { attempts: 2, undo: ({ key }) => world.bank.book(key, -1) });
      throw new Error('no courier');
    });
  };

const bookings = async (): Promise<readonly number[]> => {
  const { caller, cluster, id, bank } = world;
  const failure = cluster.run(caller.flows.execute('pay', id, undefined).catch((error: unknown) => error));
  expect(await failure).toMatchObject({ message: 'no courier' });
  return [...bank.bookings.values()];
};

test.each([[['unknown', 'none']], [['none', 'unknown']], [['none', 'none']]] as const)(
  'a charge of another client than httpClient is repeated before its refund (%s)',
  async (outcomes) => {
    await world.owner(pay(...outcomes));
    expect(await bookings()).toEqual([1, -1]);
  },
);

test('a charge that an earlier owner may have sent is repeated before its refund', async () => {
  const first = await world.owner(pay());
  first.onArrival = () => {
    if (world.bank.requests > 0) first.die();
  };
  await world.cluster.run(world.caller.flows.startRun('pay', world.id, undefined));
  await world.cluster.until(() => first.isDead, 'the owner dies after its request');
  world.bank.bookings.clear();
  await world.owner(pay('none', 'none'));
  expect(await bookings()).toEqual([1, -1]);
});

test('a step after a message keeps its idempotency key, also that of its undo', async () => {
  const { bank, caller, cluster, id } = world;
  const declare = (flows: Flows, process: FlowProcess): void => {
    const book = (amount: number) => (attempt: { readonly key: string }) =>
      process.call(() => bank.book(attempt.key, amount));
    flows.declare('pay', async (run) => {
      await run.waitFor('pay');
      await run.step('charge', book(1), { undo: book(-1) });
      await run.waitFor('cancel');
      throw new Error('cancelled');
    });
  };
  const send = (message: string) => cluster.run(caller.flows.send('pay', id, message, null));
  await cluster.run(caller.flows.startRun('pay', id, undefined));
  await send('pay');
  // The first owner dies after the charge, the second one after the refund.
  for (const requests of [1, 3]) {
    const owner = await world.owner(declare);
    owner.onArrival = () => {
      if (bank.requests === requests) owner.die();
    };
    if (requests === 3) await send('cancel');
    await cluster.until(() => owner.isDead, 'the owner dies');
  }
  await world.owner(declare);
  await cluster.run(caller.flows.execute('pay', id, undefined).catch(() => null));
  expect(bank.requests).toBe(4);
  expect([...bank.bookings.values()]).toEqual([1, -1]);
});

test('an owner that stops undoes the failed run first: the next one may have other steps', async () => {
  const { caller, cluster, id } = world;
  const undone: string[] = [];
  const first = await world.owner((flows, process) => {
    flows.declare('pay', async (run) => {
      for (const name of ['reserve', 'charge']) {
        await run.step(name, () => null, { undo: () => process.call(() => undone.push(name)) });
      }
      throw new Error('declined');
    });
  });
  const failure = caller.flows.execute('pay', id, undefined).catch((error: unknown) => error);
  await cluster.until(() => undone.length === 1, 'the undo has begun');
  await cluster.run(first.close());
  expect(undone).toEqual(['charge', 'reserve']);
  const next = await world.owner((flows) => {
    flows.declare('pay', (run) => run.step('greet', () => null));
  });
  expect(await cluster.run(failure)).toMatchObject({ message: 'declined' });
  expect(next.errors).toEqual([]);
});

test('an owner that stops does not wait for an undo that fails', async () => {
  const { caller, cluster, id } = world;
  let isClosed = true;
  let attempts = 0;
  const declare = (flows: Flows): void => {
    flows.declare('pay', async (run) => {
      const undo = (): void => {
        attempts++;
        if (isClosed) throw new Error('the bank is closed');
      };
      await run.step('charge', () => null, { undo, undoRetryFor: '1h' });
      throw new Error('declined');
    });
  };
  const first = await world.owner(declare);
  const failure = caller.flows.execute('pay', id, undefined).catch((error: unknown) => error);
  await cluster.until(() => attempts === 2, 'the undo fails');
  await cluster.run(first.close(), 1000);
  isClosed = false;
  await world.owner(declare);
  expect(await cluster.run(failure)).toMatchObject({ message: 'declined' });
});
