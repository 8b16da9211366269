/**
 * RaceWorld plays flows with races through crashes, deploys and rollbacks, all cases at once. Each
 * minute begins with a burst of starts and messages. race-judge.ts has the rules.
 */
import type { DatabaseSync } from 'node:sqlite';

import { continueRun } from '../../../../../src/kit/flow/run/replay/decisions.ts';
import * as kit from '../../../../../src/kit/index.ts';
import { Random, SimCluster } from '../../../../../src/testing/index.ts';
import type { SimProcess } from '../../../../../src/testing/index.ts';
import { RaceBooks } from './race-books.ts';
import type { Worker } from './race-books.ts';
import { COMMITS_TABLE, MINUTE_MS, RACE_CHILD, raceChild, raceFlow, removedIn } from './race-code.ts';
import type { RaceHost } from './race-code.ts';
import { judgeRace } from './race-judge.ts';
import type { RaceVerdict } from './race-judge.ts';
import type { Deployment, RaceCase, RacePlan, Restart } from './race-plan.ts';
import { nodesOf } from './race-programs.ts';

export interface RaceWorldOptions {
  /** Kit of the workers that the judge checks. Default: this one. */
  readonly judgedKit?: typeof kit | undefined;
  /** Kit of the workers that the plan gives a released kit. */
  readonly releasedKit?: typeof kit | undefined;
  readonly log?: ((id: string | null, line: string) => void) | undefined;
}

/** Minute by which the longest flow has ended, even if it was held until the last restart. */
const LAST_MINUTE = 90;
/** Longest time for which a restart waits for its moment. */
const MOMENT_MS = 3000;
/** Longer than the lease of a crashed process. */
const TAKEOVER_MS = 12_000;
/** Longer than a step, and than a short promise. */
const QUIET_MS = 1500;
const RELAY_LOOK_MS = 10;

export async function playRaces(plan: RacePlan, options: RaceWorldOptions = {}): Promise<readonly RaceVerdict[]> {
  const cluster = new SimCluster({ seed: plan.seed, nodes: 1 });
  try {
    await cluster.start();
    return await new RaceWorld(cluster, plan, options).play();
  } finally {
    cluster.close();
  }
}

class RaceWorld {
  readonly #cluster: SimCluster;
  readonly #plan: RacePlan;
  readonly #options: RaceWorldOptions;
  readonly #random: Random;
  readonly #db: DatabaseSync | undefined;
  readonly #books: ReadonlyMap<string, RaceBooks>;
  /** Cases that were held at some time. */
  readonly #held = new Set<string>();
  /** Both are set by `#start`. */
  #app!: SimProcess<kit.Service>;
  #worker!: Worker & { readonly now: () => number };
  /** Number of times that a function has got the winner of a race. */
  #winners = 0;
  /** Number of things that the functions have done. */
  #events = 0;

  constructor(cluster: SimCluster, plan: RacePlan, options: RaceWorldOptions) {
    this.#cluster = cluster;
    this.#plan = plan;
    this.#options = options;
    this.#random = new Random(plan.seed);
    this.#db = plan.hasDatabase ? cluster.database() : undefined;
    this.#db?.exec(COMMITS_TABLE);
    this.#books = new Map(plan.cases.map(({ id }) => [id, new RaceBooks()]));
  }

  async play(): Promise<readonly RaceVerdict[]> {
    const cluster = this.#cluster;
    const { first, restarts, cases } = this.#plan;
    await this.#start(first);
    await cluster.advance('5s');
    const ends = new Map<string, kit.RunDescription | null>();
    let open = cases;
    for (let minute = 0; minute <= LAST_MINUTE && open.length > 0; minute++) {
      const began = cluster.now;
      this.#log(null, `minute ${minute}`);
      await this.#send(minute, open);
      const restart = restarts.find((each) => each.minute === minute);
      if (restart !== undefined) await this.#restart(restart);
      await this.#awaitQuiet();
      await cluster.jumpClocks(Math.max(0, Math.round(began + MINUTE_MS - cluster.now)));
      if (minute <= restarts.at(-1)!.minute || minute % 5 !== 0) continue;
      const runs = await this.#app.run((orders) => Promise.all(open.map(({ id }) => orders.run({ name: id }, id))));
      for (const [at, { id }] of open.entries()) ends.set(id, runs[at] ?? null);
      open = open.filter(({ id }) => ends.get(id)?.state !== 'finished');
      for (const { id } of open) await this.#decide(id, ends.get(id)?.reason ?? '');
      if (open.every(({ id }) => ends.get(id)?.state === 'held') && minute > LAST_MINUTE / 2) break;
    }
    const commits = this.#db?.prepare('select effect from commits where id = ?');
    return cases.map((each) =>
      judgeRace(each, {
        run: ends.get(each.id) ?? null,
        books: this.#books.get(each.id)!,
        commits: (commits?.all(each.id) ?? []).map(({ effect }) => String(effect)),
        wasHeld: this.#held.has(each.id),
      }),
    );
  }

  #log(id: string | null, line: string): void {
    this.#options.log?.(id, `${(this.#cluster.now / 1000).toFixed(3)} s: ${line}`);
  }

  async #start({ version, hasReleasedKit, isSlow, evictsRuns }: Deployment): Promise<void> {
    const { cases } = this.#plan;
    const { judgedKit = kit, releasedKit = kit } = this.#options;
    const code = hasReleasedKit ? releasedKit : judgedKit;
    const main = async (options: kit.ServiceOptions): Promise<kit.Service> => {
      const own = options.environment!;
      this.#worker = { hasReleasedKit, endedAt: Infinity, now: () => own.wallNow() };
      const host: RaceHost = {
        version,
        isSlow,
        evictsRuns,
        environment: own,
        worker: this.#worker,
        booksOf: (id) => this.#books.get(id)!,
        onWinner: () => void this.#winners++,
        log: (id, line) => {
          this.#events++;
          this.#log(id, line);
        },
      };
      const orders = code.service('orders', {
        ...options,
        environment: {
          ...own,
          maxIdleBytes: evictsRuns ? 1 : undefined,
          // The looks of an idle relay would take most of the time of a simulation.
          after: (ms, task) => own.after(ms === RELAY_LOOK_MS ? 500 : ms, task),
        },
        onError: (error, { key = '' }) => this.#report(key, error),
      });
      orders.flow(RACE_CHILD, raceChild(host));
      for (const { id, program } of cases)
        orders.flow(id, raceFlow(program, host), { removed: removedIn(program, version) });
      await orders.start();
      return orders;
    };
    this.#log(null, `version ${version} starts${hasReleasedKit ? ' with the released kit' : ''}`);
    this.#app = await this.#cluster.startProcess(main, { db: this.#db });
  }

  #report(id: string, error: unknown): void {
    const text = String(error);
    this.#log(id, text);
    if (text.includes('is held')) this.#held.add(id);
    if (/unexpected error|ERR_INVARIANT/u.test(text)) this.#books.get(id)?.faults.add(text);
  }

  /** Only an operator can tell whether an added call replaces a removed step without a result. */
  async #decide(id: string, reason: string): Promise<void> {
    const name = /has begun the removed step .* or --run (.*)$/u.exec(reason)?.[1];
    if (name === undefined) return;
    const steps = [{ name, added: 'run' } as const];
    await this.#cluster.run(continueRun(this.#cluster.client(), { service: 'orders', flow: id, id }, { steps }));
  }

  /** Makes the starts and sends the messages of a minute. */
  async #send(minute: number, cases: readonly RaceCase[]): Promise<void> {
    const ignoreFinished = (error: unknown): void => {
      if ((error as { readonly code?: string }).code !== 'ERR_RUN_FINISHED') throw error;
    };
    const callsOf = (orders: kit.Service, { id, program, startMinute }: RaceCase): Promise<unknown>[] => {
      if (minute === startMinute) return [orders.startRun({ name: id }, id, null)];
      return nodesOf(program).flatMap((node) =>
        node.type === 'wait' && node.sentAfter === minute - startMinute
          ? orders.send({ name: id }, id, node.id).catch(ignoreFinished)
          : [],
      );
    };
    await this.#app.run((orders) => Promise.all(cases.flatMap((each) => callsOf(orders, each))));
  }

  async #restart(restart: Restart): Promise<void> {
    const [cluster, random] = [this.#cluster, this.#random];
    if (restart.moment === 'quiet') await this.#awaitQuiet();
    else await cluster.advance(random.between(0, 1500));
    if (restart.moment === 'winner') {
      const [before, end] = [this.#winners, cluster.now + MOMENT_MS];
      await cluster.until(() => this.#winners > before || cluster.now > end, 'a race ends');
      await cluster.advance(random.pick([0, 0, 5, 50]));
    }
    this.#log(null, restart.isCrash ? 'the process crashes' : 'the process closes');
    this.#worker.endedAt = this.#worker.now();
    if (!restart.isCrash) await this.#app.run((orders) => orders.close());
    this.#app.crash();
    await this.#start(restart);
    await cluster.advance(TAKEOVER_MS);
  }

  /** Waits until no step or short promise is under way, so that the idle time can be skipped. */
  async #awaitQuiet(): Promise<void> {
    for (let before = -1; before < this.#events;) {
      before = this.#events;
      await this.#cluster.advance(QUIET_MS);
    }
  }
}
