/**
 * Faults of the membership: nodes join, leave and are replaced during the fault phase. A requested
 * change may fail, but it must do no harm. In the quiet phase every member must run and be ready,
 * and every removed node must have stopped with the right error.
 */
import type { Random } from '../../src/testing/random.ts';
import type { SimCluster } from '../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../src/testing/sim-node.ts';
import type { Observer } from './observer.ts';

export const MEMBER_KINDS = [
  'member-join',
  'member-learn',
  'member-succeed',
  'member-rebirth',
  'member-remove',
  'member-promote',
  'member-demote',
  'member-exchange',
] as const;

export type MemberKind = (typeof MEMBER_KINDS)[number];

export function takesVote(kind: MemberKind): boolean {
  return kind !== 'member-join' && kind !== 'member-learn' && kind !== 'member-promote';
}

/**
 * Error codes with which a join may fail for good: the requested name was taken, or the member to
 * replace was gone.
 */
const NOT_LET_IN: ReadonlySet<string> = new Set(['ERR_MEMBER_EXISTS', 'ERR_NOT_FOUND', 'ERR_LAST_VOTER']);
const REQUEST_MS = 3000;
const MAX_NODES = 9;
/** Time after which an operator helps a joining node whose addresses lead to no member. */
const STRANDED_MS = 20_000;

export class MemberFaults {
  readonly #cluster: SimCluster;
  readonly #observer: Observer;
  readonly #log: (line: string) => void;
  #next: number;
  /**
   * New identity of a voter that has lost its disk. While it is not a member, no other voter may be
   * removed.
   */
  #reborn: SimNode | null = null;
  /** Pending changes that may remove a voter. */
  #taking = 0;
  #isQuiet = false;
  /** Names of the nodes whose vote a requested change takes, or took. */
  readonly leaving = new Set<string>();

  constructor(cluster: SimCluster, observer: Observer, log: (line: string) => void) {
    this.#cluster = cluster;
    this.#observer = observer;
    this.#log = log;
    this.#next = cluster.nodes.length + 1;
  }

  /** Returns null if the fault cannot be injected. */
  inject(kind: MemberKind, rng: Random, victim: SimNode): string | null {
    if (takesVote(kind)) this.leaving.add(victim.name);
    switch (kind) {
      case 'member-join':
        return this.#join({}, rng);
      case 'member-learn':
        return this.#join({ role: 'learner' }, rng);
      case 'member-succeed':
        return this.#taking > 0 || this.#reborn !== null ? null : this.#join({ replaces: victim.name }, rng);
      case 'member-rebirth':
        return this.#rebirth(victim);
      case 'member-remove':
        return this.#request(`remove ${victim.name}`, true, rng, (node) =>
          node.node.members.remove(victim.name, { timeoutMs: REQUEST_MS }),
        );
      case 'member-promote':
        return this.#request(`promote ${victim.name}`, false, rng, (node) =>
          node.node.members.promote(victim.name, { timeoutMs: REQUEST_MS }),
        );
      case 'member-demote':
        return this.#request(`demote ${victim.name}`, true, rng, (node) =>
          node.node.members.demote(victim.name, { timeoutMs: REQUEST_MS }),
        );
      case 'member-exchange': {
        const other = rng.pick(this.#cluster.nodes);
        return this.#request(`replace ${victim.name} by ${other.name}`, true, rng, (node) =>
          node.node.members.replace(victim.name, other.name, { timeoutMs: REQUEST_MS }),
        );
      }
    }
  }

  /**
   * Returns true if a membership change explains why the node stopped itself. The node then stays
   * down.
   */
  stopped(node: SimNode, code: string): boolean {
    const removed = code === 'ERR_MEMBER_REMOVED';
    if (!removed && !(NOT_LET_IN.has(code) && !this.#observer.marks.hasJoined(node))) return false;
    this.#observer.marks.hit(removed ? 'a removed member stopped' : `not let in: ${code}`);
    if (removed && !this.#observer.marks.hasJoined(node)) this.#observer.marks.hit('removed before it has joined');
    if (node === this.#reborn) this.#reborn = null;
    const at = this.#cluster.nodes.indexOf(node);
    if (at >= 0) this.#cluster.nodes.splice(at, 1);
    if (this.#isQuiet) this.#redirectStranded();
    return true;
  }

  /** A change from the fault phase can still remove the last member that a joining node knows. */
  #redirectStranded(): void {
    const { nodes, time } = this.#cluster;
    for (const node of nodes) {
      const { join } = node.options;
      if (join === undefined || nodes.some(({ address }) => join.includes(address))) continue;
      // A node that has heard of other members joins by itself meanwhile.
      time.schedule(STRANDED_MS, () => {
        if (!node.alive || this.#observer.marks.hasJoined(node)) return;
        node.crash();
        this.direct(node);
        void node.start();
      });
    }
  }

  /**
   * In the quiet phase nothing blocks a change, and a node that still wants to join gets the
   * current addresses.
   */
  endAll(): void {
    this.#reborn = null;
    this.#isQuiet = true;
    for (const node of this.#cluster.nodes) {
      if (node.options.join === undefined || this.#observer.marks.hasJoined(node)) continue;
      node.crash();
      this.direct(node);
    }
  }

  /**
   * Updates the join addresses before a node starts, because the configured members may have been
   * removed. An operator would do the same.
   */
  direct(node: SimNode): void {
    if (node.options.join === undefined || this.#observer.marks.hasJoined(node)) return;
    const others = this.#cluster.nodes.filter((other) => other !== node && this.#observer.marks.hasJoined(other));
    if (others.length > 0) node.options = { ...node.options, join: others.map(({ address }) => address) };
  }

  #join(options: { role?: 'learner'; replaces?: string }, rng: Random): string | null {
    if (this.#cluster.nodes.length >= MAX_NODES || !this.#anyJoined()) return null;
    const node = this.#cluster.add(`n${this.#next++}`, options);
    this.#cluster.time.schedule(rng.float() * 100, () => {
      if (node.alive) return;
      this.direct(node);
      void node.start();
    });
    const { role = 'voter', replaces } = options;
    return `${node.name} as ${role}${replaces === undefined ? '' : ` in the place of ${replaces}`}`;
  }

  /**
   * A voter loses its disk, and replaces itself under a new identity. Only if the other voters have
   * a quorum.
   */
  #rebirth(victim: SimNode): string | null {
    if (this.#taking > 0 || this.#reborn !== null || victim.state !== 'running') return null;
    const leader = this.#observer.nodes.find((one) => one.up && one.status.role === 'leader');
    if (leader === undefined || leader.simNode === victim) return null;
    const { configuration, configurationCommitted } = leader.status;
    const member = this.#observer.nodes.find(({ simNode, up }) => up && simNode === victim);
    if (!configurationCommitted || configuration.votersOutgoing.length > 0 || configuration.voters.length < 3)
      return null;
    // A pending change, also one of another leader, could still remove a voter.
    if (this.#observer.nodes.some((one) => one.up && one !== leader && one.status.role === 'leader')) return null;
    if (member === undefined || !configuration.voters.includes(member.id)) return null;
    victim.crash({ keepUnsynced: Infinity });
    const node = this.#cluster.add(victim.name, { replaces: victim.name });
    this.#reborn = node;
    void node.start();
    const look = (): void => {
      if (this.#reborn !== node) return;
      if (node.state === 'running' && node.node.cluster().members.some((one) => one.id === node.node.id))
        this.#reborn = null;
      else this.#cluster.time.schedule(100, look);
    };
    look();
    return victim.name;
  }

  #request(what: string, takes: boolean, rng: Random, ask: (node: SimNode) => Promise<unknown>): string | null {
    const asked = rng.pick(this.#cluster.nodes);
    if (asked.state !== 'running' || (takes && this.#reborn !== null)) return null;
    if (takes) this.#taking++;
    const done = (answer: string): void => {
      if (takes) this.#taking--;
      this.#log(`${what}: ${answer}`);
    };
    asked
      .call(() => ask(asked))
      .then(
        () => {
          this.#observer.marks.hit(`done: ${what.split(' ')[0]}`);
          done('done');
        },
        (error: unknown) => done(String((error as { code?: string }).code)),
      );
    return `${what} asked of ${asked.name}`;
  }

  #anyJoined(): boolean {
    return this.#cluster.nodes.some((node) => node.state === 'running');
  }
}
