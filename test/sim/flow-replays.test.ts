/**
 * Replays all cases after one end of their process. The runs of a case start one after the other,
 * so the end finds each of them at another point.
 */
import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import type { RunInfo } from '../../src/kit/flow/record/run-list.ts';
import { sendMessage, startRun } from '../../src/kit/flow/requests/requests.ts';
import { KitMetrics } from '../../src/kit/health/metrics.ts';
import { ServiceKeys } from '../../src/kit/keys.ts';
import type { KitContext } from '../../src/kit/types.ts';
import { checkReplay, simCluster } from '../../src/testing/index.ts';
import type { HeldRun, SimCluster } from '../../src/testing/index.ts';
import { CHANGED_CODE } from '../kit/flow/run/replay/changed-code-cases.ts';
import { Bank, exportTo, faultsOf, openRuns, startOrders } from '../kit/flow/run/replay/flow-versions.ts';
import { SAME_CODE } from '../kit/flow/run/replay/same-code-cases.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';

const CASES = { ...SAME_CODE, ...CHANGED_CODE };
const RUNS = 14;
/** Time from the first start of a run until the end of the process. */
const LEAD_MS = 8000;

const idsOf = (name: string): string[] => Array.from({ length: RUNS }, (_, i) => `${name} ${i}`);

/** A caller of the service that owns no shard. */
function senderOf(cluster: SimCluster): KitContext {
  const { time, random } = cluster;
  return {
    service: 'orders',
    keys: new ServiceKeys('orders'),
    client: cluster.client(),
    metrics: new KitMetrics(),
    database: null,
    instance: null,
    report: (error) => expect.unreachable(String(error)),
    environment: {
      now: () => time.now,
      wallNow: () => time.now,
      random: () => random.float(),
      after: (ms, task) => time.schedule(ms, task),
    },
  };
}

describe.each(['a kill', 'an orderly deploy'])('after %s', (end) => {
  let cluster: SimCluster;
  let bank: Bank;
  let open: readonly RunInfo[];
  let named: readonly HeldRun[];
  const directory = suiteDirectory();

  beforeAll(async () => {
    cluster = await simCluster({ seed: 31, nodes: 1 });
    bank = new Bank(cluster);
    const next = Object.fromEntries(Object.entries(CASES).map(([name, each]) => [name, each.next ?? each]));
    let starts = 0;
    const app = await cluster.startProcess(
      (options) => (++starts === 1 ? startOrders(options, CASES, true) : startOrders(options, next)),
      { db: cluster.database() },
    );
    // The sender survives, so that each message is sent once.
    const context = senderOf(cluster);
    await cluster.advance('3s');
    const calls: Promise<unknown>[] = [];
    const later = (ms: number, call: () => Promise<unknown>): void =>
      void cluster.time.schedule(ms, () => void calls.push(call()));
    for (const [flow, { spanMs = 150, messages = [] }] of Object.entries(CASES)) {
      for (const [i, id] of idsOf(flow).entries()) {
        const startMs = LEAD_MS - (spanMs * (i + 1)) / RUNS;
        later(startMs, () => startRun(context, { flow, id, input: undefined }));
        for (const [ms, message] of messages)
          later(startMs + ms, () => sendMessage(context, { flow, id, message, data: null }));
      }
    }
    await cluster.advance(LEAD_MS);
    if (end === 'an orderly deploy') await app.run(({ orders }) => orders.close());
    app.crash();
    // The last writes of the process are still under way.
    await cluster.advance(100);
    named = await checkReplay((options) => startOrders(options, next), await exportTo(cluster, directory));
    await cluster.run(app.start());
    await cluster.advance('45s');
    await cluster.run(Promise.all(calls));
    open = await openRuns(cluster);
  });

  afterAll(() => {
    cluster.close();
  });

  test('checkReplay has named the held runs, and none of a flow that continues at once', () => {
    const ids = new Set(named.map(({ id }) => id));
    expect(open.filter(({ id, state }) => state === 'held' && !ids.has(id))).toEqual([]);
    const others = named.filter(({ flow }) => CASES[flow]!.halts === undefined && !flow.includes('15 s'));
    expect(others).toEqual([]);
  });

  test.each(Object.keys(CASES))('the runs with %s book each step once, or are held', (name) => {
    const { books, hasGap, haltsOnlyAfterKill } = CASES[name]!;
    const halts = haltsOnlyAfterKill === true && end !== 'a kill' ? undefined : CASES[name]!.halts;
    const halted = open.filter(({ flow }) => flow === name);
    const faults = idsOf(name).flatMap((id) =>
      faultsOf(bank.bookingsOf(id), books, !halted.some((run) => run.id === id)),
    );
    const gap = hasGap === true && end === 'a kill' ? '2 times charge|pay' : null;
    expect(faults.filter((fault) => fault !== gap)).toEqual([]);
    // A deploy may also come between the commit that names the last step and its first attempt.
    const isBeforeLast = ({ id, state }: RunInfo): boolean =>
      haltsOnlyAfterKill === true &&
      end !== 'a kill' &&
      state === 'held' &&
      bank.bookingsOf(id).length === books.length - 1;
    expect([...new Set(halted.filter((run) => !isBeforeLast(run)).map(({ state }) => state))]).toEqual(
      halts === undefined ? [] : [halts],
    );
  });
});
