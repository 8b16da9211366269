/**
 * World plays a plan on a simulated cluster: all its cases at once, with the real services. Each
 * hour begins with a burst of work, and its fault comes in the middle of that.
 */
import type { DatabaseSync } from 'node:sqlite';

import { isTransient } from '../../../../src/base/retry.ts';
import type { Client } from '../../../../src/client/index.ts';
import { listRuns } from '../../../../src/kit/flow/record/run-list.ts';
import { readRun } from '../../../../src/kit/flow/record/read-run.ts';
import type { StoredMessage } from '../../../../src/kit/flow/stored/records.ts';
import { repairRun } from '../../../../src/kit/flow/repair/repair-calls.ts';
import type { Repair } from '../../../../src/kit/flow/stored/repair-request.ts';
import { continueRun } from '../../../../src/kit/flow/run/replay/decisions.ts';
import * as kit from '../../../../src/kit/index.ts';
import { ServiceKeys, shardOf, sortable } from '../../../../src/kit/keys.ts';
import { Random } from '../../../../src/testing/index.ts';
import type { SimCluster, SimProcess } from '../../../../src/testing/index.ts';
import { delayEvents, divertLocalReads } from '../../local-reads/late-client.ts';
import { kitEnvironment } from '../../sim.ts';
import { Accounts } from './accounts.ts';
import { Books, HOUR_MS, receiptOf } from './books.ts';
import { keepsIds } from './cases.ts';
import type { DatabaseEvent, FlowCase, Way, WorldEvent, WorldPlan } from './cases.ts';
import { Costs } from './costs.ts';
import { EDIT_MARK } from './edits.ts';
import { excused } from './excuses.ts';
import { CHILD, childFlow, flowOf, INVALID, RIVAL, VERSIONED_CHILD } from './flow-code.ts';
import type { Order, Surroundings } from './flow-code.ts';
import { faultsOf, lateBooking } from './model.ts';
import type { Observed } from './model.ts';
import { nodesOf } from './programs.ts';
import type { Program } from './programs.ts';
import { Site } from './site.ts';
import { WorldDatabase } from './world-database.ts';
import type { DatabaseLink } from './world-database.ts';

type Code = 'old' | 'new';
type App = SimProcess<{
  readonly orders: kit.Service;
  readonly flows: ReadonlyMap<string, kit.Flow<Order, void>>;
  readonly publish: (tx: kit.Transaction, data: Note) => void;
}>;

type End = Pick<Observed, 'state' | 'round'>;
type Note = Readonly<Record<'flow' | 'order' | 'message' | 'data', string>>;

export interface WorldResult {
  /** Id of a case → what is wrong with it. */
  readonly faults: ReadonlyMap<string, readonly string[]>;
  /** Cases that were held at some time. */
  readonly held: ReadonlySet<string>;
  readonly costs: Costs;
}

export interface WorldOptions {
  /** Kit of the workers, which the model judges. Default: this one. */
  readonly judgedKit?: typeof kit | undefined;
  /** Kit of the old code. Default: the judged one. */
  readonly oldKit?: typeof kit | undefined;
  readonly log?: ((line: string) => void) | undefined;
}

/** Longer than a lease, and three times the 10 s after which a replay stands still. */
const QUIET_MS = 45_000;
/** Hours after the last event in which all runs must end, for each version of the code. */
const MAX_HOURS = 30;
/** Time in which a run gets from its timer to its third step, if each statement is slow. */
const MAX_TOSS_MS = 15_000;
const RELAY_LOOK_MS = 10;
/** Delay of a batch of watch events in every third world: longer than several commits. */
const MAX_EVENT_DELAY_MS = 30;
/** Room for about 20 waiting runs. Half of the processes evict the others. */
const SMALL_IDLE_BYTES = 300_000;
/** Life of a row in kit_runs. The input of a scheduled run is its time. */
const LIFE = `coalesce(input->>'life', 1)`;
const TEXT = { type: 'string' } as const;
const NOTE = { type: 'object', properties: { flow: TEXT, order: TEXT, message: TEXT, data: TEXT } } as const;
/** Reads and commits that a case may cost for each call of its flow, and for each hour. */
const CALL_COST = 20;
const HOUR_COST = 10;
const KEYS = new ServiceKeys('orders');

export async function playWorld(plan: WorldPlan, options: WorldOptions = {}): Promise<WorldResult> {
  const site = new Site(plan.seed, plan.cells);
  try {
    await site.open();
    return await new World(site, plan, options).play();
  } finally {
    site.cluster.close();
  }
}

class World {
  readonly #site: Site;
  readonly #cluster: SimCluster;
  readonly #plan: WorldPlan;
  readonly #options: WorldOptions;
  readonly #random: Random;
  readonly #database: WorldDatabase;
  readonly #db: DatabaseSync;
  /** Of the newest process. */
  #link: DatabaseLink = { delayMs: 0 };
  readonly #costs = new Costs();
  readonly #accounts = new Accounts();
  readonly #books = new Map<string, Books>();
  /** `ID LIFE` → time of the start. */
  readonly #startedAt = new Map<string, number>();
  readonly #cancelledAt = new Map<string, number>();
  readonly #faults = new Map<string, string[]>();
  readonly #held = new Set<string>();
  /** Cases that were held or stuck for their code, and cases that have asked for an operator. */
  readonly #misfits = new Set<string>();
  readonly #doubted = new Set<string>();
  /** Cases that the new version has begun, and that were held by code without that version. */
  readonly #tooNew = new Set<string>();
  /**
   * Cases that have to follow one version: they were past the edit, or have come to it or failed
   * only under the new code.
   */
  readonly #follows = new Map<string, Code>();
  /** The newest last. */
  #apps: App[] = [];
  #code: Code = 'old';
  #producer: SimProcess<kit.Service> | null = null;
  #hours = 0;
  /** Number of doubts that the operator has resolved. */
  #resolved = 0;

  constructor(site: Site, plan: WorldPlan, options: WorldOptions) {
    this.#site = site;
    this.#cluster = site.cluster;
    this.#plan = plan;
    this.#options = options;
    this.#random = new Random(plan.seed);
    this.#database = new WorldDatabase(site.cluster);
    this.#db = this.#database.file;
  }

  async play(): Promise<WorldResult> {
    const { events, cases } = this.#plan;
    await this.#start('old');
    await this.#cluster.advance('3s');
    await this.#startProducer();
    const last = Math.max(
      events.length - 1,
      ...cases.flatMap(({ messages, cancelHour, repeatHour }) => [
        cancelHour ?? 0,
        repeatHour ?? 0,
        ...messages.map(({ hour }) => hour),
      ]),
    );
    for (let hour = 0; hour <= last; hour++) await this.#hour(hour);
    if (this.#plan.hasDaysOff) await this.#takeDaysOff();
    const open = await this.#finish(last);
    for (const { id, edit } of cases) {
      const reason = open.get(id);
      if (reason !== undefined && edit.isDeclared) this.#fault(id, `the run stays ${reason}`);
    }
    // Some runs fit only the old code, and after a rollback some fit only the new code.
    let left = open;
    for (const code of ['old', 'new'] as const) {
      if (left.size === 0) break;
      await this.#replace(code);
      left = await this.#finish(last);
    }
    for (const each of cases) {
      if (left.has(each.id)) this.#fault(each.id, `after a rollback, the run stays ${left.get(each.id)}`);
      else this.#judge(each);
      this.#judgeCost(each);
      if (left.has(each.id + RIVAL)) this.#fault(each.id, `its rival stays ${left.get(each.id + RIVAL)}`);
    }
    if (this.#options.oldKit === undefined) await this.#judgeAccounts();
    return { faults: this.#faults, held: this.#held, costs: this.#costs };
  }

  get #now(): number {
    return this.#site.now;
  }

  #booksOf(id: string, life: number): Books {
    const name = `${id} ${life}`;
    if (!this.#books.has(name)) this.#books.set(name, new Books());
    return this.#books.get(name)!;
  }

  #fault(id: string, fault: string): void {
    this.#faults.set(id, [...(this.#faults.get(id) ?? []), fault]);
  }

  // Processes

  async #start(code: Code): Promise<void> {
    await this.#database.recover();
    const { oldKit, judgedKit = kit } = this.#options;
    const { service, topic } = (code === 'old' && oldKit) || judgedKit;
    const events = topic('warehouse', { noted: NOTE }, { key: 'order' });
    const maxIdleBytes = this.#random.chance(0.5) ? SMALL_IDLE_BYTES : undefined;
    const { keepRuns } = this.#plan;
    const link = (this.#link = { delayMs: 0 });
    const app: App = await this.#cluster.startProcess(
      async (options) => {
        const own = options.environment!;
        // The looks of an idle relay would take most of the time of a simulation.
        const environment = {
          ...own,
          maxIdleBytes,
          onDoubt: (cause: string, id: string) => {
            this.#options.log?.(`${id}: doubt: ${cause}`);
            if (cause === 'repeated_id') this.#report(id, 'the start has no effect');
          },
          after: (ms: number, task: () => void) => own.after(ms === RELAY_LOOK_MS ? 500 : ms, task),
        };
        for (const client of this.#site.clientsIn(options)) {
          this.#costs.watch(client);
          divertLocalReads(client, 'oldest');
          if (this.#plan.seed % 3 === 0) delayEvents(client, own, () => own.random() * MAX_EVENT_DELAY_MS);
        }
        const orders = service('orders', {
          ...options,
          cluster: this.#site.clusterOf(options),
          environment,
          db: this.#database.linked(options.db!, link, own),
          ...(keepRuns !== undefined && { keepRuns }),
          publishes: [events],
          onError: (error, { key = '' }) => this.#report(key, error),
        });
        const surroundings: Surroundings = {
          environment: own,
          booksOf: (id, life) => this.#booksOf(id, life),
          executeChild: (id, order) => orders.execute(child, id, order),
          during: this.#watchSlots(),
          works: (id) => void this.#checkDueTimer(id),
          currentKey: () => judgedKit.currentTrace().key,
          got: (data, life) => this.#accounts.got(data, life),
          log: this.#options.log,
        };
        const isReleased = this.#options.oldKit !== undefined;
        const child = orders.flow(CHILD.name, childFlow(surroundings), isReleased ? {} : { concurrency: 2 });
        const [first, second] = [childFlow(surroundings), childFlow(surroundings, 'capture v2')];
        // As the manual says, a rollback keeps the newer function.
        if (code === 'new') orders.flow(VERSIONED_CHILD, second, { version: 2, earlier: { 1: first } });
        else if (!isReleased) orders.flow(VERSIONED_CHILD, first, { earlier: { 2: second } });
        const flows = new Map<string, kit.Flow<Order, void>>();
        for (const { flow, startedBy, edit, hasRival } of this.#plan.cases) {
          const common = {
            ...(hasRival && { concurrency: 1 }),
            ...(typeof startedBy === 'number' && { cron: cronOf(startedBy) }),
          };
          const before = flowOf(edit.before, surroundings);
          const earlier = edit.options?.version === undefined ? {} : { earlier: { 1: before } };
          const [work, changes] =
            code === 'old' ? [before, {}] : [flowOf(edit.after, surroundings), { ...edit.options, ...earlier }];
          flows.set(flow, orders.flow<Order, void>(flow, work, { ...changes, ...common }));
        }
        orders.on(events.noted, ({ data }, tx) => {
          const { flow, order, message, data: index } = data as Note;
          tx.send({ name: flow }, order, message, Number(index));
        });
        await orders.start();
        return { orders, flows, publish: (tx: kit.Transaction, data: Note) => tx.publish(events.noted, data) };
      },
      { db: this.#db },
    );
    this.#apps.push(app);
    this.#code = code;
  }

  async #startProducer(): Promise<void> {
    this.#producer?.crash();
    const main = async (options: kit.ServiceOptions): Promise<kit.Service> => {
      const orders = kit.service('orders', { ...options, cluster: this.#site.clusterOf(options) });
      await orders.start({ producer: true });
      return orders;
    };
    if (this.#options.oldKit === undefined) this.#producer = await this.#cluster.startProcess(main, { db: this.#db });
  }

  /** Returns `Surroundings.during` for one process. */
  #watchSlots(): Surroundings['during'] {
    const steps = new Map<string, number>();
    return async (id, call) => {
      const flow = id.replace(RIVAL, '');
      const other = id === flow ? id + RIVAL : flow;
      // Each cell has its own slots.
      const isBeside = (steps.get(other) ?? 0) > 0 && this.#site.clientOf(other) === this.#site.clientOf(id);
      if (isBeside) this.#fault(flow, 'the run executes beside its rival');
      steps.set(id, (steps.get(id) ?? 0) + 1);
      await call;
      steps.set(id, steps.get(id)! - 1);
    };
  }

  /** Asserts the invariant of LiveRun, as the cluster has it now: a working run has a due timer. */
  async #checkDueTimer(id: string): Promise<void> {
    const revision = this.#site.revisionOf(id);
    if (revision === null) return;
    const start = KEYS.timers(shardOf(id));
    const span = { start, end: start + sortable(Math.ceil(this.#now) + 1000), revision, limit: 1000 };
    const client = this.#site.clientOf(id);
    try {
      const { entries, nextCursor } = await client.keys(span);
      if (nextCursor !== null || entries.some(({ key }) => decodeURIComponent(key.split('/').at(-2)!) === id)) return;
      const ofCase = this.#plan.cases.find((each) => `${id} `.startsWith(`${each.id} `));
      this.#fault(ofCase?.id ?? id, `${id} works without a due timer`);
    } catch (error) {
      // The cell has failed meanwhile.
      if (!kit.KvorumError.is(error) || !isTransient(error)) throw error;
    }
  }

  #report(id: string, error: unknown): void {
    this.#accounts.reported(id, String(error));
    this.#options.log?.(`${id}: ${String(error)}`);
    if (kit.KvorumError.is(error, 'ERR_RUN_STUCK')) {
      this.#held.add(id);
      (/nobody knows|an invalid message|irreversibly/u.test(error.message) ? this.#doubted : this.#misfits).add(id);
      if (error.message.includes('the code lacks it')) this.#tooNew.add(id);
    }
    if (/unexpected error|ERR_INVARIANT/u.test(String(error))) this.#fault(id, String(error));
  }

  /** Hands the shards of all processes but the newest over. */
  async #closeOlder(): Promise<void> {
    for (const app of this.#apps.splice(0, this.#apps.length - 1)) {
      await app.run(({ orders }) => orders.close());
      app.crash();
    }
  }

  async #move(): Promise<void> {
    await this.#stopAll();
    await this.#site.move({ db: this.#db }, (text) => this.#report(/the run (.+?) of /u.exec(text)?.[1] ?? '', text));
    await this.#start(this.#code);
    await this.#startProducer();
  }

  async #replace(code: Code): Promise<void> {
    const older = this.#apps.splice(0);
    const closed = Promise.all(older.map((app) => app.call(({ orders }) => orders.close())));
    await this.#start(code);
    await this.#cluster.run(closed);
    for (const app of older) app.crash();
  }

  async #takeDaysOff(): Promise<void> {
    await this.#stopAll();
    await this.#site.skipDays(2);
    await this.#start(this.#code);
    await this.#startProducer();
    if (!keepsIds(this.#plan)) return;
    // The results have expired.
    const repeated = this.#plan.cases.filter(({ repeatHour }) => repeatHour !== null);
    await this.#producer!.run((orders) =>
      Promise.all(repeated.map(({ flow, id }) => orders.startRun({ name: flow }, id, { life: 1 }))),
    );
  }

  async #stopAll(): Promise<void> {
    for (const app of this.#apps) await app.run(({ orders }) => orders.close());
    this.#crash();
  }

  #crash(): void {
    for (const app of this.#apps.splice(0)) app.crash();
  }

  // Hours

  async #hour(hour: number): Promise<void> {
    const cluster = this.#cluster;
    const { events } = this.#plan;
    const event = events[hour] ?? 'nothing';
    const databaseEvent = this.#plan.databaseEvents[hour] ?? null;
    this.#options.log?.(`hour ${hour}: ${event}, database: ${databaseEvent ?? 'sound'}`);
    const isDown = event === 'outage' || event === 'restore';
    const isSudden = event === 'restore' && (databaseEvent !== null || this.#random.chance(0.7));
    const ends = this.#ends();
    for (const { id, repeatHour } of this.#plan.cases)
      if (repeatHour === hour && ends.has(`${id} 1`)) this.#accounts.startedLate(id);
    await this.#closeOlder();
    if (isDown && !isSudden) this.#site.crash(this.#plan.failingCell);
    const tosses = isSudden ? this.#bookedTosses() : 0;
    // Before the timers are due: their runs would have their copies within milliseconds.
    if (databaseEvent === 'slow') this.#link.delayMs = this.#random.between(1100, 2000);
    if (hour > 0) await this.#skipHour();
    if (events[hour - 1] === 'outage' || events[hour - 1] === 'restore') await this.#site.start();
    if (events[hour - 1] === 'restore') await this.#restore();
    const goesBackEarly = databaseEvent === 'goes back' && this.#random.chance(0.5);
    if (goesBackEarly) await this.#database.goBack();
    const began = this.#now;
    await this.#commit(hour);
    if (isSudden) {
      await this.#failDatabase(databaseEvent);
      if (databaseEvent === 'slow') await this.#awaitToss(tosses);
      else await cluster.advance(this.#random.between(0, databaseEvent === null ? 400 : 8000));
      this.#site.crash(this.#plan.failingCell);
      // The instances are lost with the cluster, and with them the copies that they still owe.
      if (databaseEvent !== null) this.#crash();
    }
    // The other cells go on.
    if (isDown) return this.#plan.failingCell === null ? undefined : await cluster.advance(QUIET_MS);
    await cluster.advance(this.#random.between(0, 40));
    // A move refuses to begin while a repair waits.
    if (event === 'move') await this.#move();
    const cancels = this.#cancel(hour);
    if (!goesBackEarly) await this.#failDatabase(databaseEvent);
    if (this.#plan.databaseEvents[hour + 1] === 'goes back') await this.#database.backUp();
    await this.#happen(event);
    await cluster.run(cancels);
    await cluster.advance(QUIET_MS);
    // Timeouts wait for a database that does not answer. A release may be late by its own rules.
    const isOnlyThisKit =
      this.#options.oldKit === undefined || (this.#code === 'new' && /crash|handoff|deploy/u.test(event));
    await this.#database.recover();
    if (databaseEvent !== null) await cluster.advance(QUIET_MS);
    if (isOnlyThisKit) this.#judgeDeadlines(began);
    await this.#operate();
    if (event === 'failover') await this.#failOver(began);
    if (event === 'snapshot') await this.#site.takeSnapshot();
    const changesCode = (each: WorldEvent): boolean => /deploy|side|rollback/u.test(each);
    this.#noteProgress(!events.slice(0, hour + 1).some(changesCode), !events.slice(hour).some(changesCode));
  }

  #bookedTosses(): number {
    const bookings = [...this.#books.values()].flatMap((books) => [...books.bookings.values()]);
    return bookings.filter(({ effect }) => / is (?:heads|tails)$/u.test(effect)).length;
  }

  /**
   * Waits for the worst time to lose the cluster: runs have just acted on results that a repetition
   * would change. A slow database has their copies seconds later, so a random time often misses.
   */
  async #awaitToss(before: number): Promise<void> {
    const end = this.#cluster.now + MAX_TOSS_MS;
    while (this.#bookedTosses() === before && this.#cluster.now < end) await this.#cluster.advance(100);
    await this.#cluster.advance(this.#random.between(0, 1000));
  }

  async #failDatabase(event: DatabaseEvent | null): Promise<void> {
    const random = this.#random;
    if (event === 'away') this.#database.leave(random.between(2000, 20_000));
    else if (event === 'crash') await this.#database.crash(random.between(100, 3000));
    else if (event === 'goes back') await this.#database.goBack();
    else if (event === 'late copies') {
      await this.#cluster.advance(random.between(0, 100));
      const [app, link] = [this.#apps.pop()!, this.#link];
      app.disconnect();
      await this.#cluster.advance(random.between(0, 10));
      link.delayMs = random.between(0, 20_000);
      await this.#start(this.#code);
      await this.#cluster.advance('25s');
      app.crash();
    }
  }

  async #skipHour(): Promise<void> {
    this.#hours++;
    await this.#site.skip(HOUR_MS);
  }

  async #happen(event: WorldEvent): Promise<void> {
    if (event === 'crash' || event === 'deploy after a crash') {
      this.#crash();
      await this.#start(event === 'crash' ? this.#code : 'new');
    } else if (event === 'side by side') await this.#start('new');
    else if (event === 'handoff') await this.#replace(this.#code);
    else if (event === 'deploy' || event === 'rollback') await this.#replace(event === 'deploy' ? 'new' : 'old');
  }

  /** Commits the starts and messages of an hour. */
  async #commit(hour: number): Promise<void> {
    const { cases } = this.#plan;
    const starts = cases.filter(({ startHour }) => startHour === hour);
    const due = cases.flatMap(({ id, messages }) =>
      messages.filter((each) => each.hour === hour).map((each) => ({ ...each, data: this.#accounts.send(id, each) })),
    );
    const startsBy = (way: Way): readonly FlowCase[] => starts.filter(({ startedBy }) => startedBy === way);
    const sentBy = (way: Way): typeof due => due.filter(({ via }) => via === way);
    for (const { id, startedBy } of starts)
      this.#startedAt.set(`${id} 1`, typeof startedBy === 'number' ? startedBy : this.#now);
    const produced = this.#producer?.call(async (orders) => {
      await orders.tx((tx) => {
        for (const { flow, id, message, followsInvalid } of due)
          if (followsInvalid) tx.send({ name: flow }, id, message, INVALID);
        for (const { flow, id } of startsBy('producer')) tx.start({ name: flow }, id, { life: 1 });
        for (const { flow, id, message, data } of sentBy('producer')) tx.send({ name: flow }, id, message, data);
      });
      await Promise.all([
        ...startsBy('call').map(({ flow, id }) => orders.startRun({ name: flow }, id, { life: 1 })),
        ...sentBy('call').map(({ flow, id, message, data }) =>
          orders.send({ name: flow }, id, message, data).catch((error: unknown) => this.#refused(data, error)),
        ),
      ]);
    });
    await this.#cluster.run(Promise.resolve(produced));
    await this.#apps.at(-1)!.run(({ orders, flows, publish }) =>
      orders.tx((tx) => {
        for (const { flow, id, hasRival } of starts) if (hasRival) tx.start(flows.get(flow)!, id + RIVAL, { life: 1 });
        for (const { flow, id } of startsBy('tx')) tx.start(flows.get(flow)!, id, { life: 1 });
        for (const { flow, id, repeatHour } of cases)
          if (repeatHour === hour) tx.start(flows.get(flow)!, id, { life: 1 });
        for (const { flow, id, message, data } of sentBy('tx')) tx.send({ name: flow }, id, message, data);
        for (const { flow, id, message, data } of sentBy('event'))
          publish(tx, { flow, order: id, message, data: String(data) });
      }),
    );
  }

  #refused(data: number, error: unknown): void {
    if (!kit.KvorumError.is(error, 'ERR_RUN_FINISHED')) throw error;
    this.#accounts.shown(data);
  }

  /** Resolves with false if the state of the run does not allow the repair. */
  #repair({ flow, id }: FlowCase, repair: Repair): Promise<boolean> {
    const settings = {
      author: 'ada',
      waitMs: 0,
      environment: { ...kitEnvironment(this.#cluster), wallNow: () => this.#now },
    };
    return repairRun(this.#site.clientOf(id), { service: 'orders', flow, id }, repair, settings).then(
      () => true,
      (error: unknown) => {
        if (kit.KvorumError.is(error) && /NOT_FOUND|RUN_FINISHED|CAS_FAILED/u.test(error.code)) return false;
        throw error;
      },
    );
  }

  async #cancel(hour: number): Promise<void> {
    const cases = this.#plan.cases.filter(({ cancelHour }) => cancelHour === hour);
    await Promise.all(
      cases.map(async (each) => {
        if (await this.#repair(each, { action: 'cancel' })) this.#cancelledAt.set(each.id, this.#now);
      }),
    );
  }

  /** Does what an operator would do: settles, restarts, and decides about replaced steps. */
  async #operate(): Promise<void> {
    let hasResolved = false;
    const ends = this.#ends();
    for (const each of this.#plan.cases) {
      const { flow, id, edit, isRestarted, messages } = each;
      const books = this.#booksOf(id, 1);
      const { trouble } = books;
      books.trouble = null;
      if (trouble !== null) {
        const { step, byHand } = trouble;
        if (await this.#cluster.run(this.#repair(each, { action: 'settle', step, note: 'by hand' }))) byHand();
      }
      if (isRestarted && ends.get(`${id} 1`) === 'cancelled' && !this.#startedAt.has(`${id} 2`)) {
        const at = this.#now;
        const repeat = (await this.#read(each))?.lastingSteps;
        if (!(await this.#cluster.run(this.#repair(each, { action: 'restart', input: { life: 2 }, repeat })))) continue;
        this.#startedAt.set(`${id} 2`, at);
        const sent = messages.map((message) => [message.message, this.#accounts.send(id, message)] as const);
        await this.#apps
          .at(-1)!
          .run(({ orders }) =>
            orders.tx((tx) => sent.forEach(([message, data]) => tx.send({ name: flow }, id, message, data))),
          );
      }
      if (edit.name === 'replaced step' && this.#held.has(id) && !ends.has(`${id} 1`))
        await this.#decide(each, edit.options!.removed![0]!);
      if (this.#doubted.has(id) && (await this.#resolveDoubt(each))) hasResolved = true;
    }
    await this.#cluster.advance(hasResolved ? QUIET_MS : '1s');
  }

  #read({ flow, id }: FlowCase): Promise<kit.RunDescription | null> {
    return this.#cluster.run(readRun(this.#site.clientOf(id), { service: 'orders', flow, id }));
  }

  /** Does what the stop of a run asks for. Resolves with false if that is nothing. */
  async #resolveDoubt(each: FlowCase): Promise<boolean> {
    const run = await this.#read(each);
    if (run?.stop === undefined) return false;
    const books = this.#booksOf(each.id, (run.input as Partial<Order>).life ?? 1);
    const repair = repairFor(run.stop, books);
    const isDone = repair !== null && (await this.#cluster.run(this.#repair(each, repair)));
    this.#resolved += Number(isDone);
    if (isDone) books.decidedAt = this.#now;
    return isDone;
  }

  /**
   * The run has begun the removed step, without a result. Only the provider knows what happened.
   */
  async #decide({ flow, id }: FlowCase, removed: string): Promise<void> {
    const isBooked = this.#observe(id, 1, '').bookings.some(({ effect }) => effect === removed);
    const steps = [{ name: 'other provider', added: isBooked ? 'skip' : 'run' } as const];
    const decided = continueRun(this.#site.clientOf(id), { service: 'orders', flow, id }, { steps });
    await this.#cluster.run(
      decided.catch((error: unknown) => kit.KvorumError.is(error, 'ERR_CAS_FAILED') || Promise.reject(error as Error)),
    );
  }

  /** All is quiet, so the journal shows how far each run has come. */
  #noteProgress(isFirstCode: boolean, isFinalCode: boolean): void {
    for (const books of this.#books.values()) books.stored = new Set(books.passed);
    for (const { id, edit } of this.#plan.cases) {
      const books = this.#booksOf(id, 1);
      if (edit.isDeclared && isFinalCode && !books.passed.has(EDIT_MARK)) this.#follows.set(id, 'new');
      if (edit.follows === 'passed' && isFirstCode && books.stored.has(EDIT_MARK)) this.#follows.set(id, 'old');
      const mayFailLater = !books.hasThrown && !this.#cancelledAt.has(id);
      if (edit.name === 'added undo' && isFinalCode && mayFailLater) this.#follows.set(id, 'new');
    }
  }

  /** The replica lacks the transactions of this hour, of runs that have not begun to undo them. */
  async #failOver(since: number): Promise<void> {
    const ends = this.#ends();
    const rows = this.#db
      .prepare('select key, id, life, effect, at from books where at >= ? and not isUndo')
      .all(since);
    for (const { key, id, life, effect, at } of rows) {
      const books = this.#booksOf(String(id), Number(life));
      if (ends.has(`${String(id)} ${Number(life)}`) || books.hasThrown || this.#cancelledAt.has(String(id))) continue;
      books.bookings.set(`lost ${String(key)}`, { effect: String(effect), at: Number(at), isLost: true });
      await this.#database.write('delete from books where key = ?', String(key));
      await this.#database.write('delete from kit_done where key = ?', `run:${String(key)}`);
    }
  }

  async #restore(): Promise<void> {
    this.#crash();
    await this.#site.restore(this.#plan.failingCell);
    await this.#start(this.#code);
  }

  /** Lets hours pass until only held and stuck runs are left. Returns them, with their reasons. */
  async #finish(last: number): Promise<ReadonlyMap<string, string>> {
    let before = '';
    // A replay that passes a sleep takes 10 s. An hour skipped then would delay the next sleep.
    await this.#cluster.advance(QUIET_MS);
    for (let hours = 0; ; hours++) {
      await this.#hour(last + 2);
      const lists = this.#site.clients.map((client) => listRuns(client, 'orders', { limit: Infinity, now: this.#now }));
      const runs = (await this.#cluster.run(Promise.all(lists))).flatMap((list) => list.runs);
      const open = new Map(runs.map(({ id, state, reason }) => [id, `${state}: ${reason}`]));
      const now = [
        this.#resolved,
        ...runs.map(({ id, reason }) => (this.#doubted.has(id) ? id + reason : id)).toSorted(),
      ].join();
      const isHalted = runs.every(({ state }) => state === 'held' || state === 'stuck');
      if (runs.length === 0 || (isHalted && now === before) || hours === MAX_HOURS) return open;
      before = isHalted ? now : '';
    }
  }

  // Verdicts

  /** `ID LIFE` → state, from the rows that kit_runs has had. */
  #ends(): Map<string, string> {
    const rows = this.#db.prepare(`select id, ${LIFE} as life, state from ends order by ended_at`).all();
    return new Map(rows.map(({ id, life, state }) => [`${String(id)} ${Number(life)}`, String(state)]));
  }

  #observe(id: string, life: number, state: string, round: number | null = null): Observed {
    const books = this.#booksOf(id, life);
    const rows = this.#db.prepare('select * from books where id = ? and life = ?').all(id, life);
    const [undos, commits] = [rows.filter(({ isUndo }) => isUndo === 1), rows.filter(({ isUndo }) => isUndo === 0)];
    return {
      state,
      round,
      startedAt: this.#startedAt.get(`${id} ${life}`)!,
      bookings: [
        ...books.bookings.values(),
        ...commits.map(({ effect, at }) => ({ effect: String(effect), at: Number(at) })),
      ],
      reversals: [
        ...books.reversals.values(),
        ...undos.map(({ effect, result, results }) => ({ effect: String(effect), result, results: Number(results) })),
      ],
    };
  }

  #judge({ flow, id, edit }: FlowCase): void {
    const follows = edit.follows === 'before' ? 'old' : this.#follows.get(id);
    const programs: Program[] =
      follows === undefined ? [edit.before, edit.after] : [follows === 'old' ? edit.before : edit.after];
    for (const life of this.#startedAt.has(`${id} 2`) ? [1, 2] : [1]) {
      const states = this.#statesOf(flow, id, life);
      if (states.length !== 1) {
        this.#fault(id, `kit_runs has the ends ${JSON.stringify(states)}`);
        continue;
      }
      const run = this.#observe(id, life, states[0]!.state, states[0]!.round);
      this.#options.log?.(`${id}: ${JSON.stringify(run)}`);
      const [fewest = []] = programs.map((program) => faultsOf(program, run)).toSorted((a, b) => a.length - b.length);
      for (const fault of fewest) this.#fault(id, fault);
      if (follows === 'old' && run.bookings.some(({ effect }) => effect === 'new'))
        this.#fault(id, 'the run was past new');
      const cancelledAt = life === 1 && !this.#isMisfit(id) ? this.#cancelledAt.get(id) : undefined;
      const { undoneAt, decidedAt } = this.#booksOf(id, life);
      const late = lateBooking(run, cancelledAt ?? Infinity, [...undoneAt, decidedAt]);
      if (late !== undefined) this.#fault(id, `${late.effect} is booked long after the cancel`);
      const wasQueued = this.#booksOf(id, life).calledAt > (cancelledAt ?? Infinity) + 500;
      if (wasQueued && run.bookings.length > 0)
        this.#fault(id, 'the run has booked, although it was cancelled before it began');
    }
  }

  /** While its code does not fit a run, its waits and its cancel are late. */
  #isMisfit(id: string): boolean {
    return excused('Code changes without a version', this.#misfits.has(id));
  }

  #judgeDeadlines(since: number): void {
    const runsOldCode = this.#code === 'old' || this.#apps.length > 1;
    for (const { id, edit } of this.#plan.cases) {
      if ((edit.name !== 'none' && edit.name !== 'version' && this.#isMisfit(id)) || this.#cancelledAt.has(id))
        continue;
      // A run that is being undone begins no wait, even if changed code asks for one in a replay.
      if (this.#booksOf(id, 1).undoneAt.length > 0) continue;
      // The deadline stays, so the wait must end as soon as its function is back.
      if (excused('Code changes without a version', runsOldCode && this.#tooNew.has(id))) continue;
      for (const wait of this.#booksOf(id, 1).deadlines.overdue(since)) this.#fault(id, `${wait} ends too late`);
    }
  }

  async #judgeAccounts(): Promise<void> {
    const unread = `select value->>'data' as data from ends, json_each(details, '$.unreadMessages.oldest')`;
    for (const { data } of this.#db.prepare(unread).all()) this.#accounts.shown(data);
    // No run is open, so these messages wait for a start, as those for a child of a cancelled run.
    const readEarly = async (client: Client): Promise<void> => {
      for await (const { key, value } of client.entries({ prefix: KEYS.allRuns })) {
        const { data, expires } = (/\/m\/\w/u.test(key) ? JSON.parse(value) : {}) as Partial<StoredMessage>;
        if (expires !== undefined) this.#accounts.shown(data);
      }
    };
    await this.#cluster.run(Promise.all(this.#site.clients.map(readEarly)));
    for (const [id, fault] of this.#accounts.faults()) this.#fault(id, fault);
  }

  #judgeCost({ flow, id, edit }: FlowCase): void {
    const cost = this.#costs.ofCase.get(flow) ?? 0;
    const limit = CALL_COST * nodesOf(edit.before).length + HOUR_COST * this.#hours;
    if (cost > limit) this.#fault(id, `the case has cost ${cost} reads and commits, more than ${limit}`);
  }

  #statesOf(flow: string, id: string, life: number): readonly End[] {
    const select = `select distinct state, coalesce(input->>'round', 0) as round from ends
      where service = 'orders' and flow = ? and id = ? and ${LIFE} = ?`;
    return this.#db
      .prepare(select)
      .all(flow, id, life)
      .map(({ state, round }) => ({ state: String(state), round: Number(round) }));
  }
}

/** Returns null if the run needs no operator, or other code. */
function repairFor(stop: kit.RunStop, { bookings, reversals }: Books): Repair | null {
  if (stop.kind === 'invalidMessage') return { action: 'retry' };
  if (stop.kind === 'pointOfNoReturn') return { action: 'undo' };
  if (stop.kind !== 'unknownOutcome' || stop.obstacle === undefined) return null;
  const { step, of, obstacle } = stop;
  const effect = step.replace(' v2', '');
  const has = (entries: ReadonlyMap<string, { readonly effect: string }>): boolean =>
    entries.values().some((each) => each.effect === effect);
  const settle = { action: 'settle', step, note: 'asked the provider' } as const;
  if (of === 'undo') return has(reversals) ? settle : { action: 'retry' };
  // A cancelled child has reversed its own booking.
  if (has(bookings) && !has(reversals)) return { ...settle, result: receiptOf(effect) };
  return obstacle === 'ended' || of === 'before undo' ? { ...settle, withoutEffect: true } : { action: 'retry' };
}

/** Returns a schedule that has only this time in a year. */
function cronOf(time: number): string {
  const date = new Date(time);
  return `${date.getUTCMinutes()} ${date.getUTCHours()} ${date.getUTCDate()} ${date.getUTCMonth() + 1} *`;
}
