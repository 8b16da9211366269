/** Injects the planned faults into a simulated cluster, and ends them. */
import { Random } from '../../src/testing/random.ts';
import type { SimCluster } from '../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../src/testing/sim-node.ts';
import { MemberFaults, MEMBER_KINDS, takesVote, type MemberKind } from './member-faults.ts';
import type { Observer } from './observer.ts';
import { MOMENTS, type Moment } from './coverage-marks.ts';
import * as shapes from './partitions.ts';
import { Partitions, type Link } from './partitions.ts';
import type { FaultKind, Plan, PlannedFault } from './plan.ts';
import { SickHosts, SICKNESS_KINDS } from './sick-hosts.ts';
import { STATE_KINDS, StateFaults, type StateKind } from './state-faults.ts';

/** Current state of the network and the disks. The cluster reads it for every frame and write. */
export interface Conditions {
  loss: number;
  extraDelayMs: number;
  readonly writeFactor: Map<string, number>;
}

/** Moments that are so rare that a fault strikes at the first one. */
const RARE: ReadonlySet<Moment> = new Set(
  MOMENTS.filter((moment) => /^snapshot|^binding|^adopting|^truncating|^handing-over/.test(moment)),
);

/** Fault that waits for its moment. */
interface Waiting {
  readonly fault: PlannedFault;
  readonly rng: Random;
  /** Number of these moments to skip. */
  skip: number;
}

export class Faults {
  readonly counts = new Map<string, number>();
  readonly conditions: Conditions = { loss: 0, extraDelayMs: 0, writeFactor: new Map() };
  /** Nodes with a flipped byte on their disk. They may stop for good, or fail to start. */
  readonly damaged = new Set<SimNode>();
  readonly states: StateFaults;
  readonly sickHosts: SickHosts;
  readonly #cluster: SimCluster;
  readonly #observer: Observer;
  readonly #plan: Plan;
  readonly #partitions: Partitions;
  readonly #members: MemberFaults;
  readonly #log: (line: string) => void;
  /** Functions that end the active faults. */
  readonly #healing = new Set<() => void>();
  /** Nodes whose restart is scheduled. */
  readonly #resting = new Set<SimNode>();
  /** Wiped nodes, each with the function that restores its own disk. */
  readonly #wiped = new Map<SimNode, () => void>();
  readonly #waiting = new Map<Moment, Waiting[]>();
  /** Nodes with a full disk, and the time until which it refuses writes. */
  readonly #full = new Map<SimNode, number>();
  #isEnded = false;

  constructor(cluster: SimCluster, observer: Observer, plan: Plan, log: (line: string) => void) {
    this.#cluster = cluster;
    this.#observer = observer;
    this.#plan = plan;
    this.#partitions = new Partitions(cluster);
    this.#members = new MemberFaults(cluster, observer, log);
    this.states = new StateFaults({
      cluster,
      observer,
      keepsWholeLog: plan.limits.logKeepBytes > 2 ** 24,
      isLeaving: ({ name }) => this.#members.leaving.has(name),
      restartLater: (node, afterMs) => this.startLater(node, afterMs),
    });
    this.sickHosts = new SickHosts(new Random(plan.seed));
    this.#log = log;
    this.conditions.loss = plan.network.loss;
    observer.marks.onMoment = (moment, node, other) => this.#moment(moment, node, other);
  }

  schedule(): void {
    for (const fault of this.#plan.faults) {
      this.#cluster.time.schedule(fault.atMs, () => {
        if (this.#isEnded) return;
        const rng = new Random(fault.seed);
        if (fault.moment === null) this.#inject(fault, rng, this.#someone(rng));
        else
          this.#wait(fault.moment, {
            fault,
            rng,
            skip: rng.pick([0, 0, 0, 1, ...(RARE.has(fault.moment) ? [] : [4, 20])]),
          });
      });
    }
  }

  #wait(moment: Moment, waiting: Waiting): void {
    const list = this.#waiting.get(moment);
    if (list === undefined) this.#waiting.set(moment, [waiting]);
    else list.push(waiting);
  }

  #moment(moment: Moment, node: SimNode, other: SimNode | null): void {
    const damage = moment === 'snapshot-chunk' && !this.#isEnded ? this.states.chunkStored(node) : null;
    if (damage !== null) this.#log(`fault ${damage} of ${node.name}, in its repair`);
    const first = this.#waiting.get(moment)?.[0];
    if (first === undefined || this.#isEnded || first.skip-- > 0) return;
    this.#waiting.get(moment)?.shift();
    const { fault, rng } = first;
    const victim = rng.chance(0.7) ? node : rng.chance(0.5) ? (other ?? node) : this.#someone(rng);
    // Never inside the moment's own call: at the earliest at the end of the turn, when writes are
    // under way and messages have left.
    this.#cluster.time.schedule(rng.pick([0, 0, 3 * rng.float(), 50 * rng.float()]), () => {
      if (!this.#isEnded) this.#inject(fault, rng, victim);
    });
  }

  /**
   * Checks that a node that stopped itself had a reason given by a fault. Restarts its process
   * after a while.
   */
  stoppedItself(node: SimNode, rng: Random): void {
    const { failure } = node;
    if (failure === null) return;
    const code = (failure as { code?: string }).code ?? '';
    if (this.#churns && this.#members.stopped(node, code)) {
      this.#log(`${node.name} is no member: ${code}`);
      return;
    }
    const wiped = this.#wiped.has(node);
    const expected =
      code === 'ERR_STORE_POISONED' ||
      (code === 'ERR_CORRUPT' && this.damaged.has(node)) ||
      (code === 'ERR_MEMBER_REPLACED' && wiped) ||
      (code === 'ERR_BOOTSTRAP_CONFLICT' && wiped);
    if (!expected) throw failure;
    this.#log(`${node.name} stopped itself: ${code}`);
    if (code !== 'ERR_STORE_POISONED') return;
    if ((this.#full.get(node) ?? 0) > this.#cluster.now) this.#failWrites(node);
    this.startLater(node, rng.between(10, 1500));
  }

  /** Ends all faults, and starts every node that can run. */
  endAll(): void {
    this.#isEnded = true;
    this.#members.endAll();
    this.#full.clear();
    for (const heal of Array.from(this.#healing)) heal();
    this.#healing.clear();
    this.conditions.loss = 0;
    this.conditions.extraDelayMs = 0;
    this.#cluster.heal();
    for (const [node, restore] of this.#wiped) {
      node.crash();
      restore();
    }
    this.#wiped.clear();
    for (const node of this.#cluster.nodes) {
      node.resume();
      node.disk.release();
      // A prepared write error that has not happened would strike in the quiet phase.
      node.disk.failNextWrite(null);
      if (!node.alive && !this.lost(node)) void node.start();
    }
    this.#resting.clear();
  }

  /** The node cannot run again: its disk is damaged, and the node has reported that. */
  lost(node: SimNode): boolean {
    return this.damaged.has(node) && node.state === 'failed' && codeOf(node.failure) === 'ERR_CORRUPT';
  }

  #inject({ kind, moment }: PlannedFault, rng: Random, victim: SimNode): void {
    const done = this.#dispatch(kind, rng, victim);
    if (done === null) return;
    this.counts.set(kind, (this.counts.get(kind) ?? 0) + 1);
    if (moment !== null) this.counts.set(`at ${moment}`, (this.counts.get(`at ${moment}`) ?? 0) + 1);
    this.#log(`fault ${kind} ${done}${moment === null ? '' : ` (at ${moment})`}`);
  }

  /** Returns a description of the fault, or null if it cannot be injected into this node. */
  #dispatch(kind: FaultKind, rng: Random, victim: SimNode): string | null {
    const { nodes } = this.#cluster;
    if (isStateKind(kind)) return this.states.inject(kind, rng, victim);
    if (isMemberKind(kind)) {
      return takesVote(kind) && this.states.isAnchor(victim) ? null : this.#members.inject(kind, rng, victim);
    }
    switch (kind) {
      case 'crash':
        return this.#crash(victim, rng.pick([0, 0, 0, 1, 2, 5, Infinity]), rng);
      case 'kill':
        return this.#crash(victim, Infinity, rng);
      case 'power-out':
        for (const node of nodes) this.#crash(node, rng.pick([0, 0, 1, 3]), rng);
        return 'all';
      case 'close':
        return this.#close(victim, rng);
      case 'pause':
        return this.#pause(victim, rng.float() * rng.pick([50, 500, 3000, 10_000]));
      case 'sleep': {
        // Long enough that the other nodes elect a new leader, which accepts writes.
        const ms = this.#plan.timing.electionTimeoutMs * (1.5 + 3 * rng.float());
        return this.#cluster.leader === null ? null : this.#pause(this.#cluster.leader, ms);
      }
      case 'starve':
        return this.#starve(victim, rng);
      case 'wipe':
        return this.#wipe(victim, rng);
      case 'disk-stall': {
        const { disk } = victim;
        if (!victim.alive) return null;
        disk.hold();
        this.#later(rng.float() * rng.pick([100, 1000, 4000]), () => disk.release());
        return victim.name;
      }
      case 'disk-slow':
        this.conditions.writeFactor.set(victim.name, rng.pick([10, 100]));
        this.#later(rng.float() * 5000, () => this.conditions.writeFactor.delete(victim.name));
        return victim.name;
      case 'disk-eio': {
        if (!victim.alive) return null;
        // A failed sync does not tell whether the write reached the platter.
        const landed = rng.chance(0.5);
        victim.disk.failNextWrite(new Error('EIO: i/o error, fsync'), { landed });
        return `${victim.name}${landed ? ', though it is written' : ''}`;
      }
      case 'disk-full': {
        if (!victim.alive) return null;
        const ms = rng.float() * rng.pick([0, 0, 3000]);
        this.#full.set(victim, this.#cluster.now + ms);
        this.#failWrites(victim);
        return `${victim.name} for ${Math.round(ms)} ms`;
      }
      case 'disk-flip':
        return this.#flip(victim, rng);
      case 'isolate':
        return this.#partition(shapes.isolate(nodes, victim), victim.name, rng);
      case 'halves':
        return this.#partition(shapes.halves(nodes, rng), '', rng);
      case 'ring':
        return this.#partition(shapes.ring(nodes, rng), '', rng);
      case 'bridge':
        return this.#partition(shapes.bridge(nodes, rng), '', rng);
      case 'pair':
        return this.#partition(shapes.pair(nodes, rng), '', rng);
      case 'one-way':
        return this.#partition(shapes.oneWay(nodes, victim, rng), victim.name, rng);
      case 'flap':
        return this.#flap(victim, rng);
      case 'reset':
        return this.#reset(victim, rng);
      case 'loss':
        this.conditions.loss = rng.pick([0.05, 0.2, 0.5]);
        this.#later(rng.float() * 3000, () => {
          this.conditions.loss = this.#plan.network.loss;
        });
        return String(this.conditions.loss);
      case 'delay':
        this.conditions.extraDelayMs = rng.pick([20, 100, 700]);
        this.#later(rng.float() * 3000, () => {
          this.conditions.extraDelayMs = 0;
        });
        return `${this.conditions.extraDelayMs} ms`;
      case 'clock-jump': {
        // Up to 1 hour, 3 days or 42 days. The jumps of a node add up.
        const ms = rng.between(-3_600_000, 3_600_000) * rng.pick([1, 72, 1000]);
        victim.jumpClock(ms);
        return `${victim.name} ${ms} ms`;
      }
      case 'sick-leader': {
        const node = this.#cluster.leader ?? victim;
        const sickness = rng.pick(SICKNESS_KINDS);
        const cure = this.sickHosts.infect(this.#cluster.time, node, sickness, rng.pick([0.2, 0.5, 1]));
        this.#later(rng.between(7000, 15_000), cure);
        return `${node.name}: ${sickness}`;
      }
      case 'transfer':
        return this.#transfer(victim, rng);
    }
  }

  /** Picks a node, the leader more often than others: most errors happen there. */
  #someone(rng: Random): SimNode {
    const leader = rng.chance(0.4) ? this.#cluster.leader : null;
    const other = rng.pick(this.#cluster.nodes);
    return leader ?? other;
  }

  #crash(node: SimNode, keepUnsynced: number, rng: Random): string | null {
    const downMs = rng.float() * rng.pick([50, 500, 3000, 15_000]);
    if (!node.alive) return null;
    // Any part of the write to the log files that is in flight may be on disk.
    const part = rng.float();
    node.crash({ keepUnsynced, survives: () => rng.chance(part) });
    this.startLater(node, downMs);
    return `${node.name}, ${keepUnsynced} unsynced batches kept`;
  }

  #close(node: SimNode, rng: Random): string | null {
    if (node.state !== 'running' || node.paused) return null;
    const downMs = rng.float() * 1000;
    // If the node crashes while it closes, the crash schedules the restart.
    void node.close().then(() => {
      if (node.state === 'down') this.startLater(node, downMs);
    });
    return node.name;
  }

  /** Starts the node after a while, unless it runs by then or a start is already scheduled. */
  startLater(node: SimNode, afterMs: number): void {
    if (this.#resting.has(node)) return;
    this.#resting.add(node);
    this.#cluster.time.schedule(afterMs, () => {
      if (!this.#resting.delete(node) || node.alive) return;
      // A node that was closing may have been reborn meanwhile, at the same address.
      if (this.lost(node) || !this.#cluster.nodes.includes(node)) return;
      this.#members.direct(node);
      void node.start();
    });
  }

  #pause(node: SimNode, ms: number): string | null {
    if (!node.alive || node.paused) return null;
    node.pause();
    const { starts } = node;
    this.#later(ms, () => {
      if (node.starts === starts) node.resume();
    });
    return `${node.name} for ${Math.round(ms)} ms`;
  }

  /**
   * The process runs in short slices only. Messages that arrive in between are handled together, in
   * one turn or a few.
   */
  #starve(node: SimNode, rng: Random): string | null {
    if (!node.alive || node.paused) return null;
    const { starts } = node;
    const waitMs = rng.pick([2, 10, 60]);
    const runMs = rng.pick([0.1, 1, 10]);
    const end = this.#cluster.now + rng.float() * 3000;
    const stop = (): void => {
      if (this.#isEnded || this.#cluster.now >= end || !node.alive || node.starts !== starts || node.paused) return;
      node.pause();
      this.#later(waitMs * rng.float(), () => {
        if (node.starts !== starts) return;
        node.resume();
        this.#cluster.time.schedule(runMs, stop);
      });
    };
    stop();
    return node.name;
  }

  #failWrites(node: SimNode): void {
    node.disk.failNextWrite(new Error('ENOSPC: no space left on device, write'));
  }

  /**
   * Restarts a node with an empty disk under its old name. The cluster refuses it, and later the
   * node gets its own disk back.
   */
  #wipe(node: SimNode, rng: Random): string | null {
    if (this.#wiped.size + this.damaged.size >= this.#minority || this.#wiped.has(node) || this.damaged.has(node)) {
      return null;
    }
    // Until all nodes have joined, an empty node is simply a new one, so there is nothing to lose.
    if (node.state !== 'running' || !this.#formed) return null;
    node.crash();
    const own = node.disk;
    const remember = this.#observer.forgetDisk(node);
    const restore = (): void => {
      node.disk = own;
      remember();
    };
    node.wipe();
    this.#wiped.set(node, restore);
    void node.start();
    this.#later(rng.float() * 6000, () => {
      if (!this.#wiped.delete(node)) return;
      if (node.state === 'running') throw new Error(`${node.name} was wiped and is taken for itself`);
      node.crash();
      restore();
      void node.start();
    });
    return node.name;
  }

  #flip(node: SimNode, rng: Random): string | null {
    if (this.#wiped.size + this.damaged.size >= this.#minority || this.#wiped.has(node) || this.damaged.has(node)) {
      return null;
    }
    if (node.state !== 'running' || !this.#formed) return null;
    node.crash({ keepUnsynced: Infinity });
    this.damaged.add(node);
    this.#observer.mayBeMarked.add(node);
    if (rng.chance(0.5) && node.disk.logFiles?.damage((below) => rng.between(0, below - 1)) === true) {
      this.startLater(node, rng.float() * 300);
      return `${node.name}, in the log`;
    }
    const keys = node.disk.keys();
    if (keys.length === 0) {
      this.damaged.delete(node);
      this.startLater(node, rng.float() * 300);
      return null;
    }
    const key = rng.pick(keys);
    node.disk.damage(key, (value) => {
      const at = rng.between(0, value.length - 1);
      value[at] = (value[at] ?? 0) ^ (1 << rng.between(0, 7));
      return value;
    });
    this.startLater(node, rng.float() * 300);
    return node.name;
  }

  get #churns(): boolean {
    return this.#plan.faults.some(({ kind }) => isMemberKind(kind));
  }

  get #formed(): boolean {
    return this.#cluster.nodes.every((node) => this.#observer.marks.hasJoined(node));
  }

  get #minority(): number {
    return Math.floor((this.#cluster.nodes.length - 1) / 2);
  }

  #partition(links: readonly Link[], what: string, rng: Random): string | null {
    // From unnoticeable pauses to ones that make connections time out.
    const ms = rng.float() * rng.pick([300, 2000, 10_000, 25_000]);
    if (links.length === 0) return null;
    this.#later(ms, this.#partitions.cut(links));
    return `${what} for ${Math.round(ms)} ms`;
  }

  #flap(node: SimNode, rng: Random): string | null {
    const links = shapes.isolate(this.#cluster.nodes, node);
    if (links.length === 0) return null;
    const periodMs = rng.pick([30, 200, 900]);
    const times = rng.between(3, 12);
    for (let i = 0; i < times; i++) {
      this.#cluster.time.schedule(2 * i * periodMs, () => {
        if (!this.#isEnded) this.#later(periodMs, this.#partitions.cut(links));
      });
    }
    return `${node.name}, ${times} times ${periodMs} ms`;
  }

  /** Breaks the connections of a node, or one of them; frames in flight are lost. */
  #reset(node: SimNode, rng: Random): string | null {
    const others = this.#cluster.nodes.filter((other) => other !== node);
    if (others.length === 0) return null;
    const ends = rng.chance(0.5) ? others : [rng.pick(others)];
    for (const other of ends) this.#cluster.network.reset(node.address, other.address);
    return `${node.name} and ${ends.map(({ name }) => name).join(', ')}`;
  }

  #transfer(node: SimNode, rng: Random): string | null {
    const to = rng.chance(0.5) ? undefined : rng.pick(this.#cluster.nodes).name;
    if (node.state !== 'running') return null;
    // The transfer may fail, but it must do no harm.
    node.call((running) => running.transferLeadership(to, { timeoutMs: 2000 })).catch(() => {});
    return `to ${to ?? 'anybody'} asked of ${node.name}`;
  }

  /** Ends a fault after a while, or when the quiet phase begins. */
  #later(ms: number, heal: () => void): void {
    const once = (): void => {
      if (this.#healing.delete(once)) heal();
    };
    this.#healing.add(once);
    this.#cluster.time.schedule(ms, once);
  }
}

function isMemberKind(kind: FaultKind): kind is MemberKind {
  return (MEMBER_KINDS as readonly string[]).includes(kind);
}

function isStateKind(kind: FaultKind): kind is StateKind {
  return (STATE_KINDS as readonly string[]).includes(kind);
}

function codeOf(error: Error | null): string {
  return (error as { code?: string } | null)?.code ?? '';
}
