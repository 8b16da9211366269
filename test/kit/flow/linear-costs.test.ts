/** Ten times the messages, children or waiting runs cost at most about ten times the requests. */
import { expect, onTestFinished, test } from 'vitest';

import type { Client } from '../../../src/client/index.ts';
import { service } from '../../../src/kit/index.ts';
import type { Run, Service } from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';

interface Load {
  readonly work: (run: Run<number>, input: number, done: () => void) => unknown;
  readonly start: (bank: Service, count: number) => Promise<unknown>;
}

const MAIN = { name: 'main' };
const idsOf = (count: number): string[] => Array.from({ length: count }, (_, i) => `run-${i}`);

const LOADS: Record<string, Load> = {
  messages: {
    work: async (run, round, done) => {
      if (round === 0) await run.waitFor('open');
      await run.waitFor('entry');
      await run.step('book', done);
      run.continueAsNew(round + 1);
    },
    start: async (bank, count) => {
      await bank.startRun(MAIN, 'account', 0);
      for (let i = 0; i < count; i++) await bank.send(MAIN, 'account', 'entry', i);
      await bank.send(MAIN, 'account', 'open');
    },
  },
  children: {
    work: async (run, count, done) => {
      const list = idsOf(count).map((id) => ({ id, input: 0 }));
      await (count === 0 ? run.step('pay', done) : run.children('pay', MAIN, list));
    },
    start: (bank, count) => bank.startRun(MAIN, 'payroll', count),
  },
  'waiting runs': {
    work: (run, _, done) => run.waitFor('paid', { timeout: '2s' }).then(() => run.step('remind', done)),
    start: (bank, count) => Promise.all(idsOf(count).map((id) => bank.startRun(MAIN, id, 0))),
  },
};

/** A read counts with each entry that it returns. */
async function costOf({ work, start }: Load, count: number): Promise<Record<'reads' | 'writes', number>> {
  const cluster = await simCluster({ seed: 1, nodes: 1 });
  onTestFinished(() => cluster.close());
  let cost = { reads: 0, writes: 0 };
  let done = 0;
  const app = await cluster.startProcess(async (options) => {
    const client = options.cluster as Client as unknown as Record<string, (...args: unknown[]) => Promise<unknown>>;
    for (const name of ['get', 'list', 'keys', 'txn']) {
      const call = client[name]!.bind(client);
      client[name] = async (...args) => {
        const answer = (await call(...args)) as { readonly entries?: readonly unknown[] } | null;
        cost[name === 'txn' ? 'writes' : 'reads'] += 1 + (answer?.entries?.length ?? 0);
        return answer;
      };
    }
    const bank = service('bank', options);
    bank.flow('main', (run: Run<number>, input: number) => work(run, input, () => void done++));
    await bank.start();
    return bank;
  });
  await cluster.advance('3s');
  cost = { reads: 0, writes: 0 };
  await app.run((bank) => start(bank, count));
  await cluster.until(() => done === count, 'all work is done');
  await cluster.advance('1s');
  expect([done, app.errors]).toEqual([count, []]);
  return cost;
}

test.each(Object.keys(LOADS))('ten times the %s cost at most 12 times the reads and writes', async (name) => {
  const [few, many] = [await costOf(LOADS[name]!, 20), await costOf(LOADS[name]!, 200)];
  expect(many.reads).toBeLessThanOrEqual(12 * few.reads);
  expect(many.writes).toBeLessThanOrEqual(12 * few.writes);
});
