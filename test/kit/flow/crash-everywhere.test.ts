/** Kills the owner of a run at its first await, then at its second, and so on up to the last. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import type { Flows } from '../../../src/kit/flow/flows.ts';
import { NonRetryableError } from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { Bank, FlowProcess, idOfShard, ShardGranter } from './flow-process.ts';

let cluster: SimCluster;
let granter: ShardGranter;
let bank: Bank;

beforeEach(async () => {
  cluster = await simCluster({ seed: 3, nodes: 1 });
  granter = new ShardGranter(cluster);
  await granter.join();
  bank = new Bank();
});

afterEach(() => cluster.close());

/** Reserves, charges, waits for a message, and confirms, or fails in the end. */
const checkout =
  (isPacked: boolean) =>
  (flows: Flows, process: FlowProcess): void => {
    const book = (amount: number) => (attempt: { readonly key: string }) =>
      process.call(() => bank.book(attempt.key, amount));
    flows.declare('checkout', async (run, total: number) => {
      await run.step('reserve', book(1), { undo: book(-1) });
      const [charged] = await Promise.all([
        run.step('charge', book(total), { undo: book(-total) }),
        run.step('notify', book(0)),
      ]);
      const packed = await run.waitFor('packed', { timeout: '1m' });
      if (packed === null || !isPacked) throw new NonRetryableError('not packed');
      await run.sleep('10ms');
      return { charged, packed: packed.data };
    });
  };

/** Runs an order whose owners die at the given arrivals. Returns whether all of them died. */
async function order(shard: number, isPacked: boolean, deaths: readonly number[]): Promise<boolean> {
  const id = idOfShard(shard);
  const caller = new FlowProcess(cluster, () => undefined);
  let owner = new FlowProcess(cluster, checkout(isPacked));
  await cluster.run(owner.own(granter.get(shard)));
  const started = caller.flows.startRun('checkout', id, 100);
  const sent = started.then(() => caller.flows.send('checkout', id, 'packed', 'parcel'));
  const result = sent.then(() => caller.flows.execute('checkout', id, 100)).catch((error: unknown) => error);
  let isSettled = false;
  void result.finally(() => (isSettled = true));
  let hasDiedEach = true;
  for (const death of deaths) {
    const dying = owner;
    const at = dying.arrivals + death;
    dying.onArrival = () => {
      if (dying.arrivals === at) dying.die();
    };
    await cluster.until(() => dying.isDead || isSettled, `the owner dies at its arrival ${death}, or ${id} ends`);
    if (!dying.isDead) {
      hasDiedEach = false;
      dying.onArrival = () => undefined;
      break;
    }
    owner = new FlowProcess(cluster, checkout(isPacked));
    await cluster.run(owner.own(await granter.grantAgain(shard)));
  }
  const context = `${id}, deaths at ${deaths.join(' and ')}`;
  if (isPacked) expect(await cluster.run(result), context).toEqual({ charged: 100, packed: 'parcel' });
  else expect(await cluster.run(result), context).toMatchObject({ message: 'not packed' });
  expect(bank.balance(`/${id}/`), context).toBe(isPacked ? 101 : 0);
  // The failure is reported, unless the owner that has written it died before.
  const reports = owner.errors.map((error) => (error as Error).message);
  expect(isPacked ? [''] : ['', 'not packed'], context).toContain(reports.join());
  await cluster.run(Promise.all([owner.close(), caller.close()]));
  const left = await cluster.run(cluster.client().keys({ prefix: 'kit/s/orders/', limit: 1000 }));
  const keys = left.entries.map(({ key }) => key).filter((key) => !/\/[dl]\//u.test(key));
  // Each failed run keeps one key in the index, for as long as its result.
  const failed = isPacked ? [] : left.entries.filter(({ key }) => key.includes('/d/'));
  expect(keys, context).toEqual(failed.map(() => expect.stringContaining('/x/failed/')));
  return hasDiedEach;
}

test.each([true, false])('each effect counts once, wherever the owner dies (packed: %s)', async (isPacked) => {
  // Each order has a shard of its own, because a shard whose owners are lost repeatedly waits.
  let arrival = 1;
  while (await order(arrival, isPacked, [arrival])) arrival++;
  expect(arrival).toBeGreaterThan(20);
  // The next owner dies as well.
  for (let i = 0; i < 10; i++) {
    const deaths = [1, 2].map(() => 1 + Math.floor(cluster.random.float() * arrival));
    await order(arrival + i + 1, isPacked, deaths);
  }
});
