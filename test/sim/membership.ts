/**
 * Membership changes in the fault phase: chooses the changes to propose and the nodes to lose for
 * good.
 *
 * Operator errors are not tested: no majority is lost for ever. A node is wiped or stopped only if
 * every set of voters that any node may still use keeps a majority without it. A change that would
 * break this rule is not proposed.
 */
import { isJoint } from '../../src/raft/change.ts';
import { members } from '../../src/raft/configuration.ts';
import type { Configuration, ConfigurationChange, MemberChange, NodeId } from '../../src/raft/types.ts';
import type { Random } from '../../src/testing/random.ts';
import type { WorldEvent } from '../support/invariants/world.ts';
import type { CoreCluster } from '../support/raft/core-cluster.ts';
import type { Host } from '../support/raft/host.ts';
import { MembershipMarks } from './membership-marks.ts';

const MAX_VOTERS = 7;
const MAX_LEARNERS = 3;
/** Maximum number of new nodes in one run. */
const MAX_NEWCOMERS = 12;

function isAlive(voters: readonly NodeId[], gone: ReadonlySet<NodeId>): boolean {
  return voters.filter((id) => !gone.has(id)).length * 2 > voters.length || voters.length === 0;
}

/**
 * Whether the cluster can lose this node for good, whichever of the existing configurations is
 * committed in the end.
 */
function canDoWithout(id: NodeId, hosts: readonly Host[], gone: ReadonlySet<NodeId>, proposed: Proposed[]): boolean {
  const without = new Set([...gone, id]);
  const committed = Math.max(...hosts.map((host) => (host.up ? host.status.commit : 0)));
  // The change of a crashed leader may be in no log, and still be on its way to a follower.
  const known = proposed.filter(({ index }) => index > committed).map(({ configuration }) => configuration);
  for (const host of hosts) {
    if (gone.has(host.id)) continue;
    known.push(...host.log.configurations.map(({ configuration }) => configuration));
    if (host.up) known.push(host.status.configuration);
  }
  return known.every(({ voters, votersOutgoing }) => isAlive(voters, without) && isAlive(votersOutgoing, without));
}

interface Proposed {
  readonly index: number;
  readonly configuration: Configuration;
}

export interface Candidates {
  /** Node that gets the proposal. */
  readonly self: NodeId;
  /** Running nodes that are not members. */
  readonly outside: readonly NodeId[];
  /** Members that are down. */
  readonly down: readonly NodeId[];
  /** Nodes that are lost for good. */
  readonly gone: ReadonlySet<NodeId>;
  /** The node has stored a configuration that makes it a member. Without one it would not vote. */
  mayVote(id: NodeId): boolean;
  /** Id of a new node with an empty disk; null if there have been enough. */
  newcomer(): NodeId | null;
}

/** Draws a change to propose; null if the drawn change makes no sense. */
export function drawChange(
  random: Random,
  current: Configuration,
  { self, outside, down, gone, mayVote, newcomer }: Candidates,
): ConfigurationChange | null {
  const { voters, learners } = current;
  const context = random.chance(0.3) ? { context: random.between(0, 9) } : {};
  const lost = [...voters, ...learners].filter((id) => gone.has(id));
  const somebody = (): NodeId | null =>
    outside.length > 0 && random.chance(0.3) ? random.pick(outside) : (newcomer() ?? null);
  const one = (from: readonly NodeId[]): NodeId | null => (from.length === 0 ? null : random.pick(from));
  /** Prefers to remove the leader itself, or a member that is down. */
  const voter = (): NodeId | null => {
    if (random.chance(0.4)) return voters.includes(self) ? self : one(voters);
    return one(random.chance(0.5) && down.length > 0 ? down.filter((id) => voters.includes(id)) : voters);
  };
  const to = (part: MemberChange['to'], ...ids: readonly (NodeId | null)[]): MemberChange[] =>
    ids.filter((id) => id !== null).map((id) => ({ id, to: part }));

  function draw(): MemberChange[] {
    if (lost.length > 0 && random.chance(0.8)) {
      // A wiped node returns under a new id, and its old id is removed.
      return [...to('removed', ...lost), ...to(random.pick(['voter', 'learner']), somebody())];
    }
    switch (random.between(0, 9)) {
      case 0:
        return learners.length < MAX_LEARNERS ? to('learner', somebody()) : [];
      case 1:
        return voters.length < MAX_VOTERS ? to('voter', somebody()) : [];
      case 2:
        return voters.length < MAX_VOTERS ? to('voter', one(learners)) : [];
      case 3:
        return to('learner', voter());
      case 4:
        return to('removed', voter());
      case 5:
        return to('removed', one(learners));
      case 6:
        return [...to('removed', voter()), ...to('voter', one(learners) ?? somebody())];
      case 7:
        return [...to('learner', voter()), ...to('voter', one(learners))];
      case 8:
        // Any member gets any role.
        return [...voters, ...learners]
          .filter(() => random.chance(0.6))
          .map((id) => ({ id, to: random.pick(['voter', 'voter', 'learner', 'removed'] as const) }));
      default:
        return random.chance(0.5) ? [] : to('removed', 'nobody');
    }
  }

  // As in the production node, only learners become voters.
  const changes = draw().map((one) =>
    one.to === 'voter' && !mayVote(one.id) ? { ...one, to: 'learner' as const } : one,
  );
  const after = new Map<NodeId, MemberChange['to']>(voters.map((id) => [id, 'voter']));
  for (const { id, to: part } of changes) after.set(id, part);
  const target = [...after].filter(([, part]) => part === 'voter').map(([id]) => id);
  return isAlive(target, gone) && isAlive(voters, gone) ? { changes, ...context } : null;
}

/** Functions and objects of the simulation that this class uses. */
export interface MembershipEnvironment {
  readonly cluster: CoreCluster;
  readonly random: Random;
  /** Adds an empty node, and starts it. */
  add(id: NodeId): void;
  /** Ends a node for good. */
  end(id: NodeId): void;
  input(id: NodeId, action: (host: Host) => void): void;
  after(delayMs: number, action: () => void): void;
  count(fault: string): void;
  line(text: string): void;
}

export class Membership {
  /** Wiped nodes, and removed ones that have stopped. They never return under their id. */
  readonly gone = new Set<NodeId>();
  readonly marks = new MembershipMarks();
  readonly #environment: MembershipEnvironment;
  readonly #proposed: Proposed[] = [];
  #newcomers = 0;

  constructor(environment: MembershipEnvironment) {
    this.#environment = environment;
  }

  /** Nodes that run, or will run again. */
  get ids(): NodeId[] {
    return [...this.#environment.cluster.hosts.keys()].filter((id) => !this.gone.has(id));
  }

  /** The members of a configuration that are not lost for good. */
  living(configuration: Configuration): NodeId[] {
    return members(configuration).filter((id) => !this.gone.has(id));
  }

  observe(event: WorldEvent): void {
    const { cluster, random } = this.#environment;
    this.marks.event(event, (id) =>
      cluster.hosts.get(id)?.up === true ? cluster.node(id).status.configuration : null,
    );
    const learns = (event.type === 'applied' && event.entry.kind === 'config') || event.type === 'installed';
    // As a production driver would, a node that learns of its removal stops. Some are left running,
    // to test their effect on the cluster.
    if (learns && random.chance(0.6)) this.#leave(event.node.id, 20);
  }

  #leave(id: NodeId, tries: number): void {
    const { cluster, random, after, end, count } = this.#environment;
    after(random.between(1, 100), () => {
      const host = cluster.node(id);
      if (!host.up || this.gone.has(id)) return;
      const { configuration, configurationCommitted, role } = host.status;
      if (configuration.voters.length === 0 || members(configuration).includes(id) || !configurationCommitted) return;
      // A leader that removed itself must transfer its leadership first.
      if (role === 'leader' || !canDoWithout(id, [...cluster.hosts.values()], this.gone, this.#proposed)) {
        if (tries > 0) this.#leave(id, tries - 1);
        return;
      }
      count('removed node stops');
      this.gone.add(id);
      end(id);
    });
  }

  change(id: NodeId, accepted: () => void = () => {}): void {
    this.#environment.input(id, (host) => {
      if (!host.up) return;
      const { cluster, random, count, line } = this.#environment;
      const { configuration, configurationIndex, progress, role } = host.status;
      const inside = members(configuration);
      const unused = this.ids.filter((other) => !inside.includes(other) && cluster.node(other).up);
      const change = drawChange(random, configuration, {
        self: id,
        outside: unused,
        down: inside.filter((other) => !this.gone.has(other) && !cluster.node(other).up),
        gone: this.gone,
        mayVote: (other) =>
          configuration.voters.includes(other) ||
          // The leader also tracks a removed member for a while.
          (configuration.learners.includes(other) &&
            progress.some(({ id: follower, match }) => follower === other && match >= configurationIndex)),
        newcomer: () => (role === 'leader' && !isJoint(configuration) ? this.#newcomer() : null),
      });
      if (change === null) return;
      const result = host.proposeConfig(change);
      line(`${id} is asked for ${JSON.stringify(change)}: ${JSON.stringify(result)}`);
      if (result.status === 'accepted') {
        count(result.joint ? 'joint change' : 'plain change');
        this.#proposed.push({ index: host.status.configurationIndex, configuration: host.status.configuration });
        accepted();
        // Followers that miss the compacted entries need a snapshot.
        if (random.chance(0.4))
          for (const delayMs of [50, 150, 250]) this.#environment.after(delayMs, () => this.#compact());
      } else if (result.status === 'refused') this.marks.hit(`refused: ${result.reason}`);
      else if (result.status === 'unchanged') this.marks.hit('unchanged');
    });
  }

  #compact(): void {
    for (const id of this.ids) {
      this.#environment.input(id, (host) => {
        if (!host.up) return;
        host.flush();
        host.compact(host.disk.durable.applied.index);
      });
    }
  }

  /** Reuses a node that was created for a change that was not made. */
  #newcomer(): NodeId | null {
    const { cluster, add } = this.#environment;
    const waiting = this.ids.find(
      (id) => cluster.node(id).up && cluster.node(id).status.configuration.voters.length === 0,
    );
    if (waiting !== undefined) return waiting;
    if (this.#newcomers >= MAX_NEWCOMERS) return null;
    this.#newcomers += 1;
    const id = `n${this.#newcomers}`;
    add(id);
    return id;
  }

  /** Wipes the disk of a node, which is lost for good. */
  wipe(id: NodeId): void {
    const { cluster, end, count } = this.#environment;
    if (!canDoWithout(id, [...cluster.hosts.values()], this.gone, this.#proposed)) return;
    count('wipe');
    this.gone.add(id);
    end(id);
  }
}
