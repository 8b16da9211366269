/**
 * PaymentWorld plays a plan on a simulated cluster: all its orders at once, with default options.
 * Each fault comes shortly after a burst of starts, cancels and repairs.
 */
import { readRun } from '../../../../../src/kit/flow/record/read-run.ts';
import { listRuns } from '../../../../../src/kit/flow/record/run-list.ts';
import type { RunInfo } from '../../../../../src/kit/flow/record/run-list.ts';
import { repairRun } from '../../../../../src/kit/flow/repair/repair-calls.ts';
import type { Repair } from '../../../../../src/kit/flow/stored/repair-request.ts';
import * as kit from '../../../../../src/kit/index.ts';
import { Random } from '../../../../../src/testing/index.ts';
import type { SimCluster, SimProcess } from '../../../../../src/testing/index.ts';
import { kitEnvironment } from '../../../sim.ts';
import { excused } from '../excuses.ts';
import { Site } from '../site.ts';
import { WorldDatabase } from '../world-database.ts';
import { Bank } from './bank.ts';
import type { Attempt, RunBooks } from './bank.ts';
import { ORDER, OrderCode } from './payment-code.ts';
import { faultsOf, hasShipped, keyFaults } from './payment-judge.ts';
import type { Evidence } from './payment-judge.ts';
import { decide, needsOperator } from './payment-operator.ts';
import { HOUR_MS } from './payment-plan.ts';
import type { Fault, Hour, OrderCase, PaymentPlan } from './payment-plan.ts';

export interface PaymentOptions {
  /** Kit that the model judges. Default: this one. */
  readonly judgedKit?: typeof kit | undefined;
  /** Kit for the hours with `isReleased`. */
  readonly releasedKit?: typeof kit | undefined;
  readonly log?: ((line: string) => void) | undefined;
}

export interface PaymentResult {
  /** Id of an order → what is wrong with it. */
  readonly faults: ReadonlyMap<string, ReadonlySet<string>>;
  /** How often the runs have met each kind of stop, repair and end. */
  readonly counts: ReadonlyMap<string, number>;
}

/** Longer than a lease, and than the slowest response. */
const QUIET_MS = 25_000;
/** Time in which an owner stores the outcome of an attempt. */
const STORE_MS = 1000;
const RELAY_LOOK_MS = 10;
/** Rounds of the operator after the last fault. A day passes in each third one. */
const MAX_ROUNDS = 60;
const CALM_ROUNDS = 12;
const KEY_HOURS = 23;

export async function playPayments(plan: PaymentPlan, options: PaymentOptions = {}): Promise<PaymentResult> {
  const site = new Site(plan.seed, [plan.cells]);
  try {
    await site.open();
    return await new PaymentWorld(site, plan, options).play();
  } finally {
    site.cluster.close();
  }
}

class PaymentWorld {
  readonly #site: Site;
  readonly #cluster: SimCluster;
  readonly #plan: PaymentPlan;
  readonly #options: PaymentOptions;
  readonly #random: Random;
  readonly #database: WorldDatabase;
  readonly #bank: Bank;
  readonly #orders: ReadonlyMap<string, OrderCase>;
  /** `ID LIFE` → books. */
  readonly #books = new Map<string, RunBooks>();
  /** Id → newest life. */
  readonly #newest = new Map<string, RunBooks>();
  readonly #ends = new Map<RunBooks, kit.RunDescription>();
  readonly #startedAt = new Map<OrderCase, number>();
  readonly #faults = new Map<string, Set<string>>();
  readonly #counts = new Map<string, number>();
  /** Times in which owners could not store the outcomes of their attempts. */
  readonly #losses: { readonly from: number; readonly to: number }[] = [];
  /** Orders that an instance of the release has worked on. Its rules permit more. */
  readonly #exposed = new Set<OrderCase>();
  /** Orders that have waited for an operator by right. */
  readonly #helped = new Set<OrderCase>();
  /** Orders that may have met a typo. */
  readonly #typos = new Set<OrderCase>();
  /** The newest last. */
  #apps: SimProcess<kit.Service>[] = [];
  #hour: Hour = { faults: [] };
  #databaseOutage = { from: 0, to: 0 };

  constructor(site: Site, plan: PaymentPlan, options: PaymentOptions) {
    const { cluster } = site;
    this.#site = site;
    this.#cluster = cluster;
    this.#plan = plan;
    this.#options = options;
    this.#random = new Random(plan.seed);
    this.#database = new WorldDatabase(cluster);
    this.#bank = new Bank({ ...kitEnvironment(cluster), now: () => site.now }, (line) => this.#log(line));
    this.#orders = new Map(plan.cases.map((order) => [order.id, order]));
  }

  async play(): Promise<PaymentResult> {
    await this.#beginHour(this.#plan.hours[0]!);
    await this.#cluster.advance('3s');
    for (const [number, hour] of this.#plan.hours.entries()) await this.#playHour(number, hour);
    await this.#finish();
    this.#judge();
    return { faults: this.#faults, counts: this.#counts };
  }

  #log(line: string): void {
    this.#options.log?.(`${new Date(this.#site.now).toISOString().slice(8, -1)} ${line}`);
  }

  #count(what: string): void {
    this.#counts.set(what, (this.#counts.get(what) ?? 0) + 1);
  }

  #fault(id: string, fault: string): void {
    this.#log(`${id}: FAULT: ${fault}`);
    const order = id.split('.')[0]!;
    this.#faults.set(order, new Set(this.#faults.get(order)).add(id === order ? fault : `${id}: ${fault}`));
  }

  #booksOf(id: string, life: number, parent: RunBooks['parent'] = null): RunBooks {
    const name = `${id} ${life}`;
    if (!this.#books.has(name)) {
      const order = parent?.run.order ?? this.#orders.get(id)!;
      const decisions = { waived: new Set<string>(), madeByHand: new Set<string>(), releasedAt: Infinity };
      const books = {
        order,
        id,
        life,
        parent,
        children: [],
        accounts: new Map(),
        isCancelledByHand: false,
        ...decisions,
      };
      parent?.run.children.push(books);
      this.#newest.set(id, books);
      this.#books.set(name, books);
    }
    return this.#books.get(name)!;
  }

  // Processes

  async #start(hasTypo = false): Promise<void> {
    await this.#database.recover();
    const { judgedKit = kit, releasedKit = kit } = this.#options;
    const code = this.#hour.isReleased === true ? releasedKit : judgedKit;
    const isReleased = code !== kit;
    // Evicted runs that wait for an open breaker would take most of the time of a simulation.
    const maxIdleBytes = this.#random.chance(0.3) && !this.#bank.isDown ? 1 : undefined;
    const main = async (options: kit.ServiceOptions): Promise<kit.Service> => {
      const own = options.environment!;
      const service = code.service('orders', {
        ...options,
        cluster: this.#site.clusterOf(options),
        // The looks of an idle relay would take most of the time of a simulation.
        environment: { ...own, maxIdleBytes, after: (ms, task) => own.after(ms === RELAY_LOOK_MS ? 500 : ms, task) },
        db: this.#database.linked(options.db!, { delayMs: 0 }, own),
        onError: (error, { key = '' }) => {
          this.#log(`${key}: ${String(error)}`);
          if (/unexpected error|ERR_INVARIANT/u.test(String(error))) this.#fault(key, String(error));
        },
      });
      const { flow } = new OrderCode({
        kit: code,
        service,
        environment: own,
        bank: this.#bank,
        isReleased,
        hasTypo,
        now: () => this.#site.now,
        isMigrating: () => this.#hour.trouble === 'migration',
        booksOf: (id, life, parent) => {
          const books = this.#booksOf(id, life, parent);
          if (code !== judgedKit) this.#exposed.add(books.order);
          if (hasTypo && !books.order.isSelfHealing) this.#typos.add(books.order);
          return books;
        },
        log: (line) => this.#log(line),
      });
      service.flow(ORDER.name, flow);
      await service.start();
      return service;
    };
    this.#apps.push(await this.#cluster.startProcess(main, { db: this.#database.file }));
  }

  #crash(): void {
    for (const app of this.#apps.splice(0)) app.crash();
  }

  async #close(apps: readonly SimProcess<kit.Service>[]): Promise<void> {
    await this.#cluster.run(Promise.all(apps.map((app) => app.call((service) => service.close()))));
    for (const app of apps) app.crash();
  }

  /** A handoff waits for the attempts under way, so it cuts off only those that are slow. */
  async #handOver(hasTypo = false): Promise<void> {
    const older = this.#apps.splice(0);
    const from = this.#site.now + 3 * STORE_MS;
    await this.#start(hasTypo);
    await this.#close(older);
    if (this.#site.now > from) this.#losses.push({ from, to: this.#site.now });
  }

  async #happen(fault: Fault): Promise<void> {
    this.#log(`fault: ${fault}`);
    const from = this.#site.now;
    if (fault === 'handoff' || fault === 'typo')
      return await this.#handOver(fault === 'typo' && !this.#hour.isReleased);
    if (fault === 'side by side') {
      this.#losses.push({ from: from + 3 * STORE_MS, to: from + QUIET_MS });
      return await this.#start();
    }
    if (fault === 'database away') {
      const ms = this.#random.between(1000, 10_000);
      this.#databaseOutage = { from, to: from + ms };
      return this.#database.leave(ms);
    }
    // A commit waits for the copy of the one before it, and so for the database.
    const outage = this.#databaseOutage;
    const unstoredFrom = (from < outage.to + STORE_MS ? outage.from : from) - STORE_MS;
    if (fault === 'outage') {
      this.#site.crash(null);
      await this.#cluster.advance('20s');
      await this.#site.start();
    } else if (fault === 'restore') {
      this.#crash();
      await this.#cluster.advance(QUIET_MS);
      await this.#noteEnds();
      await this.#site.restore(null);
      await this.#start();
      await this.#cluster.advance(QUIET_MS);
      return void this.#losses.push({ from: unstoredFrom, to: from });
    } else {
      const lost = this.#apps.splice(0);
      for (const app of lost) app[fault === 'crash' ? 'crash' : 'disconnect']();
      await this.#start();
      // The shards are free when the lease has ended.
      await this.#cluster.advance(fault === 'crash' ? this.#random.between(0, 15_000) : QUIET_MS);
      for (const app of lost) app.crash();
    }
    this.#losses.push({ from: unstoredFrom, to: fault === 'crash' ? from : this.#site.now });
  }

  // Hours

  async #playHour(number: number, hour: Hour): Promise<void> {
    const barred = hour.isReleased === true && number > 0 ? await this.#barredRuns() : [];
    await this.#beginHour(hour);
    this.#log(`fault: hour ${number}, ${hour.trouble ?? 'no trouble'}${hour.isReleased ? ', released kit' : ''}`);
    const { cases } = this.#plan;
    const turns = hour.faults.length;
    for (const [turn, { fault, afterMs }] of hour.faults.entries()) {
      await this.#database.recover();
      if (fault === 'restore') await this.#site.takeSnapshot();
      if (hour.isReleased !== true) await this.#operate();
      const starts = cases.filter(({ startHour }, i) => startHour === number && i % turns === turn);
      await this.#apps
        .at(-1)!
        .run((service) => service.tx((tx) => starts.forEach(({ id }) => tx.start(ORDER, id, { life: 1 }))));
      for (const order of starts) this.#startedAt.set(order, this.#site.now);
      await this.#cluster.advance(afterMs);
      // Half of the cancels come just before the fault, and the others wait for the next owner.
      const due = cases.filter(({ cancel }) => cancel?.hour === number && cancel.turn % turns === turn);
      await this.#cancel(due.filter((_, i) => i % 2 === 0));
      await this.#cluster.advance(this.#random.between(0, 30));
      const late = due.filter((_, i) => i % 2 === 1);
      const cancels = fault === 'outage' || fault === 'restore' ? null : this.#requestCancels(late);
      await this.#happen(fault);
      await this.#cluster.run(cancels ?? this.#requestCancels(late));
    }
    await this.#cluster.advance(QUIET_MS);
    for (const check of barred) await check();
    await this.#endHour(hour);
  }

  async #beginHour(hour: Hour): Promise<void> {
    const changesKit = (hour.isReleased === true) !== (this.#hour.isReleased === true);
    this.#hour = hour;
    this.#bank.isDown = hour.trouble === 'bank outage';
    if (this.#apps.length === 0) await this.#start();
    else if (changesKit || this.#bank.isDown) await this.#handOver();
  }

  async #endHour({ trouble }: Hour): Promise<void> {
    const from = this.#site.now - STORE_MS;
    if (trouble === 'days off') {
      this.#crash();
      await this.#cluster.advance(QUIET_MS);
    }
    if (trouble === 'cluster outage') {
      this.#site.crash(null);
      await this.#cluster.advance(QUIET_MS);
    }
    await this.#site.skip(trouble === 'days off' ? 30 * HOUR_MS : HOUR_MS);
    if (trouble === 'cluster outage') await this.#site.start();
    if (trouble === 'days off' || trouble === 'cluster outage') this.#losses.push({ from, to: this.#site.now });
  }

  /** Returns a check for each run that a rollback must leave as it is. */
  async #barredRuns(): Promise<readonly (() => Promise<void>)[]> {
    await this.#cluster.advance(QUIET_MS);
    await this.#close(this.#apps.splice(0));
    // A rollback is the remedy for code that does not fit.
    const runs = (await this.#openRuns()).filter(
      ({ stop }) =>
        stop !== undefined && needsOperator(stop) && stop.kind !== 'mismatch' && stop.kind !== 'missingUndo',
    );
    const unanswered = await this.#cluster.run(Promise.all(runs.map(({ id }) => this.#read(id))));
    return runs.flatMap(({ id }, i) => {
      if (unanswered[i]?.requestedRepairs !== undefined) return [];
      const { accounts } = this.#newest.get(id)!;
      const requests = (): number =>
        accounts
          .values()
          .reduce((sum, each) => sum + (each.charges?.requests.length ?? 0) + (each.refunds?.requests.length ?? 0), 0);
      const before = requests();
      this.#count('stop in a rollback');
      return async () => {
        const run = await this.#cluster.run(this.#read(id));
        if (requests() > before || run?.endedAt !== null) this.#fault(id, 'the release has got past a stop');
      };
    });
  }

  /** Deploys correct code, and lets hours and then days pass until no run is open. */
  async #finish(): Promise<void> {
    await this.#beginHour({ faults: [] });
    await this.#handOver();
    for (let round = 0; round < MAX_ROUNDS; round++) {
      await this.#cluster.advance(round % 3 === 0 ? 15_000 : 3000);
      const open = await this.#operate();
      if (round === CALM_ROUNDS) this.#judgeHealing(open);
      if (open.length === 0 && round > 0) break;
      if (round % 3 !== 2) continue;
      await this.#cluster.advance(15_000);
      if (round < CALM_ROUNDS || round % 6 === 5) await this.#site.skip(HOUR_MS);
      else {
        await this.#endHour({ faults: [], trouble: 'days off' });
        await this.#start();
      }
    }
    await this.#cluster.advance('3s');
    await this.#noteEnds();
    for (const { id, state, reason } of await this.#openRuns()) this.#fault(id, `the run stays ${state}: ${reason}`);
  }

  // The operator

  async #openRuns(): Promise<readonly RunInfo[]> {
    const lists = this.#site.clients.map((each) => listRuns(each, 'orders', { limit: Infinity, now: Infinity }));
    return (await this.#cluster.run(Promise.all(lists))).flatMap(({ runs }) => runs);
  }

  #read(id: string): Promise<kit.RunDescription | null> {
    return readRun(this.#site.clientOf(id), { service: 'orders', flow: ORDER.name, id });
  }

  /** Resolves with false if the state of the run does not allow the repair. */
  async #repair(id: string, repair: Repair): Promise<boolean> {
    const environment = { ...kitEnvironment(this.#cluster), wallNow: () => this.#site.now };
    const run = { service: 'orders', flow: ORDER.name, id };
    this.#log(`${id}: operator: ${JSON.stringify(repair)}`);
    try {
      await repairRun(this.#site.clientOf(id), run, repair, { author: 'ada', waitMs: 0, environment });
      this.#count('withoutEffect' in repair ? 'settle without effect' : repair.action);
      return true;
    } catch (error) {
      if (!kit.KvorumError.is(error) || !/NOT_FOUND|RUN_FINISHED|CAS_FAILED/u.test(error.code)) throw error;
      this.#log(`${id}: ${error.message}`);
      return false;
    }
  }

  #requestCancels(orders: readonly OrderCase[]): Promise<unknown> {
    return Promise.all(
      orders.map(({ id, cancel }) => {
        const child = cancel!.isOfChild === true ? this.#newest.get(id)?.children.at(-1) : undefined;
        if (child !== undefined) child.isCancelledByHand = true;
        return this.#repair(child?.id ?? id, { action: 'cancel' });
      }),
    );
  }

  async #cancel(orders: readonly OrderCase[]): Promise<void> {
    await this.#cluster.run(this.#requestCancels(orders));
  }

  /** Repairs the stopped runs, and restarts failed orders. Returns the runs that are open. */
  async #operate(): Promise<readonly Pick<RunInfo, 'id' | 'reason'>[]> {
    const open = await this.#openRuns();
    const restarted = (await this.#noteEnds()).filter(
      ({ order, parent, life }) => !parent && life === 1 && order.restart,
    );
    const stopped = open.filter(({ stop }) => stop !== undefined && needsOperator(stop));
    await this.#cluster.run(Promise.all(stopped.map(({ id }) => this.#help(id))));
    await this.#cluster.run(Promise.all(restarted.map((books) => this.#restart(books))));
    return [
      ...open,
      ...restarted.map(({ id }) => ({ id, reason: null })).filter(({ id }) => this.#newest.get(id)!.life > 1),
    ];
  }

  async #help(id: string): Promise<void> {
    const run = await this.#read(id);
    const books = this.#newest.get(id)!;
    if (run?.stop === undefined || !needsOperator(run.stop) || run.requestedRepairs !== undefined) return;
    const { stop } = run;
    this.#log(`${id}: the operator sees ${JSON.stringify(stop)}`);
    this.#count(stop.kind === 'unknownOutcome' ? stop.obstacle! : stop.kind);
    this.#judgeStop(books, stop);
    for (const repair of decide(run, books, this.#site.now, this.#random.float())) {
      // Two operators may decide on the same stop at once.
      const times = this.#random.chance(0.2) ? 2 : 1;
      await Promise.all(Array.from({ length: times }, () => this.#repair(id, repair)));
    }
  }

  async #restart(books: RunBooks): Promise<void> {
    const { id, order } = books;
    const { state, lastingSteps = [] } = this.#ends.get(books)!;
    if (state === 'finished') return;
    const repeat = order.restart === 'named' ? lastingSteps : [];
    const isRestarted = await this.#repair(id, { action: 'restart', input: { life: 2 }, repeat });
    if (isRestarted) this.#booksOf(id, 2);
    if (isRestarted && repeat.length < lastingSteps.length) this.#fault(id, 'a restart has repeated steps unasked');
  }

  // Verdicts

  /** Reads the runs that kit_runs shows as ended since the last call, and returns their books. */
  async #noteEnds(): Promise<readonly RunBooks[]> {
    const rows = this.#database.file.prepare(`select distinct id, input->>'life' as life from ends`).all();
    const ended = rows
      .map(({ id, life }) => this.#booksOf(String(id), Number(life)))
      .filter((each) => !this.#ends.has(each));
    const runs = await this.#cluster.run(Promise.all(ended.map(({ id }) => this.#read(id))));
    for (const [i, run] of runs.entries()) if (run !== null && run.endedAt !== null) this.#ends.set(ended[i]!, run);
    return ended.filter((books) => this.#ends.has(books));
  }

  #judgeStop(books: RunBooks, stop: kit.RunStop): void {
    const { id, order } = books;
    if (this.#exposed.has(order)) return void this.#helped.add(order);
    const isOld = this.#site.now >= this.#startedAt.get(order)! + KEY_HOURS * HOUR_MS;
    // A parent that fails cancels its children.
    const mayBeCancelled = books.parent !== null;
    const isDue =
      stop.kind === 'pointOfNoReturn'
        ? hasShipped(books, { endOf: () => null })
        : stop.kind === 'unknownOutcome'
          ? !order.isSelfHealing || (stop.obstacle === 'oldKey' ? isOld : stop.obstacle === 'ended' && mayBeCancelled)
          : /mistake|mismatch|missingUndo/u.test(stop.kind) && this.#typos.has(order);
    if (isDue) this.#helped.add(order);
    else this.#fault(id, `the run needs an operator without cause: ${JSON.stringify(stop)}`);
  }

  #judgeHealing(open: readonly Pick<RunInfo, 'id' | 'reason'>[]): void {
    for (const { id, reason } of open) {
      const { order, life } = this.#newest.get(id)!;
      if (order.isSelfHealing && life === 1 && !this.#helped.has(order) && reason !== null)
        this.#fault(id, `the run has not healed: ${reason}`);
    }
  }

  #judge(): void {
    const commits = this.#database.file.prepare(
      'select at from books where id = ? and life = ? and effect = ? and isUndo = ?',
    );
    const evidence: Evidence = {
      endOf: (books) => this.#ends.get(books) ?? null,
      commitsOf: ({ id, life }, name, isUndo) =>
        commits.all(id, life, name, Number(isUndo)).map(({ at }) => Number(at)),
      isCutOff: ({ beganAt, endedAt }: Attempt) =>
        this.#losses.some(({ from, to }) => beganAt <= to && endedAt >= from),
    };
    for (const books of this.#books.values()) {
      const end = this.#ends.get(books);
      this.#log(`${books.id}: life ${books.life} has ended: ${JSON.stringify(end)}`);
      // A restore may lose a restart that has not begun.
      if (books.parent === null) this.#count(end?.state ?? excused('A restore loses a call', 'lost restart'));
      const faults = this.#exposed.has(books.order) ? [] : faultsOf(books, evidence);
      for (const fault of [...keyFaults(books), ...faults]) this.#fault(books.id, fault);
    }
    for (const { id } of this.#plan.cases)
      if (!this.#faults.has(id) && !this.#ends.has(this.#booksOf(id, 1))) this.#fault(id, 'the run has no end');
  }
}
