/**
 * A world of payouts that `oneAtATime` keeps apart, under repairs, crashes, deploys, restores and a
 * slow database. It checks these rules:
 *
 * - The payouts of a seller never overlap. They begin in order, once for each start or restart.
 * - A queued payout can be looked up, and never begins after its cancel.
 * - A seller without payouts has no keys in the cluster.
 * - A request does not wait behind the transactions of runs.
 */
import type { DatabaseSync } from 'node:sqlite';

import { sleep } from '../../../../src/base/environment.ts';
import { readQueuedRun, repairAcceptedRun } from '../../../../src/kit/flow/loops/queued-runs.ts';
import { readRun } from '../../../../src/kit/flow/record/read-run.ts';
import { repairRun } from '../../../../src/kit/flow/repair/repair-calls.ts';
import * as kit from '../../../../src/kit/index.ts';
import { ServiceKeys } from '../../../../src/kit/keys.ts';
import type { SimProcess } from '../../../../src/testing/index.ts';
import { Random } from '../../../../src/testing/random.ts';
import { kitEnvironment } from '../../sim.ts';
import { LoopBooks } from './loop-books.ts';
import { Site } from './site.ts';
import { slowDatabase } from './slow-database.ts';

export interface LoopWorldOptions {
  /** A release with `oneAtATime`. The world begins with it, and its deploys go both ways. */
  readonly oldKit?: typeof kit | undefined;
  readonly rounds?: number;
  readonly log?: ((line: string) => void) | undefined;
}

interface Payout {
  readonly seller: string;
  readonly clearing: 0 | '2s' | '10m';
  /** Number of beginnings that fail. */
  readonly failures: number;
}

type App = SimProcess<{ readonly shop: kit.Service; readonly payouts: kit.OneAtATime<Payout> }>;

const EVENTS = ['nothing', 'crash', 'deploy', 'side by side', 'burst', 'snapshot', 'restore', 'days'] as const;
const SELLERS = Array.from({ length: 30 }, (_, i) => `seller/${i}`);
const PAYOUT: kit.Flow<Payout, void> = { name: 'payout' };
const INVOICE: kit.Flow<null, void> = { name: 'invoice' };
/** Runs of a burst, and the time of the transaction of each. */
const BURST = 60;
const BOOKING_MS = 100;
/** Longest wait of a request during a burst. */
const REQUEST_MS = 1500;
const RELAY_LOOK_MS = 10;
/** Rounds of 11 minutes in which all payouts must end. */
const MAX_LAST_ROUNDS = 60;

export async function playLoops(seed: number, options: LoopWorldOptions = {}): Promise<LoopBooks> {
  const site = new Site(seed, [seed % 3 === 0 ? 2 : 1]);
  try {
    await site.open();
    return await new LoopWorld(site, seed, options).play();
  } finally {
    site.cluster.close();
  }
}

class LoopWorld {
  readonly #site: Site;
  readonly #random: Random;
  /** Chooses the queued payouts to cancel, so that their number does not change the events. */
  readonly #cancels: Random;
  readonly #options: LoopWorldOptions;
  readonly #db: DatabaseSync;
  readonly #books = new LoopBooks();
  readonly #apps = new Map<App, typeof kit>();
  /** A restore loses the calls since its snapshot, so only transactions add payouts after it. */
  #hasSnapshot = false;
  /** Queued payouts that were cancelled since the last snapshot. */
  readonly #recentCancels = new Set<string>();
  #delayMs = 0;

  constructor(site: Site, seed: number, options: LoopWorldOptions) {
    this.#site = site;
    this.#random = new Random(seed);
    this.#cancels = new Random(seed + 1);
    this.#options = options;
    this.#db = site.cluster.database();
  }

  async play(): Promise<LoopBooks> {
    const { cluster } = this.#site;
    const { oldKit = kit, rounds = 24, log } = this.#options;
    await this.#start(oldKit);
    for (let round = 0; round < rounds; round++) {
      const event = this.#random.pick(EVENTS);
      log?.(`round ${round}: ${event}`);
      this.#delayMs = this.#random.pick([0, 0, 5]);
      for (const seller of SELLERS) if (this.#random.chance(0.3)) await this.#add(seller);
      await this.#repair();
      await this.#cancelQueued();
      await cluster.advance(this.#random.pick([0, 10, 40, 3000]) + this.#random.between(0, 30));
      await this.#happen(event);
      await cluster.advance(this.#random.between(2000, 8000));
      if (this.#random.chance(0.5)) await this.#site.skip(this.#random.pick([60_000, 660_000]));
    }
    await this.#deploy(kit);
    let left = await this.#runKeys();
    for (let round = 0; round < MAX_LAST_ROUNDS && left.length > 0; round++) {
      await this.#site.skip(660_000 * (1 + round));
      await cluster.advance('12s');
      left = await this.#runKeys();
    }
    if (left.length > 0) this.#books.faults.push(`${left.length} keys of runs stay, such as ${left[0]}`);
    this.#books.judge();
    return this.#books;
  }

  get #app(): App {
    return [...this.#apps.keys()].at(-1)!;
  }

  async #start(code: typeof kit): Promise<void> {
    const books = this.#books;
    const { log } = this.#options;
    const main = async (options: kit.ServiceOptions) => {
      const own = options.environment!;
      const shop = code.service('shop', {
        ...options,
        cluster: this.#site.clusterOf(options),
        db: slowDatabase(options, () => this.#delayMs),
        // The looks of an idle relay would take most of the time of a simulation.
        environment: { ...own, after: (ms, task) => own.after(ms === RELAY_LOOK_MS ? 500 : ms, task) },
        onError: (error, { key }) => log?.(`${key}: ${String(error)}`),
      });
      shop.flow(PAYOUT, async (run, { seller, clearing, failures }) => {
        const end = ({ key }: { readonly key: string }): void => books.end(seller, run.id, key);
        const count = await run.step('begin', ({ key }) => books.begin(seller, run.id, key), { undo: end });
        log?.(`${run.id}: beginning ${count}`);
        await run.sleep(clearing, { name: 'clearing' });
        if (count <= failures) throw new code.NonRetryableError('the account is blocked');
        await run.step('end', end);
      });
      shop.flow(INVOICE, (run) => run.tx('book', () => sleep(own, BOOKING_MS)));
      const payouts = code.oneAtATime('payouts', PAYOUT);
      shop.flow(payouts, payouts.loop);
      await shop.start();
      return { shop, payouts };
    };
    log?.(`starts ${code === kit ? 'this code' : 'the release'}`);
    this.#apps.set(await this.#site.cluster.startProcess(main, { db: this.#db }), code);
  }

  /** Adds a new payout, or repeats an earlier one. */
  async #add(seller: string): Promise<void> {
    const random = this.#random;
    const ids = this.#books.idsOf(seller);
    // A release knows only the ids that the present loop of the seller has had.
    const isRepeated = ids.length > 0 && this.#options.oldKit === undefined && random.chance(0.25);
    const id = isRepeated ? random.pick(ids) : `${seller}/${ids.length}`;
    const input = { seller, clearing: random.pick([0, '2s', '10m'] as const), failures: random.pick([0, 0, 1, 2]) };
    // Each way keeps its order. A call may overtake a transaction.
    const isCall = !this.#hasSnapshot && SELLERS.indexOf(seller) % 3 === 0;
    this.#options.log?.(`${id}: added`);
    this.#books.add(seller, id);
    await this.#app.run(({ shop, payouts }) =>
      isCall ? payouts.add(shop, seller, id, input) : shop.tx((tx) => payouts.add(tx, seller, id, input)),
    );
    if (!isCall || isRepeated || this.#apps.get(this.#app) !== kit) return;
    const run = await this.#app.run(({ shop }) => shop.run(PAYOUT, id));
    if (run === null) this.#books.faults.push(`${id} was accepted, and is not found`);
  }

  async #repair(): Promise<void> {
    const { cluster } = this.#site;
    // A release executes a restarted run at once.
    const mayRestart = [...this.#apps.values()].every((code) => code === kit);
    const environment = { ...kitEnvironment(cluster), wallNow: () => this.#site.now };
    const settings = { author: 'ada', waitMs: this.#options.oldKit === undefined ? 0 : 20_000, environment };
    for (const seller of SELLERS) {
      for (const id of this.#books.idsOf(seller).slice(-4)) {
        if (!this.#random.chance(0.3)) continue;
        const [client, name] = [this.#site.clientOf(id), { service: 'shop', flow: PAYOUT.name, id }];
        const run = await cluster.run(readRun(client, name));
        const isOpen = run?.endedAt === null;
        if (run === null || run.state === 'finished' || !(isOpen ? this.#random.chance(0.3) : mayRestart)) continue;
        const action = isOpen ? 'cancel' : 'restart';
        this.#options.log?.(`${id}: ${action}`);
        if (isOpen) this.#books.cancel(id);
        else this.#books.restart(seller, id);
        await cluster
          .run(
            repairRun(
              client,
              name,
              isOpen ? { action: 'cancel' } : { action: 'restart', repeat: run.lastingSteps },
              settings,
            ),
          )
          .catch((error: unknown) => {
            if (!isOpen || !kit.KvorumError.is(error) || !/RUN_FINISHED|CAS_FAILED/u.test(error.code)) throw error;
          });
      }
    }
  }

  async #cancelQueued(): Promise<void> {
    const { cluster } = this.#site;
    const clientOf = (id: string) => this.#site.clientOf(id);
    const environment = { ...kitEnvironment(cluster), wallNow: () => this.#site.now };
    for (const id of SELLERS.flatMap((seller) => this.#books.idsOf(seller).slice(-2))) {
      if (!this.#cancels.chance(0.2)) continue;
      const name = { service: 'shop', flow: PAYOUT.name, id };
      const run = await cluster.run(
        readRun(clientOf(id), name).then((found) => found ?? readQueuedRun(clientOf, name)),
      );
      if (run?.startedAt !== null) continue;
      this.#options.log?.(`${id}: cancel in the queue`);
      this.#books.cancel(id);
      const settings = { author: 'ada', waitMs: 0, environment };
      const isAccepted = await cluster.run(repairAcceptedRun(clientOf, name, { action: 'cancel' }, settings)).then(
        () => true,
        async (error: unknown) => {
          if (kit.KvorumError.is(error, 'ERR_NOT_FOUND') && (await this.#isOnlyInTable(id))) return false;
          if (!kit.KvorumError.is(error) || !/RUN_FINISHED|CAS_FAILED/u.test(error.code)) throw error;
          return false;
        },
      );
      // If its turn has come first, the payout may begin until its owner learns of the cancel.
      const entry = await cluster.run(clientOf(id).get(new ServiceKeys('shop').run(PAYOUT.name, id)));
      if (!isAccepted || entry?.value.includes('"formerParent"') !== true) continue;
      this.#books.cancelledInQueue(id);
      this.#recentCancels.add(id);
    }
  }

  /**
   * Whether a payout has ended, and only kit_runs knows it. The cluster shows a repetition of such
   * an id as queued until the loop drops it.
   */
  async #isOnlyInTable(id: string): Promise<boolean> {
    const name = { service: 'shop', flow: PAYOUT.name, id };
    if ((await this.#site.cluster.run(readRun(this.#site.clientOf(id), name))) !== null) return false;
    const run = await this.#app.run(({ shop }) => shop.run(PAYOUT, id));
    return run !== null && run.endedAt !== null;
  }

  async #happen(event: (typeof EVENTS)[number]): Promise<void> {
    const code = this.#random.pick([kit, kit, this.#options.oldKit ?? kit]);
    if (event === 'deploy') await this.#deploy(code);
    else if (event === 'side by side' && this.#apps.size < 3) await this.#start(code);
    else if (event === 'burst' && this.#apps.size === 1 && this.#apps.get(this.#app) === kit) await this.#burst();
    else if (event === 'snapshot') await this.#takeSnapshot();
    else if (event === 'days') {
      await this.#site.skip(2 * 86_400_000);
      // A snapshot must be younger than the outbox.
      if (this.#hasSnapshot) await this.#takeSnapshot();
    } else if (event === 'crash' || (event === 'restore' && this.#hasSnapshot)) {
      for (const app of this.#apps.keys()) app.crash();
      this.#apps.clear();
      if (event === 'restore') await this.#restore();
      await this.#start(code);
    }
  }

  async #takeSnapshot(): Promise<void> {
    if (this.#options.oldKit !== undefined) return;
    await this.#site.takeSnapshot();
    this.#recentCancels.clear();
    this.#hasSnapshot = true;
  }

  async #restore(): Promise<void> {
    await this.#site.cluster.advance('6s');
    await this.#site.restore(null);
    this.#books.restore(this.#recentCancels);
  }

  async #deploy(code: typeof kit): Promise<void> {
    const older = [...this.#apps.keys()];
    this.#apps.clear();
    await this.#start(code);
    for (const app of older) {
      await app.run(({ shop }) => shop.close());
      app.crash();
    }
  }

  async #burst(): Promise<void> {
    const { cluster } = this.#site;
    const ids = Array.from({ length: BURST }, (_, i) => `${cluster.now}/${i}`);
    await this.#app.run(({ shop }) => shop.tx((tx) => ids.forEach((id) => tx.start(INVOICE, id, null))));
    await cluster.advance(this.#random.between(500, 2000));
    const began = cluster.now;
    await this.#app.run(({ shop }) => shop.tx(() => null));
    const ms = Math.round(cluster.now - began);
    if (ms > REQUEST_MS) this.#books.faults.push(`a request has waited for ${ms} ms behind transactions of runs`);
  }

  async #runKeys(): Promise<readonly string[]> {
    const prefix = new ServiceKeys('shop').allRuns;
    const pages = await this.#site.cluster.run(Promise.all(this.#site.clients.map((each) => each.keys({ prefix }))));
    return pages.flatMap(({ entries }) => entries.map(({ key }) => key));
  }
}
