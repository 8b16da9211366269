/**
 * Instances of a service that share 64 shards through the client library, and callers that route
 * requests to them. Instances start, pause, lose their connection, die and leave.
 * docs/internals/how-it-is-tested.md lists the rules that this workload checks.
 */
import { KvorumError } from '../../../src/errors.ts';
import { shardOfKey } from '../../../src/base/key-hash.ts';
import type { Space } from '../../../src/shard/space.ts';
import type { Random } from '../../../src/testing/random.ts';
import type { LogRules } from '../log-rules.ts';
import { leastMoves } from '../naive-quotas.ts';
import type { ShardGrant } from '../shard-model.ts';
import { GuardedTable } from '../shards/guarded-table.ts';
import { OrderService, type Habits } from '../shards/order-service.ts';
import { OwnershipCheck } from '../shards/ownership-check.ts';
import { RoutedCalls } from '../shards/routed-calls.ts';
import { ServiceNetwork } from '../shards/service-network.ts';
import { ServiceProcess } from '../shards/service-process.ts';
import { clockBounds, contradict, thinkMs, type Stage, type Workload } from './workload.ts';

const SPACE = 'orders';
const SHARDS = 64;
const KEYS = Array.from({ length: 200 }, (_, i) => `order ${i}`);
/** Maximum relative difference between the clocks of owners and nodes. */
const CLOCK_ERROR = 0.01;
/** Time that elections, commits and the ticks of the leader add to a limit. */
const SLACK_MS = 2500;
/** Maximum delay between two calls of an `onAcquire` that fails. */
const MAX_BACKOFF_MS = 10_000;
/** Maximum number of rounds of balancing; each moves at least a tenth of the shards. */
const MAX_ROUNDS = 12;

interface Settings {
  readonly drainMs: number;
  readonly stabilizationMs: number;
  readonly maxMovingRatio: number;
  readonly ttlMs: number;
  readonly versions: readonly string[];
  readonly weights: readonly number[];
  /** Mean time between two moves by an operator. */
  readonly movingMs: number;
  readonly habits: Habits;
}

interface Begun {
  readonly shard: number;
  readonly token: number;
  readonly at: number;
}

export class ShardOwners implements Workload {
  readonly #stage: Stage;
  readonly #random: Random;
  readonly #settings: Settings;
  readonly #check: OwnershipCheck;
  readonly #table: GuardedTable;
  readonly #network = new ServiceNetwork();
  readonly #calls: RoutedCalls;
  readonly #caller: ServiceProcess;
  /** Running instances, by slot. */
  readonly #services = new Map<string, OrderService>();
  readonly #begun: Begun[] = [];
  /** Ownerships that the service has released without a request. */
  readonly #givenUp = new Set<string>();

  constructor(stage: Stage, random: Random) {
    this.#stage = stage;
    this.#random = random;
    const rng = random.fork();
    const { marks } = stage.asking;
    const told = {
      violated: (error: Error): void => stage.observer.onViolation(error),
      hit: (what: string): void => marks.hit(what),
    };
    this.#check = new OwnershipCheck({
      ...told,
      began: ({ number, token }) => this.#begun.push({ shard: number, token, at: stage.asking.now }),
    });
    this.#table = new GuardedTable(told.violated);
    this.#calls = new RoutedCalls({ network: this.#network, space: SPACE, ...told });
    this.#caller = this.#process('caller', random.fork());
    this.#settings = {
      drainMs: rng.pick([300, 1000, 3000]),
      stabilizationMs: rng.pick([200, 500, 1500]),
      maxMovingRatio: rng.pick([0.1, 0.3, 1]),
      ttlMs: rng.pick([1000, 1500, 3000]),
      versions: rng.pick([['1'], ['1'], ['1', '2']]),
      weights: rng.pick([[1], [1, 1, 3]]),
      movingMs: rng.pick([Infinity, Infinity, 300]),
      habits: {
        loadMs: rng.pick([5, 50, 500]),
        workMs: rng.pick([500, 2000]),
        callMs: rng.pick([30, 200, 1000]),
        flushMs: rng.pick([5, 50, 500, 4000]),
        failing: rng.pick([0, 0, 0.1]),
        careless: rng.pick([0, 0.3]),
        storing: rng.pick([0, 0.1]),
      },
    };
  }

  async run(): Promise<void> {
    const { shards } = this.#stage.plan.coordination;
    if (shards === 0) return;
    const slots = Array.from({ length: shards }, (_, i) => this.#slot(`s${i + 1}`, this.#random.fork()));
    await Promise.all([this.#operate(this.#random.fork()), ...slots, this.#call(this.#random.fork())]);
  }

  /**
   * Creates the space, unless an instance has already done so. Then moves shards, and pauses and
   * resumes balancing, like a busy operator.
   */
  async #operate(rng: Random): Promise<void> {
    const { drainMs, stabilizationMs, maxMovingRatio, movingMs } = this.#settings;
    const { asking } = this.#stage;
    const { client } = this.#process('operator', rng.fork());
    const space = client.shards(SPACE);
    const settings = { drainTimeout: drainMs, stabilizationTime: stabilizationMs, maxMovingRatio, shards: SHARDS };
    while (!this.#stage.stopped && !(await succeeds(space.create(settings)))) await asking.sleep(100);
    // A space needs a finished upgrade, so the clients may stop before one exists.
    const isBusy = !this.#stage.stopped && movingMs < Infinity;
    while (isBusy && !this.#stage.stopped) {
      await asking.sleep(rng.float() * 2 * movingMs);
      const [names, timeout] = [[...this.#services.keys()], 1000];
      if (rng.chance(0.1)) await succeeds(rng.chance(0.5) ? space.pause({ timeout }) : space.resume({ timeout }));
      if (names.length > 0) await succeeds(space.move(rng.between(0, SHARDS - 1), rng.pick(names), { timeout }));
    }
    // The quiet phase expects that the shards are balanced.
    while (isBusy && !(await succeeds(space.resume({ timeout: 1000 })))) await asking.sleep(100);
    await client.close();
  }

  #process(name: string, random: Random): ServiceProcess {
    const { asking, plan } = this.#stage;
    const { fastest } = clockBounds(plan);
    // The slowest allowed clock is the most dangerous one.
    const clockRate = fastest * random.pick([1 / (1 + CLOCK_ERROR), 1, 1 + CLOCK_ERROR]);
    // In a slower network more messages overtake each other.
    const delayMs = random.pick([1, 1, 20, 200]);
    return new ServiceProcess({
      name,
      cluster: asking.cluster,
      random,
      clockRate,
      delayMs: () => 0.2 + random.float() * delayMs,
      // Short, so that all leases have ended when the run ends.
      sessionTtlMs: 3000,
    });
  }

  // Instances.

  /** Runs one process after the other under one name and address. */
  async #slot(name: string, rng: Random): Promise<void> {
    const { asking } = this.#stage;
    while (!this.#stage.stopped) {
      await asking.sleep(thinkMs(this.#stage, rng) * rng.pick([0, 1, 5]));
      if (this.#stage.stopped) break;
      const service = await this.#start(name, rng);
      if (service === null) continue;
      await this.#live(service, rng);
      if (this.#stage.stopped) break;
      this.#services.delete(name);
      await this.#end(service, rng);
    }
  }

  async #start(name: string, rng: Random): Promise<OrderService | null> {
    const { ttlMs, drainMs, versions, weights, habits } = this.#settings;
    const process = this.#process(name, rng.fork());
    const service = new OrderService({
      process,
      space: SPACE,
      habits,
      table: this.#table,
      check: this.#check,
      random: rng.fork(),
    });
    const address = `${name}:80`;
    this.#calls.serve(service, address);
    this.#log(`${name} starts`);
    const options = {
      address,
      ttl: ttlMs,
      drainTimeout: drainMs,
      shards: SHARDS,
      timeout: 5000,
      version: rng.pick(versions),
      weight: rng.pick(weights),
    };
    if (!(await succeeds(service.join(options)))) {
      process.kill();
      return null;
    }
    this.#services.set(name, service);
    this.#log(`${name} has joined with lease ${service.instance?.lease}`);
    return service;
  }

  /** Works until the instance has to stop, or the fault phase is over. */
  async #live(service: OrderService, rng: Random): Promise<void> {
    const { process, instance } = service;
    const { asking, plan } = this.#stage;
    const { ttlMs } = this.#settings;
    const end = asking.now + rng.float() * rng.pick([0.2, 0.5, 2]) * plan.faultPhaseMs;
    const isOver = (): boolean => this.#stage.stopped || asking.now >= end;
    while (!isOver()) {
      await asking.sleep(Math.min(end - asking.now, rng.float() * 2 * ttlMs) + 1);
      if (isOver()) break;
      const ms = rng.float() * rng.pick([0.3, 1, 2]) * ttlMs;
      const mishap = rng.pick(['none', 'none', 'pause', 'pause', 'cut off', 'clock jump', 'release'] as const);
      if (mishap === 'none') continue;
      this.#log(`${process.name}: ${mishap} ${Math.round(ms)}`);
      if (mishap === 'clock jump') process.jumpClock(ms);
      else if (mishap === 'release') {
        await this.#startCalls(service, rng);
        process.enter(() => {
          for (const shard of instance?.owned ?? []) {
            if (!rng.chance(0.1)) continue;
            this.#givenUp.add(`${shard.number} ${shard.token}`);
            shard.release();
          }
        });
      } else {
        if (mishap === 'pause') process.pause();
        else process.cutOff();
        await asking.sleep(ms);
        process.resume();
        process.reconnect();
      }
    }
  }

  async #end(service: OrderService, rng: Random): Promise<void> {
    const { process, instance } = service;
    const how = rng.pick(['kill', 'kill', 'close', 'close', 'close and kill', 'abandon'] as const);
    await this.#startCalls(service, rng);
    this.#log(`${process.name}: ${how}`);
    if (how === 'kill') return process.kill();
    if (how === 'abandon') {
      await instance?.abandon().catch(() => undefined);
      return process.kill();
    }
    if (how === 'close') return this.#close(service);
    const closing = instance?.close().catch(() => undefined);
    await this.#stage.asking.sleep(rng.float() * this.#settings.drainMs);
    process.kill();
    void closing;
  }

  async #close({ process }: OrderService): Promise<void> {
    const { asking } = this.#stage;
    const { loadMs, flushMs, workMs, callMs } = this.#settings.habits;
    await process.client.close().catch(() => undefined);
    // Functions that take longer than the drain timeout are still running.
    await asking.sleep(1.1 * (loadMs + flushMs + callMs + 2 * workMs) + 1000);
    this.#check.closed(process);
    process.kill();
  }

  // Callers.

  async #call(rng: Random): Promise<void> {
    const { asking } = this.#stage;
    while (!this.#stage.stopped) {
      await asking.sleep(thinkMs(this.#stage, rng));
      await this.#route(rng.pick(KEYS), rng);
    }
    await this.#caller.client.close();
  }

  async #route(key: string, rng: Random): Promise<void> {
    await this.#calls.call(this.#caller, key, rng.pick([500, 2000, 5000]));
  }

  /** Starts some calls, so that they are running when a fault hits the instance. */
  async #startCalls({ instance }: OrderService, rng: Random): Promise<void> {
    const owned = new Set(instance?.owned.map(({ number }) => number));
    const keys = KEYS.filter((key) => owned.has(shardOfKey(key, SHARDS)));
    for (let i = 0; i < 4 && keys.length > 0; i++) void this.#route(rng.pick(keys), rng);
    await this.#stage.asking.sleep(rng.float() * this.#settings.habits.callMs);
  }

  // Quiet phase: no faults are injected.

  async finish(): Promise<void> {
    const { asking, plan } = this.#stage;
    if (plan.coordination.shards === 0) return;
    if (this.#services.size === 0) await this.#start('last', this.#random.fork());
    for (const { process } of this.#services.values()) {
      process.resume();
      process.reconnect();
    }
    await this.#settled();
    // Again with restarted replicas, although no node has failed.
    const [first] = this.#services;
    if (first !== undefined && this.#services.size > 1 && this.#random.chance(0.5)) {
      const [name, { process }] = first;
      process.kill();
      this.#services.delete(name);
      await this.#settled();
    }
    await Promise.all([...this.#services.values()].map((service) => this.#close(service)));
    const end = asking.now + this.#settings.ttlMs + SLACK_MS;
    while ((this.#space()?.instances.size ?? 0) > 0) {
      if (asking.now > end) throw new Error('an instance is still in the shard space after it was closed');
      await asking.sleep(20);
    }
  }

  #space(): Space | undefined {
    const { asking, observer } = this.#stage;
    const leader = observer.nodes.find(({ simNode }) => simNode !== null && simNode === asking.cluster.leader);
    return leader?.parts?.replica.machine.coordinator.shards.table.get(SPACE);
  }

  /**
   * Every shard soon has an owner, then each instance has its share, and each owner works on its
   * shards.
   */
  async #settled(): Promise<void> {
    const { asking, observer, plan } = this.#stage;
    const { drainMs, stabilizationMs, ttlMs, versions, habits } = this.#settings;
    const { slowest } = clockBounds(plan);
    const ownedMs = ttlMs + drainMs + stabilizationMs + SLACK_MS + 2 * plan.timing.electionTimeoutMs;
    const balancedMs = ownedMs + MAX_ROUNDS * (drainMs + 200);
    let [instances, changedAt] = ['', asking.now];
    let [version, grantedAt] = [0, asking.now];
    for (;;) {
      const space = this.#space();
      const now = [...(space?.instances.keys() ?? [])].join();
      if (now !== instances) [instances, changedAt] = [now, asking.now];
      if (space !== undefined && space.record.version !== version) {
        [version, grantedAt] = [space.record.version, asking.now];
      }
      // While versions are mixed, balancing waits for a minute.
      const isBalancing = versions.length === 1;
      const problems: readonly (readonly [string | null, number, number])[] =
        space === undefined
          ? [['there is no shard space', changedAt, ownedMs]]
          : [
              [unowned(space), changedAt, ownedMs],
              [isBalancing ? unbalanced(space) : null, changedAt, balancedMs],
              [this.#idle(space), grantedAt, habits.loadMs + MAX_BACKOFF_MS + SLACK_MS],
            ];
      const elected = Math.max(...observer.electedAt.values());
      for (const [problem, since, limitMs] of problems) {
        const stableMs = (asking.now - Math.max(since, elected)) * slowest;
        if (problem !== null && stableMs > limitMs)
          throw new Error(`${problem}, ${Math.round(stableMs)} ms after the last disturbance`);
      }
      if (problems.every(([problem]) => problem === null)) return;
      await asking.sleep(20);
    }
  }

  /** A shard whose owner does not work on it; null: there is none. */
  #idle(space: Space): string | null {
    const working = new Set<string>();
    for (const { instance } of this.#services.values()) {
      for (const { number, token } of instance?.owned ?? []) working.add(`${number} ${token}`);
    }
    const idle = space.shards.findIndex(
      ({ owner, token, drainVersion }, number) =>
        owner !== 0 && drainVersion === 0 && !working.has(`${number} ${token}`),
    );
    return idle === -1 ? null : `the owner of shard ${idle}, lease ${space.shards[idle]?.owner}, does not work on it`;
  }

  // Checks after the run.

  check(rules: LogRules): void {
    const { fastest } = clockBounds(this.#stage.plan);
    const grants = new Map(rules.shards.grants.map((grant) => [`${grant.shard} ${grant.token}`, grant]));
    const begun = new Map(this.#begun.map((one) => [`${one.shard} ${one.token}`, one]));
    for (const [name, one] of begun) {
      const grant = grants.get(name);
      const granted = grant === undefined ? undefined : rules.steps[grant.index];
      if (granted === undefined || granted.at > one.at) contradict(one, grant);
    }
    for (const [name, grant] of grants) {
      const ended = grant.endedAt === null ? undefined : rules.steps[grant.endedAt];
      const acknowledged = grant.acknowledgedAt === null ? undefined : rules.steps[grant.acknowledgedAt];
      if (grant.how === 'revoked' && ended !== undefined) {
        const drainMs = acknowledged === undefined ? 0 : ended.at - acknowledged.at;
        if (drainMs * fastest < grant.drainTimeoutMs) contradict({ ...grant, drainMs }, 'its drain timeout is longer');
      }
      const isAsked = grant.drainedAt !== null || this.#givenUp.has(name);
      if (grant.how === 'released' && !isAsked) contradict(grant, 'nobody asked the owner to release the shard');
      this.#seeElections(grant, rules, begun.get(name)?.at);
      if (grant.how === 'lost' && !begun.has(name)) {
        this.#stage.asking.marks.hit('a next owner is lost before it begins');
      }
    }
  }

  /** Marks the steps of a handoff during which a leader was elected. */
  #seeElections(grant: ShardGrant, { steps }: LogRules, begunAt: number | undefined): void {
    const { asking, observer } = this.#stage;
    const at = (index: number | null): number | undefined => (index === null ? undefined : steps[index]?.at);
    const times = {
      'before a drain is acknowledged': [at(grant.drainedAt), at(grant.acknowledgedAt)],
      'while a shard drains': [at(grant.acknowledgedAt), at(grant.endedAt)],
      'before the next owner begins': [at(grant.index), begunAt],
    };
    for (const [step, [from, to]] of Object.entries(times)) {
      if (from === undefined || to === undefined) continue;
      const isHit = [...observer.electedAt.values()].some((elected) => elected > from && elected < to);
      if (isHit) asking.marks.hit(`a leader is elected ${step}`);
    }
  }

  #log(line: string): void {
    this.#stage.asking.log(line);
  }
}

/** A shard without an owner; null: there is none. After repeated losses a shard waits. */
function unowned({ shards }: Space): string | null {
  const free = shards.findIndex(({ owner, losses }) => owner === 0 && losses < 3);
  return free === -1 ? null : `shard ${free} has no owner`;
}

/** Instances that are not at their share; null: all are. Moved shards stay where they are. */
function unbalanced(space: Space): string | null {
  if (space.shards.some(({ drainVersion }) => drainVersion !== 0)) return 'a shard still drains';
  if (space.shards.some(({ owner, pinned }) => owner === 0 || pinned !== 0)) return null;
  const moves = leastMoves(space.candidates());
  return moves === 0 ? null : `${moves} shards have to move until each instance has its share`;
}

async function succeeds(promise: Promise<unknown>): Promise<boolean> {
  try {
    await promise;
    return true;
  } catch (error) {
    if (KvorumError.is(error)) return false;
    throw error;
  }
}
