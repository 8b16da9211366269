/**
 * Simulation of a cluster of Raft cores on a virtual clock, from one seed. The fault phase checks
 * safety. The quiet phase checks liveness: within a bound of ticks there must be a leader, all logs
 * must become equal, and every pending request must be resolved. Every invariant is checked after
 * every input.
 */
import { EMPTY_CONFIGURATION, encodeConfiguration } from '../../src/raft/configuration.ts';
import type { Configuration, NodeId } from '../../src/raft/types.ts';
import type { WorldEvent } from '../support/invariants/world.ts';
import { formatMessage, formatPacket, formatReady } from '../raft/format.ts';
import { EventQueue } from '../../src/testing/event-queue.ts';
import { checkLoneQuorum } from './lone-quorum.ts';
import { QuietPhase, type QuietPhaseEnvironment } from './quiet-phase.ts';
import { CoreCluster } from '../support/raft/core-cluster.ts';
import type { DiskImage } from '../support/raft/disk.ts';
import type { Host, Packet } from '../support/raft/host.ts';
import { Membership } from './membership.ts';
import { drawProfile, TICK_MS } from './profile.ts';
import type { Profile } from './profile.ts';
import { Random } from '../../src/testing/random.ts';
import { TraceHash } from './trace-hash.ts';

/** Time between the start of a node and its links. */
const LINKED_AFTER_MS = 5;

export interface SimulationReport {
  readonly seed: number;
  /**
   * Hash of the whole trace. Two runs of one seed that differ in it have an unseeded source of
   * chance.
   */
  readonly hash: string;
  readonly events: number;
  readonly virtualMs: number;
  readonly acknowledged: number;
  readonly reads: number;
  readonly elections: number;
  readonly snapshots: number;
  /** Injected faults of each kind. */
  readonly faults: Readonly<Record<string, number>>;
  /** Hits of each coverage mark of membership changes. */
  readonly marks: Readonly<Record<string, number>>;
  /** Ticks of the quiet phase until there was a leader, and until the cluster had converged. */
  readonly leaderTicks: number;
  readonly quietTicks: number;
}

export class SimulationFailure extends Error {
  constructor(seed: number, now: number, cause: unknown) {
    const reason = cause instanceof Error ? cause.message : String(cause);
    super(`seed ${seed} fails at ${now.toFixed(1)} ms: ${reason}`, { cause });
    this.name = 'SimulationFailure';
  }
}

/** Scheduler state of a host: its pause and its disk. */
interface Surroundings {
  /** Inputs that arrived during a pause; null while the host runs. */
  held: (() => void)[] | null;
  pumping: boolean;
  writing: boolean;
  applying: boolean;
  stalledUntil: number;
  restarting: boolean;
  /** Milliseconds between two ticks. They differ from host to host, because clocks drift. */
  readonly tickMs: number;
}

export class Simulation {
  readonly seed: number;
  readonly profile: Profile;
  readonly cluster = new CoreCluster();
  readonly #queue = new EventQueue();
  readonly #random: Random;
  readonly #around = new Map<NodeId, Surroundings>();
  readonly #blocked = new Set<string>();
  /** Time until which a link is busy with earlier packets, for links that keep their order. */
  readonly #busyUntil = new Map<string, number>();
  readonly #hash = new TraceHash();
  readonly #write: ((line: string) => void) | null;
  #hasFaults = true;
  /** The quorum that must recover alone. */
  #isolated: ReadonlySet<NodeId> = new Set();
  #events = 0;
  #proposals = 0;
  #counts = { acknowledged: 0, reads: 0, elections: 0, snapshots: 0 };
  readonly #faults: Record<string, number> = {};
  readonly #membership: Membership;

  /** `write` gets every line of the trace. */
  constructor(seed: number, write: ((line: string) => void) | null = null) {
    this.seed = seed;
    this.#random = new Random(seed);
    this.profile = drawProfile(this.#random.fork());
    this.#write = write;
    this.#membership = new Membership({
      cluster: this.cluster,
      random: this.#random.fork(),
      add: (id) => this.#add(id, EMPTY_CONFIGURATION),
      end: (id) => this.#end(id),
      input: (id, action) => this.#input(id, action),
      after: (delayMs, action) => this.#queue.after(delayMs, action),
      count: (fault) => this.#count(fault),
      line: (text) => this.#line(text),
    });
    this.cluster.onEvent = (event) => this.#observe(event);
    this.cluster.transport = (packet) => this.#transmit(packet);
  }

  run(): SimulationReport {
    try {
      const { leaderTicks, quietTicks } = this.#run();
      return {
        seed: this.seed,
        hash: this.#hash.value,
        events: this.#events,
        virtualMs: this.#queue.now,
        ...this.#counts,
        faults: this.#faults,
        marks: this.#membership.marks.counts,
        leaderTicks,
        quietTicks,
      };
    } catch (error) {
      throw new SimulationFailure(this.seed, this.#queue.now, error);
    }
  }

  #run(): { leaderTicks: number; quietTicks: number } {
    const { ids, configuration, every, faultPhaseMs } = this.profile;
    this.#line(`profile ${JSON.stringify(this.profile)}`);
    for (const id of ids) this.#add(id, configuration);
    this.#often(every.proposal, () => this.#propose());
    this.#often(every.read, () => this.#read());
    this.#often(every.crash, () => this.#crash());
    this.#often(every.partition, () => this.#partition());
    this.#often(every.pause, () => this.#pause());
    this.#often(every.stall, () => this.#stall());
    this.#often(every.compaction, () => this.#compact());
    this.#often(every.transfer, () => this.#transfer());
    this.#often(every.change, () => this.#with(true, (id) => this.#membership.change(id)));
    this.#often(every.wipe, () => this.#with(false, (id) => this.#membership.wipe(id)));
    while (this.#queue.now < faultPhaseMs) this.#step();
    return this.#runQuietPhase();
  }

  /**
   * Adds a node. A first member has `configuration` as entry 1 of its log; a node with an empty
   * configuration starts with an empty log.
   */
  #add(id: NodeId, configuration: Configuration): void {
    const { options, readBack } = this.profile;
    const rng = this.#random.fork();
    const fill = (image: DiskImage): void => {
      if (configuration.voters.length === 0) return;
      image.append([{ index: 1, term: 1, kind: 'config', data: encodeConfiguration(configuration) }]);
      image.hardState = { term: 1, vote: null, commit: 1 };
      image.configurations = [...image.configurations, { index: 1, configuration }];
    };
    this.cluster.add(id, EMPTY_CONFIGURATION, { ...options, random: () => rng.float() }, fill, readBack);
    this.#around.set(id, {
      held: null,
      pumping: false,
      writing: false,
      applying: false,
      stalledUntil: 0,
      restarting: false,
      tickMs: TICK_MS * (0.9 + 0.2 * this.#random.float()),
    });
    this.#input(id, (host) => host.start());
    this.#ticking(id);
  }

  /** Ends a node for good. */
  #end(id: NodeId): void {
    this.#resume(id);
    this.#line(`${id} is gone`);
    this.cluster.node(id).crash(0);
  }

  #step(): void {
    if (!this.#queue.step()) throw new Error('nothing is left to happen');
    this.cluster.now = this.#queue.now;
  }

  // Quiet phase.

  #runQuietPhase(): { leaderTicks: number; quietTicks: number } {
    this.#line('-- quiet phase --');
    this.#hasFaults = false;
    this.#blocked.clear();
    for (const id of this.#membership.ids) {
      const around = this.#surroundings(id);
      around.stalledUntil = 0;
      this.#resume(id);
      if (!this.cluster.node(id).up && !around.restarting) this.#input(id, (host) => host.start());
      this.#pump(id);
    }
    const environment: QuietPhaseEnvironment = {
      cluster: this.cluster,
      membership: this.#membership,
      random: this.#random,
      now: () => this.#queue.now,
      step: () => this.#step(),
      after: (delayMs, action) => this.#queue.after(delayMs, action),
      input: (id, action) => this.#input(id, action),
      grid: () => this.#grid(),
    };
    if (this.seed % 2 === 1 && checkLoneQuorum(environment, (ids) => (this.#isolated = ids)))
      this.#count('lone quorum');
    this.#isolated = new Set();
    return new QuietPhase(environment).run();
  }

  // Running a host.

  /**
   * Gives an input to a host, now or at the end of its pause, before or after the other waiting
   * inputs.
   */
  #input(id: NodeId, action: (host: Host) => void, first = false): void {
    const around = this.#surroundings(id);
    const run = (): void => {
      this.cluster.act(id, action);
      if (this.cluster.node(id).up) this.#arrange(id);
    };
    if (around.held === null) run();
    else if (first) around.held.unshift(run);
    else around.held.push(run);
  }

  #surroundings(id: NodeId): Surroundings {
    const around = this.#around.get(id);
    if (around === undefined) throw new Error(`there is no node ${id}`);
    return around;
  }

  #ticking(id: NodeId): void {
    const around = this.#surroundings(id);
    this.#queue.after(around.tickMs, () => {
      // A stalled process sees one late tick, not all that it missed.
      if (around.held === null && this.cluster.node(id).up) this.#input(id, (host) => host.tick());
      this.#ticking(id);
    });
  }

  /**
   * After an input: schedules the next Ready, the end of writes, and the application of entries.
   */
  #arrange(id: NodeId): void {
    const around = this.#surroundings(id);
    if (around.pumping) return;
    around.pumping = true;
    const lazy = this.#hasFaults && this.#random.chance(this.profile.lazy);
    this.#queue.after(lazy ? this.#random.between(1, 5) : 0, () => {
      around.pumping = false;
      this.#pump(id);
    });
  }

  #pump(id: NodeId): void {
    const host = this.cluster.node(id);
    const around = this.#surroundings(id);
    if (!host.up || around.held !== null) return;
    this.cluster.act(id, () => host.takeReady());
    if (host.core.hasReady()) this.#arrange(id);
    if (!around.writing && host.disk.queue.length > 0) {
      around.writing = true;
      const { minWriteMs, maxWriteMs } = this.profile.disk;
      const wait = this.#hasFaults ? this.#random.between(minWriteMs, maxWriteMs) : 1;
      const starts = host.starts;
      const finish = (): void => {
        if (host.starts !== starts || !host.up) return;
        if (around.stalledUntil > this.#queue.now) {
          this.#queue.after(around.stalledUntil - this.#queue.now, finish);
          return;
        }
        this.#input(id, () => {
          if (!host.up || host.starts !== starts) return;
          around.writing = false;
          host.persist(this.#random.between(1, host.disk.queue.length));
        });
      };
      this.#queue.after(wait, finish);
    }
    if (!around.applying && host.unapplied > 0) {
      around.applying = true;
      this.#queue.after(this.#random.between(0, 2), () => {
        around.applying = false;
        if (!host.up) return;
        this.#input(id, () => {
          if (!host.up) return;
          host.apply(this.#random.between(1, host.unapplied + 1));
          if (this.#random.chance(0.2)) host.flush();
        });
      });
    }
  }

  // Network.

  #transmit(packet: Packet): void {
    const { minDelayMs, maxDelayMs, loss, duplication, late, ordered } = this.profile.network;
    const random = this.#random;
    const key = `${packet.from}>${packet.to}`;
    if (this.#hasFaults && (this.#blocked.has(key) || random.chance(loss))) {
      this.#lose(packet);
      return;
    }
    let delay = this.#hasFaults ? minDelayMs + random.float() * (maxDelayMs - minDelayMs) : 1 + random.float();
    if (packet.kind === 'snapshot') delay += random.between(0, this.#hasFaults ? 200 : 20);
    else if (ordered || !this.#hasFaults) {
      const busy = this.#busyUntil.get(key) ?? 0;
      delay = Math.max(delay, busy - this.#queue.now);
      this.#busyUntil.set(key, this.#queue.now + delay);
    }
    if (this.#hasFaults && !ordered && random.chance(late)) {
      delay += random.between(50, random.pick([200, 1000]));
      this.#count('packet late');
    }
    this.#carry(packet, delay);
    if (this.#hasFaults && packet.kind === 'message' && random.chance(duplication)) {
      this.#count('packet twice');
      this.#carry(packet, delay + random.between(0, random.pick([5, 50, 500])));
    }
  }

  #carry(packet: Packet, delay: number): void {
    this.#queue.after(delay, () => {
      if (this.#hasFaults && this.#blocked.has(`${packet.from}>${packet.to}`)) this.#lose(packet);
      else if (this.#isolated.has(packet.from) !== this.#isolated.has(packet.to)) this.#lose(packet);
      else if (!this.cluster.node(packet.to).up) this.#lose(packet);
      else if (packet.kind === 'message') {
        this.#input(packet.to, (host) => host.up && host.step(packet.message));
      } else {
        if (this.#write !== null) this.#print(formatPacket(packet));
        this.#input(packet.to, (host) => host.up && host.receiveSnapshot(packet));
        this.#input(packet.from, () => this.cluster.streamEnded(packet, true));
      }
    });
  }

  #lose(packet: Packet): void {
    this.#count('packet lost');
    if (this.#write !== null) this.#print(`lost: ${formatPacket(packet)}`);
    if (packet.kind === 'snapshot') {
      this.#queue.after(this.#random.between(5, 50), () => {
        this.#input(packet.from, () => this.cluster.streamEnded(packet, false));
      });
    } else if (this.#random.chance(0.2)) {
      // The transport notices some of its losses.
      this.#queue.after(1, () => this.#input(packet.from, (host) => host.up && host.peerUnreachable(packet.to)));
    }
  }

  // Clients and faults.

  /** Repeats an action at random intervals during the fault phase. */
  #often(meanMs: number, action: () => void): void {
    if (meanMs === Infinity) return;
    const next = (): void => {
      this.#queue.after(1 + this.#random.float() * 2 * meanMs, () => {
        if (!this.#hasFaults) return;
        action();
        next();
      });
    };
    next();
  }

  /** A running node, mostly the leader if `leader` is set. */
  #someone(leader: boolean): NodeId | null {
    const chosen = leader && this.#random.chance(0.7) ? this.cluster.leader() : undefined;
    if (chosen !== undefined) return chosen.id;
    const id = this.#random.pick(this.#membership.ids);
    return this.cluster.node(id).up ? id : null;
  }

  #with(leader: boolean, action: (id: NodeId) => void): void {
    const id = this.#someone(leader);
    if (id !== null) action(id);
  }

  #propose(): void {
    const id = this.#someone(true);
    if (id === null) return;
    const batch = this.#random.pick([1, 1, 1, 3, 10]);
    const data = Array.from({ length: batch }, () => {
      this.#proposals += 1;
      return new TextEncoder().encode(`${this.#proposals}${'.'.repeat(this.#random.pick([0, 0, 10, 80]))}`);
    });
    const caller = this.#membership.ids[this.#proposals % this.#membership.ids.length]!;
    const propose = (host: Host): void => {
      if (host.up && host.propose(data).status === 'accepted' && caller !== id) host.awaitAt(caller);
    };
    this.#input(id, propose, this.#random.chance(0.5));
  }

  #read(): void {
    const id = this.#someone(false);
    // A paused leader may get a read before the messages that depose it: the hardest moment for a
    // read.
    if (id !== null) this.#input(id, (host) => host.up && void host.readIndex(), this.#random.chance(0.5));
  }

  #crash(): void {
    const id = this.#someone(true);
    if (id === null) return;
    const host = this.cluster.node(id);
    const around = this.#surroundings(id);
    if (around.restarting) return;
    this.#resume(id);
    this.#count('crash');
    host.crash(this.#random.between(0, host.disk.vulnerable));
    Object.assign(around, { writing: false, stalledUntil: 0, restarting: true });
    this.#hint(id);
    this.#queue.after(this.#random.between(1, this.#random.pick([10, 300, 1000])), () => {
      around.restarting = false;
      if (this.#membership.gone.has(id)) return;
      this.#input(id, (dead) => dead.start());
      this.#queue.after(LINKED_AFTER_MS, () =>
        this.#input(id, (node) => node.up && node.peersLinked(this.#membership.ids)),
      );
    });
  }

  /**
   * Some of the other nodes see a refused connection. The hint may arrive when the process is
   * already back.
   */
  #hint(id: NodeId): void {
    for (const other of this.#membership.ids) {
      if (other === id || !this.#random.chance(0.5)) continue;
      this.#queue.after(this.#random.between(1, 30), () => this.#input(other, (peer) => peer.up && peer.peerLost(id)));
    }
  }

  #partition(): void {
    const { ids } = this.#membership;
    const some = ids.filter(() => this.#random.chance(0.5));
    const side = new Set(this.#random.chance(0.4) ? [this.#random.pick(ids)] : some);
    const oneWay = this.#random.chance(0.4);
    const cut: string[] = [];
    for (const a of ids) {
      for (const b of ids) {
        if (side.has(a) && !side.has(b)) cut.push(`${a}>${b}`, ...(oneWay ? [] : [`${b}>${a}`]));
      }
    }
    for (const key of cut) this.#blocked.add(key);
    this.#count('partition');
    this.#line(`partition ${cut.join(' ')}`);
    this.#queue.after(this.#random.between(20, this.#random.pick([100, 500, 1500])), () => {
      for (const key of cut) this.#blocked.delete(key);
      this.#line(`healed ${cut.join(' ')}`);
    });
  }

  #pause(): void {
    const id = this.#someone(true);
    if (id === null || this.#surroundings(id).held !== null) return;
    this.#surroundings(id).held = [];
    this.#count('pause');
    this.#line(`${id} pauses`);
    // Some nodes may mistake the silence for a crash.
    if (this.#random.chance(0.3)) this.#hint(id);
    this.#queue.after(this.#random.between(10, this.#random.pick([50, 500])), () => this.#resume(id));
  }

  #resume(id: NodeId): void {
    const around = this.#surroundings(id);
    const held = around.held;
    if (held === null) return;
    around.held = null;
    this.#line(`${id} resumes`);
    // Inputs that arrived during the pause come first, then the late tick.
    for (const run of held) {
      if (!this.cluster.node(id).up) break;
      run();
      // The inputs do not all share one turn: the Ready of the first ones may be sent before the
      // next is handled.
      if (this.#random.chance(0.3)) this.#pump(id);
    }
    this.#pump(id);
  }

  #stall(): void {
    const id = this.#someone(true);
    if (id === null) return;
    this.#surroundings(id).stalledUntil = this.#queue.now + this.#random.between(10, this.#random.pick([50, 500]));
    this.#count('disk-stall');
    this.#line(`the disk of ${id} stalls`);
  }

  #compact(): void {
    const id = this.#someone(false);
    if (id === null) return;
    this.#input(id, (host) => {
      if (!host.up) return;
      this.#count('compaction');
      host.flush();
      host.compact(host.disk.durable.applied.index - this.#random.pick([0, 0, 1, 5, 20]));
    });
  }

  #transfer(): void {
    const id = this.#someone(true);
    if (id === null) return;
    this.#count('transfer');
    this.#input(id, (host) => host.up && void host.transfer(this.#random.pick([null, ...this.#membership.ids])));
  }

  // Trace.

  #observe(event: WorldEvent): void {
    if (event.type === 'ready' && event.ready.softState?.role === 'leader') this.#counts.elections += 1;
    else if (event.type === 'acknowledged') this.#counts.acknowledged += 1;
    else if (event.type === 'installed') this.#counts.snapshots += 1;
    else if (event.type === 'readReleased') this.#counts.reads += 1;
    this.#membership.observe(event);
    this.#events += 1;
    this.#hash.event(this.#queue.now, event);
    if (this.#write !== null) for (const line of describe(event)) this.#print(line);
  }

  #line(text: string): void {
    this.#events += 1;
    this.#hash.text(this.#queue.now, text);
    if (this.#write !== null) this.#print(text);
  }

  #print(text: string): void {
    this.#write?.(`${this.#grid()} ${this.#queue.now.toFixed(2)} ${text}`);
  }

  #count(fault: string): void {
    this.#faults[fault] = (this.#faults[fault] ?? 0) + 1;
  }

  /** All nodes in one line: role, term, commit and last index of each. */
  #grid(): string {
    const cell = (host: Host): string => {
      if (!host.up) return 'down';
      const { role, term, commit, lastIndex } = host.status;
      return `${role === 'preCandidate' ? 'P' : role.slice(0, 1).toUpperCase()}${term}:${commit}/${lastIndex}`;
    };
    return [...this.cluster.hosts.values()].map(cell).join(' ');
  }
}

function describe(event: WorldEvent): string[] {
  const { id } = event.node;
  switch (event.type) {
    case 'ready':
      return formatReady(id, event.ready, false);
    case 'sent':
      return [formatMessage(event.message)];
    case 'applied':
      return [`${id} applies ${event.entry.term}/${event.entry.index}`];
    case 'acknowledged':
      return [`${id} acknowledges ${event.term}/${event.index}`];
    case 'installed':
      return [`${id} installed ${event.snapshot.term}/${event.snapshot.index}`];
    case 'readReleased':
      return [`${id} releases read ${event.token} at ${event.index}`];
    case 'crashed':
      return [`${id} crashes`];
    case 'accepted':
      return [`${id} accepts ${event.count} at ${event.term}/${event.firstIndex}`];
    default:
      return [`${id} ${event.type}`];
  }
}
