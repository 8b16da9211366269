/**
 * A generated world in which two services pay through one bank, with the option `rateLimit`, while
 * their instances crash, pause and are deployed, the cluster fails, and runs are cancelled.
 *
 * The bank checks that no window has more than `limit` requests, and that a step which has only
 * waited has had no attempt: it is neither repeated nor undone, and needs no operator. Only a run
 * whose owner is lost while it holds a permit may be in doubt.
 */
import { service, type Flow, type Service, type ServiceOptions } from '../../../../../src/kit/index.ts';
import { simCluster, type SimProcess } from '../../../../../src/testing/index.ts';
import { Random } from '../../../../../src/testing/random.ts';
import { fullestWindow } from '../../../rate-limit/permit-times.ts';

export interface RateWorldOptions {
  readonly cells: number;
  readonly hasDatabase: boolean;
  /** Without them, no owner is lost, and so no run may be in doubt. */
  readonly hasLosses: boolean;
}

interface App {
  readonly shop: Service;
  readonly payout: Flow<number, unknown>;
}

const RUNS = 60;

export async function playRates(seed: number, { cells, hasDatabase, hasLosses }: RateWorldOptions) {
  const random = new Random(seed);
  const cluster = await simCluster({ seed, cells, nodes: cells > 1 ? 1 : 3 });
  const [limit, interval] = random.pick([
    [1, 400],
    [2, 1000],
    [3, 1500],
  ] as const);
  const requests: { readonly id: string; readonly what: 'pay' | 'refund'; readonly at: number }[] = [];
  const bank = (what: 'pay' | 'refund', id: string, mayFail: boolean): void => {
    requests.push({ id, what, at: cluster.now });
    if (mayFail && random.chance(0.2)) throw new Error('no response');
  };
  const main =
    (name: string) =>
    async (options: ServiceOptions): Promise<App> => {
      const shop = service(name, options);
      const rateLimit = shop.rateLimit('bank', { limit, interval, service: 'payouts' });
      const payout = shop.flow(
        'payout',
        async (run, n: number) => {
          await run.step('prepare', () => n);
          // Without a key, any doubt needs an operator.
          if (n % 2 === 0)
            return await run.step('pay', () => bank('pay', run.id, false), {
              irreversible: true,
              attempts: 1,
              rateLimit,
            });
          const undo = ({ key }: { readonly key: string }): void => bank('refund', run.id, key !== '');
          await run.step('pay', ({ key }) => bank('pay', run.id, key !== ''), { undo, rateLimit });
          if (n % 10 === 1) throw new Error('the order is void');
        },
        { concurrency: 10 },
      );
      await shop.start();
      return { shop, payout };
    };

  try {
    const databases = new Map(
      ['payouts', 'refunds'].map((name) => [name, hasDatabase ? cluster.database() : undefined]),
    );
    const apps: SimProcess<App>[] = [];
    for (const name of ['payouts', 'payouts', 'refunds']) {
      const clockOffsetMs = random.between(-3, 3) * 86_400_000;
      apps.push(await cluster.startProcess(main(name), { db: databases.get(name), clockOffsetMs }));
    }
    const appOf = (n: number): SimProcess<App> => apps[n % 3]!;
    const numbers = Array.from({ length: RUNS }, (_, n) => n);
    await cluster.advance('3s');
    await cluster.run(
      Promise.all(numbers.map((n) => appOf(n).call(({ shop, payout }) => shop.startRun(payout, `r${n}`, n)))),
    );

    /** Runs that were cancelled before the bank had heard of them. */
    const spared = new Set<string>();
    const hasAsked = (id: string): boolean => requests.some((request) => request.id === id);
    let losses = 0;
    const meanwhile = async (begin: () => unknown, end: () => unknown, maxMs: number): Promise<void> => {
      begin();
      await cluster.advance(random.between(50, maxMs));
      await cluster.run(Promise.resolve(end()));
    };
    const cancel = async (): Promise<void> => {
      const n = random.pick(numbers);
      // The run may have ended.
      const result = await appOf(n)
        .run(({ shop, payout }) => shop.cancel(payout, `r${n}`))
        .catch(() => null);
      if (result?.isApplied === true && !hasAsked(`r${n}`)) spared.add(`r${n}`);
    };
    const faults = {
      deploy: (app) =>
        app
          .run(({ shop }) => shop.close())
          .then(() =>
            meanwhile(
              () => app.crash(),
              () => app.start(),
              500,
            ),
          ),
      stall: (app) =>
        meanwhile(
          () => app.pause(),
          () => app.resume(),
          1500,
        ),
      stallCluster: () =>
        meanwhile(
          () => cluster.nodes.forEach((node) => node.pause()),
          () => cluster.nodes.forEach((node) => node.resume()),
          1500,
        ),
      jump: (app) => Promise.resolve(app.jumpClock(random.between(-2000, 2000))),
    } satisfies Record<string, (app: SimProcess<App>) => Promise<void>>;
    const lossFaults = {
      kill: (app) =>
        meanwhile(
          () => app.crash(),
          () => app.start(),
          2000,
        ),
      pause: (app) =>
        meanwhile(
          () => app.pause(),
          () => app.resume(),
          12_000,
        ),
      cutOff: (app) =>
        meanwhile(
          () => app.disconnect(),
          () => app.reconnect(),
          12_000,
        ),
      outage: () => {
        const cell = cluster.cell(random.between(0, cells - 1));
        return meanwhile(
          () => cell.crash(),
          () => cell.start(),
          8000,
        );
      },
    } satisfies Record<string, (app: SimProcess<App>) => Promise<void>>;
    for (let round = 0; round < 10; round++) {
      await cluster.advance(random.between(100, 1500));
      // A fault that follows a request meets the permits that are on their way.
      const count = requests.length;
      if (random.chance(0.5))
        for (let ms = 0; ms < interval && requests.length === count; ms += 2) await cluster.advance(2);
      const isLoss = hasLosses && random.chance(0.5);
      if (isLoss) losses++;
      await random.pick(Object.values(isLoss ? lossFaults : faults))(random.pick(apps));
      await cancel();
    }

    let states: (string | undefined)[] = [];
    for (let wait = 0; wait < 40 && (wait === 0 || states.includes('running')); wait++) {
      await cluster.advance('5s');
      const describe = (n: number): Promise<string | undefined> =>
        appOf(n).call(async ({ shop, payout }) => (await shop.run(payout, `r${n}`))?.state);
      states = await cluster.run(Promise.all(numbers.map(describe)));
    }
    const paid = (id: string): number => requests.filter((each) => each.id === id && each.what === 'pay').length;
    const violations = numbers.flatMap((n) => {
      const [id, state] = [`r${n}`, states[n]];
      if (n % 2 === 0 && paid(id) > 1) return `${id} was paid twice`;
      if (state === 'finished' && paid(id) === 0) return `${id} was not paid`;
      if (paid(id) === 0 && hasAsked(id)) return `${id} was refunded, but not paid`;
      return ['finished', 'failed', 'cancelled', 'stuck'].includes(state!) ? [] : `${id} is ${state}`;
    });
    const most = fullestWindow(
      requests.map(({ at }) => at),
      interval,
    );
    if (most > limit) violations.push(`a window of ${interval} ms has ${most} requests, for a limit of ${limit}`);
    const doubts = numbers.filter((n) => states[n] === 'stuck' || (spared.has(`r${n}`) && hasAsked(`r${n}`)));
    if (doubts.length > losses) violations.push(`${losses} lost owners have left doubts in ${doubts.join(', ')}`);
    return { violations, spared: spared.size, requests: requests.length, doubts: doubts.length, losses };
  } finally {
    cluster.close();
  }
}
