/**
 * Faults of the stored state: records of a minority are damaged, dropped or altered, on running and
 * on stopped members, also during their repair. Each such member must heal without an operator, and
 * no other member may ever be marked.
 */
import { KvorumError } from '../../src/errors.ts';
import { loadMachine } from '../../src/node/replica/load-machine.ts';
import { readSteps, verified } from '../../src/node/replica/repair/verified-snapshot.ts';
import { KIND } from '../../src/storage/keys.ts';
import { openMemoryStore } from '../../src/storage/memory/memory-store.ts';
import type { Random } from '../../src/testing/random.ts';
import type { SimCluster } from '../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../src/testing/sim-node.ts';
import type { Observer } from './observer.ts';
import * as damage from './state-damage.ts';

export const STATE_KINDS = ['state-flip', 'state-drop', 'state-alter', 'state-diverge', 'state-in-repair'] as const;

export type StateKind = (typeof STATE_KINDS)[number];

export interface StateFaultsOptions {
  readonly cluster: SimCluster;
  readonly observer: Observer;
  /** The log is never compacted, so no member needs a snapshot except for a repair. */
  readonly keepsWholeLog: boolean;
  /** A change of the members that takes this node's vote was requested, and may still happen. */
  isLeaving(node: SimNode): boolean;
  restartLater(node: SimNode, afterMs: number): void;
}

export class StateFaults {
  readonly #options: StateFaultsOptions;
  /** Nodes whose state may be damaged. */
  readonly #suspects = new Set<SimNode>();
  /** Voters that stay intact and stay members while there are suspects: more than the suspects. */
  #anchors: readonly SimNode[] = [];

  /** Faults that wait for the next repair. */
  readonly #armed: Random[] = [];

  constructor(options: StateFaultsOptions) {
    this.#options = options;
    options.observer.onRepaired = (node) => {
      this.#suspects.delete(node);
      options.observer.diverged.delete(node);
    };
  }

  /** True if the node must keep its vote, so that the damaged members stay a minority. */
  isAnchor({ name }: SimNode): boolean {
    return this.#suspects.size > 0 && this.#anchors.some((anchor) => anchor.name === name);
  }

  /** Returns null if the fault cannot be injected. */
  inject(kind: StateKind, rng: Random, chosen: SimNode): string | null {
    if (kind === 'state-in-repair') {
      this.#armed.push(rng);
      return 'waits for a repair';
    }
    const { observer, restartLater } = this.#options;
    const victim = this.#admit(chosen) ? chosen : [...this.#suspects].find((node) => this.#admit(node));
    if (victim === undefined || observer.diverged.size > 0) return null;
    // Damage after the last check of a repair would be taken for repaired.
    if (victim.state === 'starting' || observer.replicaOf(victim)?.loading === true) return null;
    if (kind === 'state-diverge' && (!this.#options.keepsWholeLog || this.#suspects.size > 0)) return null;
    // A reader of the history takes a record with right checksums; only a start has the sum first.
    const needsStart = kind === 'state-alter' || kind === 'state-diverge';
    const isStopped = !victim.alive || needsStart || rng.chance(0.4);
    if (isStopped && victim.alive) {
      victim.crash({ keepUnsynced: Infinity });
      restartLater(victim, rng.float() * rng.pick([300, 3000]));
    }
    const done = this.#damage(kind, rng, victim, isStopped);
    if (done === null) return null;
    this.#suspects.add(victim);
    observer.mayBeMarked.add(victim);
    return `${done} of ${victim.name}, which ${isStopped ? 'is stopped' : 'runs'}`;
  }

  /**
   * A member has stored a chunk of a snapshot. If that is a repair, damages the new state or the
   * old one at once: the verification follows in the same instant.
   */
  chunkStored(node: SimNode): string | null {
    const { observer } = this.#options;
    const isRepairing = this.#suspects.has(node) && observer.replicaOf(node)?.isRepairing === true;
    const rng = isRepairing ? this.#armed.shift() : undefined;
    if (rng === undefined) return null;
    const disk = (rng.chance(0.7) ? node.disk.spare : null) ?? node.disk;
    const done = rng.pick([damage.flipRecord, damage.dropRecord])(disk, damage.stateKeys(disk), rng);
    if (done !== null)
      observer.marks.hit(disk === node.disk ? 'damage during a repair' : 'a repair is damaged on its way');
    return done;
  }

  #damage(
    kind: Exclude<StateKind, 'state-in-repair'>,
    rng: Random,
    victim: SimNode,
    isStopped: boolean,
  ): string | null {
    const { disk } = victim;
    // In data format 2 the other records are the log. A running store reads them never again.
    const hasAll = isStopped && disk.logFiles !== null && rng.chance(0.2);
    const keys = hasAll ? disk.keys().filter((key) => key[0] !== KIND.sum) : damage.stateKeys(disk);
    switch (kind) {
      case 'state-flip':
        return (rng.chance(0.3) ? damage.flipValueFile(disk, rng) : null) ?? damage.flipRecord(disk, keys, rng);
      case 'state-drop':
        return (rng.chance(0.3) ? damage.dropValueFile(disk, rng) : null) ?? damage.dropRecord(disk, keys, rng);
      case 'state-alter':
        return rng.chance(0.7) ? damage.alterVersion(disk, keys, rng) : damage.addCounter(disk);
      case 'state-diverge': {
        if (damage.addCounter(disk) === null) return null;
        damage.dropSum(disk);
        this.#options.observer.diverged.add(victim);
        return 'adds a counter and drops the sum';
      }
    }
  }

  /** True if the damaged members are still a minority with this one. */
  #admit(victim: SimNode): boolean {
    const { cluster, observer } = this.#options;
    if (!cluster.nodes.includes(victim) || !observer.marks.hasJoined(victim)) return false;
    if (this.#suspects.size === 0) this.#anchors = this.#chooseAnchors(victim);
    if (this.#anchors.includes(victim)) return false;
    return this.#suspects.has(victim) || this.#suspects.size + 1 < this.#anchors.length;
  }

  /** Returns a majority of the voters without the victim; none if there is no such majority. */
  #chooseAnchors(victim: SimNode): readonly SimNode[] {
    const { cluster, observer } = this.#options;
    const running = observer.nodes.filter(({ up }) => up);
    const latest = running.toSorted((a, b) => b.status.commit - a.status.commit)[0]?.status;
    if (latest === undefined || latest.commit < observer.highestCommit || !latest.configurationCommitted) return [];
    const { voters } = latest.configuration;
    const able = voters
      .flatMap((id) => observer.node(id).simNode ?? [])
      .filter((node) => node !== victim && cluster.nodes.includes(node) && !this.#options.isLeaving(node));
    const majority = Math.floor(voters.length / 2) + 1;
    return able.length < majority ? [] : able.slice(0, majority);
  }

  /**
   * True if no member is marked, and a start would find no damage on the disk of any member.
   * `excused`: nodes whose log may be damaged.
   */
  async isHealed(excused: ReadonlySet<SimNode>): Promise<boolean> {
    const { cluster, observer } = this.#options;
    for (const node of cluster.nodes) {
      if (!observer.mayBeMarked.has(node) || excused.has(node)) continue;
      if (observer.diverged.has(node) || observer.replicaOf(node)?.trust.mark !== null) return false;
      if (!(await isIntact(node))) return false;
    }
    return true;
  }
}

async function isIntact({ disk }: SimNode): Promise<boolean> {
  try {
    const store = await openMemoryStore({ disk: disk.copy({}) });
    await loadMachine(store);
    for await (const _ of readSteps(verified(store.state.openSnapshot())));
    return true;
  } catch (error) {
    if (KvorumError.is(error, 'ERR_CORRUPT')) return false;
    throw error;
  }
}
