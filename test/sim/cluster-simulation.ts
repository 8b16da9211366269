/**
 * Simulation of a whole cluster from one seed: production nodes on virtual time, disk and network,
 * clients that read and write, and faults. The fault phase checks safety. The quiet phase checks
 * liveness: within a bound every member follows one leader, every client has its answer, and the
 * replicas are equal byte for byte, also after a restart.
 */
import { FEATURE_LEVEL } from '../../src/machine/feature-level.ts';
import type { Machine } from '../../src/machine/machine.ts';
import type { WorldEvent } from '../support/invariants/world.ts';
import { openMemoryStore } from '../../src/storage/memory/memory-store.ts';
import { SimCluster } from '../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../src/testing/sim-node.ts';
import { Random } from '../../src/testing/random.ts';
import { Asking, type ClientCounts } from './asking.ts';
import { Clients } from './clients.ts';
import { Faults } from './faults.ts';
import { checkHistory } from './check-history.ts';
import { LogRules } from './log-rules.ts';
import { Oracle } from './oracle.ts';
import { Observer, type ObservedNode } from './observer.ts';
import { recordText, Replay, type Step } from './replay.ts';
import type { Plan } from './plan.ts';
import { Trace, type TraceWriter } from './trace.ts';
import { Upgrade } from './upgrade.ts';
import { workloads } from './workloads/index.ts';
import type { Stage, Workload } from './workloads/workload.ts';

/**
 * Virtual milliseconds within which the cluster must converge in the quiet phase: elections,
 * back-offs of dials, the transfer of a stalled snapshot.
 */
const CONVERGENCE_MS = 60_000;
/** Maximum age of applied state that is not flushed, plus the time of slow disks. */
const FLUSHED_MS = 3000;
/** Members that have caught up are promoted one after the other, and others are removed. */
const MAX_FLUSH_ROUNDS = 30;
/** Virtual milliseconds for the background check of the largest simulated state, and a repair. */
const HEALING_MS = 300_000;
const LOOK_MS = 3000;
/** From time zero to January 2027: since 2026 the numbers of a new cluster count from the clock. */
const TO_2027_MS = 100_000_000_000;

export interface SimulationReport {
  readonly seed: number;
  /**
   * Hash of the whole trace. Two runs of one plan that differ in it have an unseeded source of
   * chance.
   */
  readonly hash: string;
  readonly virtualMs: number;
  readonly events: number;
  readonly operations: ClientCounts;
  readonly faults: ReadonlyMap<string, number>;
  readonly elections: number;
  readonly snapshots: number;
  /** Hits of each coverage mark. */
  readonly marks: ReadonlyMap<string, number>;
  /** Virtual milliseconds of the quiet phase until the cluster had converged. */
  readonly quietMs: number;
}

export class SimulationFailure extends Error {
  readonly seed: number;

  constructor(seed: number, now: number, recent: readonly string[], cause: unknown) {
    const reason = cause instanceof Error ? cause.message : String(cause);
    super(`seed ${seed} fails at ${now.toFixed(1)} ms: ${reason}\nlast of the trace:\n${recent.join('\n')}`, { cause });
    this.name = 'SimulationFailure';
    this.seed = seed;
  }
}

export class ClusterSimulation {
  readonly #plan: Plan;
  readonly #cluster: SimCluster;
  readonly #observer = new Observer();
  readonly #trace: Trace;
  readonly #faults: Faults;
  readonly #asking: Asking;
  readonly #clients: Clients;
  readonly #stage: Stage;
  readonly #workloads: readonly Workload[];
  readonly #upgrade: Upgrade;
  readonly #random: Random;
  #isQuiet = false;
  #violation: Error | null = null;
  #replay: Replay | null = null;
  #elections = 0;
  #snapshots = 0;

  constructor(plan: Plan, write: TraceWriter | null = null) {
    this.#plan = plan;
    this.#upgrade = new Upgrade(plan);
    this.#random = new Random(plan.seed + 0.5 * 2 ** 32);
    const network = this.#random.fork();
    const writes = this.#random.fork();
    const restarts = this.#random.fork();
    const coordination = new Random(plan.seed + 0.25 * 2 ** 32);
    this.#cluster = new SimCluster({
      seed: plan.seed,
      nodes: plan.nodes,
      timing: plan.timing,
      limits: plan.limits,
      ...(plan.coordination.keepRevisions === null
        ? {}
        : { store: { keepRevisions: plan.coordination.keepRevisions } }),
      network: {
        delayMs: (from, to) => {
          const { delayMs, jitterMs } = plan.network;
          const { conditions, sickHosts } = this.#faults;
          const usualMs = delayMs + network.float() * jitterMs;
          return usualMs + network.float() * conditions.extraDelayMs + sickHosts.delayMs(from, to);
        },
        lose: () => {
          const { loss } = this.#faults.conditions;
          return loss > 0 && network.chance(loss);
        },
      },
      writeMs: (name) => {
        const { writeMs, jitterMs } = plan.disk;
        const { conditions, sickHosts } = this.#faults;
        return (
          (writeMs + writes.float() * jitterMs) * (conditions.writeFactor.get(name) ?? 1) + sickHosts.writeMs(name)
        );
      },
      // Added nodes reuse the clock rates of the first ones, since the checks of time limits take
      // their bounds from those.
      clockRate: (name) => plan.clockRates[(Number(name.slice(1)) - 1) % plan.clockRates.length] ?? 1,
      platform: (node, platform) => {
        if (node.starts === 1) node.jumpClock(TO_2027_MS);
        // Each start has another heap, so leaders change the limit. The workloads stay far below
        // it.
        const heapBytes = (128 + ((plan.seed + node.starts + Number(node.name.slice(1))) % 3)) * 2 ** 20;
        const sliced = { ...platform, slicing: plan.slicing, heapBytes };
        return this.#observer.platform(node, this.#upgrade.platform(node, sliced, this.#cluster.now));
      },
      ended: (node) => {
        this.#observer.ended(node);
        if (node.failure !== null) this.#guard(() => this.#faults.stoppedItself(node, restarts));
      },
    });
    this.#observer.now = () => this.#cluster.now;
    this.#observer.marks.maxOverlayBytes = plan.limits.maxOverlayBytes;
    this.#trace = new Trace(this.#cluster, this.#observer, write);
    const log = (line: string): void => this.#trace.line(line);
    this.#faults = new Faults(this.#cluster, this.#observer, plan, log);
    this.#asking = new Asking(this.#cluster, this.#observer.marks, log);
    this.#clients = new Clients(this.#asking, plan);
    this.#stage = { asking: this.#asking, observer: this.#observer, plan, stopped: false };
    this.#workloads = workloads(this.#stage, coordination);
    this.#observer.onViolation = (error) => {
      this.#violation ??= error;
    };
    this.#observer.onEvent = (event) => this.#observed(event);
  }

  async run(): Promise<SimulationReport> {
    try {
      const quietMs = await this.#run();
      return {
        seed: this.#plan.seed,
        hash: this.#trace.hash,
        virtualMs: this.#cluster.now,
        events: this.#cluster.time.executed,
        operations: this.#asking.counts,
        faults: this.#faults.counts,
        elections: this.#elections,
        snapshots: this.#snapshots,
        marks: this.#observer.marks.counts,
        quietMs,
      };
    } catch (error) {
      throw new SimulationFailure(this.#plan.seed, this.#cluster.now, this.#trace.recent, this.#named(error));
    }
  }

  async #run(): Promise<number> {
    const { faultPhaseMs } = this.#plan;
    this.#trace.line(`plan ${JSON.stringify({ ...this.#plan, faults: this.#plan.faults.length })}`);
    if (this.#plan.early) {
      for (const node of this.#cluster.nodes) this.#faults.startLater(node, this.#random.float() * 300);
    } else {
      for (const node of this.#cluster.nodes) void node.start();
      await this.#until(() => this.#cluster.nodes.every((node) => node.state === 'running'), 'the cluster comes up');
    }
    this.#faults.schedule();
    const clients = Promise.all([
      this.#clients.run(this.#random.fork()),
      this.#upgrade.run(this.#asking, () => this.#isQuiet),
      ...this.#workloads.map((workload) => workload.run()),
    ]);
    // A failure of a client is thrown where it is awaited.
    clients.catch((error: unknown) => {
      this.#violation ??= error as Error;
    });
    const end = this.#cluster.now + faultPhaseMs;
    this.#cluster.time.schedule(faultPhaseMs, () => {});
    await this.#until(() => this.#cluster.now >= end, 'the end of the fault phase', faultPhaseMs + 1);
    return this.#runQuietPhase(clients);
  }

  // Quiet phase.

  async #runQuietPhase(clients: Promise<unknown>): Promise<number> {
    this.#trace.line('-- quiet phase --');
    this.#isQuiet = true;
    const start = this.#cluster.now;
    this.#faults.endAll();
    await this.#until(
      () => this.#cluster.nodes.every((node) => this.#faults.lost(node) || ready(node)),
      'all nodes are ready',
    );
    await this.#healed();
    await this.#settle(this.#upgrade.finish(this.#asking, ready), 'the upgrade is finished');
    this.#stopClients();
    await this.#settle(clients, 'every client has its answer');
    await this.#settle(this.#clients.readAll(), 'a read of every key on every node');
    for (const workload of this.#workloads) await this.#settle(workload.finish(), 'the rest of a workload');
    await this.#until(() => this.#whole(), 'all replicas have everything');
    const quietMs = this.#cluster.now - start;
    this.#observer.checkConverged();
    this.#rethrow();
    await this.#flushed();
    this.#check();
    await this.#compareReplicas();
    return quietMs;
  }

  #stopClients(): void {
    this.#clients.stop();
    this.#stage.stopped = true;
  }

  /** Waits until each member has found its damage, also where no read meets it, and is repaired. */
  async #healed(): Promise<void> {
    for (let waitedMs = 0; !(await this.#faults.states.isHealed(this.#faults.damaged)); waitedMs += LOOK_MS) {
      if (waitedMs >= HEALING_MS) throw new Error(`a damaged member does not heal\n${this.#trace.grid()}`);
      // More data makes the background check due later, so endless writes would put it off.
      if (waitedMs > LOOK_MS) this.#stopClients();
      const end = this.#cluster.now + LOOK_MS;
      await this.#until(() => this.#cluster.now >= end, 'a repair', 2 * LOOK_MS);
    }
  }

  /**
   * Waits until all applied state is flushed. Members that have caught up in the quiet phase may be
   * promoted, and others removed, until no change is left.
   */
  async #flushed(): Promise<void> {
    for (let last = -1, rounds = 0; last !== this.#lastIndex; rounds++) {
      if (rounds === MAX_FLUSH_ROUNDS) throw new Error(`the log grows on: ${last} entries and more`);
      last = this.#lastIndex;
      const end = this.#cluster.now + FLUSHED_MS;
      await this.#until(() => this.#cluster.now >= end, 'all is flushed', FLUSHED_MS + 1000);
      await this.#until(() => this.#whole(), 'all replicas have everything');
    }
  }

  #check(): void {
    const { history } = this.#clients;
    checkHistory(history.operations);
    const { committed, committedAt, digests, marks } = this.#observer;
    const rules = new LogRules(marks);
    const visit = (step: Step, machine: Machine): void => rules.visit(step, machine);
    this.#replay = new Replay({ committed, committedAt, digests, visit });
    const { featureLevel } = this.#replay.machine;
    if (featureLevel !== FEATURE_LEVEL) throw new Error(`the cluster ends with feature level ${featureLevel}`);
    const oracle = new Oracle(rules);
    for (const operation of history.operations) {
      const fate = oracle.check(operation);
      if (fate !== null) this.#observer.marks.hit(fate);
    }
    for (const view of history.views) oracle.checkView(view);
    for (const workload of this.#workloads) workload.check(rules);
  }

  /** Every node that can run has applied all entries of the leader. */
  #whole(): boolean {
    const last = this.#lastIndex;
    return this.#running.every(({ status, applied }) => status.commit === last && applied.index === last);
  }

  get #running(): readonly ObservedNode[] {
    return this.#observer.nodes.filter(({ up, simNode }) => up && simNode?.state === 'running');
  }

  get #lastIndex(): number {
    return Math.max(...this.#running.map(({ status }) => status.lastIndex));
  }

  /** Kills all nodes, and compares their disks with the state that the log produces. */
  async #compareReplicas(): Promise<void> {
    const running = this.#cluster.nodes.filter((node) => node.state === 'running');
    for (const node of running) node.crash({ keepUnsynced: Infinity });
    let first: { readonly name: string; readonly records: readonly string[] } | null =
      this.#replay === null ? null : { name: 'the log', records: this.#replay.records() };
    for (const node of running) {
      const records = await this.#recordsOf(node);
      if (records === null) continue;
      if (first === null) first = { name: node.name, records };
      else if (records.length !== first.records.length || records.some((record, i) => record !== first?.records[i])) {
        const at = records.findIndex((record, i) => record !== first?.records[i]);
        const [one, other] = [first.records[at], records[at]].map((record) => record?.slice(0, 400) ?? 'nothing');
        throw new Error(`the replicas of ${first.name} and ${node.name} differ at record ${at}: ${one} and ${other}`);
      }
    }
  }

  /** All stored state of a node; null if its disk is damaged and the node reports that. */
  async #recordsOf(node: SimNode): Promise<string[] | null> {
    const records: string[] = [];
    try {
      const store = await openMemoryStore({ disk: node.disk });
      await store.state.scan(({ key, value }) => {
        records.push(recordText(key, value));
      });
      return records;
    } catch (error) {
      if (this.#faults.damaged.has(node) && (error as { code?: string }).code === 'ERR_CORRUPT') return null;
      throw error;
    }
  }

  // Observation.

  #observed(event: WorldEvent): void {
    if (event.type === 'ready' && event.ready.softState?.role === 'leader') this.#elections++;
    if (event.type === 'installed') this.#snapshots++;
    if (event.type === 'applied') {
      const { simNode } = this.#observer.node(event.node.id);
      if (simNode !== null) this.#guard(() => this.#upgrade.applied(simNode, event.entry));
    }
    this.#trace.event(event);
  }

  #guard(action: () => void): void {
    try {
      action();
    } catch (error) {
      this.#violation ??= error as Error;
    }
  }

  #rethrow(): void {
    if (this.#violation !== null) throw this.#violation;
  }

  /** Advances time until the condition holds; throws at the first violation. */
  async #until(condition: () => boolean, what: string, limitMs = CONVERGENCE_MS): Promise<void> {
    try {
      await this.#cluster.time.run(() => this.#violation !== null || condition(), limitMs);
    } catch (cause) {
      this.#rethrow();
      throw new Error(`${what}: ${(cause as Error).message}\n${this.#trace.grid()}`, { cause });
    }
    this.#rethrow();
  }

  async #settle(promise: Promise<unknown>, what: string): Promise<void> {
    let settled = false;
    promise.then(
      () => {
        settled = true;
      },
      (error: unknown) => {
        this.#violation ??= error as Error;
      },
    );
    await this.#until(() => settled, what);
  }

  #named(error: unknown): unknown {
    if (error instanceof Error) error.message = this.#observer.named(error.message);
    return error;
  }
}

function ready(node: SimNode): boolean {
  return node.state === 'running' && !node.paused && node.node.readiness().ready;
}
