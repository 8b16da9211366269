/** Tests waits that lose a `Promise.race`, and open waits that only look the same. */
import { afterEach, beforeEach, describe, expect, test } from 'vitest';

import type { Run } from '../../../../../src/kit/index.ts';
import { crashEverywhere, simCluster } from '../../../../../src/testing/index.ts';
import type { SimCluster } from '../../../../../src/testing/index.ts';
import { outcomeOf, restart, startFlow } from '../../flow-app.ts';
import type { FlowApp, FlowTools } from '../../flow-app.ts';

function send(app: FlowApp, message: string, data?: unknown): Promise<void> {
  return app.run(({ orders, flow }) => orders.send(flow, '1', message, data));
}

/** Each round waits 10 s, and has two steps of 2 s. */
async function dunning(run: Run, _input: unknown, { delay }: FlowTools): Promise<unknown> {
  for (let round = 1; round <= 4; round++) {
    const paid = await Promise.race([run.waitFor('paid'), run.sleep('10s')]);
    if (paid) return paid.data;
    await run.step(`write ${round}`, () => delay(2000));
    await run.step(`mail ${round}`, () => delay(2000));
  }
  return 'unpaid';
}

test('a payment during a reminder is noticed, wherever the process crashes', async () => {
  await crashEverywhere(async (cluster) => {
    let isReminding = false;
    const app = await startFlow(cluster, async (run, _input, { delay }) => {
      if (await Promise.race([run.waitFor('paid'), run.sleep(100)])) return 'too early';
      await run.step('remind', () => {
        isReminding = true;
        return delay(200);
      });
      return (await run.waitFor('paid', { timeout: '20s' }))?.data;
    });
    const outcome = outcomeOf(app, '1');
    await cluster.until(() => isReminding, 'a reminder begins');
    // After a crash, the call is repeated, and may find that the run has finished.
    await send(app, 'paid', 90).catch((error: unknown) => expect(error).toMatchObject({ code: 'ERR_RUN_FINISHED' }));
    expect(await cluster.run(outcome)).toBe(90);
  });
});

describe('a flow', () => {
  let cluster: SimCluster;

  beforeEach(async () => {
    cluster = await simCluster({ seed: 30, nodes: 1 });
  });

  afterEach(() => cluster.close());

  async function begin(work: Parameters<typeof startFlow>[1]): Promise<[FlowApp, Promise<unknown>]> {
    const app = await startFlow(cluster, work);
    await cluster.advance('1s');
    const outcome = outcomeOf(app, '1');
    await cluster.advance(500);
    return [app, outcome];
  }

  test.each([11, 13, 20, 25])('races a message with a sleep, and gets it after %d s', async (seconds) => {
    const [app, outcome] = await begin(dunning);
    await cluster.advance(seconds * 1000);
    await send(app, 'paid', 90);
    expect(await cluster.run(outcome, 6000)).toBe(90);
    expect(app.errors).toEqual([]);
  });

  test.each([false, true])('races three messages, and gets them in their order (crashes: %s)', async (crashes) => {
    const [app, outcome] = await begin(async (run, _input, { delay }) => {
      const log: unknown[] = [];
      for (;;) {
        const first = await Promise.race(['order', 'add', 'remove'].map((name) => run.waitFor(name)));
        const [name, item] = first!.data as readonly string[];
        if (name === 'order') return log;
        log.push([name, item]);
        await run.step(`price ${log.length}`, () => delay(1000));
      }
    });
    const sent = [
      ['remove', 'ink'],
      ['add', 'cup'],
      ['add', 'pen'],
      ['remove', 'cup'],
    ] as const;
    for (const [name, item] of sent) {
      await send(app, name, [name, item]);
      await cluster.advance(100);
      if (crashes) await restart(cluster, app);
    }
    await send(app, 'order', ['order']);
    expect(await cluster.run(outcome)).toEqual(sent);
  });

  test('races a message with a step, and the newest wait gets it, also after a crash', async () => {
    const [app, outcome] = await begin(async (run, _input, { delay }) => {
      for (let round = 1; ; round++) {
        const cancel = await Promise.race([run.waitFor('cancel'), run.step(`poll ${round}`, () => delay(8000))]);
        if (cancel) return round;
      }
    });
    await cluster.advance('10s');
    app.crash();
    await cluster.run(app.start());
    await send(app, 'cancel');
    expect(await cluster.run(outcome)).toBe(2);
  });

  async function expectMistake(app: FlowApp, message: string): Promise<void> {
    expect(await app.run(({ orders, flow }) => orders.run(flow, '1'))).toMatchObject({
      state: 'held',
      stop: { kind: 'mistake', problem: expect.stringContaining(message) },
    });
  }

  test('races a wrapped wait with a step, and is held in its second round', async () => {
    const [app] = await begin(async (run, _input, { delay }) => {
      const isCancelled = async (): Promise<boolean> => (await run.waitFor('cancel')) !== null;
      for (let round = 1; round <= 3; round++) {
        if (await Promise.race([isCancelled(), run.step(`poll ${round}`, () => delay(8000).then(() => false))]))
          return round;
      }
      return 'not cancelled';
    });
    await cluster.advance('20s');
    await expectMistake(app, 'cancel');
  });

  test('sleeps between its races, and gets a message of that time in the next race', async () => {
    const [app, outcome] = await begin(async (run) => {
      for (let round = 1; round <= 4; round++) {
        if (await Promise.race([run.waitFor('paid', { timeout: '12s' }), run.sleep('1s')])) return round;
        await run.sleep('9s');
      }
      return 'unpaid';
    });
    // The first wait would time out while the message waits.
    await cluster.advance('11s');
    await send(app, 'paid');
    expect(await cluster.run(outcome)).toBe(3);
  });

  const RIVALS: Record<string, (run: Run) => Promise<unknown>> = {
    'a sleep': (run) => run.sleep('1s'),
    'a step': (run) => run.step('poll', () => null),
    'a step that fails': (run) => run.step('poll', () => Promise.reject(new Error('down')), { attempts: 1 }),
  };

  test.each(Object.keys(RIVALS))('loses its first race to %s, and its next wait gets the message', async (rival) => {
    const [app, outcome] = await begin(async (run) => {
      await Promise.race([run.waitFor('paid'), RIVALS[rival]!(run)]).catch(() => null);
      await run.sleep('19s');
      return await run.waitFor('paid', { timeout: '1s' });
    });
    await cluster.advance('3s');
    await send(app, 'paid', 90);
    await restart(cluster, app);
    expect(await cluster.run(outcome)).toEqual({ data: 90 });
    expect(app.errors).toEqual([]);
  });

  const CANCELS: Record<string, (run: Run, branch: () => Promise<unknown>) => Promise<unknown>> = {
    'the wait first': (run, branch) => Promise.race([run.waitFor('cancel'), branch()]),
    'the branch first': (run, branch) => Promise.race([branch(), run.waitFor('cancel')]),
    'with then': (run, branch) => Promise.race([run.waitFor('cancel').then((cancel) => cancel), branch()]),
  };

  test.each(Object.keys(CANCELS))('races a cancel with a branch that begins with a wait (%s)', async (shape) => {
    const begun: string[] = [];
    const [app, outcome] = await begin((run, _input, { delay }) =>
      CANCELS[shape]!(run, async () => {
        await run.waitFor('paid');
        for (const name of ['pack', 'ship']) await run.step(name, () => delay(3000 + begun.push(name)));
      }),
    );
    await send(app, 'paid');
    await cluster.advance('1s');
    await send(app, 'cancel', 'too slow');
    expect(await cluster.run(outcome)).toEqual({ data: 'too slow' });
    expect(begun).toEqual(['pack']);
  });

  test('awaits a wait that has lost a race elsewhere, and gets its message', async () => {
    const [app, outcome] = await begin(async (run) => {
      const paid = run.waitFor('paid');
      const booked = (async () => (await paid)?.data)();
      await Promise.race([paid, run.sleep('1s')]);
      return await booked;
    });
    await cluster.advance('3s');
    await send(app, 'paid', 90);
    expect(await cluster.run(outcome)).toBe(90);
  });

  test('awaits the loser of a race later, and gets the message that has come meanwhile, after a crash', async () => {
    const [app, outcome] = await begin(async (run, _input, { delay }) => {
      const paid = run.waitFor('paid');
      await Promise.race([paid, run.sleep('1s')]);
      await delay(9000);
      return await paid;
    });
    await cluster.advance('3s');
    await send(app, 'paid', 90);
    await cluster.advance('1s');
    await restart(cluster, app);
    expect(await cluster.run(outcome)).toEqual({ data: 90 });
  });

  test('has one handler for two waits, and the handler gets both messages', async () => {
    const [app, outcome] = await begin(async (run) => {
      const names: unknown[] = [];
      const note = (message: { data: unknown } | null): number => names.push(message?.data);
      await Promise.all(['paid', 'packed'].map((name) => run.waitFor(name).then(note, String)));
      return names;
    });
    for (const name of ['packed', 'paid']) await send(app, name, name);
    expect(await cluster.run(outcome)).toEqual(['packed', 'paid']);
  });

  test('sleeps after a race whose end is hidden, and is held before it misses the message', async () => {
    const [app] = await begin(async (run) => {
      await Promise.race([run.waitFor('paid'), run.sleep('1s').then(() => null)]);
      await run.sleep('9s');
      return await run.waitFor('paid', { timeout: '1s' });
    });
    await cluster.advance('3s');
    await send(app, 'paid');
    await cluster.advance('10s');
    await expectMistake(app, 'paid');
  });

  test('races the same promise again, and gets its message during a step', async () => {
    const [app, outcome] = await begin(async (run, _input, { delay }) => {
      const cancel = run.waitFor('cancel');
      await Promise.race([cancel, run.sleep('1s')]);
      return await Promise.race([cancel, run.step('pack', () => delay(9000).then(() => 'packed'))]);
    });
    await cluster.advance('3s');
    await send(app, 'cancel', 'too slow');
    expect(await cluster.run(outcome)).toEqual({ data: 'too slow' });
  });

  test('awaits all of its waits, and each gets one message in its order', async () => {
    const [app, outcome] = await begin(async (run, _input, { delay }) => {
      const check = async (): Promise<unknown> => {
        await run.waitFor('check');
        return run.step('check', () => delay(3000).then(() => 'checked'));
      };
      const first = await Promise.all([run.waitFor('ok'), run.waitFor('ok'), check()]);
      return [...first, await run.waitFor('ok', { timeout: '1s' })];
    });
    await send(app, 'check');
    for (const name of ['ann', 'bob']) await send(app, 'ok', name);
    expect(await cluster.run(outcome)).toEqual([{ data: 'ann' }, { data: 'bob' }, 'checked', null]);
    expect(app.errors).toEqual([]);
  });

  test.each(['all', 'allSettled'] as const)(
    'awaits a wait and a branch with %s, and onError gets nothing',
    async (all) => {
      const [app, outcome] = await begin(async (run, _input, { delay }) => {
        const check = async (): Promise<void> => {
          await run.waitFor('check');
          await run.step('check', () => delay(3000));
        };
        const members = [run.waitFor('ok'), check()];
        await (all === 'all' ? Promise.all(members) : Promise.allSettled(members));
        return await run.waitFor('ok', { timeout: '1s' });
      });
      await send(app, 'check');
      await cluster.advance('1s');
      await send(app, 'ok');
      expect(await cluster.run(outcome)).toBeNull();
      expect(app.errors).toEqual([]);
    },
  );

  test('has workers for the same message, which work at the same time', async () => {
    let begun = 0;
    const [app] = await begin((run, _input, { delay }) => {
      const worker = async (name: string): Promise<void> => {
        await run.waitFor('job');
        await run.step(name, () => delay(3_600_000 + begun++));
      };
      return Promise.all(['a', 'b'].map(worker));
    });
    for (const job of [1, 2]) await send(app, 'job', job);
    await cluster.advance('1s');
    expect(begun).toBe(2);
  });

  test('listens for a message beside its steps, and notices it between them', async () => {
    const [app, outcome] = await begin(async (run, _input, { delay }) => {
      const state = { isCancelled: false };
      void run.waitFor('cancel').then(() => (state.isCancelled = true));
      let done = 0;
      while (done < 9 && !state.isCancelled) await run.step(`item ${done++}`, () => delay(1000));
      return done;
    });
    await cluster.advance('2s');
    await send(app, 'cancel');
    expect(await cluster.run(outcome)).toBe(3);
  });
});
