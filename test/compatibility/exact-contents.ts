/**
 * An exact service, whose stored state is part of both the kit's data and the final backup of a
 * release: additions, records of `once` with a request, a journal with the order of calls, and a
 * queue marker. With a database, the journal also records the write of a step.
 */
import { setTimeout as sleep } from 'node:timers/promises';

import type { Client } from '../../src/client/index.ts';
import type * as kit from '../../src/kit/index.ts';
import { until } from '../../src/lab/until.ts';
import { releasesBefore } from '../support/processes/released-version.ts';

/** Releases without exact services. Their data has no box office. */
export const BEFORE_BOX_OFFICE = releasesBefore('5805204');

/** Declares a service that sells tickets one at a time. Does not start it. */
export function openBoxOffice({ oneAtATime, service }: typeof kit, options: kit.ServiceOptions & { cluster: Client }) {
  const office = service('office', { ...options, strict: 'exact', keepRuns: '300d', onError() {} });
  /** Steps that this process has executed. */
  const executed: string[] = [];
  const sale = office.flow('sale', async (run, cents: number) => {
    const step = <T>(name: string, work: (key: string) => T | Promise<T>): Promise<kit.AsJson<T>> =>
      run.step(name, ({ key }) => {
        executed.push(`${run.id} ${name}`);
        return work(key);
      });
    await step('charge', (once) => office.transact((tx) => tx.add('sales', cents), { once }));
    // Both steps have results in the journal, so only the stored order tells the winner.
    const quotes = [step('slow quote', () => sleep(400, 'slow')), step('fast quote', () => 'fast')];
    const winner = await Promise.race(quotes);
    await Promise.all(quotes);
    return `${winner}, ${String((await run.waitFor('paid'))?.data)}`;
  });
  const sales = oneAtATime('sales', sale);
  office.flow(sales, sales.loop);
  /** Reserves one of two seats, once for each `request`. */
  const reserve = (request: string, name: string): Promise<boolean> =>
    options.cluster.transact((tx) => tx.add('seats', 1, { max: 2 }), { once: { key: request, request: { name } } });
  return { office, sale, sales, executed, reserve };
}

/** Leaves the sale `first` waiting for its payment, and the sale `second` in the queue. */
export async function fillBoxOffice(...declaration: Parameters<typeof openBoxOffice>): Promise<void> {
  const { office, sale, sales, executed, reserve } = openBoxOffice(...declaration);
  await office.start();
  await reserve('request-1', 'ann');
  await sales.add(office, 'hall', 'first', 900);
  await sales.add(office, 'hall', 'second', 50);
  // A run in the queue has the state `waiting` too.
  await until(() => executed.length === 3, { what: 'the first sale has begun its steps' });
  await until(async () => (await office.run(sale, 'first'))?.state === 'waiting', { what: 'the first sale waits' });
  await office.close();
}
