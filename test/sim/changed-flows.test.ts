/**
 * Crashes a process at the points of a run, and continues the run with the second version of its
 * flow. `KVORUM_ALL_REPLAYS=1` takes all cases, which needs some minutes.
 */
import { expect, test } from 'vitest';

import { CHANGED_CODE } from '../kit/flow/run/replay/changed-code-cases.ts';
import { Bank, faultsOf, openRuns, startOrders } from '../kit/flow/run/replay/flow-versions.ts';
import { SAME_CODE } from '../kit/flow/run/replay/same-code-cases.ts';
import { crashAtPoints } from '../support/crash-points.ts';

const CASES = { ...SAME_CODE, ...CHANGED_CODE };
const USUAL = [
  'a renamed step',
  'a renamed parallel step',
  'a renamed step in a loop',
  'a step that is added before others',
  'a removed step',
  'reordered steps',
];
// Without a crash, a step whose answer is lost never ends.
const ALL = Object.keys(CASES).filter((name) => CASES[name]!.hasGap !== true && CASES[name]!.spanMs !== 8000);

test.each(process.env['KVORUM_ALL_REPLAYS'] === '1' ? ALL : USUAL)(
  'a run with %s books each step once, or is held',
  async (name) => {
    const first = CASES[name]!;
    const { next = first, messages = [], books, halts } = first;
    await crashAtPoints(async (cluster) => {
      const bank = new Bank(cluster);
      let starts = 0;
      const app = await cluster.startProcess(
        (options) => startOrders(options, { checkout: ++starts === 1 ? first : next }, starts === 1),
        name.includes('transaction') ? { db: cluster.database() } : {},
      );
      let hasEnded = false;
      const end = (): boolean => (hasEnded = true);
      void app.call(({ orders, flows }) => orders.execute(flows['checkout']!, '1')).then(end, end);
      for (const [ms, message] of messages) {
        await cluster.advance(ms);
        // After a crash, the call is repeated, and may find that the run has finished.
        await app
          .run(({ orders, flows }) => orders.send(flows['checkout']!, '1', message))
          .catch((error: unknown) => expect(error).toMatchObject({ code: 'ERR_RUN_FINISHED' }));
      }
      await cluster.until(() => hasEnded || (halts !== undefined && app.errors.length > 0), 'the run ends or halts');
      await cluster.advance(100);
      expect(faultsOf(bank.bookingsOf('1'), books, hasEnded)).toEqual([]);
      expect(await openRuns(cluster)).toMatchObject(hasEnded ? [] : [{ state: halts }]);
    });
  },
);
