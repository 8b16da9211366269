/**
 * Quiet phase: no faults are injected. Within a bound of ticks all members must follow one leader,
 * and serve a read before any further write. Then a write, more reads and some membership changes
 * must succeed, and all logs must be equal. After that nothing may disturb the leader.
 */
import { EMPTY_CONFIGURATION } from '../../src/raft/configuration.ts';
import type { NodeId } from '../../src/raft/types.ts';
import type { Random } from '../../src/testing/random.ts';
import { formatConfiguration } from '../raft/format.ts';
import type { CoreCluster } from '../support/raft/core-cluster.ts';
import type { Host } from '../support/raft/host.ts';
import type { Membership } from './membership.ts';
import { TICK_MS } from './profile.ts';

/**
 * Ticks within which the cluster must converge: a few split votes, some backtracking, some
 * snapshots.
 */
const CONVERGENCE_TICKS = 1500;
const LEADER_TICKS = 400;
/** Ticks after which every packet of the fault phase has arrived, the latest duplicate included. */
const LATE_TICKS = 160;
/** A few election time-outs of a removed node. */
const UNDISTURBED_TICKS = 60;

/** Functions and objects of the simulation that the quiet phase uses. */
export interface QuietPhaseEnvironment {
  readonly cluster: CoreCluster;
  readonly membership: Membership;
  readonly random: Random;
  now(): number;
  /** Runs the next event. */
  step(): void;
  after(delayMs: number, action: () => void): void;
  input(id: NodeId, action: (host: Host) => void): void;
  /** State of all nodes as a table. */
  grid(): string;
}

function follows({ status }: Host, leader: Host): boolean {
  return status.leader === leader.id && status.term === leader.status.term;
}

/** No membership change is unfinished, and the leader is a voter. */
function isSettled({ id, status }: Host): boolean {
  const { configuration, configurationCommitted } = status;
  const open = configuration.votersOutgoing.length > 0 && configuration.autoLeave;
  const counts = configuration.voters.includes(id) || configuration.votersOutgoing.includes(id);
  return configurationCommitted && !open && counts && status.progress.every(({ removed }) => !removed);
}

/** The node has everything up to `last`, and no client waits for it. */
function rests(host: Host, last: number): boolean {
  const { lastIndex, commit, persistedIndex, uncommittedBytes } = host.status;
  const positions = [lastIndex, commit, persistedIndex, host.applied.index];
  return positions.every((index) => index === last) && host.waiting.size === 0 && uncommittedBytes === 0;
}

export class QuietPhase {
  readonly #environment: QuietPhaseEnvironment;
  readonly #start: number;
  #written = false;
  #changesLeft: number;
  readonly #unread = new Set<NodeId>();

  constructor(environment: QuietPhaseEnvironment) {
    this.#environment = environment;
    this.#start = environment.now();
    this.#changesLeft = environment.random.between(0, 2);
  }

  /** Returns the ticks until there was a leader, and until the cluster had converged. */
  run(): { leaderTicks: number; quietTicks: number } {
    const { cluster } = this.#environment;
    this.#until(LEADER_TICKS, 'a leader that everybody follows', () => {
      const leader = cluster.leader();
      return leader !== undefined && this.#members.every((host) => host.up && follows(host, leader));
    });
    const leaderTicks = this.#ticks;
    this.#readAll();
    this.#until(CONVERGENCE_TICKS, 'a read on each member without a further write', () => this.#haveAllRead());
    this.#write();
    this.#change();
    this.#readAll();
    this.#until(CONVERGENCE_TICKS, 'everything resolved and equal', () => this.#isWhole());
    cluster.checkConverged();
    const [first, ...others] = this.#members;
    for (const host of others) {
      if (host.applied.hash !== first?.applied.hash) throw new Error(`${host.id} ends with another state`);
    }
    const quietTicks = this.#ticks;
    this.#checkUndisturbed();
    return { leaderTicks, quietTicks };
  }

  get #ticks(): number {
    return Math.ceil((this.#environment.now() - this.#start) / TICK_MS);
  }

  /**
   * Members in the leader's configuration. Removed nodes, and nodes that never were members, are
   * not checked.
   */
  get #members(): Host[] {
    const { cluster, membership } = this.#environment;
    const leader = cluster.leader();
    if (leader === undefined) return [];
    return membership.living(leader.status.configuration).map((id) => cluster.node(id));
  }

  #until(limit: number, what: string, reached: () => boolean): void {
    while (!reached()) {
      this.#environment.step();
      if (this.#ticks > limit)
        throw new Error(`${what}: not within ${limit} ticks of the quiet phase; ${this.#missing()}`);
    }
  }

  #isWhole(): boolean {
    const leader = this.#environment.cluster.leader();
    if (leader === undefined) return false;
    const members = this.#members;
    if (!this.#written || !this.#haveAllRead() || this.#changesLeft > 0 || !isSettled(leader)) return false;
    return members.every((host) => follows(host, leader) && rests(host, leader.status.lastIndex));
  }

  /** A member that was removed meanwhile does not have to read. */
  #haveAllRead(): boolean {
    const members = this.#members;
    return members.length > 0 && !members.some(({ id }) => this.#unread.has(id));
  }

  #readAll(): void {
    for (const { id } of this.#members) {
      this.#unread.add(id);
      this.#read(id);
    }
  }

  /** Writes through the current leader, and retries as a client would. */
  #write(): void {
    const { cluster, input, after } = this.#environment;
    if (this.#written) return;
    const leader = cluster.leader();
    if (leader !== undefined) {
      input(leader.id, (host) => {
        host.propose([new TextEncoder().encode('the last word')], (outcome) => {
          this.#written ||= outcome === 'acknowledged';
        });
      });
    }
    after(20 * TICK_MS, () => this.#write());
  }

  #change(): void {
    const { cluster, membership, after } = this.#environment;
    const leader = cluster.leader();
    const { votersOutgoing, autoLeave } = leader?.status.configuration ?? EMPTY_CONFIGURATION;
    // A joint configuration without `autoLeave` stays until a client leaves it.
    if (votersOutgoing.length > 0 && !autoLeave) this.#changesLeft = 0;
    if (this.#changesLeft === 0) return;
    if (leader !== undefined) membership.change(leader.id, () => this.#changesLeft--);
    after(10 * TICK_MS, () => this.#change());
  }

  #read(id: NodeId): void {
    const { input, after } = this.#environment;
    if (!this.#unread.has(id)) return;
    input(id, (host) => host.up && void host.readIndex((index) => index !== null && this.#unread.delete(id)));
    after(30 * TICK_MS, () => this.#read(id));
  }

  /**
   * A removed node that still runs must not disturb the cluster (pre-vote, check-quorum: thesis
   * §4.2.3).
   */
  #checkUndisturbed(): void {
    const { cluster, step } = this.#environment;
    while (this.#ticks < LATE_TICKS) step();
    const leader = cluster.leader();
    if (leader === undefined) throw new Error('there is no leader any more');
    const { term } = leader.status;
    const end = this.#ticks + UNDISTURBED_TICKS;
    while (this.#ticks < end) step();
    const { role, term: now } = leader.status;
    if (role !== 'leader' || now !== term) throw new Error(`${leader.id}, leader of term ${term}, was disturbed`);
  }

  #missing(): string {
    const { cluster, grid } = this.#environment;
    const running = [...cluster.hosts.values()].filter((host) => host.up);
    const lines = running.map((host) => {
      const { waiting, reads, applied } = host;
      const { uncommittedBytes, persistedIndex, configuration } = host.status;
      return `${host.id}: ${waiting.size} writes and ${reads.size} reads pending, ${uncommittedBytes} B uncommitted, persisted ${persistedIndex}, applied ${applied.index}, ${formatConfiguration(configuration)}`;
    });
    return `${grid()}\n${lines.join('\n')}`;
  }
}
